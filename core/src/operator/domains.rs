//! The failure domains of a new member: those that it names, and otherwise those of the live cluster.
//!
//! Placement gives every domain a replica of each partition if it can. A domain that arises only because a file names
//! none would therefore get all the data, and a host in two racks would get two replicas of a partition.

use super::host::host_of;
use crate::types::config::Member;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// The region, zone and rack of a node that asks to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinerDomains {
    /// The member that it becomes.
    pub member: Member,
    /// What an operator should know before data moves to it.
    pub warnings: Vec<String>,
}

/// Completes the domains of `joiner`. `is_named` tells which of its region, zone and rack are not just defaults.
/// `members` have their peer addresses.
pub fn joiner_domains(
    mut joiner: Member,
    is_named: [bool; 3],
    address: &str,
    members: &[(&Member, &str)],
) -> JoinerDomains {
    let host = host_of(address);
    let on_host = || members.iter().filter(|(_, other)| host_of(other) == host).map(|(member, _)| *member);
    let mut warnings = Vec::new();

    for (level, kind) in ["region", "zone", "rack"].into_iter().enumerate().filter(|(level, _)| !is_named[*level]) {
        let is_near = |member: &&Member| path(member)[..level] == path(&joiner)[..level];
        let near = || members.iter().map(|(member, _)| *member).filter(is_near);
        // A new host is a rack of its own.
        let shared =
            common(on_host().filter(is_near), level).or_else(|| common(near(), level).filter(|_| kind != "rack"));

        let own = path(&joiner)[level];
        if let Some(name) = shared {
            *[&mut joiner.region, &mut joiner.zone, &mut joiner.rack][level] = name.into();
        } else if kind != "rack" && near().next().is_some() && near().all(|member| path(member)[level] != own) {
            warnings.push(format!(
                "names no {kind}, and so becomes the new {kind} {own:?}, which may get a replica of every partition; to \
                 avoid that, set node.{kind} and start it with an empty data directory"
            ));
        }
    }

    // A cluster on one machine has made-up domains.
    if let Some(other) =
        on_host().find(|other| path(other) != path(&joiner)).filter(|_| on_host().count() < members.len())
    {
        warnings.push(format!(
            "puts the host {host} into two failure domains, {} and {}, so that its loss can cost a partition two replicas; \
             give its members the same node.region, node.zone and node.rack",
            path(other).join("/"),
            path(&joiner).join("/"),
        ));
    }
    JoinerDomains { member: joiner, warnings }
}

fn path(member: &Member) -> [&str; 3] {
    [&member.region, &member.zone, &member.rack]
}

/// Returns the name of the domain at `level`, if all members are in the same.
fn common<'a>(mut members: impl Iterator<Item = &'a Member>, level: usize) -> Option<&'a str> {
    let first = path(members.next()?)[level];
    members.all(|member| path(member)[level] == first).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::id::NodeId;

    /// Places a joiner on the host `h`. A domain that is `-` is not named.
    fn place(joiner: &str, members: &[(&str, &str)]) -> (String, Vec<String>) {
        let member = |path: &str| {
            let names: Vec<&str> = path.split('/').collect();
            Member { region: names[0].into(), ..Member::new(NodeId(1), names[1], names[2]) }
        };
        let known: Vec<Member> = members.iter().map(|(path, _)| member(path)).collect();
        let known: Vec<(&Member, &str)> = known.iter().zip(members).map(|(member, (_, at))| (member, *at)).collect();
        let is_named = path(&member(joiner)).map(|name| name != "-");
        let placed = joiner_domains(member(joiner), is_named, "h:9", &known);
        (path(&placed.member).join("/"), placed.warnings)
    }

    #[test]
    fn unnamed_domains_are_those_of_the_host_or_of_all_members() {
        assert_eq!(place("-/-/-", &[("eu/a/r1", "g:1"), ("eu/a/r2", "i:1")]), ("eu/a/-".into(), Vec::new()));
        assert_eq!(place("-/-/-", &[("eu/a/r1", "g:1"), ("us/b/r2", "h:1")]), ("us/b/r2".into(), Vec::new()));
        assert_eq!(place("ap/-/-", &[("eu/a/r1", "g:1"), ("us/b/r2", "i:1")]), ("ap/-/-".into(), Vec::new()));
    }

    #[test]
    fn new_unnamed_domain_and_split_host_are_warned_of() {
        let warning = |joiner, members: &[(&str, &str)]| place(joiner, members).1.concat();
        assert!(warning("-/-/-", &[("eu/a/r1", "g:1"), ("us/b/r2", "i:1")]).starts_with("names no region"));
        assert!(warning("-/-/-", &[("eu/a/r1", "g:1"), ("eu/b/r2", "i:1")]).starts_with("names no zone"));
        assert!(warning("eu/a/r3", &[("eu/a/r1", "g:1"), ("eu/a/r2", "h:1")]).contains("eu/a/r2 and eu/a/r3"));
        assert_eq!(warning("eu/a/r3", &[("eu/a/r1", "h:1"), ("eu/a/r2", "h:2")]), "");
    }
}
