//! `CLUSTER SLOTS`, `CLUSTER SHARDS` and `CLUSTER NODES` describe the same topology.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::in_memory;
use crate::support::{Reply, eventually};

/// The first and last slot of a range, and the ID and address of its master.
type Range = (i64, i64, String, String);

#[test]
fn cluster_commands_agree_and_report_ip_addresses() {
    let cluster =
        in_memory(3).edit_tables(|tables| tables.replace("client = '127.0.0.1", "client = 'localhost")).start_warm();
    let mut client = cluster[0].resp();
    // The names are resolved in the background, and a busy member can briefly lose its slots between two commands.
    let (ranges, shards) = eventually("the commands agree on three masters with resolved names", || {
        let [slots, shards, nodes] = ["SLOTS", "SHARDS", "NODES"].map(|name| client.call(&["CLUSTER", name]));
        let ranges = of_slots(&slots);
        let is_resolved = shards.items().iter().all(|shard| text(master(shard), "ip").parse::<IpAddr>().is_ok());
        let masters: BTreeSet<_> = ranges.iter().map(|(_, _, id, _)| id).collect();
        let is_agreed = masters.len() == 3 && ranges == of_shards(&shards) && ranges == of_nodes(&nodes.text());
        (is_resolved && is_agreed).then_some((ranges, shards))
    });
    let end = ranges.iter().fold(0, |next, (first, last, ..)| {
        assert_eq!(*first, next, "the ranges have no gaps and do not overlap");
        last + 1
    });
    assert_eq!(end, 16_384);
    for node in shards.items().iter().map(master) {
        assert!(text(node, "ip").parse::<IpAddr>().unwrap().is_loopback());
        assert_eq!([text(node, "hostname"), text(node, "role")], ["localhost", "master"]);
    }
}

fn text(map: &Reply, name: &str) -> String {
    map.field(name).text()
}

fn master(shard: &Reply) -> &Reply {
    let [node] = shard.field("nodes").items() else { panic!("a shard has one node: {shard:?}") };
    node
}

fn of_slots(reply: &Reply) -> BTreeSet<Range> {
    let range = |range: &Reply| {
        let [first, last, node] = range.items() else { panic!("a range has a master and no replica: {range:?}") };
        let [host, port, id, ..] = node.items() else { panic!("unexpected node {node:?}") };
        (first.integer(), last.integer(), id.text(), format!("{}:{}", host.text(), port.integer()))
    };
    reply.items().iter().map(range).collect()
}

fn of_shards(reply: &Reply) -> BTreeSet<Range> {
    let mut ranges = BTreeSet::new();
    for shard in reply.items() {
        let node = master(shard);
        let address = format!("{}:{}", text(node, "endpoint"), node.field("port").integer());
        for pair in shard.field("slots").items().chunks(2) {
            ranges.insert((pair[0].integer(), pair[1].integer(), text(node, "id"), address.clone()));
        }
    }
    ranges
}

fn of_nodes(text: &str) -> BTreeSet<Range> {
    let mut ranges = BTreeSet::new();
    for fields in text.lines().map(|line| line.split(' ').collect::<Vec<_>>()) {
        assert!(fields[2].split(',').any(|flag| flag == "master"), "{fields:?}");
        let address = fields[1].split('@').next().unwrap();
        for range in &fields[8..] {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            ranges.insert((first.parse().unwrap(), last.parse().unwrap(), fields[0].to_owned(), address.to_owned()));
        }
    }
    ranges
}
