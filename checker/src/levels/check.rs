//! Runs the checker that the level table selects for each level, and resolves unknown results through the implications
//! between levels.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

use super::observed_writes::RelationError;
use super::real_time::{Steps, strict_copy};
use super::relation::Relation;
use super::table::{CheckMethod, Object, is_defined, objects};
use super::{
    Level, LevelFailure, LevelReport, LevelViolation, STATES_MAX, by_search, causal, convergence, final_reads,
    inclusion, origin, per_key, sequential, session,
};
use crate::check::check_history;
use crate::format::read::ReadLimits;
use crate::history::is_weak_read;
use crate::history::{History, KeyId, OperationId};
use crate::linearizable::search::Clock;
use crate::model::rules::Rules;
use crate::options::{Budget, Options};
use crate::report::{Conflict, Report, Verdict};
use crate::workloads::total_queue::{self, TotalQueueOutcome, UnknownDequeue};

/// Checks the levels of one history and caches the results.
pub(crate) struct LevelChecker<'a> {
    history: &'a History,
    report: &'a Report,
    options: Options,
    objects: Vec<Object>,
    rules: Rules,
    clock: Clock,
    relation: OnceCell<Result<Relation<'a>, RelationError>>,
    thin_air: OnceCell<Result<(), LevelFailure>>,
    /// The linearizability check of all operations, if `report` is not one.
    recheck: OnceCell<Option<Report>>,
    is_linearizable: OnceCell<bool>,
    cache: RefCell<BTreeMap<Level, LevelReport>>,
}

/// The result for one level, with a witness order if there is one.
type LevelResult = Result<Option<Vec<OperationId>>, LevelFailure>;

impl<'a> LevelChecker<'a> {
    pub(crate) fn new(history: &'a History, report: &'a Report, options: &Options) -> Self {
        LevelChecker {
            history,
            report,
            options: Options { model: options.model.sequential(), ..options.clone() },
            objects: objects(history, options.model),
            rules: Rules { includes_eventual_reads: true, ..options.rules() },
            clock: Clock::from_options(options),
            relation: OnceCell::new(),
            thin_air: OnceCell::new(),
            recheck: OnceCell::new(),
            is_linearizable: OnceCell::new(),
            cache: RefCell::new(BTreeMap::new()),
        }
    }

    /// Returns the levels that are defined for every key of the history, strongest first.
    pub(crate) fn defined_levels(&self) -> impl Iterator<Item = Level> {
        Level::ALL.into_iter().filter(|level| is_defined(&self.objects, *level))
    }

    /// Returns whether the history has register or text keys, for which staleness is defined.
    pub(crate) fn has_registers(&self) -> bool {
        self.objects.iter().any(|object| matches!(object, Object::Register | Object::Text))
    }

    /// Checks one level. If its own checker is inconclusive, a stronger level that holds or a weaker one that is
    /// violated decides it.
    pub(crate) fn check_level(&self, level: Level) -> LevelReport {
        let found = self.check_cached(level);
        if found.verdict != Verdict::Unknown || level == Level::Linearizable {
            return found;
        }
        for other in self.defined_levels().filter(|other| *other != level) {
            if self.implies(other, level) {
                let stronger = self.check_cached(other);
                if stronger.verdict == Verdict::Ok {
                    return LevelReport { level, ..stronger };
                }
            }
            if self.implies(level, other) {
                let weaker = self.check_cached(other);
                if weaker.verdict == Verdict::Violation {
                    return LevelReport { level, ..weaker };
                }
            }
        }
        found
    }

