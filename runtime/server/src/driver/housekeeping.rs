//! The driver's once-per-second tasks: peer heartbeats, session timeouts, automatic replacement of members, upgrades,
//! address changes and metrics.

use quorate_core::io::input::Input;
use quorate_core::operator::Instruction;
use quorate_core::types::time::{Duration, Instant};
use quorate_core::types::version::Hlc;
use quorate_core::{IdentityStatus, Service};
use tracing::{info, warn};

use super::Driver;
use super::rebuild_progress::replicas_to_come;
use crate::observe::health::{MemberHealth, ReplicationStatus};
use crate::observe::metrics::{Direction, MaintenanceStatus, UnconfirmedRestart};
use crate::observe::process::ProcessUsage;
use crate::peer::{PeerCounters, PeerState, SILENT_AFTER};
use crate::view::NodeStats;

const INTERVAL: Duration = Duration::from_secs(1);
/// The status names no more ranges of lost keys.
const NAMED_RANGES_MAX: usize = 8;

impl Driver {
    /// Sends a heartbeat to every peer and reports the peers whose heartbeats have stopped.
    fn watch_peers(&mut self) {
        for (peer, state) in self.peers.send_heartbeats() {
            if state == PeerState::Silent {
                warn!(ev = "peer.silent", peer = %peer, "peer is connected but has sent nothing for {SILENT_AFTER} s");
            }
            self.feed(Input::PeerLost { peer });
        }
        self.peers.set_leaving(self.cluster.view().is_leaving(self.peers.me()));
        self.peers.review_connections();
        let mut problems = self.peers.authentication_problems();
        problems.extend(self.upgrade.problem.clone());
        self.cluster.metrics.set_peer_auth(problems, self.peers.version_notes());
        self.cluster.set_peers(self.peers.link_stats());
        self.cluster.metrics.set_serving_peers(self.peers.serving_peers());
        self.cluster.set_awaited(self.node.awaited_members());
        self.cluster.set_standing(self.node.standing());
        self.publish_restart();
        let health = self.cluster.metrics.health();
        // Skip the first second, while connections to peers are still being established. A refused node has
        // disconnected and knows nothing about its peers.
        if self.now.monotonic >= Instant::ZERO + INTERVAL && !health.is_refused {
            self.notice_logger.log_health(&health);
        }
    }

    /// Reports what this node serves while its restart is unconfirmed, and which members are missing.
    fn publish_restart(&self) {
        let (service, view) = (self.node.service(), self.cluster.view());
        let missing: Vec<String> = self.node.unconfirmed_members().into_iter().map(|node| view.name_of(node)).collect();
        // No member can have answered before the connections are established.
        let is_waiting = !missing.is_empty() && self.now.monotonic >= Instant::ZERO + INTERVAL;
        let restart = is_waiting.then_some(UnconfirmedRestart { service, missing });
        if self.cluster.metrics.set_unconfirmed_restart(restart.clone())
            && let Some(restart) = restart
        {
            match service {
                Service::None | Service::Full => info!(ev = "node.limited", "this node {restart}"),
                Service::LocalReads | Service::Region => warn!(ev = "node.limited", "this node {restart}"),
            }
        }
    }

    /// Logs when read leases stop or start again because of the members' settings.
    fn watch_lease_settings(&mut self) {
        let mismatched = self.node.members_with_other_lease_settings();
        if mismatched == self.lease_mismatches {
            return;
        }
        let names: Vec<String> = mismatched.iter().map(|member| self.cluster.view().name_of(*member)).collect();
        if names.is_empty() {
            info!(
                ev = "lease.settings",
                "all members have the same timeouts.lease and timeouts.election as this node again"
            );
        } else {
            warn!(
                ev = "lease.settings",
                "members with a different timeouts.lease or timeouts.election: {}; reads of \
                 chain keys may take an extra round trip until all values match",
                names.join(", ")
            );
        }
        self.lease_mismatches = mismatched;
    }

    /// Readmits a member that has lost its disk, once `cluster.replace_after` has passed.
    ///
    /// The node that answers at a member's address is taken to be that member, so its old incarnation cannot be running
    /// elsewhere. Only the Raft leader proposes this, and a majority must commit the proposal.
    fn readmit_members_with_lost_disk(&mut self) {
        let after = std::time::Duration::from_micros(self.replace_after.as_micros());
        let view = self.cluster.view();
        let is_leader = self.node.leader().1 == Some(view.members()[view.me()].id);
        drop(view);
        if after.is_zero() || !is_leader {
            return;
        }
        let is_due = |member: &&MemberHealth| {
            member.way.state == PeerState::Blank && member.since.is_some_and(|since| since.elapsed() >= after)
        };
        let health = self.cluster.metrics.health();
        let Some(name) = health.members.iter().find(is_due).map(|member| member.name.clone()) else { return };
        if let Ok(change) = self.cluster.change_for(&Instruction::Admit(name.clone())) {
            info!(ev = "member.replace", peer = %name, "member has lost its disk; readmitting it automatically");
            self.feed(Input::Propose { change });
        }
    }

