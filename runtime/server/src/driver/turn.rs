//! One turn of the event loop: delivers the queued work, writes to sockets and commits the log.

use quorate_core::io::effect::ClientResponse;
use quorate_core::io::input::Input;
use quorate_core::types::id::CallId;
use quorate_core::types::time::{Duration, Instant};
use quorate_storage::Failure;
use tokio::sync::Notify;

use super::Driver;
use super::admission::LONG_ITERATION;
use crate::frontend::{Action, CallOrigin};

/// Idle time after which a commit marker is appended to the WAL, so that corruption of its newest records is detected
/// as data loss.
const COMMIT_MARKER_DELAY: Duration = Duration::from_millis(10);

impl Driver {
    /// Begins an iteration unless one is in progress: reads the wall clock, and schedules the iteration's end behind
    /// all tasks that are ready now.
    pub(super) fn begin_iteration(&mut self, wakeup: &Notify) {
        if !self.in_iteration {
            self.in_iteration = true;
            self.clock.read_wall_clock();
            self.now = self.clock.now();
            self.iteration_started_at = self.now.monotonic;
            self.publish_clock_status();
            wakeup.notify_one();
        }
    }

    pub(super) fn publish_clock_status(&self) {
        self.frontend.on_clock(&self.node, self.now);
    }

    /// Returns how many more requests the node can accept.
    pub(super) fn request_quota(&self) -> usize {
        let requests = if self.node.has_capacity() { self.admission.limit() } else { 0 };
        requests.saturating_sub(self.node.in_flight())
    }

    /// Tells the client sessions how many more requests they may submit.
    pub(super) fn update_request_quota(&self) {
        self.frontend.set_request_quota(&self.node, self.request_quota());
    }

    /// Delivers a response to the client that made the call.
    pub(super) fn deliver_response(&mut self, call: CallId, response: ClientResponse) {
        match CallOrigin::from_call_id(call) {
            CallOrigin::Service => self.service_calls.complete(call.sequence, response),
            CallOrigin::Resp(_) | CallOrigin::Scripts => {
                self.frontend.on_response(&self.node, self.now, call, response)
            }
        }
    }

    /// Returns whether the last iteration has left work that waits for no event.
    pub(super) fn has_queued_work(&self) -> bool {
        !self.completions.is_empty() || self.frontend.has_work()
    }

    /// Delivers storage completions and follow-up calls until no new ones are produced. After `deadline`, the immediate
    /// completions are postponed, because each may cause another.
    fn drain_queues(&mut self, deadline: Instant) {
        if !self.completions.is_empty() || !self.immediate_completions.is_empty() {
            self.publish_key_counts();
        }
        loop {
            if !self.completions.is_empty() {
                let completions = std::mem::take(&mut self.completions);
                self.feed_completions(completions);
            }
            self.frontend.resume_listings(&self.node, self.now);
            if self.immediate_completions.is_empty() {
                self.advance_upgrade();
            }
            if self.now.monotonic < deadline && !self.immediate_completions.is_empty() {
                let next = Vec::with_capacity(self.immediate_completions.len());
                let completions = std::mem::replace(&mut self.immediate_completions, next);
                self.feed_completions(completions);
            } else if self.frontend.has_actions() {
                self.execute_actions();
            } else {
                // Writes complete in order, so these must stay ahead of those that the next commit completes.
                return self.completions.append(&mut self.immediate_completions);
            }
        }
    }

    /// Carries out what the front end has queued.
    pub(super) fn execute_actions(&mut self) {
        let mut actions = std::mem::take(&mut self.actions);
        self.frontend.take_actions(&self.node, self.now, &mut actions);
        self.feed_all(actions.drain(..), |driver, action| match action {
            Action::Input(input) => driver.accept(input),
            Action::Read(token, op) => {
                driver.immediate_completions.extend(driver.engine.submit(token, op).map(|outcome| (token, outcome)));
            }
        });
        self.actions = actions;
    }

    fn publish_key_counts(&self) {
        self.cluster.set_keys(self.engine.keys());
        self.frontend.endpoint.update_facts(|facts| facts.expiring_keys = self.engine.expiring_keys());
    }

    /// Ends the iteration, so that all delivered inputs take effect. Returns the deadline for the end of the next
    /// iteration.
    pub(super) fn end_iteration(&mut self) -> Result<Instant, Failure> {
        if !self.in_iteration {
            // Woken by a deadline or by a storage thread.
            self.clock.read_wall_clock();
            self.now = self.clock.now();
            self.iteration_started_at = self.now.monotonic;
            self.publish_clock_status();
        }
        self.now = self.clock.now();
        // Inputs delivered from here on are handled below and need no new iteration.
        self.in_iteration = true;
        let result = self.finish_iteration();
        self.in_iteration = false;
        self.admission.on_iteration(self.clock.now().monotonic.since(self.iteration_started_at));
        self.failed = result.is_err();
        self.loop_progress.on_iteration();
        result.map(|()| self.wake_at())
    }

