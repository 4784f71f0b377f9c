//! `Q.CLUSTER`: how the cluster fares, for whoever has the client port and no other. From what this node knows; nobody is asked.

use super::decode::Request;
use super::exchange::{Exchange, Turn};
use super::reply::Writer;
use crate::cluster::{ClusterView, MemberView};
use crate::health::{Health, PartitionHealth};
use crate::peer::PeerState;
use std::rc::Rc;

/// `Q.CLUSTER`.
pub(super) fn overview(exchange: &mut Exchange, _: &mut Turn<'_>, _: &Request<'_>) {
    let cluster = Rc::clone(&exchange.endpoint.cluster);
    let (view, health, leader) = (cluster.view(), cluster.metrics.health(), cluster.metrics.copies().leader);
    let (verdict, summary) = cluster.metrics.summary(view.own_name(), &health);
    let PartitionHealth { ok, quorum, lost, failures_tolerated, weakest } = health.partitions;
    exchange.reply(|writer| {
        writer.map(8);
        texts(
            writer,
            &[
                ("cluster", view.name()),
                ("verdict", verdict.label()),
                ("summary", &summary),
                ("seen_by", view.own_name()),
            ],
        );
        numbers(writer, &[("epoch", view.epoch())]);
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
        numbers(writer, &partitions);
        writer.bulk(b"members");
        writer.array(view.members().len());
        view.members().iter().for_each(|one| member(writer, one, &view, &health));
    });
}

fn member(writer: &mut Writer<'_>, member: &MemberView, view: &ClusterView, health: &Health) {
    let MemberView { id, name, host, port, .. } = member;
    // The page of health is about the others: this node is there.
    let other = health.members.iter().find(|other| other.name == *name);
    let state = other.map_or(PeerState::Up, |other| other.way.state).label();
    writer.map(6);
    texts(
        writer,
        &[("name", name), ("address", &format!("{host}:{port}")), ("region", view.region_of(*id)), ("state", state)],
    );
    numbers(writer, &[("votes", view.is_voter(*id).into()), ("leaving", view.is_leaving(*id).into())]);
}

fn texts(writer: &mut Writer<'_>, fields: &[(&str, &str)]) {
    for (field, text) in fields {
        writer.bulk(field.as_bytes());
        writer.bulk(text.as_bytes());
    }
}

fn numbers(writer: &mut Writer<'_>, fields: &[(&str, u64)]) {
    for &(field, number) in fields {
        writer.bulk(field.as_bytes());
        writer.integer(i64::try_from(number).unwrap_or(i64::MAX));
    }
}
