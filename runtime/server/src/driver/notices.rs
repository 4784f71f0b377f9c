//! What the node says about itself, for the log, the metrics and the clients.

use quorate_console::failure_counts::{BadEnd, SIBLINGS_MANY};
use quorate_console::{debug, error, info, warn};
use quorate_core::Standing;
use quorate_core::io::effect::{
    BlankReason, ClockNotice, ConfigurationNotice, CoordinatorNotice, HintNotice, IdentityNotice, MembershipNotice,
    Notice, PhaseKind, RepairNotice,
};
use quorate_core::types::id::NodeId;
use quorate_core::types::time::{Duration, Instant, Now};
use std::collections::{BTreeMap, BTreeSet};

use crate::observe::health::Health;
use crate::observe::metrics::{DropReason, MerkleResult, Metrics, NodeState, PeerChange};
use crate::view::{Cluster, ClusterView, Figures, MemberView, clock_doubt};

/// Clock refusals of one peer are logged this often at most.
const CLOCK_NOTE_INTERVAL: Duration = Duration::from_secs(10);

/// Remembers what was said already, so that the log says things once.
#[derive(Debug, Default)]
pub(super) struct Told {
    clocks: BTreeMap<NodeId, Instant>,
    state: Option<NodeState>,
    /// What was wrong with the cluster.
    trouble: Option<String>,
    awaited: Vec<String>,
    /// Members for which something is kept.
    missing: BTreeSet<NodeId>,
    /// Those that have missed more than is noted by key.
    missing_much: BTreeSet<NodeId>,
    /// Members whose copies differed when they were compared last.
    differed: BTreeSet<NodeId>,
    /// Requests that ended badly and were not told of yet, by kind, and when something of it was said last.
    bad_ends: [(u64, Option<Instant>); BadEnd::ALL.len()],
}

/// Requests that end badly are told of together, so often at most.
const BAD_ENDS_EVERY: Duration = Duration::from_secs(10);

impl Told {
    pub(super) fn notice(&mut self, notice: Notice, now: Now, cluster: &Cluster) {
        match notice {
            Notice::Identity(IdentityNotice::Ready) => {
                info!(ev = "node.ready", "every member that answers knows this node; it counts");
                self.state(NodeState::Ready, cluster);
                cluster.set_figures(Figures { is_ready: true, ..cluster.figures() });
            }
            Notice::Identity(IdentityNotice::Blank(reason)) => {
                let why = why_blank(reason, &cluster.view());
                error!(ev = "node.blank", "this node stays out: {why}");
                self.state(NodeState::Blank, cluster);
                cluster.metrics.set_why_blank(why);
                cluster.set_figures(Figures { is_ready: false, ..cluster.figures() });
            }
            // What becomes of single requests is not logged.
            Notice::Chain(_) => {}
            // Its host knows what it says of itself.
            Notice::Identity(IdentityNotice::AsksIn { .. }) => {}
            Notice::Identity(IdentityNotice::PeerRefused { peer, reason }) => {
                warn!(ev = "peer.refused", peer = %peer, ?reason, "a peer's identity is refused; it must stay out");
            }
            Notice::ClockRefused { peer, by_micros } => {
                let due = self.clocks.get(&peer).is_none_or(|&last| now.monotonic >= last + CLOCK_NOTE_INTERVAL);
                if due {
                    self.clocks.insert(peer, now.monotonic);
                    let ahead_ms = by_micros / 1_000;
                    warn!(ev = "clock.skew", peer = %peer, ahead_ms, "a clock runs too far ahead and is not followed");
                }
            }
            Notice::Coordinator(
                CoordinatorNotice::PhaseDone { phase: PhaseKind::WriteBack, .. }
                | CoordinatorNotice::RepairedInBackground,
            ) => {
                cluster.metrics.read_repairs.inc();
            }
            // For oracles.
            Notice::Coordinator(
                CoordinatorNotice::Begun { .. }
                | CoordinatorNotice::Withdrawn { .. }
                | CoordinatorNotice::Forwarded { .. }
                | CoordinatorNotice::TakenOver { .. }
                | CoordinatorNotice::Joined { .. }
                | CoordinatorNotice::Chosen { .. }
                | CoordinatorNotice::PhaseDone { phase: PhaseKind::Query | PhaseKind::Store, .. },
            )
            | Notice::Mark(_) => {}
            Notice::Configuration(notice) => configured(&notice),
            Notice::Clock(notice) => clock(&notice, cluster),
            Notice::Hints(notice) => self.hints(notice, cluster),
            Notice::Repair(notice) => self.repair(notice, now, &cluster.metrics),
            // Who leads is told on every node that knows it: see `leadership`.
            Notice::ConfigLog(_) => {}
            Notice::Membership(notice) => present(notice, cluster),
        }
    }

