//! Traces: the data model of simulator runs, their file formats, and replay.
//!
//! There are two kinds of trace. A *plan trace* (`NAME.trace.jsonl`, [`PlanTrace`]) reproduces a run of a whole
//! cluster. It contains a [`Plan`], which is every input of the run, and the expected result. A *node trace*
//! (`NAME.node.jsonl`, [`NodeTrace`]) reproduces one node. It contains a snapshot followed by inputs and their effects,
//! so that a replay can find the first step at which a new build behaves differently.
//!
//! | layer | files | contents |
//! |---|---|---|
//! | text | `names`, `lines` | text forms of nodes, clients, seeds, keys and values; size-limited JSON Lines input |
//! | plans | `plan`, `shape`, `op`, `directive`, `operator`, `workload`, `trigger` | the cluster and its environment, client operations, directives for messages, operator steps, scans, transactions and triggers |
//! | environments | `environment` | the failure domains of a real cluster, and the delays of an experiment |
//! | front ends | `frontend` | the recorded inputs and the connection faults of a run through the request path |
//! | applications | `application` | the calls and the task faults of an application test |
//! | faults | `fault`, `kind`, `words` | faults, the kinds that sweeps count, and one-line descriptions |
//! | plan traces | `trace`, `corpus` | the file format; loading and indexing a directory of regression traces |
//! | node traces | `recording` | recording and replay, also of format 1; the steps of a trace from any build, as untyped JSON |
//!
//! This crate neither runs clusters nor generates plans. A generated plan is plain data and stays valid when the
//! generator changes.
#![forbid(unsafe_code)]

mod application;
pub mod corpus;
mod directive;
mod environment;
mod fault;
mod frontend;
mod json;
mod kind;
mod lines;
pub mod names;
mod op;
mod operator;
mod plan;
mod recording;
mod shape;
mod trace;
mod trigger;
pub mod words;
mod workload;

pub use application::{ApplicationEvent, Attempt, Call, CallEnd, CallOutcome, Seconds, TaskFault, TaskFaultKind};
pub use directive::{Act, Directive, MessageName};
pub use environment::{ExperimentPlan, LayoutPlan, MemberPlan, MessageDelays, Quantiles};
pub use fault::{CrashPoint, DiskFate, Fault, FaultRecord};
pub use frontend::{ConnectionFault, ConnectionFaultKind, Connections, FrontendEnd, FrontendInput, FrontendPlan};
pub use kind::FaultKind;
pub use lines::{LineError, TraceError};
pub use op::{Level, Op, OpKind, Retry, Ttl};
pub use operator::{OperatorAction, OperatorStep};
pub use plan::{Plan, PlanStep};
pub use recording::{Divergence, LoggedStep, NodeLog, NodeTrace, Step};
pub use shape::{
    ClockPlan, Cluster, DiskPlan, KeyspacePlan, LastReads, Latency, NetworkPlan, Phases, Scheduler, ServicePlan, Shape,
    Timeouts,
};
pub use trace::{Checkpoint, End, Expect, Origin, PlanTrace, VerdictWord};
pub use trigger::{Transition, TriggerPlan, TriggeredFault};
pub use workload::{KeyCondition, KeyStep, OutageKind, OutagePlan, RealisticPlan, ScanPlan, TransactionPlan};

/// Items for the other crates of this workspace. They are not part of the supported API.
#[doc(hidden)]
pub mod internal {
    pub use crate::json::Json;
}

/// A hash of this crate's sources. It is part of the simulator's build fingerprint.
#[doc(hidden)]
pub const SOURCE_HASH: &str = env!("QUORATE_SOURCE_HASH");
