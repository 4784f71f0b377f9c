//! Translates the node's notices into log lines, metrics and the state shown to clients.

use quorate_console::failure_counts::{FailureKind, SIBLINGS_MANY};
use quorate_core::IdentityStatus;
use quorate_core::io::effect::{
    ClockNotice, ConfigurationNotice, CoordinatorNotice, FenceReason, HintNotice, IdentityNotice, MembershipNotice,
    Notice, PhaseKind, RepairNotice,
};
use quorate_core::types::id::NodeId;
use quorate_core::types::time::{Duration, Instant, Now};
use std::collections::{BTreeMap, BTreeSet};
use tracing::{debug, error, info, warn};

use crate::observe::health::Health;
use crate::observe::metrics::{DropReason, MerkleResult, Metrics, NodeState, PeerChange};
use crate::view::{Cluster, ClusterView, MemberView, NodeStats, describe_clock_problem};

/// Minimum interval between clock skew warnings for one peer.
const CLOCK_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Logs notices, and remembers what it has logged so that each condition is reported once.
#[derive(Debug, Default)]
pub(super) struct NoticeLogger {
    last_clock_warning: BTreeMap<NodeId, Instant>,
    state: Option<NodeState>,
    /// The cluster problem that was last logged.
    problem: Option<String>,
    awaited: Vec<String>,
    /// Members for which hints are stored.
    hinted_peers: BTreeSet<NodeId>,
    /// Members that exceeded the hint limits and need anti-entropy repair.
    overflowed_peers: BTreeSet<NodeId>,
    /// Members whose replicas differed in the last anti-entropy comparison.
    diverged_peers: BTreeSet<NodeId>,
    /// Per kind of problem: the number of affected requests not logged yet, and when that kind was last logged.
    request_failures: [(u64, Option<Instant>); FailureKind::ALL.len()],
}

/// Minimum interval between the aggregated log lines about failed or slow requests.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(10);

impl NoticeLogger {
    pub(super) fn on_notice(&mut self, notice: Notice, now: Now, cluster: &Cluster) {
        match notice {
            Notice::Identity(IdentityNotice::Ready) => {
                info!(ev = "node.ready", "node is ready: every responding member has accepted its identity");
                self.state(NodeState::Ready, cluster);
                cluster.set_stats(NodeStats { is_ready: true, ..cluster.stats() });
            }
            Notice::Identity(IdentityNotice::Blank(reason)) => {
                let why = fenced_reason(reason, &cluster.view());
                error!(ev = "node.blank", "this node is fenced: {why}");
                self.state(NodeState::Blank, cluster);
                cluster.metrics.set_fence_reason(why);
                cluster.set_stats(NodeStats { is_ready: false, ..cluster.stats() });
            }
            // Individual requests are not logged.
            Notice::Chain(_) => {}
            // Logged by the driver, which has the details of the join request.
            Notice::Identity(IdentityNotice::AsksIn { .. }) => {}
            Notice::Identity(IdentityNotice::PeerRefused { peer, reason }) => {
                warn!(ev = "peer.refused", peer = %peer, ?reason, "refused a peer's identity; the peer must not serve requests");
            }
            Notice::ClockRefused { peer, by_micros } => {
                let due = self
                    .last_clock_warning
                    .get(&peer)
                    .is_none_or(|&last| now.monotonic >= last + CLOCK_WARNING_INTERVAL);
                if due {
                    self.last_clock_warning.insert(peer, now.monotonic);
                    let ahead_ms = by_micros / 1_000;
                    warn!(ev = "clock.skew", peer = %peer, ahead_ms, "peer's clock is too far ahead; its timestamps are rejected");
                }
            }
            Notice::Coordinator(
                CoordinatorNotice::PhaseDone { phase: PhaseKind::WriteBack, .. }
                | CoordinatorNotice::RepairedInBackground,
            ) => {
                cluster.metrics.read_repairs.inc();
            }
            // Only the simulator's oracles use these.
            Notice::Coordinator(
                CoordinatorNotice::Begun { .. }
                | CoordinatorNotice::Withdrawn { .. }
                | CoordinatorNotice::Forwarded { .. }
                | CoordinatorNotice::TakenOver { .. }
                | CoordinatorNotice::Joined { .. }
                | CoordinatorNotice::Chosen { .. }
                | CoordinatorNotice::PhaseDone { phase: PhaseKind::Query | PhaseKind::Store, .. },
            )
            | Notice::CoveragePoint(_) => {}
            Notice::Configuration(notice) => log_configuration_notice(&notice),
            Notice::Clock(notice) => on_clock_notice(&notice, cluster),
            Notice::Hints(notice) => self.on_hint_notice(notice, cluster),
            Notice::Repair(notice) => self.on_repair_notice(notice, now, &cluster.metrics),
            // Every node that knows the leader logs it: see `LeaderTracker`.
            Notice::ConfigLog(_) => {}
            Notice::Membership(notice) => on_membership_notice(notice, cluster),
        }
    }