    /// Publishes the progress of tombstone GC, expiry, compaction, value repair and incoming rebuilds.
    fn report_maintenance(&mut self) {
        let (metrics, view, gc) = (&self.cluster.metrics, self.cluster.view(), self.node.gc_status());
        let (sent, received) = self.node.streamed_bytes();
        let (sent_before, received_before) = std::mem::replace(&mut self.streamed_bytes_seen, (sent, received));
        metrics.rebalance_bytes(Direction::Out).inc_by(sent.saturating_sub(sent_before));
        metrics.rebalance_bytes(Direction::In).inc_by(received.saturating_sub(received_before));
        let left =
            if self.node.rebuilding_partitions() > 0 { replicas_to_come(view.state(), self.peers.me()) } else { 0 };
        metrics.set_maintenance(MaintenanceStatus {
            tombstones: gc.tombstones,
            purged: gc.purged,
            gc_lag: std::time::Duration::from_micros(gc.lag.as_micros()),
            expiry_lag: std::time::Duration::from_micros(self.node.expiry_lag().as_micros()),
            damaged_values: self.node.damaged_values().count(),
            damaged_partitions: self.node.damaged_partitions().count(),
            lost_keys: self.node.lost_keys().take(NAMED_RANGES_MAX).map(ToString::to_string).collect(),
            compaction_failures: self.engine.compaction_failures(),
            gc_blocked_by: gc.blocked_by.into_iter().map(|member| view.name_of(member)).collect(),
            rebuild: self.rebuild_progress.update(
                self.now.monotonic,
                left,
                metrics.rebalance_bytes(Direction::In).get(),
            ),
        });
    }

    pub(super) fn run_housekeeping(&mut self) {
        self.next_housekeeping = self.now.monotonic + INTERVAL;
        self.frontend.on_tick(self.now);
        self.frontend.endpoint.update_facts(|facts| {
            facts.process = ProcessUsage::read().or(facts.process);
            facts.expiring_keys = self.engine.expiring_keys();
        });
        self.retry_upgrade();
        self.propose_settings();
        self.engine.abandon_reads(&self.node.expired_reads(), &mut self.completions);
        self.publish_own_address();
        self.publish_cluster_identity();
        self.watch_peers();
        self.watch_lease_settings();
        self.readmit_members_with_lost_disk();
        self.report_maintenance();
        let (syncs, in_progress) = self.engine.sync_times();
        syncs.iter().for_each(|sync| self.cluster.metrics.wal_sync_seconds.observe(sync.as_secs_f64()));
        let micros = |time: std::time::Duration| Duration::from_micros(time.as_micros() as u64);
        let slowest = syncs.into_iter().max().unwrap_or_default();
        self.stalls.on_syncs(self.now.monotonic, micros(slowest), micros(in_progress), &self.cluster.metrics);
        self.cluster.metrics.loop_lag_seconds.set(self.stalls.take_max_lag().as_micros() as f64 / 1e6);
        let storage = self.engine.stats();
        let metrics = &self.cluster.metrics;
        metrics.load.end_second();
        metrics.epoch.set(self.node.cluster().map_or(0, |cluster| cluster.epoch().0 as i64));
        metrics.in_flight.set(self.node.in_flight() as i64);
        let view = self.cluster.view();
        let (now, monotonic_now) = (std::time::Instant::now(), self.now.monotonic);
        let to_std_instant = |at: Instant| {
            now.checked_sub(std::time::Duration::from_micros(monotonic_now.since(at).as_micros())).unwrap_or(now)
        };
        let hint_targets =
            self.node.hints().into_iter().map(|(replica, partitions)| (view.name_of(replica), partitions));
        let last_in_sync =
            self.node.in_sync_peers().into_iter().map(|(member, at)| (view.name_of(member), to_std_instant(at)));
        let (term, leader) = self.node.leader();
        metrics.config_term.set(term.0 as i64);
        metrics.set_pending_voters(self.node.pending_voters().iter().map(|voter| voter.0).collect());
        let last_log_epoch = self.node.last_entry().map_or(0, |entry| entry.epoch.0);
        metrics.commit_lag.set(last_log_epoch.saturating_sub(view.epoch()) as i64);
        metrics.set_copies(ReplicationStatus {
            kept_for: hint_targets.collect(),
            equal: last_in_sync.collect(),
            leader: leader.map(|leader| view.name_of(leader)),
        });
        let (hint_bytes, oldest_hint) = self.node.hint_usage();
        let oldest_hint_age =
            oldest_hint.map_or(Duration::ZERO, |since| Hlc::of_wall_clock(self.now.wall).since(since));
        metrics.hints_bytes.set(hint_bytes as i64);
        metrics.hints_oldest_seconds.set((oldest_hint_age.as_micros() / 1_000_000) as i64);
        let PeerCounters { repair_bytes, brought_bytes: replayed_bytes, .. } = self.peers.counters();
        metrics.set_repair_bytes(repair_bytes);
        metrics.replayed_bytes.inc_by(replayed_bytes.saturating_sub(metrics.replayed_bytes.get()));
        metrics.keys.set(storage.keys as i64);
        metrics.flushes.set(storage.flushes as i64);
        metrics.stalls.set(storage.stalls as i64);
        let disk_reads = self.engine.disk_reads();
        metrics.pool_reads.set(disk_reads.in_pool as i64);
        metrics.blocking_reads.set(disk_reads.blocking as i64);
        metrics.compactions.set(storage.compactions as i64);
        metrics.overlapping_tables.set(storage.overlapping_tables as i64);
        metrics.tree_bytes.set(storage.tree_bytes as i64);
        metrics.set_space(storage.space);
        metrics.wal_kept_bytes.set(storage.log_bytes as i64);
        metrics.wal_bytes.inc_by(storage.log_bytes_written.saturating_sub(self.log_bytes_seen));
        self.log_bytes_seen = storage.log_bytes_written;
        self.changes.flush_log(metrics);
        self.notice_logger.request_failures(self.now.monotonic, metrics);
        self.notice_logger.on_standing(self.node.standing(), &self.cluster);
        self.cluster.set_stats(NodeStats {
            keys: storage.keys,
            is_ready: self.node.standing() == IdentityStatus::Member,
            uptime_seconds: self.now.monotonic.as_micros() / 1_000_000,
        });
    }
}
