//! Converts a planned operation into a client request, with its causal context and required replicas.

use super::Clients;
use crate::world::context::Context;
use crate::world::machine::clock::WALL_START;
use quorate_core::io::input::{ClientRequest, Command, Lifetime};
use quorate_core::types::chain_update::{Attempt, Condition, Edit};
use quorate_core::types::id::{Boot, ClientId, Incarnation, OperationId};
use quorate_core::types::keyspace::{Consistency, Need, Regional};
use quorate_core::types::time::{Duration, WallTime};
use quorate_core::types::version::{CausalContext, Dot, Hlc, Summary, Version};
use quorate_traces::{Do, Lasts, Level};

impl Clients {
    /// Returns the replicas whose responses an operation requires. This is computed independently of the core: if the
    /// core confused R and W, it would otherwise be checked against its own mistake.
    pub(super) fn need(&self, cx: &Context, op: u32) -> Need {
        let (asked, facts) = (&self.ops[op as usize], &cx.keys[self.op_keys[op as usize] as usize]);
        // Clamp the count. A level that the node refuses requires no replicas, and the result is then unused.
        let homes = |homes: u8| Need::Homes(homes.clamp(1, facts.n()));
        let need = |is_read| match asked.level {
            _ if facts.register => homes(facts.majority()),
            Level::Keyspace => homes(if is_read { facts.space.r } else { facts.space.w }),
            Level::One => homes(1),
            Level::Two => homes(2),
            Level::Quorum => homes(facts.majority()),
            Level::All => homes(facts.n()),
            Level::Homes(count) => homes(count),
            Level::LocalOne => Need::Regional(Regional::LocalOne),
            Level::LocalQuorum => Need::Regional(Regional::LocalQuorum),
            Level::EachQuorum => Need::Regional(Regional::EachQuorum),
        };
        match asked.what {
            Do::Get => need(true),
            Do::Put | Do::Delete | Do::Swap => need(false),
            Do::Expire => need(true).max(need(false)),
        }
    }

    /// Returns the causal context that an operation starting at `now` sends, if any: the versions that its client read,
    /// and the token for them.
    pub(super) fn context_of(&self, op: u32, now: u64) -> Option<(Summary, CausalContext)> {
        let asked = &self.ops[op as usize];
        if let Some(ahead) = asked.forged {
            let seen = Summary::of(forged(now, ahead));
            return Some((seen.clone(), CausalContext::of(seen)));
        }
        let seen = || self.clients[asked.client as usize].seen.get(&self.op_keys[op as usize]).cloned();
        asked.context.then(seen).flatten()
    }

    pub(super) fn request(&self, cx: &Context, op: u32, call: u32) -> ClientRequest {
        let (asked, progress) = (&self.ops[op as usize], &self.progress[op as usize]);
        let context = progress.context.as_ref().map(|(_, context)| context.clone());
        // Only a retry presents the version assigned to the first attempt, even if the client has timed out in the
        // meantime.
        let presented = progress.named.filter(|_| self.calls[call as usize].attempt > 0);
        let command = match asked.what {
            Do::Get => Command::Get { context, newest_only: false },
            Do::Put => {
                let value = asked.value.as_ref().map(|value| value.0.clone()).unwrap_or_default();
                let lasts = match asked.lasts {
                    None => Lifetime::Forever,
                    Some(Lasts::For(micros)) => Lifetime::For(Duration::from_micros(micros)),
                    Some(Lasts::AsBefore) => Lifetime::AsBefore,
                };
                Command::Put { value, lasts, context, presented }
            }
            Do::Delete => Command::Delete { context, presented },
            Do::Swap => {
                let when = progress.expected.clone().map_or(Condition::Absent, Condition::Value);
                let value = asked.value.as_ref().map(|value| value.0.clone()).unwrap_or_default();
                // Request the previous value only without a request ID, because a retry could not return it.
                Command::Attempt(Attempt { when, then: Edit::Put(value), tells: !asked.id })
            }
            Do::Expire => {
                let after = asked.lasts.and_then(|lasts| match lasts {
                    Lasts::For(micros) => Some(Duration::from_micros(micros)),
                    Lasts::AsBefore => None,
                });
                Command::Expire { after }
            }
        };
        let consistency = consistency(asked.level);
        let facts = &cx.keys[self.op_keys[op as usize] as usize];
        let id = asked.id.then(|| {
            let client = match facts.is_chained() {
                // Build the client IDs as if one node had issued them all.
                true => {
                    ClientId { incarnation: Incarnation(1), boot: Boot(1), number: asked.client.into() }.to_string()
                }
                false => format!("c{}", asked.client),
            };
            OperationId::checked(client.into(), u64::from(op) + 1).expect("the client ID is short enough")
        });
        let key = facts.key.clone();
        ClientRequest { id, key, timeout: None, consistency, command }
    }
}

/// Returns a version that no node assigned, `ahead` microseconds ahead of real time.
pub(super) fn forged(now: u64, ahead: i64) -> Version {
    let wall = WallTime::from_micros((WALL_START + now).saturating_add_signed(ahead));
    Version { hlc: Hlc::of_wall(wall), dot: Dot::default() }
}

fn consistency(level: Level) -> Consistency {
    match level {
        Level::Keyspace => Consistency::Keyspace,
        Level::One => Consistency::One,
        Level::Two => Consistency::Two,
        Level::Quorum => Consistency::Quorum,
        Level::All => Consistency::All,
        Level::Homes(homes) => Consistency::Homes(homes),
        Level::LocalOne => Consistency::Regional(Regional::LocalOne),
        Level::LocalQuorum => Consistency::Regional(Regional::LocalQuorum),
        Level::EachQuorum => Consistency::Regional(Regional::EachQuorum),
    }
}
