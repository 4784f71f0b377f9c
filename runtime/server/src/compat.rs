//! Methods that only programs written for an earlier release call.
#![allow(missing_docs)]

use crate::admin::Status;
use crate::client::{Answer, KeyResponse, Reply};
use crate::driver::{Host, LoopProgress, NodeFigures};
use crate::observe::health::Health;
use crate::observe::metrics::Direction;
use crate::observe::metrics::{Metrics, ReplicaOp, ReplicaResult, ReplicaStats, StallCause};
use crate::peer::{PeerLinkStats, PeerState, Peers};
use crate::recorder::Recorder;
use crate::resp::SessionLimits;
use crate::service::token::{NotThisWrite, Tokens};
use crate::stream::Stream;
use crate::view::{Cluster, ClusterView, NodeStats};
use prometheus_client::metrics::counter::Counter;
use quorate_core::cluster::Change;
use quorate_core::io::effect::Outcome;
use quorate_core::io::message::MembershipKind;
use quorate_core::operator::{Instruction, Refusal};
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::{Incarnation, NodeId};
use quorate_core::types::keyspace::Keyspace;
use quorate_core::types::time::Now;
use quorate_core::types::version::Version;
use quorate_core::{Effects, Input};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[doc(hidden)]
impl Status {
    #[deprecated(note = "renamed to `set_storage_open`")]
    pub fn storage_is_open(&self) {
        self.set_storage_open()
    }

    #[deprecated(note = "renamed to `set_draining`")]
    pub fn is_draining(&self) {
        self.set_draining()
    }
}

#[doc(hidden)]
impl KeyResponse {
    #[deprecated(note = "renamed to `without_metadata`")]
    pub fn plain(answer: Answer) -> Self {
        Self::without_metadata(answer)
    }

    #[deprecated(note = "renamed to `from_conditional_reply`")]
    pub fn of_attempt(reply: Reply) -> Self {
        Self::from_conditional_reply(reply)
    }
}

#[doc(hidden)]
impl Host {
    #[deprecated(note = "renamed to `loop_progress`")]
    pub fn pulse(&self) -> Arc<LoopProgress> {
        self.loop_progress()
    }

    #[deprecated(note = "renamed to `stats`")]
    pub fn figures(&self) -> NodeFigures {
        self.stats()
    }
}

#[doc(hidden)]
impl LoopProgress {
    #[deprecated(note = "renamed to `iterations`")]
    pub fn turns(&self) -> u64 {
        self.iterations()
    }
}

#[doc(hidden)]
impl Health {
    #[deprecated(note = "renamed to `update_since`")]
    pub fn remember_since(&mut self, before: &Self, now: Instant) {
        self.update_since(before, now)
    }

    #[deprecated(note = "renamed to `describe_problems`")]
    pub fn trouble(&self) -> Option<String> {
        self.describe_problems()
    }

    #[deprecated(note = "renamed to `describe_cluster_problems`")]
    pub fn cluster_trouble(&self) -> Option<String> {
        self.describe_cluster_problems()
    }
}

#[doc(hidden)]
impl Metrics {
    #[deprecated(note = "renamed to `record_stall`")]
    pub fn stalled(&self, cause: StallCause, micros: u64) {
        self.record_stall(cause, micros)
    }

    #[deprecated(note = "renamed to `record_sloppy_request`")]
    pub fn answered_sloppily(&self, outcome: &Outcome) {
        self.record_sloppy_request(outcome)
    }

    #[deprecated(note = "renamed to `on_client_connected`")]
    pub fn client_came(&self) {
        self.on_client_connected()
    }

    #[deprecated(note = "renamed to `on_client_disconnected`")]
    pub fn client_went(&self) {
        self.on_client_disconnected()
    }

    #[deprecated(note = "renamed to `set_fence_reason`")]
    pub fn set_why_blank(&self, reason: String) {
        self.set_fence_reason(reason)
    }