    /// Logs how many requests failed or were slow since the last such line. During an incident there are too many to
    /// log individually.
    pub(super) fn request_failures(&mut self, now: Instant, metrics: &Metrics) {
        for (kind, (count, last_logged)) in FailureKind::ALL.into_iter().zip(&mut self.request_failures) {
            *count += metrics.bad_ends.take(kind);
            if *count == 0 || last_logged.is_some_and(|last_logged| now < last_logged + FAILURE_LOG_INTERVAL) {
                continue;
            }
            let count = (std::mem::take(count), *last_logged = Some(now)).0;
            match kind {
                FailureKind::Short => warn!(ev = "quorum.short", count, "requests could not reach a quorum"),
                FailureKind::Shed => {
                    warn!(ev = "overload.shed", count, "requests were rejected because this node is overloaded")
                }
                FailureKind::Slow => warn!(ev = "request.slow", count, "requests took longer than 1 s"),
                FailureKind::Crowded => warn!(
                    ev = "siblings.many",
                    count, "reads found keys with {SIBLINGS_MANY} or more siblings; clients are not merging them"
                ),
            }
        }
    }

    fn on_hint_notice(&mut self, notice: HintNotice, cluster: &Cluster) {
        match notice {
            HintNotice::Kept { replica } => {
                cluster.metrics.hints_stored.inc();
                if self.hinted_peers.insert(replica) {
                    info!(ev = "hint.stored", peer = %replica, "peer is missing writes; storing hints for it");
                }
            }
            HintNotice::Everything { replica, is_late } => {
                let reason = if is_late { DropReason::Age } else { DropReason::Bytes };
                cluster.metrics.hints_dropped(reason).inc();
                // Log once per peer, not once per partition.
                if self.overflowed_peers.insert(replica) {
                    let (ev, why) = match reason {
                        DropReason::Age => ("hint.expired", "unreachable for longer than limits.hints_age"),
                        DropReason::Bytes => ("hint.refused", "limits.hints is exhausted"),
                    };
                    warn!(ev, peer = %replica, why, "hint limit reached for peer; anti-entropy will repair it when it returns");
                }
            }
            HintNotice::Taken { .. } => drop(cluster.metrics.hints_replayed.inc()),
            HintNotice::Drained { replica } => {
                self.hinted_peers.remove(&replica);
                self.overflowed_peers.remove(&replica);
                info!(ev = "hint.replayed", peer = %replica, "all hints for peer have been replayed");
            }
        }
    }

    /// Reports the result of an anti-entropy comparison. Comparisons run continuously, so a repair is logged as started
    /// only when one finds a difference.
    fn on_repair_notice(&mut self, notice: RepairNotice, now: Now, metrics: &Metrics) {
        match notice {
            RepairNotice::Equal { with } => {
                metrics.merkle_exchanges(MerkleResult::Equal).inc();
                metrics.repair_completed.set((now.wall.as_micros() / 1_000_000) as i64);
                if self.diverged_peers.remove(&with) {
                    info!(ev = "repair.done", peer = %with, "replicas are in sync again");
                }
            }
            RepairNotice::Differed { with, keys } => {
                metrics.merkle_exchanges(MerkleResult::Diff).inc();
                metrics.repair_keys.inc_by(keys);
                if self.diverged_peers.insert(with) {
                    info!(ev = "repair.start", peer = %with, "replicas differ; comparing their keys");
                }
                info!(ev = "repair.diff", peer = %with, keys, "found keys that differ between the replicas; the missing versions will be sent");
            }
        }
    }

