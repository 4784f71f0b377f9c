//! The rule of `cluster/down_members.rs`: one write, while a replica moves off a silent member and disks are lost.
//!
//! Node 0 is that member, and node 3 the target. Any node may be silent for any time, so the model has no clock. The
//! cluster learns of a lost disk only later, and the end of the move commits some time after it is proposed.

use super::{search, with};

const LOSSES: u8 = 2;
const DOWN: usize = 0;
const TARGET: usize = 3;
const OLD: [usize; 3] = [0, 1, 2];
const NEW: [usize; 3] = [1, 2, 3];

const MISSED: &str = "a read quorum misses the write";
const WEAKENED: &str = "a step of the restore leaves fewer replicas in sync";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    OrdinaryMove,
    /// The member's replica is marked out of sync, and then moves like a lost one.
    GivesUpFirst,
    /// One replica can acknowledge the write, alone or with a fallback replica.
    WrittenOnce,
    OneSourceFewer,
    IgnoresLostSource,
    IgnoresLostTarget,
    KeepsStaleProposal,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Before,
    Moving,
    Moved,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Condition {
    #[default]
    InSync,
    /// The disk is lost, and the metadata does not say so yet. The node answers nothing.
    Wiped,
    Rebuilding,
    /// Out of sync, with an intact disk.
    GivenUp,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Replica {
    condition: Condition,
    has_write: bool,
    /// A bit for each node that has sent all its data.
    has_read: u8,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    replicas: [Replica; 4],
    stage: Stage,
    is_end_proposed: bool,
    is_acknowledged: bool,
    /// Whether the write was acknowledged during the current move, and so by a quorum of the new set too.
    is_in_new_set: bool,
    is_weakened: bool,
    losses: u8,
}

impl Rule {
    fn write_quorum(self) -> usize {
        if self == Self::WrittenOnce { 1 } else { 2 }
    }
}

impl State {
    /// Returns the sets in which a request needs a quorum. The first is the current one.
    fn sets(&self) -> &'static [[usize; 3]] {
        match self.stage {
            Stage::Before => &[OLD],
            Stage::Moving => &[OLD, NEW],
            Stage::Moved => &[NEW],
        }
    }

    /// Returns whether the metadata has a replica as in sync.
    fn is_counted(&self, at: usize) -> bool {
        matches!(self.replicas[at].condition, Condition::InSync | Condition::Wiped)
    }

    fn counted(&self) -> Vec<usize> {
        self.sets()[0].into_iter().filter(|at| self.is_counted(*at)).collect()
    }

    /// Returns whether each set has `size` replicas that can answer, and have or lack the write.
    fn has_quorum(&self, size: usize, has_write: bool) -> bool {
        let matches = |it: Replica| it.condition == Condition::InSync && it.has_write == has_write;
        self.sets().iter().all(|set| set.iter().filter(|at| matches(self.replicas[**at])).count() >= size)
    }

    fn has_intact_holder(&self, set: [usize; 3]) -> bool {
        let is_holder = |it: Replica| it.has_write && it.condition != Condition::Rebuilding;
        set.into_iter().any(|at| is_holder(self.replicas[at]))
    }

    fn has_read(&self, at: usize, source: usize) -> bool {
        self.replicas[at].has_read & 1 << source != 0
    }

    /// Commits a change of the partition.
    fn commit(self, rule: Rule, change: impl FnOnce(&mut Self)) -> Self {
        with(Self { is_end_proposed: self.is_end_proposed && rule == Rule::KeepsStaleProposal, ..self }, change)
    }

    /// Commits a change that belongs to the restore.
    fn commit_restore(self, rule: Rule, change: impl FnOnce(&mut Self)) -> Self {
        let next = self.commit(rule, change);
        Self { is_weakened: self.is_weakened || next.counted().len() < self.counted().len(), ..next }
    }

    fn may_end_move(&self, rule: Rule) -> bool {
        let is_read = |source: &usize| self.has_read(TARGET, *source);
        let others: Vec<usize> = self.counted().into_iter().filter(|at| *at != DOWN).collect();
        let unread = others.iter().filter(|source| !is_read(source)).count();
        let can_skip = others.len() == 2 || rule == Rule::IgnoresLostSource && others.len() == 1;
        let is_target_ready = match self.replicas[TARGET].condition {
            Condition::InSync => true,
            Condition::Rebuilding => rule == Rule::IgnoresLostTarget,
            Condition::Wiped | Condition::GivenUp => false,
        };
        is_target_ready
            && !self.counted().is_empty()
            && unread <= usize::from(rule == Rule::OneSourceFewer)
            && (is_read(&DOWN) || !self.is_counted(DOWN) || can_skip)
    }

    fn steps_of_move(self, rule: Rule) -> Vec<Self> {
        let mut next = Vec::new();
        match self.stage {
            Stage::Before if rule == Rule::GivesUpFirst && self.is_counted(DOWN) => {
                if self.counted().len() == OLD.len() {
                    next.push(self.commit_restore(rule, |it| it.replicas[DOWN].condition = Condition::GivenUp));
                }
            }
            Stage::Before => next.push(self.commit_restore(rule, |it| it.stage = Stage::Moving)),
            Stage::Moving => {
                let abort = |it: &mut Self| {
                    (it.stage, it.is_in_new_set) = (Stage::Before, false);
                    it.replicas[TARGET] = Replica::default();
                };
                next.push(self.commit_restore(rule, abort));
                if self.may_end_move(rule) {
                    next.push(Self { is_end_proposed: true, ..self });
                }
                if self.is_end_proposed {
                    next.push(self.commit_restore(rule, |it| it.stage = Stage::Moved));
                }
            }
            Stage::Moved => {}
        }
        next
    }

    fn steps_of(self, rule: Rule, at: usize) -> Vec<Self> {
        let replica = self.replicas[at];
        if replica.condition == Condition::Wiped {
            return vec![self.commit(rule, |it| it.replicas[at].condition = Condition::Rebuilding)];
        }

        let mut next = Vec::new();
        if !self.is_acknowledged {
            next.push(with(self, |it| it.replicas[at].has_write = true));
        }

        // No rule saves a write whose holders are all lost. The new set has taken it over if it has acknowledged it, or
        // if the end of the move is proposed, which can commit at any time.
        let is_taken_over = self.is_in_new_set || self.is_end_proposed;
        let condition = if self.is_counted(at) { Condition::Wiped } else { Condition::Rebuilding };
        let lost = with(self, |it| it.replicas[at] = Replica { condition, ..Replica::default() });
        let survives = lost.has_intact_holder(self.sets()[0]) && (!is_taken_over || lost.has_intact_holder(NEW));
        if self.losses < LOSSES && (!self.is_acknowledged || survives) {
            next.push(Self { losses: self.losses + 1, ..lost });
        }

        let is_rebuilding = self.stage != Stage::Moving && !self.is_counted(at);
        if is_rebuilding || self.stage == Stage::Moving && at == TARGET {
            for source in self.counted().into_iter().filter(|it| self.replicas[*it].condition == Condition::InSync) {
                let has_write = replica.has_write || self.replicas[source].has_write;
                let has_read = replica.has_read | 1 << source;
                next.push(with(self, |it| it.replicas[at] = Replica { has_write, has_read, ..replica }));
            }
        }
        let sources = self.counted();
        if is_rebuilding && !sources.is_empty() && sources.iter().all(|source| self.has_read(at, *source)) {
            let rebuilt = Replica { has_write: replica.has_write, ..Replica::default() };
            next.push(self.commit(rule, |it| it.replicas[at] = rebuilt));
        }
        next
    }

    fn successors(self, rule: Rule) -> Vec<Self> {
        let replicas = (0..=TARGET).filter(|at| self.sets().iter().any(|set| set.contains(at)));
        let acknowledged = Self { is_acknowledged: true, is_in_new_set: self.stage == Stage::Moving, ..self };
        let acknowledged =
            (!self.is_acknowledged && self.has_quorum(rule.write_quorum(), true)).then_some(acknowledged);
        replicas.flat_map(|at| self.steps_of(rule, at)).chain(self.steps_of_move(rule)).chain(acknowledged).collect()
    }
}