    #[deprecated(note = "renamed to `fence_reason`")]
    pub fn why_blank(&self) -> Option<String> {
        self.fence_reason()
    }

    #[deprecated(note = "renamed to `set_clock_problem`")]
    pub fn set_clock_doubt(&self, reason: Option<String>) {
        self.set_clock_problem(reason)
    }

    #[deprecated(note = "renamed to `replica_stats`")]
    pub fn home(&self, peer: &str) -> ReplicaStats {
        self.replica_stats(peer)
    }
}

#[doc(hidden)]
impl ReplicaStats {
    #[deprecated(note = "renamed to `count`")]
    pub fn ended(&self, op: ReplicaOp, result: ReplicaResult) {
        self.count(op, result)
    }
}

#[doc(hidden)]
impl Peers {
    #[deprecated(note = "renamed to `is_known_member`")]
    pub fn knows(&self, peer: NodeId) -> bool {
        self.is_known_member(peer)
    }

    #[deprecated(note = "renamed to `set_join_request`")]
    pub fn set_applicant(&mut self, join_request: String) {
        self.set_join_request(join_request)
    }

    #[deprecated(note = "renamed to `join_request`")]
    pub fn applicant(&self, peer: NodeId) -> &str {
        self.join_request(peer)
    }

    #[deprecated(note = "renamed to `bootstrap`")]
    pub fn founding(&self) -> &BootstrapConfig {
        self.bootstrap()
    }

    #[deprecated(note = "renamed to `send_heartbeats`")]
    pub fn beat(&mut self) -> Vec<(NodeId, PeerState)> {
        self.send_heartbeats()
    }

    #[deprecated(note = "renamed to `link_stats`")]
    pub fn figures(&self) -> impl Iterator<Item = (NodeId, PeerLinkStats)> + '_ {
        self.link_stats()
    }
}

#[doc(hidden)]
impl Recorder {
    #[deprecated(note = "renamed to `is_active`")]
    pub fn is_on(&self) -> bool {
        self.is_active()
    }

    #[deprecated(note = "renamed to `record_step`")]
    pub fn note(&mut self, now: Now, input: Input, effects: &Effects) {
        self.record_step(now, input, effects)
    }
}

#[doc(hidden)]
impl SessionLimits {
    #[deprecated(note = "renamed to `FRAME_BYTES_MAX_UNAUTHENTICATED`")]
    pub const FRAME_BYTES_MAX_STRANGER: usize = Self::FRAME_BYTES_MAX_UNAUTHENTICATED;

    #[deprecated(note = "renamed to `ARGS_MAX_UNAUTHENTICATED`")]
    pub const ARGS_MAX_STRANGER: usize = Self::ARGS_MAX_UNAUTHENTICATED;
}

#[doc(hidden)]
impl Tokens {
    #[deprecated(note = "renamed to `retry_token`")]
    pub fn name_write(&self, key: &[u8], version: Version, value: Option<&[u8]>) -> String {
        self.retry_token(key, version, value)
    }

    #[deprecated(note = "renamed to `verify_retry_token`")]
    pub fn write_named(&self, key: &[u8], name: &[u8], value: Option<&[u8]>) -> Result<Version, NotThisWrite> {
        self.verify_retry_token(key, name, value)
    }
}

#[doc(hidden)]
impl Stream {
    #[deprecated(note = "renamed to `in_process`")]
    pub fn inside(socket: std::os::unix::net::UnixStream) -> io::Result<Self> {
        Self::in_process(socket)
    }

    #[deprecated(note = "renamed to `close_gracefully`")]
    pub async fn part(self, bytes_max: usize, idle_timeout: Duration) -> io::Result<()> {
        self.close_gracefully(bytes_max, idle_timeout).await
    }
}

#[doc(hidden)]
impl Cluster {
    #[deprecated(note = "renamed to `record_join_request`")]
    pub fn asks_in(&self, node: NodeId, incarnation: Incarnation, request: &str) -> bool {
        self.record_join_request(node, incarnation, request)
    }

