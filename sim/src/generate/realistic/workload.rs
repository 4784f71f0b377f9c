//! Generates the requests of a realistic run: about two per second, at every level, and those that its theme needs.

use super::faults::{FULL_AT, START};
use super::{MS, SECOND, Theme};
use crate::generate::sort_and_renumber_ops;
use crate::keys::keyspace_of;
use crate::oracle::LARGE_BYTES_MIN;
use crate::rng::Stream;
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::{Levels, Mode};
use quorate_traces::names::Blob;
use quorate_traces::{Cluster, KeyspacePlan, Level, Op, OpKind, Plan, RealisticPlan};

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

/// Adds requests to all keyspaces until the faults heal, with pauses of up to `pause_max`.
pub(super) fn add_random_ops(plan: &mut Plan, pause_max: u64, via: impl Fn(&mut Stream) -> NodeId, rng: &mut Stream) {
    let (keyspaces, mut at) = (&plan.shape.cluster.keyspaces, START / 2);
    while at < plan.shape.phases.heal_at {
        let keyspace = &keyspaces[rng.below(keyspaces.len() as u64) as usize];
        let op = Op { client: plan.ops.len() as u32 % CLIENTS, ..random_op(at, via(rng), keyspace, rng) };
        // A longer prefix may claim the key for a keyspace of another mode.
        plan.ops.extend((keyspace_of(keyspaces, &op.key) == Some(keyspace)).then_some(op));
        at += rng.below(pause_max);
    }
}

pub(super) fn generate(theme: Theme, settings: RealisticPlan, focus: &[NodeId], plan: &mut Plan, rng: &mut Stream) {
    let cluster = plan.shape.cluster.clone();
    let any_node = |rng: &mut Stream| NodeId(rng.below(cluster.nodes.into()) as u32 + 1);
    let via = |rng: &mut Stream| match theme {
        // A request across the cut link would show that it does not work.
        Theme::CutDelegate => focus[1],
        Theme::Restore => any_node(rng),
        _ if rng.one_in(3) => any_node(rng),
        _ => rng.pick(focus),
    };
    add_random_ops(plan, SECOND, via, rng);
    let aimed = aimed_ops(theme, focus, plan, rng);
    let mut add = |op: Op| plan.ops.push(Op { client: CLIENTS + plan.ops.len() as u32, ..op });
    aimed.into_iter().for_each(&mut add);
    let has_large_values = match theme {
        Theme::SlowMember => true,
        Theme::Quiet => rng.one_in(2),
        Theme::Backlog | Theme::Transfer => false,
        _ => rng.one_in(8),
    };
    if has_large_values {
        // Each value takes up to 40 % of a second on the link between regions.
        let bytes = (settings.region_bandwidth * 2 / 5).clamp(LARGE_BYTES_MIN, 100_000) as usize;
        let key = if has_chain(&cluster) && (theme == Theme::SlowMember || rng.one_in(2)) {
            "cas/large"
        } else {
            "lww/large"
        };
        for number in 0..3 {
            let value = Blob(vec![b'a' + number as u8; bytes].into());
            let level = if key == "lww/large" { rng.pick(&LEVELS) } else { Level::Keyspace };
            // Requests that wait on one node add up to a long allowance for bytes in transit.
            let via = if theme == Theme::SlowMember { focus[0] } else { any_node(rng) };
            add(Op { level, ..put(START + (7 + number) * SECOND, via, key, value) });
        }
    }
    sort_and_renumber_ops(plan);
}

