//! Operator commands as sans-I/O state machines, shared by the command line and the simulator.
//!
//! A tool runs a [`Command`] in a loop:
//!
//! 1. It asks every node for its report and merges the answers into a [`Survey`].
//! 2. It passes the survey to [`Procedure::poll`], which ends the command or returns [`Order`]s.
//! 3. It sends each order to its member. The member's host calls [`NodeView::decide`] and carries out the [`Action`].
//! 4. It passes the member's [`Reply`] to [`Procedure::on_reply`], and waits for [`Timeouts::poll`].
//!
//! An accepted instruction is only a proposal and may be lost, so a procedure repeats it until a survey shows its
//! effect. All lasting state is in the cluster: a command can be interrupted and run again. A procedure has no
//! deadline; the tool decides when to stop waiting.
//!
//! [`advice`] lists the steps that lead from a survey back to a healthy cluster.

mod advisor;
mod command;
mod cut_links;
mod domains;
mod evidence;
mod host;
mod ids;
mod instruction;
mod obstacle;
mod procedure;
mod refusal;
mod shrink;
mod survey;

pub use advisor::{Advice, advice};
pub use command::{Command, Timeouts};
pub use cut_links::failures_across_cut_links;
pub use domains::{JoinerDomains, joiner_domains};
pub use evidence::ServingEvidence;
pub use host::{failures_without_host, host_of};
pub use ids::{first_unused_id, id_to_join_with, id_to_offer};
pub use instruction::{Action, Instruction, Joiner, NodeView, Peer};
pub use obstacle::Obstacle;
pub use procedure::{Order, Outcome, Procedure, Progress, Reply};
pub use refusal::Refusal;
pub use survey::{Condition, Link, MemberReport, Newcomer, NodeReport, Survey};

#[cfg(test)]
mod tests;
