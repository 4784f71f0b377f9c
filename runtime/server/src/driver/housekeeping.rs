//! The driver's once-per-second tasks: peer heartbeats, session timeouts, automatic replacement of members, and
//! metrics.

use quorate_console::{info, warn};
use quorate_core::Standing;
use quorate_core::io::input::Input;
use quorate_core::types::time::{Duration, Instant};
use quorate_core::types::version::Hlc;

use super::Driver;
use crate::observe::health::{Copies, MemberHealth};
use crate::peer::{PeerCounters, PeerState, SILENT_AFTER};
use crate::view::Figures;

const INTERVAL: Duration = Duration::from_secs(1);

impl Driver {
    /// Sends a heartbeat to every peer and reports the peers whose heartbeats have stopped.
    fn watch_peers(&mut self) {
        for (peer, state) in self.peers.beat() {
            if state == PeerState::Silent {
                warn!(ev = "peer.silent", peer = %peer, "peer is connected but has sent nothing for {SILENT_AFTER} s");
            }
            self.feed(Input::PeerLost { peer });
        }
        self.cluster.set_peers(self.peers.figures());
        self.cluster.set_awaited(self.node.awaited());
        self.cluster.set_standing(self.node.standing());
        let health = self.cluster.metrics.health();
        // Skip the first second, while connections to peers are still being established. A refused node has
        // disconnected and knows nothing about its peers.
        if self.now.monotonic >= Instant::ZERO + INTERVAL && !health.is_refused {
            self.told.health(&health);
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
                "members with a different timeouts.lease or timeouts.election, or on release 0.1.0: {}; reads of \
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
    fn replace_lost(&mut self) {
        let after = std::time::Duration::from_micros(self.replace_after.as_micros());
        let view = self.cluster.view();
        let leads = self.node.leader().1 == Some(view.members()[view.me()].id);
        drop(view);
        if after.is_zero() || !leads {
            return;
        }
        let waits = |member: &&MemberHealth| {
            member.way.state == PeerState::Blank && member.since.is_some_and(|since| since.elapsed() >= after)
        };
        let health = self.cluster.metrics.health();
        let Some(name) = health.members.iter().find(waits).map(|member| member.name.clone()) else { return };
        if let Some(change) = self.cluster.admitting(&name) {
            info!(ev = "member.replace", peer = %name, "member has lost its disk; readmitting it automatically");
            self.feed(Input::Propose { change });
        }
    }

    pub(super) fn keep_house(&mut self) {
        self.next_housekeeping = self.now.monotonic + INTERVAL;
        self.clients.on_tick(self.now.monotonic);
        self.watch_peers();
        self.watch_lease_settings();
        self.replace_lost();
        let (syncs, under_way) = self.engine.sync_times();
        syncs.iter().for_each(|sync| self.cluster.metrics.wal_sync_seconds.observe(sync.as_secs_f64()));
        let micros = |time: std::time::Duration| Duration::from_micros(time.as_micros() as u64);
        let slowest = syncs.into_iter().max().unwrap_or_default();
        self.stalls.on_syncs(self.now.monotonic, micros(slowest), micros(under_way), &self.cluster.metrics);
        self.cluster.metrics.loop_lag_seconds.set(self.stalls.lag_max().as_micros() as f64 / 1e6);
        let storage = self.engine.figures();
        let metrics = &self.cluster.metrics;
        metrics.load.end_second();
        metrics.epoch.set(self.node.cluster().map_or(0, |cluster| cluster.epoch().0 as i64));
        metrics.in_flight.set(self.node.in_flight() as i64);
        let view = self.cluster.view();
        let (now, here) = (std::time::Instant::now(), self.now.monotonic);
        let ago =
            |at: Instant| now.checked_sub(std::time::Duration::from_micros(here.since(at).as_micros())).unwrap_or(now);
        let kept_for = self.node.hints().into_iter().map(|(home, partitions)| (view.name_of(home), partitions));
        let equal = self.node.equal().into_iter().map(|(member, at)| (view.name_of(member), ago(at)));
        let (term, leader) = self.node.leader();
        metrics.config_term.set(term.0 as i64);
        let written = self.node.last_entry().map_or(0, |entry| entry.epoch.0);
        metrics.commit_lag.set(written.saturating_sub(view.epoch()) as i64);
        metrics.set_copies(Copies {
            kept_for: kept_for.collect(),
            equal: equal.collect(),
            leader: leader.map(|leader| view.name_of(leader)),
        });
        let (hint_bytes, oldest_hint) = self.node.hint_room();
        let waits = oldest_hint.map_or(Duration::ZERO, |since| Hlc::of_wall(self.now.wall).since(since));
        metrics.hints_bytes.set(hint_bytes as i64);
        metrics.hints_oldest_seconds.set((waits.as_micros() / 1_000_000) as i64);
        let PeerCounters { repair_bytes, brought_bytes, .. } = self.peers.counters();
        metrics.set_repair_bytes(repair_bytes);
        metrics.replayed_bytes.inc_by(brought_bytes.saturating_sub(metrics.replayed_bytes.get()));
        metrics.keys.set(storage.keys as i64);
        metrics.flushes.set(storage.flushes as i64);
        metrics.stalls.set(storage.stalls as i64);
        metrics.compactions.set(storage.compactions as i64);
        metrics.overlapping_tables.set(storage.overlapping_tables as i64);
        metrics.tree_bytes.set(storage.tree_bytes as i64);
        metrics.set_space(storage.space);
        metrics.wal_kept_bytes.set(storage.log_bytes as i64);
        metrics.wal_bytes.inc_by(storage.log_bytes_written.saturating_sub(self.log_bytes_seen));
        self.log_bytes_seen = storage.log_bytes_written;
        self.changes.tell(metrics);
        self.told.bad_ends(self.now.monotonic, metrics);
        self.told.standing(self.node.standing(), &self.cluster);
        self.cluster.set_figures(Figures {
            keys: storage.keys,
            is_ready: self.node.standing() == Standing::Member,
            uptime_seconds: self.now.monotonic.as_micros() / 1_000_000,
        });
    }
}