    /// Says how many requests ended badly since that was said last: too many to have a line each when it matters.
    pub(super) fn bad_ends(&mut self, now: Instant, metrics: &Metrics) {
        for (kind, (count, said)) in BadEnd::ALL.into_iter().zip(&mut self.bad_ends) {
            *count += metrics.bad_ends.take(kind);
            if *count == 0 || said.is_some_and(|said| now < said + BAD_ENDS_EVERY) {
                continue;
            }
            let count = (std::mem::take(count), *said = Some(now)).0;
            match kind {
                BadEnd::Short => warn!(ev = "quorum.short", count, "requests found too few homes"),
                BadEnd::Shed => {
                    warn!(ev = "overload.shed", count, "requests were refused: too much waits here already")
                }
                BadEnd::Slow => warn!(ev = "request.slow", count, "requests took longer than a second"),
                BadEnd::Crowded => warn!(
                    ev = "siblings.many",
                    count, "reads found {SIBLINGS_MANY} values of a key or more: nobody merges them"
                ),
            }
        }
    }

    fn hints(&mut self, notice: HintNotice, cluster: &Cluster) {
        match notice {
            HintNotice::Kept { home } => {
                cluster.metrics.hints_stored.inc();
                if self.missing.insert(home) {
                    info!(ev = "hint.stored", peer = %home, "a member misses writes; they are kept for it");
                }
            }
            HintNotice::Everything { home, is_late } => {
                let reason = if is_late { DropReason::Age } else { DropReason::Bytes };
                cluster.metrics.hints_dropped(reason).inc();
                // Once for each of its partitions would be too much.
                if self.missing_much.insert(home) {
                    let (ev, why) = match reason {
                        DropReason::Age => ("hint.expired", "it has been away for longer than limits.hints_age"),
                        DropReason::Bytes => ("hint.refused", "limits.hints has no room"),
                    };
                    warn!(ev, peer = %home, why, "it is no longer noted key by key what a member misses: what it lacks is \
                          looked for once it is back");
                }
            }
            HintNotice::Taken { .. } => drop(cluster.metrics.hints_replayed.inc()),
            HintNotice::Drained { home } => {
                self.missing.remove(&home);
                self.missing_much.remove(&home);
                info!(ev = "hint.replayed", peer = %home, "a member has got everything that was kept for it");
            }
        }
    }

    /// What homes find when they compare themselves. They do that all the time: a repair starts with a difference.
    fn repair(&mut self, notice: RepairNotice, now: Now, metrics: &Metrics) {
        match notice {
            RepairNotice::Equal { with } => {
                metrics.merkle_exchanges(MerkleResult::Equal).inc();
                metrics.repair_completed.set((now.wall.as_micros() / 1_000_000) as i64);
                if self.differed.remove(&with) {
                    info!(ev = "repair.done", peer = %with, "the copies are the same again");
                }
            }
            RepairNotice::Differed { with, keys } => {
                metrics.merkle_exchanges(MerkleResult::Diff).inc();
                metrics.repair_keys.inc_by(keys);
                if self.differed.insert(with) {
                    info!(ev = "repair.start", peer = %with, "the copies are not the same; their keys are compared");
                }
                info!(ev = "repair.diff", peer = %with, keys, "two copies differ; what one lacks will be brought to it");
            }
        }
    }

    /// One line whenever it changes how the cluster fares.
    pub(super) fn health(&mut self, health: &Health) {
        if self.awaited != health.awaited {
            self.awaited.clone_from(&health.awaited);
            if !self.awaited.is_empty() {
                let names = self.awaited.join(", ");
                warn!(
                    ev = "node.founding",
                    "the first start of a cluster needs every member once; waiting for {names}"
                );
            }
        }
        let trouble = health.cluster_trouble();
        if self.trouble != trouble {
            match &trouble {
                Some(trouble) if health.has_quorum() => warn!(ev = "cluster.degraded", "{trouble}"),
                Some(trouble) => error!(ev = "cluster.fail", "{trouble}"),
                None => info!(ev = "cluster.ok", "every member can be reached again"),
            }
            self.trouble = trouble;
        }
    }

