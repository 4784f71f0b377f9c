//! The `CLUSTER` command: advertises key placement so that cluster-aware clients can route requests to a replica.
//!
//! Every node can coordinate requests for every key, so this is only advice that saves clients a hop. One
//! reachable replica of each slot is reported as its master, and each member is master of an equal share. When a node
//! fails, its clients are directed elsewhere the next time they refresh the topology.
//!
//! In Redis, a node is either a master or a replica of one master. Each member is therefore reported as a shard of its
//! own, and never as a replica. `Q.EXPLAIN` lists the replicas of a key.

use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::listing_command::ListingCommand;
use crate::resp::reply::Writer;
use crate::view::Cluster;
use quorate_core::cluster::placement::{SLOTS, slot};
use quorate_core::types::chain_update::parse_integer;
use std::fmt::Write;
use std::net::IpAddr;
use std::rc::Rc;

/// Handles `CLUSTER`.
pub(super) fn cluster(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    if !exchange.endpoint.announce_cluster {
        return exchange.error("ERR This instance has cluster support disabled (redis.announce = \"standalone\")");
    }
    let cluster = Rc::clone(&exchange.endpoint.cluster);
    let subcommand = request.arg(1).to_ascii_lowercase();
    match (&subcommand[..], request.len()) {
        (b"slots", 2) => exchange.reply(|writer| write_slots(writer, &cluster)),
        (b"shards", 2) => exchange.reply(|writer| write_shards(writer, &cluster)),
        (b"nodes", 2) => {
            let text = nodes(&cluster);
            exchange.reply(|writer| writer.text(&text));
        }
        (b"info", 2) => {
            let text = info(&cluster);
            exchange.reply(|writer| writer.text(&text));
        }
        (b"myid", 2) => exchange.reply(|writer| {
            let view = cluster.view();
            writer.bulk(view.hex_id(view.me()).as_bytes());
        }),
        (b"keyslot", 3) => {
            let slot = slot(request.arg(2));
            exchange.reply(|writer| writer.integer(i64::from(slot)));
        }
        (b"countkeysinslot", 3) => match parse_integer(request.arg(2)).map(u16::try_from) {
            Some(Ok(slot)) if slot < SLOTS => {
                exchange.requested_listing = Some(ListingCommand::Count { slot: Some(slot) })
            }
            Some(_) => exchange.error("ERR Invalid slot"),
            None => exchange.error("ERR value is not an integer or out of range"),
        },
        (
            b"meet" | b"forget" | b"failover" | b"setslot" | b"replicate" | b"addslots" | b"addslotsrange"
            | b"delslots" | b"delslotsrange" | b"flushslots" | b"reset" | b"bumpepoch" | b"set-config-epoch"
            | b"saveconfig",
            _,
        ) => exchange.error(
            "ERR CLUSTER commands cannot change the membership; use `quorate cluster add` and `quorate cluster \
             remove`",
        ),
        (other, _) => {
            let shown = other.escape_ascii();
            exchange.error(format_args!(
                "ERR unknown subcommand or wrong number of arguments for 'cluster|{shown}'; supported: SLOTS, \
                 SHARDS, NODES, INFO, MYID, KEYSLOT, COUNTKEYSINSLOT"
            ));
        }
    }
}

/// Returns the runs of slots of each member.
fn ranges_by_member(cluster: &Cluster) -> Vec<Vec<(u16, u16)>> {
    let mut mastered = vec![Vec::new(); cluster.view().members().len()];
    cluster.master_ranges().into_iter().for_each(|(first, last, master)| mastered[master].push((first, last)));
    mastered
}

fn write_slots(writer: &mut Writer<'_>, cluster: &Cluster) {
    let (view, ranges) = (cluster.view(), cluster.master_ranges());
    writer.array(ranges.len());
    for (first, last, master) in ranges {
        let member = &view.members()[master];
        writer.array(3);
        writer.integer(i64::from(first));
        writer.integer(i64::from(last));
        writer.array(3);
        writer.bulk(member.host.as_bytes());
        writer.integer(i64::from(cluster.port_for_cluster_clients(member)));
        writer.bulk(view.hex_id(master).as_bytes());
    }
}