/// Returns the requests that a theme needs beyond the random ones.
fn aimed_ops(theme: Theme, focus: &[NodeId], plan: &Plan, rng: &mut Stream) -> Vec<Op> {
    let (shape, small) = (&plan.shape, Blob::text("v"));
    let via = NodeId(rng.below(shape.cluster.nodes.into()) as u32 + 1);
    match theme {
        Theme::Quiet => {
            // Reads of a key that is not written. Its chain may still be, through another key.
            let (from, interval) = (shape.phases.heal_at - 7 * SECOND, (shape.timeouts.lease / 4).max(50 * MS));
            let read = |number: u64| {
                let via = NodeId((via.0 + number as u32 % 3) % shape.cluster.nodes + 1);
                without_value(OpKind::Get, from + number / 3 * interval, via, "cas/steady")
            };
            // These meet the first ordering of the chains, and then show whether updates are resent.
            let writes = [(SECOND * 3 / 2, 50), (START + 2 * SECOND, 10)]
                .map(|(at, count)| series(&format!("cas/{at}-"), via, (at, 3 * SECOND / count), count, &small));
            (0..72).map(read).chain(writes.concat()).collect()
        }
        Theme::Backlog => {
            let puts = series("lww/b", focus[0], (START + 4 * SECOND, 50 * MS), 80, &small);
            puts.into_iter().map(|put| Op { level: Level::LocalOne, ..put }).collect()
        }
        Theme::Transfer => {
            let value = Blob(vec![b'v'; shape.timeouts.hint_window_bytes.min(9_000) as usize].into());
            // With a small window, one partition has them all, so that only its window sets the pace.
            let prefixes: &[&str] = if has_chain(&shape.cluster) { &["lww/{t}", "cas/{t}"] } else { &["lww/t"] };
            prefixes.iter().flat_map(|prefix| series(prefix, via, (START / 2, 50 * MS), 140, &value)).collect()
        }
        Theme::Overflow => {
            let value = Blob(vec![b'v'; 4_000].into());
            let burst = |it: &KeyspacePlan| series(&format!("{}o", it.prefix), via, (START, 2 * MS), 16, &value);
            shape.cluster.keyspaces.iter().flat_map(burst).collect()
        }
        Theme::CutNeighbours => focus
            .iter()
            .flat_map(|&via| series(&format!("cas/{via}-"), via, (START + 200 * MS, 20 * MS), 6, &small))
            .collect(),
        Theme::CutDelegate => series("sib/d", focus[0], (START + 16 * SECOND, 20 * MS), 16, &small),
        Theme::BadDisk if has_chain(&shape.cluster) => {
            series("cas/b", via, (START + 17 * SECOND, 200 * MS), 12, &small)
        }
        Theme::Pair => series("cas/p", focus[0], (START + 16 * SECOND, 20 * MS), 4, &small),
        Theme::Flapping | Theme::SlowMember => series("cas/f", via, (START, 400 * MS), 36, &small),
        Theme::Reordering => series("cas/{r}", via, (START + 2 * SECOND, 150 * MS), 90, &small),
        Theme::Restore => {
            // One replica of some of these is down.
            let puts =
                |it: &KeyspacePlan| series(&format!("{}r", it.prefix), focus[0], (START + SECOND, 50 * MS), 8, &small);
            shape.cluster.keyspaces.iter().flat_map(puts).collect()
        }
        Theme::FullDisks => {
            let steps = |key: String| {
                let later =
                    |what, seconds: u32, via| without_value(what, START + u64::from(seconds) * SECOND, via, &key);
                // A read asks only a quorum, so one node's reads may never meet the replica that has the value.
                let read =
                    |number: u32| later(OpKind::Get, 22 + number, NodeId((via.0 + number) % shape.cluster.nodes + 1));

                // The write is sent before the coordinator has heard of the full disks.
                [put(FULL_AT, via, &key, small.clone()), read(0), read(1), read(2), later(OpKind::Delete, 27, via)]
            };
            let keys = |it: &KeyspacePlan| [0, 1, 2, 3].map(|number| format!("{}last{number}", it.prefix));
            shape.cluster.keyspaces.iter().flat_map(keys).flat_map(steps).collect()
        }
        Theme::Growth | Theme::RegionCut | Theme::RegionDown | Theme::DeadNode | Theme::CutLink => Vec::new(),
        Theme::LoneSurvivor | Theme::SlowDisks | Theme::BadDisk | Theme::LargeCluster => Vec::new(),
        Theme::DomainDown => Vec::new(),
    }
}

fn has_chain(cluster: &Cluster) -> bool {
    cluster.keyspaces.iter().any(|keyspace| keyspace.mode == Mode::Chain)
}

/// Returns puts of `count` keys, at regular intervals.
fn series(prefix: &str, via: NodeId, (from, interval): (u64, u64), count: u64, value: &Blob) -> Vec<Op> {
    (0..count).map(|number| put(from + number * interval, via, &format!("{prefix}{number}"), value.clone())).collect()
}

pub(super) fn without_value(what: OpKind, at: u64, via: NodeId, key: &str) -> Op {
    Op { what, value: None, ..put(at, via, key, Blob::text("")) }
}

pub(super) fn random_op(at: u64, via: NodeId, keyspace: &KeyspacePlan, rng: &mut Stream) -> Op {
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

pub(crate) fn put(at: u64, via: NodeId, key: &str, value: Blob) -> Op {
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
