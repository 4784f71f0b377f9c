//! Runs the checker that the level table selects for each level, and resolves unknown results through the implications
//! between levels.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

use super::observed_writes::Unrelated;
use super::relation::Relation;
use super::table::{How, Object, is_defined, objects};
use super::{
    Broken, Level, LevelReport, Unjudged, by_search, causal, final_reads, inclusion, origin, per_key, sequential,
    session,
};
use crate::history::{History, KeyId, OperationId};
use crate::linearizable::search::Clock;
use crate::model::rules::Rules;
use crate::options::Options;
use crate::report::{Conflict, Report, Verdict};
use crate::workloads::total_queue::{self, Total};

/// Checks the levels of one history and caches the results.
pub(crate) struct Judge<'a> {
    history: &'a History,
    report: &'a Report,
    options: &'a Options,
    objects: Vec<Object>,
    rules: Rules,
    clock: Clock,
    relation: OnceCell<Result<Relation<'a>, Unrelated>>,
    thin_air: OnceCell<Result<(), Unjudged>>,
    known: RefCell<BTreeMap<Level, LevelReport>>,
}

/// The result for one level, with a witness order if there is one.
type Judged = Result<Option<Vec<OperationId>>, Unjudged>;

impl<'a> Judge<'a> {
    pub(crate) fn new(history: &'a History, report: &'a Report, options: &'a Options) -> Self {
        Judge {
            history,
            report,
            options,
            objects: objects(history, options.model),
            rules: Rules { eventual_too: true, ..options.rules() },
            clock: Clock::of(options),
            relation: OnceCell::new(),
            thin_air: OnceCell::new(),
            known: RefCell::new(BTreeMap::new()),
        }
    }

    /// Returns the levels that are defined for every key of the history, strongest first.
    pub(crate) fn defined(&self) -> impl Iterator<Item = Level> {
        Level::ALL.into_iter().filter(|level| is_defined(&self.objects, *level))
    }

    /// Returns whether the history has register or text keys, for which staleness is defined.
    pub(crate) fn has_registers(&self) -> bool {
        self.objects.iter().any(|object| matches!(object, Object::Register | Object::Text))
    }

    /// Checks one level. If its own checker is inconclusive, a stronger level that holds or a weaker one that is
    /// violated decides it.
    pub(crate) fn level(&self, level: Level) -> LevelReport {
        let found = self.alone(level);
        if found.verdict != Verdict::Unknown || level == Level::Linearizable {
            return found;
        }
        for other in self.defined().filter(|other| *other != level) {
            if self.implies(other, level) {
                let stronger = self.alone(other);
                if stronger.verdict == Verdict::Ok {
                    return LevelReport { level, ..stronger };
                }
            }
            if self.implies(level, other) {
                let weaker = self.alone(other);
                if weaker.verdict == Verdict::Violation {
                    return LevelReport { level, ..weaker };
                }
            }
        }
        found
    }

    /// Returns whether `strong` implies `weak` for this history's data types. Final-read checks rely on real time, so
    /// only linearizability implies them.
    fn implies(&self, strong: Level, weak: Level) -> bool {
        let by_origin = self.objects.iter().all(|object| object.how(Level::NoThinAir) == Some(How::Origin));
        match strong {
            Level::Linearizable => self.is_linearizable(),
            _ if weak == Level::NoThinAir => by_origin,
            Level::Sequential => weak > Level::Sequential,
            Level::CausalConvergence => weak == Level::Causal || weak.is_session(),
            Level::Causal => weak.is_session(),
            _ => false,
        }
    }

    /// Returns whether the whole history is linearizable. False if it has reads at an eventual level, which the
    /// linearizability check skips.
    fn is_linearizable(&self) -> bool {
        let strict = !self.history.operations().iter().any(|operation| operation.level.is_eventual());
        self.report.verdict == Verdict::Ok && strict && is_defined(&self.objects, Level::Linearizable)
    }