    pub(super) fn standing(&mut self, standing: Standing, cluster: &Cluster) {
        let state = match standing {
            Standing::Member => NodeState::Ready,
            Standing::Starting | Standing::Founding | Standing::Returning => NodeState::Starting,
            Standing::Joining | Standing::Blank(_) => NodeState::Blank,
        };
        if standing == Standing::Joining && self.state != Some(NodeState::Blank) {
            let why = why_joining(&cluster.view());
            error!(ev = "node.blank", "this node stays out: {why}");
            cluster.metrics.set_why_blank(why);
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

/// Why a node that asks to be let in counts for nothing, and what an operator can do.
fn why_joining(view: &ClusterView) -> String {
    let MemberView { id, name, .. } = &view.members()[view.me()];
    if !view.has_known(*id) {
        return format!("it is new to this cluster, and asks to be let in: quorate cluster add {name}");
    }
    format!(
        "its data directory holds no identity, so it asks the members for its place. If its data is lost, give it that: \
         quorate cluster replace {name}. To found a new cluster instead, start every member with an empty data directory and \
         --set cluster.bootstrap=true"
    )
}

/// Who is there, for the log and the metrics.
fn present(notice: MembershipNotice, cluster: &Cluster) {
    let view = cluster.view();
    // Rumours outlive a member, and its series must not.
    let Some(MemberView { name, .. }) = view.member(notice.node()) else { return };
    let (change, suspicion) = match notice {
        MembershipNotice::Alive { .. } => {
            info!(ev = "peer.up", "{name} is there again");
            (PeerChange::Up, 0)
        }
        MembershipNotice::Suspected { .. } => {
            info!(ev = "peer.suspect", "{name} does not answer; others are asked");
            (PeerChange::Suspect, 1)
        }
        MembershipNotice::Down { .. } => {
            warn!(ev = "peer.down", "{name} is down: nobody hears it");
            (PeerChange::Down, 2)
        }
    };
    cluster.metrics.peer_changes(change).inc();
    cluster.metrics.set_suspicion(name.clone(), suspicion);
}

/// What time it is, for the log, the metrics and `/readyz?verbose`.
fn clock(notice: &ClockNotice, cluster: &Cluster) {
    match *notice {
        ClockNotice::Offset { peer, ahead_micros } => {
            cluster.metrics.set_clock_offset(cluster.view().name_of(peer), ahead_micros);
        }
        ClockNotice::Trust { is_trusted: true, .. } => {
            info!(ev = "clock.trusted", "a majority agrees with this node's clock: it stamps new writes");
            cluster.metrics.set_clock_doubt(None);
        }
        ClockNotice::Trust { is_trusted: false, ahead_micros } => {
            let why = clock_doubt(ahead_micros);
            error!(ev = "clock.doubted", "{why}; it refuses new writes in lww keyspaces until that is mended");
            cluster.metrics.set_clock_doubt(Some(why));
        }
        ClockNotice::SetBack { by_micros } => {
            let by_ms = by_micros / 1_000;
            warn!(
                ev = "clock.set_back",
                by_ms, "the clock that stamps writes had run ahead of the calendar and went back"
            );
        }
    }
}

/// What the cluster is now, as the log tells it.
fn configured(notice: &ConfigurationNotice) {
    match notice {
        // What an epoch did is told by `changes`.
        ConfigurationNotice::Configured { .. } | ConfigurationNotice::Member { present: false, .. } => {}
        ConfigurationNotice::Learned { group, partition, epoch } => {
            debug!(ev = "cluster.partition", %group, %partition, %epoch, "a peer told who keeps a partition now");
        }
        ConfigurationNotice::Member { node, address, present: true } => {
            info!(ev = "cluster.member", peer = %node, address, "a member came, or came back");
        }
        ConfigurationNotice::Gap { wanted } => {
            warn!(ev = "cluster.gap", %wanted, "a change of the cluster came before those that it builds on");
        }
        ConfigurationNotice::Unfit { epoch, error } => {
            warn!(ev = "cluster.unfit", %epoch, "a change of the cluster does not fit and changes nothing: {error}");
        }
    }
}

/// Why a node counts for nothing, and what an operator can do.
fn why_blank(reason: BlankReason, view: &ClusterView) -> String {
    use quorate_core::io::message::IdentityRefusal as Refusal;
    let name = &view.members()[view.me()].name;
    let way_back = format!(
        "Start it on its newest data directory if there is a better one. Else let it set this one aside and be brought what the \
         others hold: quorate cluster replace {name}"
    );
    match reason {
        BlankReason::NoIdentity => format!("its disk has lost what it had acknowledged. {way_back}"),
        BlankReason::Removed => "it was removed from the cluster, and others keep what it kept; stop it".to_owned(),
        BlankReason::Replaced => format!("its data directory is an old copy: it was replaced since. {way_back}"),
        BlankReason::Refused { by, reason } => {
            let why = match reason {
                Refusal::OtherIncarnation { .. } => {
                    "it knows this member as another life: this one was replaced, or founded anew after its data was lost"
                }
                Refusal::SeenTwice => {
                    "two processes claim this identity: the data directory was copied, or an old copy was restored"
                }
                Refusal::StateLost { .. } => {
                    "this node recovered less than it had acknowledged: its disk lost state, or an old copy was restored"
                }
                Refusal::OtherFounding => {
                    let by = view.name_of(by);
                    return format!(
                        "{by} refuses it: members or keyspaces differ from this node's: check both configurations"
                    );
                }
            };
            format!(
                "{} refuses it: {why}. If another process runs as {name}, stop this one. {way_back}",
                view.name_of(by)
            )
        }
    }
}