fn write_shards(writer: &mut Writer<'_>, cluster: &Cluster) {
    let view = cluster.view();
    writer.array(view.members().len());
    for (index, (member, slots)) in view.members().iter().zip(ranges_by_member(cluster)).enumerate() {
        writer.map(2);
        writer.bulk(b"slots");
        writer.array(slots.len() * 2);
        for (first, last) in slots {
            writer.integer(i64::from(first));
            writer.integer(i64::from(last));
        }
        let is_name = member.host.parse::<IpAddr>().is_err();
        let ip = cluster.ip_of(&member.host).map_or_default(|ip| ip.to_string());
        writer.bulk(b"nodes");
        writer.array(1);
        writer.map(7 + usize::from(is_name));
        writer.bulk(b"id");
        writer.bulk(view.hex_id(index).as_bytes());
        writer.bulk(b"port");
        writer.integer(i64::from(cluster.port_for_cluster_clients(member)));
        let names = [("ip", ip.as_str()), ("endpoint", &member.host)].into_iter();
        for (field, value) in names.chain(is_name.then_some(("hostname", &*member.host))).chain([("role", "master")]) {
            writer.bulk(field.as_bytes());
            writer.bulk(value.as_bytes());
        }
        writer.bulk(b"replication-offset");
        writer.integer(0);
        writer.bulk(b"health");
        writer.bulk(if cluster.is_reachable(member.id) { b"online" } else { b"fail" });
    }
}

/// Returns the `CLUSTER NODES` text, one line per member.
fn nodes(cluster: &Cluster) -> String {
    let view = cluster.view();
    let mastered = ranges_by_member(cluster);
    let mut text = String::new();
    for (index, member) in view.members().iter().enumerate() {
        let flags = match (index == view.me(), cluster.is_reachable(member.id)) {
            (true, _) => "myself,master",
            (false, true) => "master",
            (false, false) => "master,fail",
        };
        let link = if cluster.is_reachable(member.id) { "connected" } else { "disconnected" };
        let (id, host, port, bus) =
            (view.hex_id(index), &member.host, cluster.port_for_cluster_clients(member), member.peer_port);
        let epoch = index + 1;
        write!(text, "{id} {host}:{port}@{bus} {flags} - 0 0 {epoch} {link}").expect(STRING_WRITE_CANNOT_FAIL);
        for &(first, last) in &mastered[index] {
            if first == last { write!(text, " {first}") } else { write!(text, " {first}-{last}") }
                .expect(STRING_WRITE_CANNOT_FAIL);
        }
        text.push('\n');
    }
    text
}

const STRING_WRITE_CANNOT_FAIL: &str = "writing to a String cannot fail";

fn info(cluster: &Cluster) -> String {
    let health = cluster.metrics.health();
    let state = if cluster.stats().is_ready && health.has_quorum() { "ok" } else { "fail" };
    let slots_per_partition = u64::from(SLOTS / cluster.view().bootstrap().partitions());
    let fail = health.partitions.lost * slots_per_partition;
    let slots_ok = u64::from(SLOTS) - fail;
    let (known, epoch) = (cluster.view().members().len(), cluster.metrics.epoch.get());
    format!(
        "cluster_enabled:1\r\n\
         cluster_state:{state}\r\n\
         cluster_slots_assigned:{SLOTS}\r\n\
         cluster_slots_ok:{slots_ok}\r\n\
         cluster_slots_pfail:0\r\n\
         cluster_slots_fail:{fail}\r\n\
         cluster_known_nodes:{known}\r\n\
         cluster_size:{known}\r\n\
         cluster_current_epoch:{epoch}\r\n\
         cluster_my_epoch:{epoch}\r\n"
    )
}
