//! Bursts: a few new clients that each run several operations without a pause.

use super::{Client, Clients};
use crate::rng::SplitMix;
use crate::world::context::Context;
use crate::world::machine::hosts::Hosts;
use quorate_core::types::id::PartitionRef;
use quorate_traces::Op;
use quorate_traces::names::Blob;

/// More concurrent clients would make the search for a linearization expensive.
const BURST_CLIENTS: u32 = 4;

impl Clients {
    /// Starts `count` operations, on `partition` if there is one. Each repeats a planned operation that is already due,
    /// so it suits its keyspace, but has its own value and coordinator.
    pub(crate) fn add_burst(&mut self, cx: &mut Context, hosts: &Hosts, partition: Option<PartitionRef>, count: u8) {
        let is_model = |op: &usize| {
            let info = &cx.keys[self.op_keys[*op] as usize];
            self.ops[*op].at <= cx.now && partition.is_none_or(|partition| partition == info.partition)
        };
        let models: Vec<usize> = (0..self.planned as usize).filter(is_model).collect();
        if models.is_empty() {
            return;
        }
        let (mut rng, first_client) = (SplitMix(self.seed ^ cx.now), self.clients.len() as u32);
        self.clients.extend((0..BURST_CLIENTS).map(|_| Client { sends_context: true, ..Client::default() }));
        for number in 0..u32::from(count) {
            let model = &self.ops[models[rng.below(models.len() as u64) as usize]];
            let op = Op {
                at: cx.now,
                op: self.next_number,
                client: first_client + number % BURST_CLIENTS,
                value: model.value.as_ref().map(|_| Blob::text(&format!("burst {}", self.next_number))),
                via: hosts.next_member(rng.below(hosts.len() as u64) as usize).unwrap_or(model.via),
                forged: None,
                id: false,
                gone: None,
                retry: None,
                ..model.clone()
            };
            self.start_added_op(cx, hosts, op);
        }
    }
}
