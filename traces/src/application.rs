//! The application's side of a run of `quorate-testing`: what it has asked and been told, and the faults of its tasks.
//!
//! A replay runs only the nodes, so these steps serve reports and diagrams. Their texts are shortened for that purpose.

use crate::names;
use quorate_core::types::id::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Something that an application has done or met.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum ApplicationEvent {
    /// A client calls the store.
    Call(Call),
    /// A connection that has carried calls ends, although its client has not closed it.
    Reset {
        /// The time at which the client learns of it.
        at: u64,
        /// The name of the client.
        client: String,
        /// The node at the other end.
        #[serde(with = "names::node")]
        n: NodeId,
    },
    /// A replica is the first to store a new state of a key, or a chain commits one.
    Change {
        /// The time.
        at: u64,
        /// The key.
        key: String,
        /// Its values, as a read of all replicas would merge them.
        values: String,
        /// Whether a node has acknowledged the write, even if that reply was lost.
        is_acknowledged: bool,
    },
    /// The test logs a line.
    Log {
        /// The time.
        at: u64,
        /// The name of its task.
        client: String,
        /// The line.
        text: String,
    },
}

/// One request of a client, with all its attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Call {
    /// The start.
    pub at: u64,
    /// The name of the client, or of its task.
    pub client: String,
    /// The client's machine, as in [`crate::Connections::Machine`].
    pub machine: u32,
    /// The command and its arguments.
    pub command: String,
    /// Its first key.
    pub key: Option<String>,
    /// The times that it was sent to a node.
    pub attempts: Vec<Attempt>,
    /// `None` if it was still open at the end of the run.
    pub end: Option<CallEnd>,
}

/// What became of a call on one connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attempt {
    /// The node.
    #[serde(with = "names::node")]
    pub n: NodeId,
    /// The time at which the client sent it.
    pub sent: u64,
    /// The time at which all of it had reached the node.
    pub arrived: Option<u64>,
    /// The time and the text of the node's reply.
    pub reply: Option<(u64, String)>,
    /// The time at which all of that reply had reached the client.
    pub received: Option<u64>,
}

/// The result that an application got for a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CallEnd {
    /// The time.
    pub at: u64,
    /// Its class.
    pub outcome: CallOutcome,
    /// The reply or the error.
    pub text: String,
}

/// The class of a call's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CallOutcome {
    /// A reply that is no error.
    Ok,
    /// An error that says what has happened.
    Failed,
    /// An error that leaves it open, or no result at all.
    Indeterminate,
}

/// A fault of a task that the test has started with `Sim::spawn`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TaskFault {
    /// The start.
    pub at: u64,
    /// The time at which the task continues, or starts again.
    pub until: u64,
    /// The name of the task.
    pub task: String,
    /// The effect on it.
    pub kind: TaskFaultKind,
}

/// The effect of a [`TaskFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TaskFaultKind {
    /// The task and its connections stand still.
    Pause,
    /// The task is dropped, and its connections are closed.
    Kill,
}

impl ApplicationEvent {
    /// Returns the time at which it begins.
    pub fn at(&self) -> u64 {
        match self {
            Self::Call(Call { at, .. }) | Self::Reset { at, .. } | Self::Change { at, .. } | Self::Log { at, .. } => {
                *at
            }
        }
    }

    /// Returns the call, if it is one.
    pub fn call(&self) -> Option<&Call> {
        if let Self::Call(call) = self { Some(call) } else { None }
    }

    /// Returns the nodes that it names.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        match self {
            Self::Call(call) => call.attempts.iter().map(|attempt| attempt.n).collect(),
            Self::Reset { n, .. } => vec![*n],
            Self::Change { .. } | Self::Log { .. } => Vec::new(),
        }
    }
}

impl Call {
    /// A call that takes this many microseconds has been held up. A round trip between regions takes less.
    const SLOW: u64 = 700_000;

    /// Returns whether it has succeeded soon and at the first attempt, so that there is nothing to explain.
    pub fn is_routine(&self) -> bool {
        let is_prompt = |end: &CallEnd| end.outcome == CallOutcome::Ok && end.at.saturating_sub(self.at) < Self::SLOW;
        self.attempts.len() <= 1 && self.end.as_ref().is_some_and(is_prompt)
    }

    /// Returns its reply or its error.
    pub fn result(&self) -> &str {
        self.end.as_ref().map_or("no result yet", |end| &end.text)
    }
}

impl fmt::Display for ApplicationEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Call(call) => call.fmt(f),
            Self::Reset { client, n, .. } => write!(f, "{client}: its connection to {n} is reset"),
            Self::Change { key, values, .. } => write!(f, "{key} becomes {values}"),
            Self::Log { client, text, .. } => write!(f, "{client}: {text}"),
        }
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} → {}", self.client, self.command, self.result())
    }
}

impl fmt::Display for TaskFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (task, until) = (&self.task, Seconds(self.until));
        match self.kind {
            TaskFaultKind::Pause => write!(f, "{task} is paused until {until}"),
            TaskFaultKind::Kill => write!(f, "{task} is killed, and starts again at {until}"),
        }
    }
}

/// A simulated time in microseconds, as the reports on an application show it.
#[derive(Clone, Copy, Debug)]
pub struct Seconds(pub u64);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03}s", self.0 / 1_000_000, self.0 / 1_000 % 1_000)
    }
}