    fn finish_iteration(&mut self) -> Result<(), Failure> {
        self.engine.collect(&mut self.completions)?;
        // The node must know of a damaged value before it gets the outcome of the scan that has found it.
        self.exchange_disk_states();
        for report in self.peers.report_queues(self.now.monotonic) {
            self.feed(report);
        }
        self.node.end_batch();
        if self.node.next_deadline().is_some_and(|deadline| deadline <= self.now.monotonic) {
            self.feed(Input::Tick);
        }
        if std::mem::take(&mut self.should_transfer_leadership) {
            self.feed(Input::HandOver);
        }
        if self.now.monotonic >= self.next_housekeeping {
            self.run_housekeeping();
        }
        self.submit_service_calls();
        self.frontend.poll(self.now);
        let deadline = self.now.monotonic + LONG_ITERATION;
        loop {
            self.drain_queues(deadline);
            self.update_request_quota();
            if self.frontend.advance_blocked(self.now) {
                self.now = self.clock.now();
                if self.now.monotonic < deadline {
                    continue;
                }
                // Submit these calls even so, or their connections' next ones could overtake them.
                self.drain_queues(deadline);
            }
            // Nothing is sent or committed by a node whose invariants do not hold.
            self.node.end_batch();
            self.peers.flush();
            self.frontend.write();
            self.commit()?;
            if !self.has_queued_work() || self.now.monotonic >= deadline {
                break;
            }
        }
        self.write_commit_marker_if_idle();
        self.leadership.observe(self.node.leader(), &self.cluster);
        Ok(())
    }

    /// Tells the node when its disk fails, fills up, has space again or damages a value, and the endpoints which members' disks are bad.
    fn exchange_disk_states(&mut self) {
        let is_full = self.engine.is_disk_full();
        if self.node.sender().is_some() && self.node.full_disks().contains(&self.peers.me()) != is_full {
            self.feed(Input::DiskFull(is_full));
        }
        if self.engine.has_disk_failed() && !std::mem::replace(&mut self.is_disk_failure_reported, true) {
            self.feed(Input::DiskFailed);
        }
        self.feed_damage();
        self.cluster.set_write_limits(self.node.write_limits());
    }

    /// Records how late the timer set for `set_for` fired.
    pub(super) fn record_timer_lag(&mut self, set_for: Instant) {
        let now = self.clock.now().monotonic;
        self.stalls.on_lag(now, now.since(set_for), &self.cluster.metrics);
    }

    fn commit(&mut self) -> Result<(), Failure> {
        let (started_at, completed_before) = (self.clock.now().monotonic, self.completions.len());
        // Ask first: a delay that ended just after the attempt would leave the writes without a timer.
        let pause = self.engine.commit_delay();
        self.engine.commit(self.stalls.are_syncs_fast(), &mut self.completions)?;
        // An inline commit that completes nothing may have to repeat a read.
        let is_waiting = pause.is_zero() && self.completions.len() == completed_before;
        let pause = if is_waiting { self.engine.commit_delay() } else { pause };
        self.delayed_commit =
            (!pause.is_zero()).then(|| started_at + Duration::from_micros(pause.as_micros() as u64 + 1));
        self.now = self.clock.now();
        self.stalls.on_commit(self.now.monotonic.since(started_at));
        if self.completions.len() > completed_before {
            self.last_commit = self.now.monotonic;
        }
        Ok(())
    }

    fn write_commit_marker_if_idle(&mut self) {
        if self.engine.is_syncing() {
            self.last_commit = self.now.monotonic;
        } else if self.engine.is_commit_marker_due() && self.now.monotonic >= self.last_commit + COMMIT_MARKER_DELAY {
            self.engine.write_commit_marker();
            self.last_commit = self.now.monotonic;
        }
    }

    fn wake_at(&self) -> Instant {
        let mark = self.engine.is_commit_marker_due().then(|| self.last_commit + COMMIT_MARKER_DELAY);
        let deadline = self.node.next_deadline();
        let queued = (self.service_calls_due() > 0).then_some(self.now.monotonic);
        let earliest = [mark, deadline, self.delayed_commit, queued, self.frontend.next_deadline(self.now)]
            .into_iter()
            .flatten()
            .fold(self.next_housekeeping, Instant::min);
        // The node names work that is due at once with a deadline of zero, which must not count as timer lag.
        earliest.max(self.now.monotonic)
    }
}
