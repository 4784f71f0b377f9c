//! Prints the merged configuration as TOML, with the origin of each value, and generates the example file.

use super::keys::Sections;
use super::load::{Config, KeyspaceEntry, MemberEntry, Origin};
use super::regional;
use super::value::Setting;
use quorate_core::types::config::Member;
use std::fmt::Write;

impl Config {
    /// Returns all values and their origins as a file that can be loaded again. It never contains secrets, only the
    /// names of the files that hold them.
    pub fn print(&self) -> String {
        // The default is capped at the number of members, but the same value in a file would be refused.
        let is_rf_capped = *self.origin("cluster", "rf") == Origin::Default
            && usize::from(self.sections.cluster.rf) > self.members.len();
        let has_regions = regional::are_several(self.members.iter().map(|member| member.region.as_str()));
        let mut effective = self.sections.clone();
        effective.apply_regional_defaults(has_regions);
        let mut text = String::new();
        let mut last = "";
        for (section, key, _) in Sections::KEYS {
            if *section != last {
                let gap = if last.is_empty() { "" } else { "\n" };
                line(&mut text, &format!("{gap}[{section}]"), "");
                last = section;
            }
            let value = effective.show(section, key).unwrap_or_default();
            // A joining node learns the regions from a seed, so a value in its file could differ from the members'.
            let is_derived =
                self.sections.follows_regions(section, key) == Some(true) && (has_regions || !self.seeds().is_empty());
            let comment = if is_derived || is_rf_capped && (*section, *key) == ("cluster", "rf") { "# " } else { "" };
            line(&mut text, &format!("{comment}{key} = {value}"), &self.origin(section, key).to_string());
        }
        self.members.iter().for_each(|member| print_member(&mut text, member));
        if self.keyspaces.is_empty() {
            line(
                &mut text,
                "\n# No [[keyspace]] is set. An existing data directory keeps its keyspaces; a new cluster gets",
                "",
            );
            let default = |entry: &KeyspaceEntry| format!("{:?} in mode {}", entry.prefix, entry.mode);
            line(&mut text, &format!("# {}.", KeyspaceEntry::defaults().each_ref().map(default).join(" and ")), "");
        }
        self.keyspaces.iter().for_each(|keyspace| print_keyspace(&mut text, keyspace));
        text
    }

    /// Returns a file that lists every key with its description and default value.
    pub fn example() -> String {
        let defaults = Sections::default();
        let mut text = String::new();
        let mut last = "";
        for (section, key, description) in Sections::KEYS {
            if *section != last {
                let gap = if last.is_empty() { "" } else { "\n" };
                line(&mut text, &format!("{gap}[{section}]"), "");
                last = section;
            }
            line(&mut text, &format!("# {description}"), "");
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

impl Sections {
    /// Returns the keys that differ from their defaults, as a file.
    pub(super) fn print_changed_keys(&self) -> String {
        let (defaults, mut text, mut last) = (Sections::default(), String::new(), "");
        for (section, key, _) in Sections::KEYS {
            let value = self.show(section, key);
            if self.follows_regions(section, key).unwrap_or(value == defaults.show(section, key)) {
                continue;
            }
            if std::mem::replace(&mut last, section) != *section {
                line(&mut text, &format!("\n[{section}]"), "");
            }
            line(&mut text, &format!("{key} = {}", value.unwrap_or_default()), "");
        }
        text
    }
}

const MEMBERS: &str = "\n\
     # The members of the cluster, identical in every node's file; node.id selects this node's entry.\n\
     # id: a number starting at 1. name: defaults to n1 for id 1, and so on. peer, client: the addresses advertised \
     to other members\n\
     # and to clients. admin: the HTTP address at which tools query its health. region, zone, rack: failure domains; \
     the replicas of\n\
     # a key are spread across them as far as possible. Latency within a region is assumed to be low.";
pub(super) const KEYSPACES: &str = "\n\
     # Keyspaces set the replication of keys by prefix; the longest matching prefix wins.\n\
     # After bootstrap, leave them as they are and use quorate cluster keyspace.\n\
     # mode: lww (last write wins), register (linearizable), siblings (concurrent writes are all kept) or chain \
     (linearizable, with\n\
     # compare-and-set). n: number of replicas; defaults to cluster.rf. r, w: read and write quorum sizes; a \
     majority by default, and\n\
     # always for register. sloppy = true: use other members as fallback replicas while too few replicas are \
     reachable.\n\
     # regions = { eu = 2, us = 1 }: replicas per region; spread across all regions by default. level = \
     \"local_quorum\",\n\
     # \"local_one\" or \"each_quorum\": a region-aware consistency level, used instead of r and w.";

fn print_member(text: &mut String, entry: &MemberEntry) {
    let MemberEntry { id, name, peer, client, admin, region, zone, rack } = entry;
    line(text, &format!("\n[[member]]\nid = {id}"), "");
    let addresses = [("name", name), ("peer", peer), ("client", client), ("admin", admin)];
    let domains = [("region", region), ("zone", zone), ("rack", rack)];
    for (key, value) in addresses.into_iter().chain(domains) {
        line(text, &format!("{key} = {}", value.show()), "");
    }
}

pub(super) fn print_keyspace(text: &mut String, entry: &KeyspaceEntry) {
    let KeyspaceEntry { prefix, mode, n, r, w, sloppy, regions, level } = entry;
    line(text, &format!("\n[[keyspace]]\nprefix = {}\nmode = {}", prefix.show(), mode.show()), "");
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
        line(text, &format!("level = {}", level.show()), "");
    }
}

/// Column at which the origin comments start.
const ORIGIN_COLUMN: usize = 40;

fn line(text: &mut String, content: &str, origin: &str) {
    let written = match origin {
        "" => writeln!(text, "{content}"),
        origin => writeln!(text, "{content:<ORIGIN_COLUMN$} # {origin}"),
    };
    written.expect("writing to a String cannot fail");
}
