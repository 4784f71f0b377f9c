//! Generates a steady load of new keys that are soon deleted or expire, in every mode and without faults.
//!
//! GC and expiry work in steps of a limited size, each of which costs a sync or a round trip. With the longest keys and
//! slow syncs, a few requests per second therefore weigh as much as thousands on a server.

use super::faults::START;
use super::{MS, SECOND, Theme, empty_plan, put, shape};
use crate::generate::{GenerateOptions, sort_and_renumber_ops};
use crate::rng::{Purpose, Stream};
use quorate_core::types::id::{Key, NodeId};
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{Cluster, KeyspacePlan, Latency, Op, OpKind, Plan, RealisticPlan, Ttl};

/// One default seed in this many has churn.
const ONE_IN: u64 = 128;
const NODES: u32 = 3;
const MODES: [(&str, Mode); 4] =
    [("lww/", Mode::Lww), ("sib/", Mode::Siblings), ("cas/", Mode::Chain), ("reg/", Mode::Register)];
/// With slower syncs, the members of a chain would begin to probe each other.
const SYNC: u64 = 25 * MS;
/// The keys of the steady load, and the time from one to the next.
const STEADY_KEYS: u64 = 48;
const STEADY_INTERVAL: u64 = 300 * MS;
/// The keys that expire together, like the entries of a cache at the end of a day.
const WAVE_KEYS: u64 = 160;

pub(super) fn has_churn(seed: u64) -> bool {
    Stream::new(seed, Purpose::Churn, 0).one_in(ONE_IN)
}

pub(super) fn generate(seed: u64, options: &GenerateOptions) -> Plan {
    let rng = &mut Stream::new(seed, Purpose::Churn, 1);
    let mut shape = shape(seed, Theme::RegionCut, cluster(rng.pick(&[1, NODES])), options, rng);
    shape.net.region_penalty = shape.net.region_penalty.min(35 * MS);
    shape.disk.sync = Latency::Uniform { min: SYNC * 9 / 10, max: SYNC };
    shape.phases.heal_at = START + STEADY_KEYS * STEADY_INTERVAL + SECOND;

    let mut plan = empty_plan(shape, RealisticPlan { region_bandwidth: 12_500_000, down_after: 0 });
    plan.chain_members_min = Some(quorate_core::types::config::CHAIN_MEMBERS_MIN_DEFAULT);
    plan.gc_delay = Some(rng.pick(&[100 * MS, 500 * MS]));
    plan.ops = ops(rng);
    sort_and_renumber_ops(&mut plan);
    plan
}

fn cluster(regions: u32) -> Cluster {
    let keyspace = |(prefix, mode): (&str, Mode)| {
        let linearizable = matches!(mode, Mode::Register | Mode::Chain);
        KeyspacePlan {
            prefix: prefix.to_owned(),
            mode,
            n: 3,
            r: 2,
            w: 2,
            sloppy: false,
            regions: Vec::new(),
            linearizable,
        }
    };
    let keyspaces = MODES.map(keyspace).into();
    Cluster { nodes: NODES, rf: 3, partitions: 4, racks: 1, regions, keyspaces, joins: Vec::new() }
}

fn ops(rng: &mut Stream) -> Vec<Op> {
    let mut ops = Vec::new();
    for number in 0..STEADY_KEYS {
        let (prefix, mode) = rng.pick(&MODES);
        let put = put_of_new_key(prefix, number, START + number * STEADY_INTERVAL);
        if mode != Mode::Register && rng.one_in(2) {
            ops.push(Op { lasts: Some(Ttl::For(rng.between(100 * MS, SECOND))), ..put });
        } else {
            ops.push(Op { at: put.at + SECOND / 2, what: OpKind::Delete, value: None, ..put.clone() });
            ops.push(put);
        }
    }

    // A register takes no TTL.
    let (prefix, _) = rng.pick(&MODES[..3]);
    for number in 0..WAVE_KEYS {
        let offset = number * SECOND / WAVE_KEYS;
        let put = put_of_new_key(prefix, STEADY_KEYS + number, START + SECOND + offset);
        ops.push(Op { lasts: Some(Ttl::For(3 * SECOND / 2 - offset)), ..put });
    }
    ops
}

/// All keys have the same hash tag, so that one collector has all the work of a keyspace.
fn put_of_new_key(prefix: &str, number: u64, at: u64) -> Op {
    let key = format!("{:-<1$}", format!("{prefix}{{c}}{number}"), Key::BYTES_MAX);
    Op { client: number as u32, ..put(at, NodeId(number as u32 % NODES + 1), &key, Blob::text("v")) }
}
