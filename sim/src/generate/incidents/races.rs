//! Generates the race that ends a series of incidents: a burst of writes, and the two or three events that must meet it.
//!
//! By chance, each of these coincidences takes a thousand seeds or more. The cluster is still recovering from the last
//! incident when the race begins.

use super::{Incident, Series};
use crate::generate::realistic::put;
use crate::rng::{Purpose, Stream};
use quorate_core::io::message::{ChainKind, ConfigLogKind, HintKind, Kind, ReplicaReplyKind};
use quorate_core::types::id::NodeId;
use quorate_core::types::keyspace::Mode;
use quorate_traces::names::Blob;
use quorate_traces::{Fault, KeyspacePlan, Level, Op, OpKind, OperatorAction, Retry};

/// The length of a race, in election timeouts.
const RACE_ELECTIONS: u64 = 10;
/// A move waits for its target for 30 request timeouts, which are 60 election timeouts here.
const BEYOND_GRACE_ELECTIONS: u64 = 85;
/// The writes of a burst. With large values, two bursts exceed one batch of a small WAL.
const BURST_OPS: u32 = 16;
const BURST_KEYS: u32 = 8;
const LARGE_VALUE_BYTES: usize = 7_000;
const WRITE_ACK: Kind = Kind::ReplicaReply(ReplicaReplyKind::Stored);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Race {
    /// A member is removed while it holds writes as a fallback replica.
    FallbackLeaves,
    /// A replica moves while fallback replicas hold writes for it.
    HintTargetMoves,
    /// Replicas move back to a member that is still deleting them.
    MoveIsUndone,
    /// The target of some moves stays down for longer than they wait for it.
    MoveTargetStaysDown,
    /// A chain grows again while its former members delete their rows.
    ChainRegrows,
    /// A keyspace leaves a region in which requests at a local level wait, and to which requests for hints are under way.
    RegionIsEmptied,
    /// A backlog is replayed to a region in which one disk is slow.
    BacklogMeetsSlowDisk,
    /// Writes lose their answers, and their retries meet a restart.
    RetriesMeetRestart,
    /// A voter misses changes, and the others restart without their log entries. All clocks step back meanwhile.
    VoterFallsBehind,
    /// A replica coordinates writes just as its disk, which has hung, fills up or loses rows.
    WritesToBadDisk,
    /// Writes wait for their acknowledgements while the GC floor passes them.
    WritesMeetFence,
    /// A lost disk is rebuilt while a replica in another region is down.
    RebuildMeetsOutage,
}

impl Race {
    pub(super) fn of(seed: u64) -> Self {
        Stream::new(seed, Purpose::Incidents, 2).pick(&[
            Self::FallbackLeaves,
            Self::HintTargetMoves,
            Self::MoveIsUndone,
            Self::MoveTargetStaysDown,
            Self::ChainRegrows,
            Self::RegionIsEmptied,
            Self::BacklogMeetsSlowDisk,
            Self::RetriesMeetRestart,
            Self::VoterFallsBehind,
            Self::WritesToBadDisk,
            Self::WritesMeetFence,
            Self::RebuildMeetsOutage,
        ])
    }

    pub(super) fn needs_two_regions(self) -> bool {
        matches!(self, Self::RegionIsEmptied | Self::BacklogMeetsSlowDisk | Self::RebuildMeetsOutage)
    }

    /// Returns whether a disk must be repaired during the race. An operator with commands waits until the faults heal.
    pub(super) fn needs_repair(self) -> bool {
        matches!(self, Self::WritesToBadDisk | Self::RebuildMeetsOutage)
    }

    /// Returns whether the race leaves fewer replicas or voters, so that a lost disk might not be a minority.
    pub(super) fn lowers_redundancy(self) -> bool {
        matches!(self, Self::FallbackLeaves | Self::RegionIsEmptied)
    }
}

