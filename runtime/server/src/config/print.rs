//! The merged configuration as a file, each value with its origin.

use super::keys::Sections;
use super::load::{Config, KeyspaceEntry, MemberEntry};
use super::value::Setting;
use quorate_core::types::config::Member;
use std::fmt::Write;

impl Config {
    /// All values and where each comes from, as a file that could be read back. Secrets never stand in it: only the names
    /// of the files that hold them.
    pub fn print(&self) -> String {
        let mut text = String::new();
        let mut last = "";
        for (section, key, _) in Sections::KEYS {
            if *section != last {
                let gap = if last.is_empty() { "" } else { "\n" };
                line(&mut text, &format!("{gap}[{section}]"), "");
                last = section;
            }
            let value = self.sections.show(section, key).unwrap_or_default();
            line(&mut text, &format!("{key} = {value}"), &self.origin(section, key).to_string());
        }
        self.members.iter().for_each(|member| print_member(&mut text, member));
        if self.keyspaces.is_empty() {
            line(
                &mut text,
                "\n# No [[keyspace]] is named. A data directory keeps those it was founded with; a new cluster gets",
                "",
            );
            let default = |entry: &KeyspaceEntry| format!("{:?} in mode {}", entry.prefix, entry.mode);
            line(&mut text, &format!("# {}.", KeyspaceEntry::defaults().each_ref().map(default).join(" and ")), "");
        }
        self.keyspaces.iter().for_each(|keyspace| print_keyspace(&mut text, keyspace));
        text
    }

    /// A file with every key at its default and what each means.
    pub fn example() -> String {
        let defaults = Sections::default();
        let mut text = String::new();
        let mut last = "";
        for (section, key, meaning) in Sections::KEYS {
            if *section != last {
                let gap = if last.is_empty() { "" } else { "\n" };
                line(&mut text, &format!("{gap}[{section}]"), "");
                last = section;
            }
            line(&mut text, &format!("# {meaning}"), "");
            line(&mut text, &format!("{key} = {}", defaults.show(section, key).unwrap_or_default()), "");
        }
        line(&mut text, MEMBERS, "");
        for id in 1..=3 {
            let port = |first: u32| format!("127.0.0.1:{}", first + 10 * (id - 1));
            let (name, rack) = (format!("n{id}"), format!("r{id}"));
            let (peer, client, admin) = (port(7400), port(6379), port(7401));
            let (region, zone) = (Member::REGION.to_owned(), "z1".to_owned());
            print_member(&mut text, &MemberEntry { id, name, peer, client, admin, region, zone, rack });
        }
        line(&mut text, KEYSPACES, "");
        let [rest, linearizable, siblings, chained] = KeyspaceEntry::defaults();
        print_keyspace(&mut text, &KeyspaceEntry { n: Some(3), r: Some(2), w: Some(2), sloppy: Some(false), ..rest });
        print_keyspace(&mut text, &KeyspaceEntry { n: Some(3), ..linearizable });
        print_keyspace(&mut text, &KeyspaceEntry { n: Some(3), ..siblings });
        print_keyspace(&mut text, &KeyspaceEntry { n: Some(3), ..chained });
        text
    }
}

const MEMBERS: &str = "
# Every member of the cluster, the same on all of them; node.id says which one this process is.
# id: a number from 1 on. name: n1 for number 1 when left out. peer and client: where the others and where clients reach
# it. admin: where its health can be asked for; for tools. region, zone, rack: copies of a key are kept as far apart as these
# allow; region: within one messages are fast.";
pub(super) const KEYSPACES: &str = "
# How keys are kept, by how they begin; the longest prefix counts. They cannot be changed once the cluster is founded.
# mode: lww (the newest write wins), register (linearizable), siblings (writes that did not know of each other stand side by
# side) or chain (linearizable, and compares and sets). n: copies; cluster.rf when left out. r, w: how many of them a read and a
# write wait for; a majority when left out, and always in a register. sloppy = true: while too few of them can be reached, other members stand in.
# regions = { eu = 2, us = 1 }: so many of the copies in each region; spread over all when left out. level = \"local_quorum\",
# \"local_one\" or \"each_quorum\": what requests wait for in place of r and w, counted by regions.";

fn print_member(text: &mut String, entry: &MemberEntry) {
    let MemberEntry { id, name, peer, client, admin, region, zone, rack } = entry;
    line(text, &format!("\n[[member]]\nid = {id}"), "");
    let reached = [("name", name), ("peer", peer), ("client", client), ("admin", admin)];
    let placed = [("region", region), ("zone", zone), ("rack", rack)];
    for (key, value) in reached.into_iter().chain(placed) {
        line(text, &format!("{key} = {value:?}"), "");
    }
}

pub(super) fn print_keyspace(text: &mut String, entry: &KeyspaceEntry) {
    let KeyspaceEntry { prefix, mode, n, r, w, sloppy, regions, level } = entry;
    line(text, &format!("\n[[keyspace]]\nprefix = {prefix:?}\nmode = {mode:?}"), "");
    for (key, value) in [("n", n), ("r", r), ("w", w)] {
        if let Some(value) = value {
            line(text, &format!("{key} = {value}"), "");
        }
    }
    if let Some(sloppy) = sloppy {
        line(text, &format!("sloppy = {sloppy}"), "");
    }
    if !regions.is_empty() {
        line(text, &format!("regions = {}", regions.show()), "");
    }
    if let Some(level) = level {
        line(text, &format!("level = {level:?}"), "");
    }
}

/// Where origins begin.
const ORIGIN_COLUMN: usize = 40;

fn line(text: &mut String, content: &str, origin: &str) {
    let written = match origin {
        "" => writeln!(text, "{content}"),
        origin => writeln!(text, "{content:<ORIGIN_COLUMN$} # {origin}"),
    };
    written.expect("a String takes all that is written to it");
}
