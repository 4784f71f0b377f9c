//! Converts the plan of a snapshot of format 1 or 2. Format 2 differs from today's format only in its plan.
//!
//! Such a plan holds each operator or workload step as a directive for a message from node 0, which no run sends. The
//! kind of that message is the step's line in a trace.

use super::{Header, SnapshotError};
use quorate_core::types::id::NodeId;
use quorate_traces::PlanStep;

pub(super) const MAGIC: &[u8; 8] = b"QSNAP\x00\x00\x02";

const STEP_NODE: NodeId = NodeId(0);

/// Moves the steps among a plan's directives to their fields.
pub(super) fn convert(mut header: Header) -> Result<Header, SnapshotError> {
    let encoded = header.plan.directives.extract_if(.., |directive| directive.message.from == STEP_NODE);
    let steps: Option<Vec<PlanStep>> = encoded.map(|directive| PlanStep::from_json(&directive.message.kind)).collect();
    let Some(steps) = steps else { return Err(SnapshotError::OtherBuild { core: header.core }) };

    header.plan.add_steps(steps);
    Ok(header)
}