    /// Logs one line whenever the cluster's health changes.
    pub(super) fn log_health(&mut self, health: &Health) {
        if self.awaited != health.awaited {
            self.awaited.clone_from(&health.awaited);
            if !self.awaited.is_empty() {
                let names = self.awaited.join(", ");
                warn!(
                    ev = "node.founding",
                    "bootstrapping the cluster requires every member to connect once; waiting for {names}"
                );
            }
        }
        let problem = health.describe_cluster_problems();
        if self.problem != problem {
            match &problem {
                Some(problem) if health.has_quorum() => warn!(ev = "cluster.degraded", "{problem}"),
                Some(problem) => error!(ev = "cluster.fail", "{problem}"),
                None => info!(ev = "cluster.ok", "all members are reachable again"),
            }
            self.problem = problem;
        }
    }

    pub(super) fn on_standing(&mut self, standing: IdentityStatus, cluster: &Cluster) {
        let state = match standing {
            IdentityStatus::Member => NodeState::Ready,
            IdentityStatus::Starting
            | IdentityStatus::Bootstrapping
            | IdentityStatus::Returning
            | IdentityStatus::Finalizing => NodeState::Starting,
            IdentityStatus::Joining | IdentityStatus::Blank(_) => NodeState::Blank,
        };
        if standing == IdentityStatus::Joining && self.state != Some(NodeState::Blank) {
            let why = joining_reason(&cluster.view());
            // A replica of `cluster.dns_name` needs no operator, and logs what it waits for.
            if !cluster.metrics.waits_for_replicas() {
                error!(ev = "node.blank", "this node is not serving yet: {why}");
            }
            cluster.metrics.set_joining_reason(why);
        }
        self.state(state, cluster);
    }

    fn state(&mut self, state: NodeState, cluster: &Cluster) {
        if self.state != Some(state) {
            self.state = Some(state);
            cluster.metrics.set_node_state(state);
        }
    }
}

/// Explains why a node that awaits admission is not serving, and what the operator can do.
fn joining_reason(view: &ClusterView) -> String {
    let MemberView { id, name, .. } = &view.members()[view.me()];
    if !view.has_known(*id) {
        return format!("it is new to this cluster and stays out until it is admitted; run quorate cluster add {name}");
    }
    format!(
        "its data directory holds no identity, so it awaits readmission. If its data is lost, run quorate cluster \
         replace {name}. To create a new cluster instead, start every member with an empty data directory and --set \
         cluster.bootstrap=true"
    )
}

/// Reports a failure detector (SWIM) notice to the log and the metrics.
fn on_membership_notice(notice: MembershipNotice, cluster: &Cluster) {
    let view = cluster.view();
    // Gossip about a member can outlive its removal, and must not recreate its metric series.
    let Some(MemberView { name, .. }) = view.member(notice.node()) else { return };
    let (change, suspicion) = match notice {
        MembershipNotice::Alive { .. } => {
            info!(ev = "peer.up", "{name} is up again");
            (PeerChange::Up, 0)
        }
        MembershipNotice::Suspected { .. } => {
            info!(ev = "peer.suspect", "{name} does not respond and is suspected to be down");
            (PeerChange::Suspect, 1)
        }
        MembershipNotice::Down { .. } => {
            warn!(ev = "peer.down", "{name} is down: no member can reach it");
            (PeerChange::Down, 2)
        }
    };
    cluster.metrics.peer_changes(change).inc();
    cluster.metrics.set_suspicion(name.clone(), suspicion);
}