impl Series<'_> {
    pub(super) fn add_race(&mut self) {
        let at = self.plan.shape.phases.heal_at + self.election;
        let until = at + RACE_ELECTIONS * self.election;
        self.plan.shape.phases.heal_at = until;

        // A burst must be admitted, and its clients must wait for their answers.
        let limits = &mut self.plan.shape.timeouts;
        limits.in_flight_max = 16_384;
        limits.waiting_bytes_max = 256 << 20;
        limits.hint_bytes_max = 64 << 20;
        limits.client = 2 * limits.request;

        match self.race {
            Race::FallbackLeaves => self.remove_fallback(at, until),
            Race::HintTargetMoves => self.move_hint_target(at, until),
            Race::MoveIsUndone => self.undo_moves(at),
            Race::MoveTargetStaysDown => self.stop_move_target(at),
            Race::ChainRegrows => self.regrow_chain(at),
            Race::RegionIsEmptied => self.empty_second_region(at, until),
            Race::BacklogMeetsSlowDisk => self.replay_to_slow_disk(at, until),
            Race::RetriesMeetRestart => self.interrupt_retries(at),
            Race::VoterFallsBehind => self.leave_voter_behind(at, until),
            Race::WritesToBadDisk => self.write_to_bad_disk(at, until),
            Race::WritesMeetFence => self.hold_writes(at, until),
            Race::RebuildMeetsOutage => self.rebuild_during_outage(at, until),
        }
    }

    fn remove_fallback(&mut self, at: u64, until: u64) {
        // A member without replicas is a fallback for every key, and can leave at once.
        self.add_command(4 * self.election, OperatorAction::Weight(self.victim, 0));
        self.write_to_fallbacks(at, until);
        self.add_command(at + 2 * self.election, OperatorAction::Remove(self.victim));
    }

    fn move_hint_target(&mut self, at: u64, until: u64) {
        self.write_to_fallbacks(at, until - self.election);
        self.add_command(at + 2 * self.election, OperatorAction::Weight(self.victim, 0));
    }

    /// Makes writes time out, so that fallback replicas take them, and keeps those from handing them off.
    fn write_to_fallbacks(&mut self, at: u64, until: u64) {
        self.keyspace(Mode::Lww).sloppy = true;
        self.add_burst(Mode::Lww, at, self.election / 16);
        self.lose_messages(WRITE_ACK, at, at + 2 * self.election);
        self.lose_messages(Kind::Hint(HintKind::Bring), at, until);
    }

    /// Doubles the length of the race, and slows down every disk. A single slow one would count as faulty.
    fn slow_all_disks(&mut self, at: u64) {
        let until = at + 2 * RACE_ELECTIONS * self.election;
        self.plan.shape.phases.heal_at = until;
        for n in (1..=self.plan.shape.cluster.nodes).map(NodeId) {
            self.add_fault(at, Fault::SlowDisk { n, by: self.election / 6, until });
        }
    }

    fn regrow_chain(&mut self, at: u64) {
        let election = self.election;
        let prefix = self.keyspace(Mode::Chain).prefix.clone();
        let resize = |count: u8| OperatorAction::Replicas(prefix.clone(), count, Vec::new());
        self.slow_all_disks(at);
        self.add_burst(Mode::Chain, at, election);
        self.add_command(at - 4 * election, resize(4));

        // A deletion begins one request timeout after its replica has gone.
        for shrink_at in [at, at + RACE_ELECTIONS * election] {
            let grow_at = shrink_at + self.rng.between(2 * election, 4 * election);
            self.add_command(shrink_at, resize(3));
            self.add_command(grow_at, resize(4));
        }
    }

    fn undo_moves(&mut self, at: u64) {
        let election = self.election;
        self.slow_all_disks(at);
        self.add_burst(Mode::Siblings, at + election, election / 2);

        let mut at = at - 2 * election;
        for weight in [0, 250, 0, 100] {
            self.add_command(at, OperatorAction::Weight(self.victim, weight));
            at += self.rng.between(2 * election, 7 * election);
        }
    }

    fn stop_move_target(&mut self, at: u64) {
        let down_at = at + 4 * self.election;
        let until = down_at + BEYOND_GRACE_ELECTIONS * self.election;
        self.plan.shape.phases.heal_at = until;

        // The moves cannot complete before their target stops.
        self.add_command(at, OperatorAction::Weight(self.victim, 250));
        self.lose_messages(Kind::Hint(HintKind::Fill), at, down_at);
        self.strike(Incident::Crash, self.victim, down_at, until);

        // These writes go to the old replicas and to the target.
        self.add_burst(Mode::Lww, at, 5 * self.election);
    }

    fn empty_second_region(&mut self, at: u64, until: u64) {
        let count = self.plan.shape.cluster.nodes.div_ceil(2) as u8;
        let prefix = self.keyspace(Mode::Lww).prefix.clone();
        self.add_command(at, OperatorAction::Replicas(prefix, count, vec![count, 0]));

        let election = self.election;
        let cut_at = at - 3 * election;
        self.strike(Incident::Isolation, NodeId(1), cut_at, cut_at + election);
        self.add_burst(Mode::Lww, cut_at, 0);
        self.add_fault(
            cut_at,
            Fault::Replay { per_million: 1_000_000, within: 24 * election, until: cut_at + 2 * election },
        );

        self.lose_messages(WRITE_ACK, at, until);
        for via in [NodeId(2), NodeId(4)] {
            for op in self.add_burst(Mode::Lww, at, election / 2) {
                (op.via, op.level) = (via, Level::LocalQuorum);
            }
        }
    }

    fn replay_to_slow_disk(&mut self, at: u64, until: u64) {
        let back_at = at + 3 * self.election;
        self.plan.shape.timeouts.hint_window_bytes = 1;
        self.add_fault(at, Fault::RegionCut { region: 0, until: back_at });

        // Each client then asks the other region for its write.
        let writes = self.add_burst(Mode::Lww, at, 0);
        writes.iter_mut().for_each(|op| op.level = Level::One);
        let read = |op: &Op| Op {
            at: at + 1,
            what: OpKind::Get,
            value: None,
            context: true,
            via: NodeId(op.via.0 % 2 + 1),
            ..op.clone()
        };
        let reads: Vec<Op> = writes.iter().map(read).collect();
        self.plan.ops.extend(reads);

        // One in each region.
        for n in [NodeId(3), NodeId(4)] {
            self.strike(Incident::SlowDisk, n, back_at, until);
        }
    }

    fn interrupt_retries(&mut self, at: u64) {
        let election = self.election;
        let vias = [self.victim, self.other_node(self.victim)];
        for (op, via) in self.add_burst(Mode::Siblings, at, 0).iter_mut().zip(vias.into_iter().cycle()) {
            op.retry = Some(Retry::Present { after: election / 4, via });
        }
        self.add_burst(Mode::Chain, at, 0).iter_mut().for_each(|op| op.what = OpKind::Swap);

        self.lose_messages(WRITE_ACK, at, at + 2 * election);
        self.lose_messages(Kind::Chain(ChainKind::Answer), at, at + election / 2);
        self.lose_messages(Kind::ReplicaReply(ReplicaReplyKind::Found), at + election, at + 5 * election);

        // After its second restart, no peer confirms the node.
        self.strike(Incident::Crash, self.victim, at + election / 3, at + election / 2);
        self.strike(Incident::Crash, self.victim, at + election * 3 / 2, at + election * 7 / 4);
        self.strike(Incident::Isolation, self.victim, at + election * 3 / 2, at + 4 * election);
    }

    fn leave_voter_behind(&mut self, at: u64, until: u64) {
        let election = self.election;
        self.lose_messages(Kind::ConfigLog(ConfigLogKind::Fetch), at + 5 * election, until);
        self.strike(Incident::Isolation, NodeId(1), at, at + 5 * election);
        self.add_command(at, OperatorAction::Weight(self.victim, 250));
        for n in (2..=self.plan.shape.cluster.nodes).map(NodeId) {
            self.strike(Incident::Crash, n, at + 4 * election, at + election * 9 / 2);
        }

        // Writes from before all clocks step back arrive again afterwards.
        self.add_burst(Mode::Lww, at - election, 0);
        self.add_fault(at - election, Fault::Replay { per_million: 500_000, within: 5 * election, until: at });
        for n in (1..=self.plan.shape.cluster.nodes).map(NodeId) {
            self.add_fault(at, Fault::ClockStep { n, by: -20_000_000 });
        }
    }

    fn write_to_bad_disk(&mut self, at: u64, until: u64) {
        let n = self.victim;
        let election = self.election;
        self.strike(Incident::HungDisk, n, at - election, at - election / 2);
        for start in [at - election, at - election * 3 / 4] {
            for op in self.add_burst(Mode::Lww, start, 0) {
                op.value = Some(Blob::text(&format!("b{:.<LARGE_VALUE_BYTES$}", op.client)));
            }
        }

        let (fault, interval) = match self.rng.one_in(2) {
            true => (Fault::DiskFull { n, until }, election / 32),
            false => (Fault::TreeRot { n, first: 0, more: 100 }, election / 4),
        };
        // A flush would make the store forget its failed writes.
        self.plan.shape.disk.flush_after_batches = 1_000;
        self.add_fault(at, fault);
        self.add_burst(Mode::Siblings, at, interval).iter_mut().for_each(|op| op.via = n);
    }

    fn hold_writes(&mut self, at: u64, until: u64) {
        let interval = self.election / 4;
        self.lose_messages(WRITE_ACK, at, until);
        self.add_burst(Mode::Lww, at, interval);
        for op in self.add_burst(Mode::Lww, at + interval / 2, interval) {
            (op.what, op.value) = (OpKind::Delete, None);
        }
    }

    fn rebuild_during_outage(&mut self, at: u64, until: u64) {
        let (counts, remote) = if self.victim.0 % 2 == 1 { ([2, 1], NodeId(2)) } else { ([1, 2], NodeId(1)) };
        self.keyspace(Mode::Lww).regions = counts.into();
        self.strike(Incident::Crash, remote, at, until);
        self.strike(Incident::LostDisk, self.victim, at + self.election, at + self.election * 3 / 2);

        let interval = self.election / 2;
        self.add_burst(Mode::Lww, at, interval).iter_mut().for_each(|op| op.level = Level::LocalQuorum);
    }

    /// Adds and returns puts of a few keys through random nodes, each with a client of its own.
    fn add_burst(&mut self, mode: Mode, at: u64, interval: u64) -> &mut [Op] {
        let prefix = self.keyspace(mode).prefix.clone();
        let first = self.plan.ops.len();
        let first_client = self.plan.ops.iter().map(|op| op.client + 1).max().unwrap_or(0);

        for number in 0..BURST_OPS {
            let client = first_client + number;
            let via = NodeId(self.rng.between(1, self.plan.shape.cluster.nodes.into()) as u32);
            let key = format!("{prefix}race{}", number % BURST_KEYS);
            let put = put(at + u64::from(number) * interval, via, &key, Blob::text(&format!("b{client}")));
            self.plan.ops.push(Op { client, ..put });
        }
        &mut self.plan.ops[first..]
    }

    /// Returns the keyspace of a mode, which it adds if the plan has none.
    fn keyspace(&mut self, mode: Mode) -> &mut KeyspacePlan {
        let keyspaces = &mut self.plan.shape.cluster.keyspaces;
        if keyspaces.iter().all(|keyspace| keyspace.mode != mode) {
            let (prefix, linearizable) = match mode {
                Mode::Lww => ("lww/", false),
                Mode::Siblings => ("sib/", false),
                Mode::Register => ("reg/", true),
                Mode::Chain => ("cas/", true),
            };
            keyspaces.push(KeyspacePlan {
                prefix: prefix.to_owned(),
                mode,
                linearizable,
                sloppy: false,
                ..keyspaces[0].clone()
            });
        }
        keyspaces.iter_mut().find(|keyspace| keyspace.mode == mode).expect("it has just been added")
    }
}
