//! Generates the client workload. There are two independent generators, so that one may cover the other's blind spots.
//!
//! *Mixed*: each client issues random operations at its own pace. *Rounds*: several clients access one key at about the
//! same time through different coordinators; some write, and the others read twice in a row. Rounds find bugs that need
//! a read of a partly completed write followed by another read.

use super::topology::GeneratedShape;
use super::{GenerateOptions, Scenario};
use crate::rng::Stream;
use quorate_core::cluster::placement::{SLOTS, slot};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{FaultKind, Level, Op, OpKind, Retry};

/// The parameters shared by all operations of a workload.
struct WorkloadProfile {
    keys: Vec<(Blob, bool)>,
    clients: u32,
    /// The percentage of operations that are reads, and (`delete_percent`) the percentage of writes that are deletes.
    read_percent: u64,
    delete_percent: u64,
    /// The number of distinct values, or `None` if every value is new.
    distinct_values: Option<u64>,
    empty_values: bool,
    levels: bool,
    contexts: bool,
    abandons_requests: bool,
    retries: bool,
    /// Whether every write is sent twice with the same request ID, if retries are enabled.
    always_retries: bool,
    /// The node that all clients use, if they share one.
    via: Option<NodeId>,
    forges: bool,
    /// Whether clients sometimes send an oversized value, or a consistency level that registers do not support.
    sends_invalid: bool,
}

pub(super) fn generate(options: &GenerateOptions, generated: &GeneratedShape, rng: &mut Stream) -> Vec<Op> {
    let count = options.ops.unwrap_or_else(|| rng.between(20, 80) as u32);
    let profile = generate_profile(options, generated, rng);
    let rounds = options.scenario == Scenario::UnsafeQuorum || rng.one_in(2);
    let mut ops = Vec::with_capacity(count as usize);
    let span = generated.work_to - generated.work_from;
    let mut next = generated.work_from;
    while ops.len() < count as usize {
        let remaining = count - ops.len() as u32;
        if rounds {
            add_round(&profile, generated, next, remaining, &mut ops, rng);
        } else {
            let client = rng.below(u64::from(profile.clients)) as u32;
            let key = profile.key(rng);
            let what = profile.op_kind(rng);
            ops.push(profile.op(next, client, what, key, generated, rng));
        }
        let interval = span / u64::from(count);
        next = generated.work_from + interval * ops.len() as u64 + rng.below(interval.max(1));
    }
    ops.sort_by_key(|op| op.at);
    ops.iter_mut().enumerate().for_each(|(at, op)| op.op = at as u32 + 1);
    ops
}

fn add_round(
    profile: &WorkloadProfile,
    generated: &GeneratedShape,
    at: u64,
    remaining: u32,
    ops: &mut Vec<Op>,
    rng: &mut Stream,
) {
    let key = profile.key(rng);
    let writers = rng.between(1, 2) as u32;
    for client in 0..profile.clients.min(remaining) {
        let begin = at + rng.below(3 * generated.one_way_latency + 1);
        if client < writers {
            let what = if rng.below(100) < profile.delete_percent { OpKind::Delete } else { OpKind::Put };
            ops.push(profile.op(begin, client, what, key.clone(), generated, rng));
        } else {
            for _ in 0..2 {
                ops.push(profile.op(begin, client, OpKind::Get, key.clone(), generated, rng));
            }
        }
    }
}

fn generate_profile(options: &GenerateOptions, generated: &GeneratedShape, rng: &mut Stream) -> WorkloadProfile {
    let keyspaces = &generated.shape.cluster.keyspaces;
    let focus = rng.below(4);
    let count = rng.pick(&[1, 1, 2, 3, 6]);
    let special = rng.below(12);
    let keys = (0..count).map(|number| {
        // Use only register keys, only lww keys, or both.
        let index = match focus {
            0 => 0,
            1 => keyspaces.len() - 1,
            _ => rng.below(keyspaces.len() as u64) as usize,
        };
        let keyspace = &keyspaces[index];
        let name = match special {
            0 | 4 => boundary_key(&keyspace.prefix, generated.shape.cluster.partitions, rng),
            1 | 3 if number == 0 => long_key(&keyspace.prefix),
            2 if keyspace.prefix.is_empty() => ((b'a' + number as u8) as char).to_string(),
            _ => format!("{}k{number}", keyspace.prefix),
        };
        (Blob::text(&name), keyspace.mode == Mode::Lww)
    });
    let keys = keys.collect();
    // Keys that are checked for linearizability must use the keyspace's consistency level.
    let has_fixed_level = matches!(options.scenario, Scenario::UnsafeQuorum | Scenario::OneClock);
    let always_retries = rng.one_in(4);
    WorkloadProfile {
        keys,
        clients: rng.between(2, 6) as u32,
        read_percent: if always_retries { 20 } else { rng.pick(&[20, 50, 50, 80]) },
        delete_percent: rng.pick(&[0, 10, 30]),
        distinct_values: rng.pick(&[None, None, Some(1), Some(3)]),
        empty_values: rng.one_in(6),
        levels: !has_fixed_level && rng.one_in(3),
        contexts: rng.one_in(3),
        abandons_requests: options.allows(FaultKind::ClientGone) && rng.one_in(4),
        retries: options.allows(FaultKind::ClientRetry) && rng.one_in(2),
        always_retries,
        // Sending all clients to one node stresses that coordinator's deduplication table.
        via: rng
            .one_in(if always_retries { 2 } else { 6 })
            .then(|| NodeId(rng.below(u64::from(generated.shape.cluster.nodes)) as u32 + 1)),
        forges: options.allows(FaultKind::ClientForged) && rng.one_in(6),
        sends_invalid: !has_fixed_level && rng.one_in(6),
    }
}