    /// Returns whether `strong` implies `weak` for this history's data types. No level implies a final-read check, which
    /// needs reads that the history may lack.
    fn implies(&self, strong: Level, weak: Level) -> bool {
        let by_origin = || {
            self.objects.iter().all(|object| object.check_method(Level::NoThinAir) == Some(CheckMethod::Origin))
                && !self.history.operations().iter().any(convergence::is_marked_final)
        };
        match strong {
            _ if weak == Level::NoThinAir && !by_origin() => false,
            Level::Linearizable => self.is_linearizable(),
            _ if weak == Level::NoThinAir => true,
            Level::Sequential => weak > Level::Sequential,
            Level::CausalConvergence => weak == Level::Causal || weak.is_session(),
            Level::Causal => weak.is_session(),
            _ => false,
        }
    }

    /// Returns whether all operations have a linearization that also respects each client's program order.
    fn is_linearizable(&self) -> bool {
        *self.is_linearizable.get_or_init(|| {
            is_defined(&self.objects, Level::Linearizable)
                && self.complete_report().verdict == Verdict::Ok
                && Steps::of(self.history)
                    .is_none_or(|steps| self.check_strict_copy(Some(&steps)).verdict == Verdict::Ok)
        })
    }

    /// Returns the linearizability check of all operations. The given report is not one if it skipped reads or comes
    /// from a workload checker, but a violation in it stands.
    pub(super) fn complete_report(&self) -> &Report {
        let recheck = self.recheck.get_or_init(|| {
            let is_partial = self.report.keys.iter().any(|key| key.model.sequential() != key.model)
                || self.history.operations().iter().any(is_weak_read);
            (is_partial && self.report.verdict != Verdict::Violation).then(|| self.check_strict_copy(None))
        });
        recheck.as_ref().unwrap_or(self.report)
    }

    /// Checks a strict copy of the history for linearizability, and leaves time for the check of the level itself.
    fn check_strict_copy(&self, steps: Option<&Steps>) -> Report {
        let Budget { states, bytes, time } = self.options.budget;
        let Some(bytes) = bytes.checked_sub(ReadLimits::history_bytes(self.history)) else {
            return Report { verdict: Verdict::Unknown, keys: Vec::new(), operations: 0, unchecked: Vec::new() };
        };
        let budget = Budget { states: states.min(STATES_MAX), bytes, time: time.map(|time| time / 4) };
        check_history(
            &strict_copy(self.history, steps),
            &Options {
                budget,
                certificates: false,
                versions_grow: false,
                allow_unchecked: true,
                ..self.options.clone()
            },
        )
    }

    /// Checks linearizability as the top of the hierarchy: it covers every read, and does not hold unless sequential
    /// consistency does.
    fn check_linearizable(&self) -> LevelReport {
        let found = super::linearizable(self.history, self.complete_report());
        if found.verdict != Verdict::Ok || self.is_linearizable() || !is_defined(&self.objects, Level::Sequential) {
            return found;
        }
        let sequential = self.check_cached(Level::Sequential);
        match sequential.verdict {
            Verdict::Ok => found,
            Verdict::Violation | Verdict::Unknown => LevelReport { level: Level::Linearizable, ..sequential },
        }
    }

    fn check_cached(&self, level: Level) -> LevelReport {
        if let Some(known) = self.cache.borrow().get(&level) {
            return known.clone();
        }
        let found = self.check_uncached(level);
        self.cache.borrow_mut().insert(level, found.clone());
        found
    }

    fn check_uncached(&self, level: Level) -> LevelReport {
        if level == Level::Linearizable {
            return self.check_linearizable();
        }
        // This holds whichever write each read observed.
        if self.implies(Level::Linearizable, level) {
            return LevelReport::ok(level);
        }
        let unsupported = self.history.operations().iter().zip(0..).find(|(operation, _)| {
            let object = self.report.keys.get(operation.key.0 as usize);
            object.is_some_and(|key| !key.model.understands(operation))
        });
        if let Some((_, id)) = unsupported {
            let message = "the model does not support one of the operations".to_string();
            return LevelReport {
                level,
                verdict: Verdict::Unknown,
                words: message,
                operations: vec![id],
                witness: None,
            };
        }
        let result = self.check_thin_air().and_then(|()| self.dispatch(level));
        match result {
            Ok(witness) => LevelReport { witness, ..LevelReport::ok(level) },
            Err(LevelFailure::Violation(violation)) => LevelReport::violation(level, violation),
            Err(LevelFailure::Unknown(message)) => LevelReport::unknown(level, message),
        }
    }

