//! Records which properties a run has put to the test. A property that was never checked holds trivially.
//!
//! An observation counts only if it could have failed: a read counts for `monotonic-reads` only if an earlier version
//! was required of it, for example. The step oracles and the probes report their checks themselves.

use super::chain_routing::ChainEvent;
use super::observation::Observation;
use super::property::{Property, PropertySet};
use super::{OpState, Oracles};
use crate::history::Ending;
use crate::keys::Keys;
use quorate_core::io::effect::{Outcome, PhaseKind};
use quorate_core::io::message::ConfigLogMessage;
use quorate_core::types::keyspace::Versions;
use quorate_traces::OpKind;

impl Oracles {
    /// Returns the properties that an observation tests by its kind alone.
    fn tested_by_kind(&self, observation: &Observation<'_>) -> &'static [Property] {
        use Property::*;
        match *observation {
            Observation::QuorumReached { config, .. } if !config.new.is_empty() => &[JointQuorum, SafeShrink],
            Observation::WrongId { reused: Some(_), .. } => &[RequestIdResult],
            Observation::WrongId { reused: None, .. } => &[ClientIdCheck],
            Observation::OpStarted { record, context: Some(_), .. } if record.what != OpKind::Get => {
                &[ContextSuperseded]
            }
            Observation::PageAnswered { .. } => &[ScanComplete, ScanFresh, ScanPaging, ScanValues],
            Observation::Purging { .. } => &[SafePurge, NoResurrection, GcFloor],
            Observation::MergeCompleted { .. } => &[ExactMerge],
            Observation::Replayed { .. } => &[ExactReplay],
            Observation::Started { recovered: true, .. } => &[UniqueBoots, JustifiedFencing],
            Observation::DiskReplaced { is_empty: false, .. } => &[RollbackDetection],
            Observation::Time { .. } if self.election.has_deadline() => &[ElectionBound],
            Observation::Chain(ChainEvent::Committed { update: Some(update), .. }) => match update.expiry {
                Some(_) => &[ChainModel, ChainExpiry, ChainDeadlines, ChainSweep],
                None => &[ChainModel],
            },
            _ => &[],
        }
    }

    /// Returns the properties that an observation is about to test.
    pub(super) fn tested_by(&self, keys: &Keys, observation: &Observation<'_>) -> PropertySet {
        use Property::*;
        let mut tested = PropertySet::default();
        self.tested_by_kind(observation).iter().for_each(|property| tested.insert(*property));
        let mut tests = |property: Property, condition: bool| {
            if condition {
                tested.insert(property);
            }
        };
        match *observation {
            Observation::Checked(property) => tested.insert(property),
            Observation::VersionAssigned { key, .. } => {
                [UniqueDots, StampsFollow, OneEffect, BoundedLoad].into_iter().for_each(|it| tests(it, true));
                tests(TrustedStamps, !keys[key].is_register);
            }
            Observation::Answered { call, response, .. } => {
                tests(AnsweredOnce, true);
                let Some(op) = self.answers.op_of_call(call) else { return tested };
                let OpState { key, must_serve, ref floor, .. } = self.ops[op as usize];
                let is_stored = response.outcome == Outcome::Stored;
                tests(Available, must_serve);
                tests(DurableAck, is_stored);
                tests(HiddenAck, is_stored && keys[key as usize].versions == Versions::Clock && !floor.is_absent());
            }
            Observation::OpEnded { op, record, .. } if (record.what, record.ending) == (OpKind::Get, Ending::Ok) => {
                let (OpState { floor, region_floor, context, .. }, info) =
                    (&self.ops[op as usize], &keys[record.key as usize]);
                tests(Linearizable, info.linearizable || info.is_chained());
                tests(MonotonicReads, !floor.is_absent() && record.hints == 0);
                tests(RegionQuorum, !region_floor.is_absent() && record.hints == 0);
                tests(SessionReads, context.as_ref().is_some_and(|context| !context.is_absent()));
            }
            Observation::PhaseDone { phase, .. } => tests(QuorumsMeet, phase == PhaseKind::Query),
            Observation::VersionsReported { held, .. } => tests(VersionsForward, !held.is_absent()),
            Observation::Started { recovered, lost, .. } => tests(HonestLog, recovered || !lost.is_empty()),
            Observation::RaftMessageSent { raft_message, .. } => {
                tests(VotesWait, matches!(raft_message, ConfigLogMessage::Vote { is_given: true, .. }));
            }
            Observation::HintUsage { bytes, .. } => tests(HintBound, bytes.total() > 0),
            Observation::MerkleHash { actual, .. } => tests(HonestSums, actual != 0),
            Observation::Final { key, held, must_be_equal } => {
                tests(Converges, must_be_equal && held.len() > 1);
                tests(NoLostAck, self.acked_writes.survivors(key).next().is_some());
            }
            Observation::FinalUnread { key, .. } => tests(NoLostAck, self.acked_writes.survivors(key).next().is_some()),
            Observation::SentAs { .. } => tests(SoundFrames, true),
            Observation::RecordSent { .. } => tests(PacedRepair, true),
            Observation::LocalChainRead { .. } => tests(MembersAlone, true),
            Observation::Quiesced { .. } => tests(NoStorm, true),
            Observation::IdleTraffic { .. } => tests(TrafficAtRest, true),
            _ => {}
        }
        tested
    }
}
