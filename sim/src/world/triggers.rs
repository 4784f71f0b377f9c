//! Triggers: start bursts of operations, and faults, at the moment when a node makes a transition.
//!
//! A move, a handoff or a rejoin is over in a few round trips, so operations and faults at random times rarely land in one.

use super::clients::Clients;
use super::context::Context;
use super::event::Event;
use super::links;
use super::machine::hosts::Hosts;
use crate::oracle::Observation;
use crate::pairs::{Activity, PairEvent};
use quorate_core::Effect;
use quorate_core::io::effect::{ConfigurationNotice, IdentityNotice, Notice};
use quorate_core::io::message::{Body, ChainMessage, ConfigLogMessage, HintMessage};
use quorate_core::io::storage_op::{Step, StoreOp};
use quorate_core::types::id::PartitionRef;
use quorate_traces::{DiskFate, FaultKind, Transition, TriggerPlan, TriggeredFault};

impl Hosts {
    /// Schedules the triggers that wait for this effect of `node`.
    pub(super) fn match_triggers(&mut self, cx: &mut Context, node: usize, effect: &Effect) {
        if self.triggers.is_empty() || !self.is_bootstrapped() {
            return;
        }
        let Some((transition, partition)) = self.transition_of(cx, node, effect) else { return };
        if partition.is_some_and(|partition| cx.keys.partitions(0).all(|used| used != partition)) {
            return;
        }
        self.on_transition(cx, node, transition, partition);
    }

    /// Schedules the triggers that wait for the start of this activity.
    pub(super) fn match_activity(&mut self, cx: &mut Context, node: usize, activity: Activity) {
        let transition = match activity {
            Activity::GcConfirm => Transition::GcConfirm,
            Activity::GcDrain => Transition::GcDrain,
            Activity::GcFence => Transition::GcFence,
            Activity::Stream => Transition::Stream,
            Activity::Scan => Transition::Scan,
            Activity::Upgrade => Transition::Upgrade,
            Activity::KeyspaceChange => Transition::NewKeyspace,
            // Their transitions name a partition, and so follow from an effect.
            Activity::GcPurge | Activity::ChainJoin | Activity::Handoff | Activity::Move => return,
        };
        if self.is_bootstrapped() {
            self.on_transition(cx, node, transition, None);
        }
    }

    fn on_transition(
        &mut self,
        cx: &mut Context,
        node: usize,
        transition: Transition,
        partition: Option<PartitionRef>,
    ) {
        self.triggers.retain_mut(|trigger| {
            let is_due = trigger.on == transition && trigger.skip == 0;
            if is_due {
                let TriggerPlan { ops, fault, .. } = *trigger;
                cx.schedule_at(cx.now, node, Event::Triggered { node: node as u32, partition, ops, fault });
            } else if trigger.on == transition {
                trigger.skip -= 1;
            }
            !is_due
        });
    }

    /// Returns the transition that an effect shows, with its partition if it has one.
    fn transition_of(&self, cx: &Context, node: usize, effect: &Effect) -> Option<(Transition, Option<PartitionRef>)> {
        Some(match effect {
            Effect::Notice(Notice::Identity(IdentityNotice::Ready)) if self.generation(node) > 0 => {
                (Transition::Rejoin, None)
            }
            Effect::Notice(Notice::ConfigLog(_)) => (Transition::Election, None),
            Effect::Notice(Notice::Configuration(ConfigurationNotice::Configured { epoch })) => {
                let cluster = self.all[node].cluster()?;
                let is_changed = |&PartitionRef { group, id: partition }: &PartitionRef| {
                    cluster.has_partition(group, partition) && cluster.partition_epoch(group, partition) == *epoch
                };
                (Transition::Move, Some(cx.keys.partitions(0).find(is_changed)?))
            }
            Effect::Send { message, .. } => match &message.body {
                Body::Hint(HintMessage::Bring { key, .. }) => {
                    (Transition::Handoff, Some(cx.keys[cx.keys.index_of(key.bytes())].partition))
                }
                // A joiner asks for more rows once it has stored the first ones.
                Body::Chain(ChainMessage::Fetch { of, after: Some(_), .. } | ChainMessage::Rows { of, .. }) => {
                    (Transition::ChainJoin, Some(PartitionRef::new(of.group, of.partition)))
                }
                Body::ConfigLog(ConfigLogMessage::Vote { pre_vote: false, is_given: true, .. }) => {
                    (Transition::Election, None)
                }
                Body::ConfigLog(ConfigLogMessage::Appended { is_fitting: true, .. }) => {
                    (Transition::Acknowledgement, None)
                }
                _ => return None,
            },
            Effect::Store { op: StoreOp::Apply { steps }, .. }
                if matches!(
                    steps.first,
                    Step::DeleteRange { .. } | Step::Expire { .. } | Step::Purge { .. } | Step::Backfill(_)
                ) =>
            {
                (Transition::Removal, Some(PartitionRef::new(steps.first.range().group, steps.first.range().partition)))
            }
            _ => return None,
        })
    }
}

/// Handles [`Event::Triggered`].
pub(super) fn start(
    cx: &mut Context,
    (clients, hosts): (&mut Clients, &mut Hosts),
    (node, partition): (u32, Option<PartitionRef>),
    ops: u8,
    fault: Option<(TriggeredFault, u32)>,
) {
    cx.hit_coverage_point("trigger: a transition starts a burst or a fault");
    cx.observe(Observation::PlanAbandoned);
    if let Some((fault, micros)) = fault {
        let (index, until) = (node as usize, cx.now + u64::from(micros));
        hosts.count_pairs(
            cx,
            match fault {
                TriggeredFault::Crash => PairEvent::Crash,
                TriggeredFault::Pause => PairEvent::Pause,
                TriggeredFault::Partition => PairEvent::NetworkFault,
                _ => PairEvent::DiskFault,
            },
        );
        match fault {
            TriggeredFault::Crash => hosts.crash(cx, index, DiskFate::AnySubset, micros.into()),
            TriggeredFault::Pause => hosts.pause(cx, index, until),
            TriggeredFault::Partition => links::set_isolated(hosts, node, FaultKind::Partition, false, true),
            TriggeredFault::SlowDisk => hosts.all[index].extra_disk_latency += u64::from(micros / 4),
            other => unreachable!("the simulator has no triggered fault {other:?}"),
        }
        cx.schedule_at(until, index, Event::TriggerEnds { node, fault, micros });
    }
    clients.add_burst(cx, hosts, partition, ops);
}

/// Ends a triggered fault. A crash and a pause end through their own events.
pub(super) fn end(hosts: &mut Hosts, node: u32, fault: TriggeredFault, micros: u32) {
    match fault {
        TriggeredFault::Partition => links::set_isolated(hosts, node, FaultKind::Partition, false, false),
        TriggeredFault::SlowDisk => hosts.all[node as usize].extra_disk_latency -= u64::from(micros / 4),
        _ => {}
    }
}