    fn dispatch(&self, level: Level) -> LevelResult {
        let method = |object: &Object| object.check_method(level).expect("only defined levels are checked");
        match self.objects.iter().map(method).next() {
            None => Ok(None),
            Some(CheckMethod::RealTime) => unreachable!("only linearizability is checked by real time alone"),
            Some(CheckMethod::OneOrder) => self.check_sequential(),
            Some(CheckMethod::OrderPerKey) => self.check_per_key_sequential(),
            Some(CheckMethod::ReadsFrom) => self.check_by_reads_from(level).map(|()| None),
            Some(CheckMethod::Origin | CheckMethod::FinalReads | CheckMethod::TotalQueue) => {
                self.check_eventual().map(|()| None)
            }
        }
    }

    fn relation(&self) -> Result<&Relation<'a>, LevelFailure> {
        let built = self.relation.get_or_init(|| Relation::new(self.history, &self.options));
        built.as_ref().map_err(|unrelated| match unrelated {
            RelationError::ThinAir(violation) => LevelFailure::Violation(violation.clone()),
            RelationError::Unknown(message) => LevelFailure::Unknown(message),
        })
    }

    fn ids_of_keys(&self) -> impl Iterator<Item = (KeyId, Object, Vec<OperationId>)> {
        let by_key = self.history.by_key();
        self.objects.iter().zip(0..).map(move |(object, key)| (KeyId(key), *object, by_key.of(KeyId(key)).to_vec()))
    }

    /// Checks for thin-air values, which violate every level.
    pub(super) fn check_thin_air(&self) -> Result<(), LevelFailure> {
        let result = self.thin_air.get_or_init(|| {
            if let Err(LevelFailure::Violation(violation)) = self.relation() {
                return Err(LevelFailure::Violation(violation));
            }
            let mut unknown = Ok(());
            for (_, object, ids) in self.ids_of_keys() {
                match origin::check_thin_air(self.history, &ids, object, &self.rules) {
                    Err(LevelFailure::Unknown(message)) => unknown = Err(LevelFailure::Unknown(message)),
                    other => other?,
                }
            }
            unknown
        });
        match result {
            // An exhaustive search may still decide the level.
            Err(LevelFailure::Unknown(_)) => Ok(()),
            other => other.clone(),
        }
    }

    fn check_eventual(&self) -> Result<(), LevelFailure> {
        if let Some(Err(LevelFailure::Unknown(message))) = self.thin_air.get() {
            return Err(LevelFailure::Unknown(message));
        }
        let mut unknown = Ok(());
        for (_, object, ids) in self.ids_of_keys() {
            let unknown_dequeue = if object == Object::TotalQueue {
                UnknownDequeue::DeliversNothing
            } else {
                UnknownDequeue::MayRemoveOne
            };
            let result = match object.check_method(Level::NoThinAir).expect("only defined levels are checked") {
                CheckMethod::FinalReads => {
                    final_reads::check_final_reads(self.history, &ids, &self.rules, object == Object::Counter)
                }
                CheckMethod::TotalQueue => match total_queue::check(self.history, &ids, &self.rules, unknown_dequeue) {
                    TotalQueueOutcome::Complete => Ok(()),
                    TotalQueueOutcome::Violation(Conflict { operations, .. }, message) => {
                        Err(LevelFailure::Violation(LevelViolation { description: message, operations }))
                    }
                    TotalQueueOutcome::Unknown(message) => Err(LevelFailure::Unknown(message)),
                },
                _ => Ok(()),
            };
            let converges = match object {
                Object::Queue | Object::UnorderedQueue | Object::TotalQueue => Ok(()),
                _ => convergence::check_convergence(self.history, &ids, object, &self.rules),
            };
            for result in [result, converges] {
                match result {
                    Err(LevelFailure::Unknown(message)) => unknown = Err(LevelFailure::Unknown(message)),
                    other => other?,
                }
            }
        }
        unknown
    }

    fn check_by_reads_from(&self, level: Level) -> Result<(), LevelFailure> {
        let relation = self.relation()?;
        let result = match level {
            Level::CausalConvergence => causal::check_convergence(relation, &self.options)
                .ok_or(LevelFailure::Unknown("the memory budget ran out"))?,
            Level::Causal => causal::check_causal(relation),
            Level::ReadYourWrites => session::read_your_writes(relation),
            Level::MonotonicReads => session::monotonic_reads(relation),
            Level::MonotonicWrites => session::monotonic_writes(relation),
            Level::WritesFollowReads => session::writes_follow_reads(relation),
            Level::Linearizable | Level::Sequential | Level::PerKeySequential | Level::NoThinAir => {
                unreachable!("these levels need more than the reads-from relation")
            }
        };
        result.map_err(LevelFailure::Violation)?;
        if relation.omitted_swaps > 0 {
            return Err(LevelFailure::Unknown("a failed compare-and-set did not report the value it observed"));
        }
        Ok(())
    }

    /// Checks sequential consistency: one total order across all keys.
    fn check_sequential(&self) -> LevelResult {
        let all: Vec<KeyId> = (0..self.objects.len() as u32).map(KeyId).collect();
        let Ok(relation) = self.relation() else { return self.search_order(&all) };
        if self.objects.iter().all(|object| *object == Object::GrowOnlySet) {
            return inclusion::check_grow_only_sets(relation, None).map(Some).map_err(LevelFailure::Violation);
        }
        // A history that violates causal convergence has no total order.
        if let Some(Err(violation)) = causal::check_convergence(relation, &self.options) {
            return Err(LevelFailure::Violation(violation));
        }
        if self.objects.iter().all(|object| matches!(object, Object::Register | Object::Text)) {
            match sequential::check_sequential(relation, &self.options) {
                Some(Err(violation)) => return Err(LevelFailure::Violation(violation)),
                Some(Ok(order)) if relation.omitted_swaps == 0 => return Ok(Some(order)),
                // Some failed compare-and-sets were omitted from the relation, so fall back to the general search.
                Some(Ok(_)) => {}
                None => return Err(LevelFailure::Unknown("the budget ran out")),
            }
        }
        self.search_order(&all)
    }

    fn check_per_key_sequential(&self) -> LevelResult {
        let relation = self.relation();
        if let Ok(relation) = &relation
            && self.has_registers()
        {
            per_key::check_per_key_sequential(relation).map_err(LevelFailure::Violation)?;
        }
        let (mut orders, mut unknown) = (Some(Vec::new()), Ok(()));
        for (key, object, _) in self.ids_of_keys() {
            let result = match (&relation, object) {
                (Ok(relation), Object::Register | Object::Text) if relation.omitted_swaps == 0 => Ok(None),
                (Ok(relation), Object::GrowOnlySet) => {
                    inclusion::check_grow_only_sets(relation, Some(key)).map(Some).map_err(LevelFailure::Violation)
                }
                _ => self.search_order(&[key]),
            };
            match result {
                Ok(Some(order)) => orders.iter_mut().for_each(|orders| orders.extend(&order)),
                Ok(None) => orders = None,
                Err(LevelFailure::Unknown(message)) => unknown = Err(LevelFailure::Unknown(message)),
                Err(violation) => return Err(violation),
            }
        }
        unknown.map(|()| orders)
    }

    fn search_order(&self, keys: &[KeyId]) -> LevelResult {
        by_search::find_sequential_order(self.history, &self.options, keys, &self.clock).map(Some)
    }
}