impl WorkloadProfile {
    /// Picks a key. The first key is the hot one.
    fn key(&self, rng: &mut Stream) -> (Blob, bool) {
        let at = if rng.one_in(2) { 0 } else { rng.below(self.keys.len() as u64) };
        self.keys[at as usize].clone()
    }

    fn op_kind(&self, rng: &mut Stream) -> OpKind {
        match rng.below(100) {
            percent if percent < self.read_percent => OpKind::Get,
            _ if rng.below(100) < self.delete_percent => OpKind::Delete,
            _ => OpKind::Put,
        }
    }

    fn value(&self, generated: &GeneratedShape, rng: &mut Stream) -> Blob {
        if self.empty_values && rng.one_in(4) {
            return Blob::text("");
        }
        if generated.large_values && rng.one_in(6) {
            let fill = rng.below(256) as u8;
            let length = rng.pick(&[70_000, 300_000, 1 << 20, 1 << 20]);
            return Blob(vec![fill; length].into());
        }
        if self.sends_invalid && rng.one_in(14) {
            return Blob(vec![b'x'; generated.shape.timeouts.value_bytes_max as usize + 1].into());
        }
        match self.distinct_values {
            Some(count) => Blob::text(&format!("v{}", rng.below(count))),
            None => Blob::text(&format!("v{}", rng.next_u64() % 1_000_000_000)),
        }
    }

    fn op(
        &self,
        at: u64,
        client: u32,
        what: OpKind,
        (key, is_lww): (Blob, bool),
        generated: &GeneratedShape,
        rng: &mut Stream,
    ) -> Op {
        let nodes = u64::from(generated.shape.cluster.nodes);
        let timeout = &generated.shape.timeouts;
        let value = self.value(generated, rng);
        let via = NodeId(rng.below(nodes) as u32 + 1);
        let via = self.via.unwrap_or(via);
        let other = NodeId(rng.below(nodes) as u32 + 1);
        let level = rng.pick(&[Level::Keyspace, Level::Keyspace, Level::One, Level::Two, Level::Quorum, Level::All]);
        let (context, gone, retry) = (rng.one_in(3), rng.one_in(5), rng.below(3));
        let after = rng.log_uniform(1, timeout.request);
        let writes = what != OpKind::Get;
        let (forge, ahead) = (rng.one_in(4), rng.log_uniform(100, 20_000_000) as i64);
        let ahead = if rng.one_in(3) { -ahead } else { ahead };
        let is_invalid = self.sends_invalid && rng.one_in(8);
        let gone = (self.abandons_requests && gone).then_some(after);
        let retry = match retry {
            _ if !self.retries || !writes || gone.is_some() => None,
            _ if self.always_retries => Some(Retry::SameId { after }),
            0 => Some(Retry::SameId { after }),
            1 => Some(Retry::Present { after, via: other }),
            _ => None,
        };
        Op {
            at,
            // Assigned once all operations are generated.
            op: 0,
            client,
            what,
            key,
            value: (what == OpKind::Put).then_some(value),
            lasts: None,
            via,
            level: if is_invalid || (self.levels && is_lww) { level } else { Level::Keyspace },
            context: self.contexts && writes && context,
            forged: (self.forges && writes && forge).then_some(ahead),
            id: matches!(retry, Some(Retry::SameId { .. })),
            gone,
            retry,
        }
    }
}

/// Returns a key in the first or last slot of some partition.
fn boundary_key(prefix: &str, partitions: u16, rng: &mut Stream) -> String {
    let width = SLOTS / partitions;
    (rng.below(1_000)..)
        .map(|number| format!("{prefix}b{number}"))
        .find(|key| matches!(slot(key.as_bytes()) % width, 0) || slot(key.as_bytes()) % width == width - 1)
        .expect("some key hashes to a partition boundary")
}

/// Returns a key of the maximum length.
fn long_key(prefix: &str) -> String {
    let mut key = prefix.to_owned();
    key.extend(std::iter::repeat_n('x', quorate_core::types::id::Key::BYTES_MAX - prefix.len()));
    key
}