fn check_durability(rule: Rule) -> Result<usize, &'static str> {
    let read_quorum = OLD.len() + 1 - rule.write_quorum();
    let violation = |state: State| (state.is_acknowledged && state.has_quorum(read_quorum, false)).then_some(MISSED);
    search(State::default(), |state| state.successors(rule), violation)
}

fn check_availability(rule: Rule) -> Result<usize, &'static str> {
    search(State::default(), |state| state.successors(rule), |state| state.is_weakened.then_some(WEAKENED))
}

#[test]
fn restore_hides_no_write_and_takes_no_replica_out_of_sync() {
    assert!(check_durability(Rule::OrdinaryMove).unwrap() > 1_000);
    assert!(check_availability(Rule::OrdinaryMove).unwrap() > 1_000);
}

#[test]
fn giving_a_replica_up_before_its_move_loses_writes_and_availability() {
    assert_eq!(check_durability(Rule::GivesUpFirst), Err(MISSED));
    assert_eq!(check_availability(Rule::GivesUpFirst), Err(WEAKENED));
}

#[test]
fn every_condition_of_the_restore_is_needed() {
    for rule in [Rule::WrittenOnce, Rule::OneSourceFewer, Rule::IgnoresLostSource, Rule::KeepsStaleProposal] {
        assert_eq!(check_durability(rule), Err(MISSED), "{rule:?}");
    }
    assert_eq!(check_availability(Rule::IgnoresLostTarget), Err(WEAKENED));
}
