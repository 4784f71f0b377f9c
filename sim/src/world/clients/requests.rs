//! Converts a planned operation into a client request, with its causal context and required replicas.

use super::Clients;
use crate::world::context::Context;
use crate::world::machine::clock::WALL_CLOCK_START;
use quorate_core::io::input::{Command, KeyRequest, Lifetime};
use quorate_core::types::chain_update::{Attempt, Condition, Edit};
use quorate_core::types::keyspace::{Consistency, Need, Regional, Versions};
use quorate_core::types::time::{Duration, WallTime};
use quorate_core::types::version::{CausalContext, Dot, Hlc, Summary, Version};
use quorate_traces::{Level, OpKind, Ttl};

impl Clients {
    /// Returns the replicas whose responses an operation requires. This is computed independently of the core: if the
    /// core confused R and W, it would otherwise be checked against its own mistake.
    pub(super) fn required_replicas(&self, cx: &Context, op: u32) -> Need {
        let (planned_op, info) = (&self.ops[op as usize], &cx.keys[self.op_keys[op as usize] as usize]);
        // Clamp the count. A level that the node refuses requires no replicas, and the result is then unused.
        let replicas = |replicas: u8| Need::Replicas(replicas.clamp(1, info.replication_factor()));
        let need = |is_read| match planned_op.level {
            _ if info.is_register => replicas(info.majority()),
            Level::Keyspace => replicas(if is_read { info.keyspace.r } else { info.keyspace.w }),
            Level::One => replicas(1),
            Level::Two => replicas(2),
            Level::Quorum => replicas(info.majority()),
            Level::All => replicas(info.replication_factor()),
            Level::Replicas(count) => replicas(count),
            Level::LocalOne => Need::Regional(Regional::LocalOne),
            Level::LocalQuorum => Need::Regional(Regional::LocalQuorum),
            Level::EachQuorum => Need::Regional(Regional::EachQuorum),
        };
        match planned_op.what {
            OpKind::Get => need(true),
            OpKind::Put | OpKind::Delete | OpKind::Swap => need(false),
            OpKind::Expire => need(true).max(need(false)),
        }
    }

    /// Returns the causal context that an operation starting at `now` sends, if any: the versions that its client read,
    /// and the token for them.
    pub(super) fn context_of(&self, op: u32, now: u64) -> Option<(Summary, CausalContext)> {
        let planned_op = &self.ops[op as usize];
        if let Some(ahead) = planned_op.forged {
            let seen = Summary::of(forged_version(now, ahead));
            return Some((seen.clone(), CausalContext::of(seen)));
        }
        let seen = || self.clients[planned_op.client as usize].seen.get(&self.op_keys[op as usize]).cloned();
        planned_op.context.then(seen).flatten()
    }

    pub(super) fn is_newest_only(&self, cx: &Context, op: u32) -> bool {
        let (planned_op, info) = (&self.ops[op as usize], &cx.keys[self.op_keys[op as usize] as usize]);
        let is_due = self.newest_reads_every.is_some_and(|every| planned_op.op.is_multiple_of(every));
        is_due && planned_op.what == OpKind::Get && info.versions == Versions::Replica
    }

    pub(super) fn request(&self, cx: &Context, op: u32, call: u32) -> KeyRequest {
        let (planned_op, progress) = (&self.ops[op as usize], &self.progress[op as usize]);
        let context = progress.context.as_ref().map(|(_, context)| context.clone());
        // Only a retry presents the version assigned to the first attempt, even if the client has timed out in the
        // meantime.
        let presented = progress.named_version.filter(|_| self.calls[call as usize].attempt > 0);
        let transaction = self.transaction(op);
        let command = match planned_op.what {
            OpKind::Get => Command::Get { context, newest_only: self.is_newest_only(cx, op) },
            OpKind::Put => {
                let value = planned_op.value.as_ref().map_or_default(|value| value.0.clone());
                let ttl = match planned_op.lasts {
                    None => Lifetime::Forever,
                    Some(Ttl::For(micros)) => Lifetime::For(Duration::from_micros(micros)),
                    Some(Ttl::AsBefore) => Lifetime::AsBefore,
                };
                Command::Put { value, ttl, context, presented }
            }
            OpKind::Delete => Command::Delete { context, presented },
            OpKind::Swap => {
                let when = progress.expected.clone().map_or(Condition::Absent, Condition::Value);
                let value = planned_op.value.as_ref().map_or_default(|value| value.0.clone());
                // Request the previous value only without a request ID, because a retry could not return it.
                let swap = Attempt { when, then: Edit::Put(value), tells: !planned_op.id };
                transaction.map_or(Command::Attempt(swap), Command::from)
            }
            OpKind::Expire => {
                let after = planned_op.lasts.and_then(|ttl| match ttl {
                    Ttl::For(micros) => Some(Duration::from_micros(micros)),
                    Ttl::AsBefore => None,
                });
                Command::Expire { after }
            }
        };
        let consistency = consistency(planned_op.level);
        let info = &cx.keys[self.op_keys[op as usize] as usize];
        let id = self.request_id(cx, op);
        let key = info.key.clone();
        KeyRequest { id, key, timeout: self.own_timeout(op).map(Duration::from_micros), consistency, command }
    }
}

/// Returns a version that no node assigned, `ahead` microseconds ahead of real time.
pub(super) fn forged_version(now: u64, ahead: i64) -> Version {
    let wall_clock = WallTime::from_micros((WALL_CLOCK_START + now).saturating_add_signed(ahead));
    Version { hlc: Hlc::of_wall_clock(wall_clock), dot: Dot::default() }
}

pub(super) fn consistency(level: Level) -> Consistency {
    match level {
        Level::Keyspace => Consistency::Keyspace,
        Level::One => Consistency::One,
        Level::Two => Consistency::Two,
        Level::Quorum => Consistency::Quorum,
        Level::All => Consistency::All,
        Level::Replicas(replicas) => Consistency::Replicas(replicas),
        Level::LocalOne => Consistency::Regional(Regional::LocalOne),
        Level::LocalQuorum => Consistency::Regional(Regional::LocalQuorum),
        Level::EachQuorum => Consistency::Regional(Regional::EachQuorum),
    }
}