/// Reports a clock notice to the log, the metrics and `/readyz?verbose`.
fn on_clock_notice(notice: &ClockNotice, cluster: &Cluster) {
    match *notice {
        ClockNotice::Offset { peer, ahead_micros } => {
            cluster.metrics.set_clock_offset(cluster.view().name_of(peer), ahead_micros);
        }
        ClockNotice::Trust { is_trusted: true, .. } => {
            info!(
                ev = "clock.trusted",
                "a majority agrees with this node's clock; it assigns timestamps to new writes"
            );
            cluster.metrics.set_clock_problem(None);
        }
        ClockNotice::Trust { is_trusted: false, ahead_micros } => {
            let why = describe_clock_problem(ahead_micros);
            error!(ev = "clock.doubted", "{why}; it rejects new writes in lww keyspaces until the clock is corrected");
            cluster.metrics.set_clock_problem(Some(why));
        }
        ClockNotice::SetBack { by_micros } => {
            let by_ms = by_micros / 1_000;
            warn!(
                ev = "clock.set_back",
                by_ms, "the hybrid logical clock had run ahead of the wall clock and was set back"
            );
        }
    }
}

/// Logs a configuration notice.
fn log_configuration_notice(notice: &ConfigurationNotice) {
    match notice {
        // `ChangeReporter` logs what each epoch changed.
        ConfigurationNotice::Configured { .. } | ConfigurationNotice::Member { present: false, .. } => {}
        ConfigurationNotice::Learned { group, partition, epoch } => {
            debug!(ev = "cluster.partition", %group, %partition, %epoch, "learned a partition's new replica set from a peer");
        }
        ConfigurationNotice::Member { node, address, present: true } => {
            info!(ev = "cluster.member", peer = %node, address, "a member joined, rejoined or changed its address");
        }
        ConfigurationNotice::Gap { wanted } => {
            warn!(ev = "cluster.gap", %wanted, "received a configuration change before its predecessors");
        }
        ConfigurationNotice::Unfit { epoch, error } => {
            warn!(ev = "cluster.unfit", %epoch, "ignored an invalid configuration change: {error}");
        }
    }
}

/// Explains why a node is fenced, and what the operator can do.
fn fenced_reason(reason: FenceReason, view: &ClusterView) -> String {
    use quorate_core::io::message::IdentityRefusal as Refusal;
    let name = &view.members()[view.me()].name;
    let remedy = format!(
        "If a newer data directory exists, restart the node on it. Otherwise, to set this one aside and rebuild \
         from the other replicas, run quorate cluster replace {name}"
    );
    match reason {
        FenceReason::NoIdentity => format!("its disk has lost acknowledged data. {remedy}"),
        FenceReason::Removed => {
            "it was removed from the cluster; stop it. To use the machine again, start it with an empty data directory \
             and run quorate cluster add"
                .to_owned()
        }
        FenceReason::Replaced => {
            format!(
                "its data directory is from before the member was replaced, was found to be an old copy, or has \
                 configuration changes that quorate cluster recover has given up. {remedy}"
            )
        }
        FenceReason::LacksUpdates { witness } => format!(
            "it lacks chain writes that {} knows to be committed: its disk lost state, or an old copy was restored. \
             To set this data directory aside and rebuild from the other replicas, run quorate cluster replace {name}",
            view.name_of(witness)
        ),
        FenceReason::Refused { by, reason } => {
            let why = match reason {
                Refusal::OtherIncarnation { .. } => {
                    "the peer knows a different incarnation of this member, so this one was replaced, or was \
                     bootstrapped again after losing its data"
                }
                Refusal::SeenTwice => {
                    "two processes claim this identity: the data directory was copied, or an old copy was restored"
                }
                Refusal::StateLost { .. } => {
                    "this node recovered less than it had acknowledged: its disk lost state, or an old copy was restored"
                }
                Refusal::OtherBootstrap => {
                    let by = view.name_of(by);
                    return format!(
                        "{by} refuses it: their initial members or keyspaces differ; compare the two configurations"
                    );
                }
            };
            format!(
                "{} refuses it: {why}. If another process is running as {name}, stop this one. {remedy}",
                view.name_of(by)
            )
        }
    }
}