    #[deprecated(note = "renamed to `clear_join_request`")]
    pub fn asks_no_more(&self, node: NodeId) {
        self.clear_join_request(node)
    }

    #[deprecated(note = "renamed to `admit_change`")]
    pub fn admitting(&self, name: &str) -> Option<Change> {
        self.admit_change(name)
    }

    #[deprecated(note = "renamed to `recovery_change`")]
    pub fn recovering(&self, accept_data_loss: bool) -> Option<Change> {
        self.recovery_change(accept_data_loss)
    }

    #[deprecated(note = "renamed to `remove_change`")]
    pub fn removing(&self, name: &str, is_lost: bool) -> Result<Change, String> {
        self.remove_change(name, is_lost)
    }

    #[deprecated(note = "renamed to `set_stats`")]
    pub fn set_figures(&self, stats: NodeStats) {
        self.set_stats(stats)
    }

    #[deprecated(note = "renamed to `stats`")]
    pub fn figures(&self) -> NodeStats {
        self.stats()
    }

    #[deprecated(note = "renamed to `until_rejoin_requested`")]
    pub async fn until_told_to_rejoin(&self) {
        self.until_rejoin_requested().await
    }
}

#[doc(hidden)]
impl ClusterView {
    #[deprecated(note = "renamed to `bootstrap`")]
    pub fn founding(&self) -> &BootstrapConfig {
        self.bootstrap()
    }

    #[deprecated(note = "renamed to `describe_keyspace`")]
    pub fn told(keyspace: &Keyspace) -> String {
        Self::describe_keyspace(keyspace)
    }

    #[deprecated(note = "renamed to `rebuilding_count`")]
    pub fn refilling(&self) -> usize {
        self.rebuilding_count()
    }

    #[deprecated(note = "renamed to `replicas`")]
    pub fn homes(&self) -> Vec<Vec<&str>> {
        self.replicas()
    }
}

impl Cluster {
    /// Returns the configuration change that admits the node called `name`: a new member, or a member that lost its
    /// data and asks to rejoin. Returns `None` if no such node has a pending request.
    pub fn admit_change(&self, name: &str) -> Option<Change> {
        self.released_change(&Instruction::Admit(name.to_owned())).ok()
    }

    /// Returns the configuration change for disaster recovery, or `None` if none is needed.
    ///
    /// With `accept_data_loss`, the change marks replicas as in sync even though they can never be proven complete.
    /// Otherwise it makes this node the only voter.
    pub fn recovery_change(&self, accept_data_loss: bool) -> Option<Change> {
        self.released_change(if accept_data_loss { &Instruction::AcceptDataLoss } else { &Instruction::VoteAlone }).ok()
    }

    /// Returns the configuration change that removes the member called `name`, or the reason why it cannot be removed.
    /// `is_lost` means that the member will never return, so the cluster does not wait for it.
    pub fn remove_change(&self, name: &str, is_lost: bool) -> Result<Change, String> {
        let instruction = if is_lost { Instruction::RemoveLost } else { Instruction::Remove };
        self.released_change(&instruction(name.to_owned())).map_err(|refusal| refusal.to_string())
    }

    fn released_change(&self, instruction: &Instruction) -> Result<Change, Refusal> {
        self.change_for(instruction).map(Change::from)
    }
}

impl Metrics {
    /// Counts a request that used a sloppy quorum, if it succeeded.
    pub fn record_sloppy_request(&self, outcome: &Outcome) {
        self.count_sloppy(&outcome.clone().into());
    }

    /// Returns the counter of failure detector (SWIM) messages of one kind and direction.
    pub fn gossip_messages(&self, kind: MembershipKind, direction: Direction) -> Counter {
        let kind = quorate_node::io::message::MembershipKind::from_number(kind.number());
        self.swim_messages(kind.expect("a message kind keeps its number"), direction)
    }
}
