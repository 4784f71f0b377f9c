//! The calls of a run whose requests come from the server's front end: its inputs, and their responses.
//!
//! The front end's clients judge its results, in place of the oracles on operations. If the plan asks for the oracles on
//! the nodes, the key table grows with the requests. Otherwise it stays empty.

use super::stored_records::StoredRecords;
use crate::digest::Digest;
use crate::history::{Ending, OpRecord};
use quorate_core::Input;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::types::id::{CallId, Key, NodeId};
use quorate_traces::{FrontendInput, FrontendPlan, OpKind, Plan};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FrontendCalls {
    #[serde(with = "crate::as_json")]
    pub(crate) plan: Arc<FrontendPlan>,
    #[serde(with = "crate::as_json")]
    pub(crate) inputs: Arc<Vec<FrontendInput>>,
    pub(crate) has_node_oracles: bool,
    /// The number of inputs that have been delivered.
    pub(crate) delivered: usize,
    pub(crate) response_digest: Digest,
    /// The responses that the front ends have not taken yet, with their nodes. `None` in a replay.
    pub(crate) responses: Option<Vec<(usize, CallId, ClientResponse)>>,
    /// Set only in the live run of an application test.
    #[serde(skip)]
    pub(crate) stored: Option<StoredRecords>,
    /// The requests for keys, as their coordinators saw them. Each has the number of its input.
    pub(crate) history: Vec<OpRecord>,
    /// The position in `history` of each unanswered call.
    open: BTreeMap<(usize, CallId), usize>,
    key_numbers: BTreeMap<Key, u32>,
    /// The client number of each node's connections.
    client_numbers: BTreeMap<(usize, u64), u32>,
}

impl FrontendCalls {
    pub(crate) fn of(plan: &Plan) -> Option<Box<Self>> {
        Some(Box::new(Self {
            plan: Arc::new(plan.frontend.clone()?),
            inputs: Arc::new(plan.frontend_inputs.clone()),
            has_node_oracles: plan.has_node_oracles,
            delivered: 0,
            response_digest: Digest::default(),
            responses: None,
            stored: None,
            history: Vec::new(),
            open: BTreeMap::new(),
            key_numbers: BTreeMap::new(),
            client_numbers: BTreeMap::new(),
        }))
    }

    pub(crate) fn input(&self, index: u32) -> Input {
        (*self.inputs[index as usize].input).clone()
    }

    pub(crate) fn on_request(&mut self, at: u64, op: u32, (node, call): (usize, CallId), request: &KeyRequest) {
        let (what, value) = match &request.command {
            Command::Get { .. } | Command::GetMetadata { .. } => (OpKind::Get, None),
            Command::Put { value, .. } | Command::PutAt { value, .. } => (OpKind::Put, Some(value.clone())),
            Command::Delete { .. } | Command::Remove { .. } => (OpKind::Delete, None),
            Command::Expire { .. } => (OpKind::Expire, None),
            Command::Attempt(_) | Command::Transaction(_) => (OpKind::Swap, None),
        };
        self.open.insert((node, call), self.history.len());
        self.history.push(OpRecord {
            op,
            client: number_of(&mut self.client_numbers, (node, call.connection)),
            key: number_of(&mut self.key_numbers, request.key.clone()),
            what,
            value,
            invoke: at,
            ret: None,
            ending: Ending::Unknown,
            version: None,
            via: NodeId(node as u32 + 1),
            acks: 0,
            hints: 0,
            expected: None,
            found: None,
        });
    }

    /// Returns the number of the operation that an unanswered call stands for.
    pub(crate) fn op_of(&self, node: usize, call: CallId) -> Option<u32> {
        self.open.get(&(node, call)).map(|position| self.history[*position].op)
    }

    pub(crate) fn on_response(&mut self, at: u64, node: usize, call: CallId, response: ClientResponse) {
        let encoded = postcard::to_vec(&(node, call, &response)).expect("a response always serializes");
        self.response_digest.fold(at, xxhash_rust::xxh3::xxh3_64(&encoded));

        if let Some(position) = self.open.remove(&(node, call)) {
            let record = &mut self.history[position];
            record.ending = match &response.outcome {
                Outcome::Values(values) => {
                    record.value = Some(values.first.clone());
                    Ending::Ok
                }
                Outcome::Missing | Outcome::Stored | Outcome::Page(_) | Outcome::Changed { .. } => Ending::Ok,
                Outcome::Evaluated { is_applied: true, .. } => Ending::Ok,
                Outcome::Evaluated { is_applied: false, .. } | Outcome::Unmet { .. } => Ending::Failed,
                Outcome::Unavailable(_) | Outcome::Overloaded { .. } | Outcome::Refused(_) => Ending::Failed,
                Outcome::Unknown => Ending::Unknown,
            };
            record.ret = (record.ending != Ending::Unknown).then_some(at);
            record.version = Some(response.version);
            record.acks = response.acks;
            record.hints = response.hints;
        }
        if let Some(responses) = &mut self.responses {
            responses.push((node, call, response));
        }
    }

    /// Returns whether the nodes have given the responses on which the recorded result rests.
    pub(crate) fn matches_recording(&self) -> bool {
        self.plan.end.as_ref().is_some_and(|end| end.responses == self.response_digest.value())
    }

    /// Returns the names of the keys of `history`, by number.
    pub(crate) fn key_names(&self) -> Vec<String> {
        let mut names = vec![String::new(); self.key_numbers.len()];
        self.key_numbers.iter().for_each(|(key, number)| names[*number as usize] = format!("{key:?}"));
        names
    }
}

/// Numbers the items in the order of their first use.
fn number_of<T: Ord>(numbers: &mut BTreeMap<T, u32>, item: T) -> u32 {
    let next = numbers.len() as u32;
    *numbers.entry(item).or_insert(next)
}