    fn alone(&self, level: Level) -> LevelReport {
        if let Some(known) = self.known.borrow().get(&level) {
            return known.clone();
        }
        let found = self.judge(level);
        self.known.borrow_mut().insert(level, found.clone());
        found
    }

    fn judge(&self, level: Level) -> LevelReport {
        if level == Level::Linearizable {
            return super::linearizable(self.history, self.report);
        }
        // Linearizability implies every weaker level, whichever write each read observed.
        if self.is_linearizable() {
            return LevelReport::ok(level);
        }
        let stranger = self.history.operations().iter().zip(0..).find(|(operation, _)| {
            let object = self.report.keys.get(operation.key.0 as usize);
            object.is_some_and(|key| !key.model.knows(operation.kind))
        });
        if let Some((_, id)) = stranger {
            let words = "the model does not support one of the operations".to_string();
            return LevelReport { level, verdict: Verdict::Unknown, words, operations: vec![id], witness: None };
        }
        let judged = self.origin().and_then(|()| self.by_table(level));
        match judged {
            Ok(witness) => LevelReport { witness, ..LevelReport::ok(level) },
            Err(Unjudged::Broken(broken)) => LevelReport::violation(level, broken),
            Err(Unjudged::Unknown(words)) => LevelReport::unknown(level, words),
        }
    }

    fn by_table(&self, level: Level) -> Judged {
        let how = |object: &Object| object.how(level).expect("only defined levels are checked");
        match self.objects.iter().map(how).next() {
            None => Ok(None),
            Some(How::RealTime) => unreachable!("only linearizability is checked by real time alone"),
            Some(How::OneOrder) => self.one_order(),
            Some(How::OrderPerKey) => self.order_per_key(),
            Some(How::ReadsFrom) => self.reads_from(level).map(|()| None),
            Some(How::Origin | How::FinalReads | How::TotalQueue) => self.end().map(|()| None),
        }
    }

