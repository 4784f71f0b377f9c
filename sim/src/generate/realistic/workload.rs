//! Generates the requests of a realistic run: about two per second, at every level, and those that its theme needs.

use super::faults::START;
use super::{MS, SECOND, Theme};
use crate::generate::sort_and_renumber_ops;
use crate::oracle::LARGE_BYTES_MIN;
use crate::rng::Stream;
use quorate_node::types::id::NodeId;
use quorate_node::types::keyspace::{Levels, Mode};
use quorate_traces::internal::RealisticPlan;
use quorate_traces::names::Blob;
use quorate_traces::{KeyspacePlan, Level, Op, OpKind, Plan};

/// Enough clients that one is rarely still waiting for a timeout when its next request is due.
const CLIENTS: u32 = 8;
const LEVELS: [Level; 10] = [
    Level::One,
    Level::One,
    Level::LocalOne,
    Level::LocalQuorum,
    Level::LocalQuorum,
    Level::LocalQuorum,
    Level::LocalQuorum,
    Level::EachQuorum,
    Level::Quorum,
    Level::All,
];

pub(super) fn generate(theme: Theme, settings: RealisticPlan, focus: &[NodeId], plan: &mut Plan, rng: &mut Stream) {
    let (cluster, heal_at) = (plan.shape.cluster.clone(), plan.shape.phases.heal_at);
    let any_node = |rng: &mut Stream| NodeId(rng.below(cluster.nodes.into()) as u32 + 1);
    let mut at = START / 2;
    while at < heal_at {
        let keyspace = &cluster.keyspaces[rng.below(cluster.keyspaces.len() as u64) as usize];
        let via = match theme {
            // A request across the cut link would show that it does not work.
            Theme::CutDelegate => focus[1],
            _ if rng.one_in(3) => any_node(rng),
            _ => rng.pick(focus),
        };
        let client = plan.ops.len() as u32 % CLIENTS;
        plan.ops.push(Op { client, ..random_op(at, via, keyspace, rng) });
        at += rng.below(SECOND);
    }
    let window_bytes = plan.shape.patience.hint_window_bytes;
    let mut add = |op: Op| plan.ops.push(Op { client: CLIENTS + plan.ops.len() as u32, ..op });
    if theme == Theme::Backlog {
        for number in 0..80 {
            let put = put(START + 4 * SECOND + number * 50 * MS, focus[0], &format!("lww/b{number}"), Blob::text("v"));
            add(Op { level: Level::LocalOne, ..put });
        }
    }
    let has_chain = cluster.keyspaces.iter().any(|keyspace| keyspace.mode == Mode::Chain);
    let mut add_series = |prefix: &str, via: NodeId, (from, interval): (u64, u64), count: u64, value: Blob| {
        for number in 0..count {
            let value = Blob([format!("{number}-").as_bytes(), &value.0].concat().into());
            add(put(from + number * interval, via, &format!("{prefix}{number}"), value));
        }
    };
    let small = || Blob::text("v");
    match theme {
        Theme::Transfer => {
            let value = Blob(vec![b'v'; window_bytes.min(6_000) as usize].into());
            for prefix in ["lww/t", "cas/t"].into_iter().take(1 + usize::from(has_chain)) {
                add_series(prefix, any_node(rng), (START / 2, 50 * MS), 140, value.clone());
            }
        }
        Theme::CutNeighbours => {
            add_series("cas/a", focus[0], (START + 200 * MS, 20 * MS), 6, small());
            add_series("cas/b", focus[1], (START + 200 * MS, 20 * MS), 6, small());
        }
        Theme::CutDelegate => add_series("sib/d", focus[0], (START + 13 * SECOND, 20 * MS), 8, small()),
        Theme::Flapping | Theme::SlowMember => add_series("cas/f", any_node(rng), (START, 400 * MS), 36, small()),
        // These are sent before the coordinator has heard of the full disks, and read afterwards.
        Theme::FullDisks => {
            for key in cluster.keyspaces.iter().flat_map(|it| [0, 1].map(|number| format!("{}k{number}", it.prefix))) {
                add(put(START, any_node(rng), &key, Blob::text("last")));
            }
        }
        _ => {}
    }
    if theme == Theme::Quiet {
        // Reads of a key that is not written. Its chain may still be, through another key.
        let (via, interval) = (any_node(rng), (plan.shape.patience.lease / 4).max(50 * MS));
        for number in 0..24 {
            let at = heal_at - 7 * SECOND + number * interval;
            add(Op { what: OpKind::Get, value: None, ..put(at, via, "cas/steady", Blob::text("")) });
        }
    }
    if theme == Theme::Quiet && rng.one_in(2) || !matches!(theme, Theme::Backlog | Theme::Transfer) && rng.one_in(8) {
        // Each value takes up to 40 % of a second on the link between regions.
        let bytes = (settings.region_bandwidth * 2 / 5).clamp(LARGE_BYTES_MIN, 100_000) as usize;
        let key = if has_chain && rng.one_in(2) { "cas/large" } else { "lww/large" };
        for number in 0..3 {
            let value = Blob(vec![b'a' + number as u8; bytes].into());
            let level = if key == "lww/large" { rng.pick(&LEVELS) } else { Level::Keyspace };
            add(Op { level, ..put(START + (7 + number) * SECOND, any_node(rng), key, value) });
        }
    }
    sort_and_renumber_ops(plan);
}

fn random_op(at: u64, via: NodeId, keyspace: &KeyspacePlan, rng: &mut Stream) -> Op {
    let key = format!("{}k{}", keyspace.prefix, rng.below(2));
    let mut op = put(at, via, &key, Blob::text(&format!("v{at}")));
    op.what = match rng.below(10) {
        0..=3 => OpKind::Get,
        4 => OpKind::Delete,
        5 if keyspace.mode == Mode::Chain => OpKind::Swap,
        _ => OpKind::Put,
    };
    op.value = op.value.filter(|_| matches!(op.what, OpKind::Put | OpKind::Swap));
    op.context = keyspace.mode == Mode::Siblings && op.what != OpKind::Get;
    if keyspace.mode.rules().levels == Levels::PerRequest {
        op.level = rng.pick(&LEVELS);
    }
    op
}

fn put(at: u64, via: NodeId, key: &str, value: Blob) -> Op {
    Op {
        at,
        op: 0,
        client: 0,
        what: OpKind::Put,
        key: Blob::text(key),
        value: Some(value),
        lasts: None,
        via,
        level: Level::Keyspace,
        context: false,
        forged: None,
        id: false,
        gone: None,
        retry: None,
    }
}
