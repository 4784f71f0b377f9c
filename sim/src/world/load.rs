//! Counters of the work in a cluster, which experiments report.

use serde::{Deserialize, Serialize};

/// The work since the start of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// For each machine, the client requests and the messages that it has received, without periodic messages.
    pub inputs: Vec<u64>,
    /// The bytes of all messages that have arrived from another region.
    pub wan_bytes: u64,
}

impl Load {
    pub(super) fn new(machines: u32) -> Self {
        Self { inputs: vec![0; machines as usize], wan_bytes: 0 }
    }

    pub(super) fn on_input(&mut self, node: u32) {
        self.inputs[node as usize] += 1;
    }
}