    fn relation(&self) -> Result<&Relation<'a>, Unjudged> {
        let built = self.relation.get_or_init(|| Relation::new(self.history, self.options));
        built.as_ref().map_err(|unrelated| match unrelated {
            Unrelated::ThinAir(broken) => Unjudged::Broken(broken.clone()),
            Unrelated::Unknown(words) => Unjudged::Unknown(words),
        })
    }

    fn ids_of_keys(&self) -> impl Iterator<Item = (KeyId, Object, Vec<OperationId>)> {
        let by_key = self.history.by_key();
        self.objects.iter().zip(0..).map(move |(object, key)| (KeyId(key), *object, by_key.of(KeyId(key)).to_vec()))
    }

    /// Checks for thin-air values, which violate every level.
    fn origin(&self) -> Result<(), Unjudged> {
        let judged = self.thin_air.get_or_init(|| {
            if let Err(Unjudged::Broken(broken)) = self.relation() {
                return Err(Unjudged::Broken(broken));
            }
            let mut unknown = Ok(());
            for (_, object, ids) in self.ids_of_keys() {
                match origin::judge(self.history, &ids, object, &self.rules) {
                    Err(Unjudged::Unknown(words)) => unknown = Err(Unjudged::Unknown(words)),
                    other => other?,
                }
            }
            unknown
        });
        match judged {
            // An exhaustive search may still decide the level.
            Err(Unjudged::Unknown(_)) => Ok(()),
            other => other.clone(),
        }
    }

    fn end(&self) -> Result<(), Unjudged> {
        if let Some(Err(Unjudged::Unknown(words))) = self.thin_air.get() {
            return Err(Unjudged::Unknown(words));
        }
        let mut unknown = Ok(());
        for (_, object, ids) in self.ids_of_keys() {
            let judged = match object.how(Level::NoThinAir).expect("only defined levels are checked") {
                How::FinalReads => final_reads::judge(self.history, &ids, &self.rules, object == Object::Counter),
                How::TotalQueue => match total_queue::judge(self.history, &ids, &self.rules) {
                    Total::Whole => Ok(()),
                    Total::Broken(Conflict { operations, .. }, words) => {
                        Err(Unjudged::Broken(Broken { words, operations }))
                    }
                    Total::Unknown(words) => Err(Unjudged::Unknown(words)),
                },
                _ => Ok(()),
            };
            match judged {
                Err(Unjudged::Unknown(words)) => unknown = Err(Unjudged::Unknown(words)),
                other => other?,
            }
        }
        unknown
    }

    fn reads_from(&self, level: Level) -> Result<(), Unjudged> {
        let relation = self.relation()?;
        let judged = match level {
            Level::CausalConvergence => {
                causal::convergence(relation, self.options).ok_or(Unjudged::Unknown("the memory budget ran out"))?
            }
            Level::Causal => causal::causal(relation),
            Level::ReadYourWrites => session::read_your_writes(relation),
            Level::MonotonicReads => session::monotonic_reads(relation),
            Level::MonotonicWrites => session::monotonic_writes(relation),
            Level::WritesFollowReads => session::writes_follow_reads(relation),
            Level::Linearizable | Level::Sequential | Level::PerKeySequential | Level::NoThinAir => {
                unreachable!("these levels need more than the reads-from relation")
            }
        };
        judged.map_err(Unjudged::Broken)?;
        if relation.leaves_out > 0 {
            return Err(Unjudged::Unknown("a failed compare-and-set did not report the value it observed"));
        }
        Ok(())
    }

    /// Checks sequential consistency: one total order across all keys.
    fn one_order(&self) -> Judged {
        let all: Vec<KeyId> = (0..self.objects.len() as u32).map(KeyId).collect();
        let Ok(relation) = self.relation() else { return self.searched(&all) };
        if self.objects.iter().all(|object| *object == Object::GrowOnlySet) {
            return inclusion::judge(relation, None).map(Some).map_err(Unjudged::Broken);
        }
        // A history that violates causal convergence has no total order.
        if let Some(Err(broken)) = causal::convergence(relation, self.options) {
            return Err(Unjudged::Broken(broken));
        }
        if self.objects.iter().all(|object| matches!(object, Object::Register | Object::Text)) {
            match sequential::judge(relation, self.options) {
                Some(Err(broken)) => return Err(Unjudged::Broken(broken)),
                Some(Ok(order)) if relation.leaves_out == 0 => return Ok(Some(order)),
                // Some failed compare-and-sets were omitted from the relation, so fall back to the general search.
                Some(Ok(_)) => {}
                None => return Err(Unjudged::Unknown("the budget ran out")),
            }
        }
        self.searched(&all)
    }

    fn order_per_key(&self) -> Judged {
        let relation = self.relation();
        if let Ok(relation) = &relation
            && self.has_registers()
        {
            per_key::judge(relation).map_err(Unjudged::Broken)?;
        }
        let (mut orders, mut unknown) = (Some(Vec::new()), Ok(()));
        for (key, object, _) in self.ids_of_keys() {
            let judged = match (&relation, object) {
                (Ok(relation), Object::Register | Object::Text) if relation.leaves_out == 0 => Ok(None),
                (Ok(relation), Object::GrowOnlySet) => {
                    inclusion::judge(relation, Some(key)).map(Some).map_err(Unjudged::Broken)
                }
                _ => self.searched(&[key]),
            };
            match judged {
                Ok(Some(order)) => orders.iter_mut().for_each(|orders| orders.extend(&order)),
                Ok(None) => orders = None,
                Err(Unjudged::Unknown(words)) => unknown = Err(Unjudged::Unknown(words)),
                Err(broken) => return Err(broken),
            }
        }
        unknown.map(|()| orders)
    }

    fn searched(&self, keys: &[KeyId]) -> Judged {
        by_search::judge(self.history, self.options, keys, &self.clock).map(Some)
    }
}
