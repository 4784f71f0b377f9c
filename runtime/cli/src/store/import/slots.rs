//! Reads which master of a Redis cluster has which slots, according to one node.
//!
//! A node reports only the moves in which it takes part itself, so every master must be asked. If the user may not run
//! `CLUSTER NODES`, a missing key of each slot is read instead: the node answers `MOVED` if another master has the slot,
//! and `ASK` if it is moving the slot away.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use quorate_core::cluster::placement::{SLOTS, slot};
use quorate_server::client::{Reply, reply_text};

use super::link::Link;
use crate::shared::exit::Failure;

/// The number of slots that are probed at once. Their replies take about 16 kB.
const PROBES_MAX: usize = 512;

/// A key in each slot.
static PROBE_KEYS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut keys = BTreeMap::new();
    for key in (0u32..).map(|number| format!("quorate-probe:{number:x}")) {
        keys.entry(slot(key.as_bytes())).or_insert(key);
        if keys.len() == usize::from(SLOTS) {
            break;
        }
    }
    keys.into_values().collect()
});

/// One node's view of its cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SlotMap {
    /// The slots of the node itself.
    pub(super) own: BTreeSet<u16>,
    /// The slots of each other master, by the addresses that it announces. Its host name comes first.
    pub(super) others: BTreeMap<Vec<String>, BTreeSet<u16>>,
    /// Whether the node is moving a slot.
    pub(super) is_moving: bool,
    /// The node's configuration epoch, if it is known. It rises if a slot moves away and back.
    pub(super) epoch: Option<u64>,
}

impl SlotMap {
    /// The result describes at least the `wanted` slots.
    pub(super) async fn read(link: &mut Link, wanted: &BTreeSet<u16>) -> Result<Self, Failure> {
        match link.call_optional(&[b"CLUSTER", b"NODES"]).await? {
            Some(reply) => {
                reply_text(&reply).and_then(|text| Self::parse(&text, &link.address)).ok_or_else(|| link.unexpected())
            }
            None => Self::probe(link, wanted).await,
        }
    }

    /// Parses the reply to `CLUSTER NODES` from the node at `own_address`.
    fn parse(text: &str, own_address: &str) -> Option<Self> {
        let mut map = Self::default();
        for line in text.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [_, address, flags, _, _, _, epoch, _, ranges @ ..] = &words[..] else { continue };
            let is_own = flags.contains("myself");
            if is_own {
                map.epoch = Some(epoch.parse().ok()?);
            }
            for range in ranges {
                if range.starts_with('[') {
                    map.is_moving = true;
                    continue;
                }
                let (first, last) = range.split_once('-').unwrap_or((range, range));
                let slots = first.parse().ok()?..=last.parse().ok().filter(|last: &u16| *last < SLOTS)?;
                match is_own {
                    true => map.own.extend(slots),
                    false => map.others.entry(announced(address, own_address)).or_default().extend(slots),
                }
            }
        }
        Some(map)
    }

    async fn probe(link: &mut Link, wanted: &BTreeSet<u16>) -> Result<Self, Failure> {
        let mut map = Self::default();
        for slots in Vec::from_iter(wanted.iter().copied()).chunks(PROBES_MAX) {
            slots.iter().for_each(|slot| link.push(&[b"TYPE", PROBE_KEYS[usize::from(*slot)].as_bytes()]));
            for slot in slots {
                let slots = match link.receive_any().await? {
                    Reply::Error(text) if text.starts_with("MOVED ") => {
                        let endpoint = text.rsplit(' ').next().unwrap_or_default();
                        map.others.entry(announced(endpoint, &link.address)).or_default()
                    }
                    Reply::Error(text) if text.starts_with("ASK ") => {
                        map.is_moving = true;
                        &mut map.own
                    }
                    reply => link.accept(reply).map(|_| &mut map.own)?,
                };
                slots.insert(*slot);
            }
        }
        Ok(map)
    }
}

/// Writes slots as ranges, such as `0-99 200-200`.
pub(super) fn ranges(slots: &BTreeSet<u16>) -> String {
    let slots = Vec::from_iter(slots.iter().copied());
    let runs = slots.chunk_by(|slot, next| slot + 1 == *next);
    runs.map(|run| format!("{}-{}", run[0], run[run.len() - 1])).collect::<Vec<_>>().join(" ")
}

/// Returns the addresses in `HOST:PORT[@BUS][,HOSTNAME[,...]]`. An empty host stands for that of the node that answered.
fn announced(endpoint: &str, own_address: &str) -> Vec<String> {
    let mut fields = endpoint.split(',');
    let address = fields.next().and_then(|first| first.split('@').next()).unwrap_or_default();
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let own_host = own_address.rsplit_once(':').unwrap_or_default().0;
    let hostname = fields.next().filter(|name| !name.is_empty());
    hostname
        .into_iter()
        .chain([if host.is_empty() { own_host } else { host }])
        .map(|host| format!("{host}:{port}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODES: &str = "a 10.0.0.1:6379@16379 myself,master - 0 0 7 connected 0-99 200\n\
                         b 10.0.0.2:6379@16379,cache-2 master - 0 0 8 connected 100-199 201-16383\n\
                         c 10.0.0.3:6379@16379 slave b 0 0 8 connected\n";

    #[test]
    fn cluster_nodes_gives_the_masters_and_the_own_moves() {
        let map = SlotMap::parse(NODES, "tunnel:1").unwrap();
        let others: Vec<_> = map.others.iter().map(|(addresses, slots)| (addresses.join(" "), ranges(slots))).collect();
        assert_eq!(others, [("cache-2:6379 10.0.0.2:6379".to_owned(), "100-199 201-16383".to_owned())]);
        assert_eq!(ranges(&map.own), "0-99 200-200");
        assert_eq!((map.is_moving, map.epoch), (false, Some(7)));
        for mark in [" 200 [200->-b]\n", " 200 [201-<-b]\n"] {
            assert!(SlotMap::parse(&NODES.replace(" 200\n", mark), "tunnel:1").unwrap().is_moving, "{mark}");
        }
        assert_eq!(SlotMap::parse(&NODES.replace("16383", "16384"), "tunnel:1"), None);
    }

    #[test]
    fn endpoint_without_a_host_names_the_same_host() {
        assert_eq!(announced("10.0.0.2:7001@17001,,shard-id=9f", "cache:7000"), ["10.0.0.2:7001"]);
        assert_eq!(announced("::1:7001", "cache:7000"), ["::1:7001"]);
        assert_eq!(announced(":7001", "cache:7000"), ["cache:7001"]);
    }
}
