//! `Q.CLUSTER`: reports cluster health to clients that can reach only the client port. It uses this node's local state
//! and contacts no other node.

use crate::observe::health::{Health, PartitionHealth};
use crate::peer::PeerState;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::reply::Writer;
use crate::security::Right;
use crate::service::level;
use crate::view::{ClusterView, MemberView};
use quorate_core::types::keyspace::Keyspace;
use std::rc::Rc;

/// Handles `Q.CLUSTER`.
pub(super) fn overview(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    let cluster = Rc::clone(&exchange.endpoint.cluster);
    let (view, health, leader) = (cluster.view(), cluster.metrics.health(), cluster.metrics.copies().leader);
    let (verdict, summary) = cluster.metrics.summary(view.own_name(), &health);
    let PartitionHealth { ok, quorum, lost, failures_tolerated, weakest } = health.partitions;
    let incarnation = exchange.endpoint.last_client.get().map_or_default(|id| id.incarnation.to_string());
    let has = |right| u64::from(exchange.auth.user().is_some_and(|user| user.has(right)));
    let limits = [
        ("partition_count", view.bootstrap().partitions().into()),
        ("max_value", exchange.endpoint.facts.get().value_bytes_max as u64),
        ("reads_all_keys", has(Right::Read(b""))),
        ("writes_all_keys", has(Right::Write(b""))),
        ("disk_version", cluster.metrics.disk_version().0.into()),
    ];
    let is_ordered = exchange.is_ordered();
    exchange.reply(|writer| {
        writer.map(21);
        write_text_fields(
            writer,
            &[
                ("cluster", view.name()),
                ("verdict", verdict.label()),
                ("summary", &summary),
                ("seen_by", view.own_name()),
            ],
        );
        write_number_fields(writer, &[("epoch", view.epoch())]);
        writer.bulk(b"leader");
        match &leader {
            Some(leader) => writer.bulk(leader.as_bytes()),
            None => writer.null(),
        }
        writer.bulk(b"partitions");
        let partitions = [
            ("all", ok + quorum + lost),
            ("ok", ok),
            ("quorum", quorum),
            ("lost", lost),
            ("failures_tolerated", failures_tolerated),
            ("weakest", weakest),
        ];
        writer.map(partitions.len());
        write_number_fields(writer, &partitions);
        writer.bulk(b"members");
        writer.array(view.members().len());
        view.members().iter().for_each(|member| write_member(writer, member, &view, &health));
        write_number_fields(writer, &[("write_quorum_min", view.state().write_quorum_min().into())]);
        let bootstrap = view.bootstrap();
        let (id, fingerprint) =
            (format!("{:016x}", bootstrap.cluster().0), format!("{:016x}", bootstrap.fingerprint()));
        write_text_fields(writer, &[("id", &id), ("fingerprint", &fingerprint), ("incarnation", &incarnation)]);
        write_text_fields(writer, &[("scan_level", &level::name(view.state().complete_scan_level()))]);
        write_number_fields(writer, &limits);
        writer.bulk(b"keyspaces");
        writer.array(view.state().keyspaces().len());
        view.state().keyspaces().iter().for_each(|keyspace| write_keyspace(writer, keyspace));
        write_text_fields(writer, &[("identity", &view.identity().to_string())]);
        write_number_fields(writer, &[("ordered_pipelines", is_ordered.into())]);
    });
}

fn write_keyspace(writer: &mut Writer<'_>, keyspace: &Keyspace) {
    writer.map(4);
    writer.bulk(b"prefix");
    writer.bulk(&keyspace.prefix);
    write_text_fields(writer, &[("mode", keyspace.rules().name)]);
    write_number_fields(writer, &[("n", keyspace.n.into()), ("sloppy", keyspace.sloppy.into())]);
}

fn write_member(writer: &mut Writer<'_>, member: &MemberView, view: &ClusterView, health: &Health) {
    let MemberView { id, name, host, port, .. } = member;
    // `health` lists only the other members; this node is always up.
    let other = health.members.iter().find(|other| other.name == *name);
    let state = other.map_or(PeerState::Up, |other| other.way.state).label();
    writer.map(6);
    write_text_fields(
        writer,
        &[("name", name), ("address", &format!("{host}:{port}")), ("region", view.region_of(*id)), ("state", state)],
    );
    write_number_fields(writer, &[("votes", view.is_voter(*id).into()), ("leaving", view.is_leaving(*id).into())]);
}

fn write_text_fields(writer: &mut Writer<'_>, fields: &[(&str, &str)]) {
    for (field, text) in fields {
        writer.bulk(field.as_bytes());
        writer.bulk(text.as_bytes());
    }
}

fn write_number_fields(writer: &mut Writer<'_>, fields: &[(&str, u64)]) {
    for &(field, number) in fields {
        writer.bulk(field.as_bytes());
        writer.integer(i64::try_from(number).unwrap_or(i64::MAX));
    }
}
