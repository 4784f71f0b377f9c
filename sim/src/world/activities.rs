//! Follows the activities of each process, for the pair counts and for triggers.
//!
//! Most activities begin with a request to a peer and end with its answer. The others follow from the node's metadata.

use super::context::Context;
use super::machine::hosts::Hosts;
use crate::pairs::{Activities, Activity, PairEvent};
use quorate_core::cluster::{Change, Stage};
use quorate_core::io::effect::{IdentityNotice, Notice};
use quorate_core::io::message::gc::{Action, GcMessage};
use quorate_core::io::message::{Body, ChainMessage, ConfigLogMessage, HintMessage, ScanMessage, StreamMessage};
use quorate_core::types::id::PartitionRef;
use quorate_core::{Effect, Input};

impl Activities {
    fn set_gc_phase(&mut self, phase: Option<Activity>) {
        for activity in [Activity::GcConfirm, Activity::GcDrain, Activity::GcFence, Activity::GcPurge] {
            self.set(activity, phase == Some(activity));
        }
    }

    fn on_sent(&mut self, body: &Body) {
        match body {
            Body::Gc(GcMessage::Request(_, request)) => self.set_gc_phase(Some(match request.action {
                Action::Confirm(_) => Activity::GcConfirm,
                Action::Drain => Activity::GcDrain,
                Action::Purge(_) => Activity::GcPurge,
            })),
            Body::ConfigLog(ConfigLogMessage::Propose { change: Change::RaiseFloors(_), .. }) => {
                self.set_gc_phase(Some(Activity::GcFence));
            }
            Body::Stream(StreamMessage::Pull(_)) => self.set(Activity::Stream, true),
            Body::Hint(HintMessage::Fill { .. }) => self.set(Activity::Stream, false),
            Body::Chain(ChainMessage::Fetch { .. }) => self.set(Activity::ChainJoin, true),
            Body::Hint(HintMessage::Bring { .. }) => self.set(Activity::Handoff, true),
            Body::Hint(HintMessage::Done) => self.set(Activity::Handoff, false),
            Body::Scan(ScanMessage::Request(_)) => self.set(Activity::Scan, true),
            _ => {}
        }
    }
}

impl Hosts {
    /// Updates the activities of a node after a step, counts its changes of role, and starts the triggers that are due.
    pub(super) fn follow_activities(
        &mut self,
        cx: &mut Context,
        node: usize,
        input: Option<&Input>,
        effects: &[Effect],
    ) {
        let Some(running) = self.all[node].running() else { return };
        let (before, Some(cluster)) = (running.activities, running.node.cluster()) else { return };
        let mut now = before;
        // A round can end without a message.
        if matches!(input, Some(Input::Tick)) && before.0 != 0 && !running.node.gc_status().is_collecting {
            now.set_gc_phase(None);
        }
        now.set(
            Activity::Upgrade,
            running.node.wanted_disk_version().is_some() || running.node.disk_version() > cluster.version(),
        );
        for effect in effects {
            match effect {
                Effect::Send { message, .. } => now.on_sent(&message.body),
                Effect::Reply { call, .. } if call.sequence >= Context::FIRST_SCAN_CALL => {
                    now.set(Activity::Scan, false)
                }
                Effect::Notice(Notice::ConfigLog(_)) => self.count_pairs(cx, PairEvent::NewLeader),
                Effect::Notice(Notice::Identity(IdentityNotice::Ready)) if self.generation(node) > 0 => {
                    self.count_pairs(cx, PairEvent::Restart);
                }
                Effect::Notice(Notice::Configuration(_)) => {
                    let exists = |it: &PartitionRef| cluster.has_partition(it.group, it.id);
                    let used = || cx.keys.partitions(0).filter(exists).map(|it| cluster.replicas(it.group, it.id));
                    let is_moving = used().any(|replicas| replicas.stage() != Stage::Settled);
                    if !used().any(|replicas| replicas.needs_rebuild(self.all[node].id)) {
                        now.set(Activity::ChainJoin, false);
                        now.set(Activity::Stream, false);
                    }
                    if is_moving != now.iter().any(|activity| activity == Activity::Move) {
                        self.count_pairs(cx, PairEvent::ReplicaChange);
                    }
                    now.set(Activity::Move, is_moving);
                    now.set(Activity::KeyspaceChange, cluster.reservation().is_some());
                }
                Effect::Reply { .. } | Effect::Notice(_) | Effect::Store { .. } => {}
            }
        }
        if now.0 != before.0 {
            self.all[node].running_mut().into_iter().for_each(|running| running.activities = now);
            Activities(now.0 & !before.0).iter().for_each(|begun| self.match_activity(cx, node, begun));
        }
    }

    /// Counts an event once for each activity that is running on any node.
    pub(in crate::world) fn count_pairs(&self, cx: &mut Context, event: PairEvent) {
        let all = self.all.iter().filter_map(|host| host.running()).fold(0, |all, running| all | running.activities.0);
        Activities(all).iter().for_each(|activity| cx.audit.pairs.record(activity, event));
    }
}
