//! Edits: changes made to a run after it has started, such as a new seed or an extra fault.
//!
//! A run is determined by its plan and its edits. Snapshots store edits as JSON for later builds to read, so the
//! serialized names must not change.

use quorate_traces::{Directive, FaultRecord, MessageName, Plan};
use serde::{Deserialize, Serialize};

/// One change to a running session.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Edit {
    Reseed(u64),
    AddFault(#[serde(with = "crate::as_json::unquoted")] FaultRecord),
    AddDirective(#[serde(with = "crate::as_json::unquoted")] Directive),
    /// Delays a message in flight, or drops it if there is no delay.
    Intercept {
        message: MessageName,
        delay_micros: Option<u64>,
    },
    Heal,
}

/// An edit, with the number of events processed when it was made.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct EditAt {
    pub(super) event: u64,
    pub(super) edit: Edit,
}

/// Returns the plan that a run started with: `plan` without the faults and directives that `edits` appended to it.
pub(super) fn original_plan(plan: &Plan, edits: &[EditAt]) -> Plan {
    let mut plan = plan.clone();
    for EditAt { edit, .. } in edits {
        match edit {
            Edit::AddFault(_) => drop(plan.faults.pop()),
            Edit::AddDirective(_) => drop(plan.directives.pop()),
            Edit::Reseed(_) | Edit::Intercept { .. } | Edit::Heal => {}
        }
    }
    plan
}
