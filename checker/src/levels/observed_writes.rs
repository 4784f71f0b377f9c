//! Reads-from inference: determines which writes each read of a key observed.
//!
//! A register read observes one write. A text read observes the write it starts with and every append after it. A read
//! of a grow-only set observes the add of each element. If a value could have come from more than one write, the
//! relation is ambiguous, and the levels that depend on it are unknown.

use super::LevelViolation;
use super::topological::topological_sort;
use crate::Value;
use crate::explain::{self, describe};
use crate::history::value::{FastMap, FastSet};
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::read_groups::{AttributionError, NONE, ReadGroups};
use crate::model::rules::{Role, Rules, role};
use crate::report::{Anomaly, Conflict};

/// The reason the reads-from relation could not be built.
pub(crate) enum RelationError {
    /// A read returned a value that was never written.
    ThinAir(LevelViolation),
    /// Some read's source write, or some client's program order, is ambiguous.
    Unknown(&'static str),
}

/// The writes observed by each read of a history.
pub(crate) struct Observations {
    /// For each operation, the last write it observed; `NONE` for the initial value.
    pub(crate) last_write: Vec<Option<OperationId>>,
    /// For reads that observe multiple writes, all of them, starting with the initial value or the last full overwrite.
    pub(crate) observed_writes: FastMap<OperationId, Vec<OperationId>>,
    /// For each operation, whether it is known to have taken effect.
    pub(crate) is_relevant: Vec<bool>,
    /// The number of failed swaps that reveal only what the value was not.
    pub(crate) omitted_swaps: usize,
}

const AMBIGUOUS_READ: &str = "a read is ambiguous because its value was written more than once";

impl Observations {
    pub(crate) fn of(count: usize) -> Self {
        Observations {
            last_write: vec![None; count],
            observed_writes: FastMap::default(),
            is_relevant: vec![false; count],
            omitted_swaps: 0,
        }
    }

    /// Finds the write that each read of one register observed.
    pub(crate) fn relate_register(
        &mut self,
        history: &History,
        ids: &[OperationId],
        rules: &Rules,
    ) -> Result<(), RelationError> {
        let clusters = match ReadGroups::of_key(history, ids, rules) {
            Ok(clusters) if !clusters.is_guessed => clusters,
            Ok(_) | Err(AttributionError::Ambiguous(_)) => return Err(RelationError::Unknown(AMBIGUOUS_READ)),
            Err(AttributionError::NeverWritten(path)) => {
                let conflict = Conflict { anomaly: Anomaly::NeverWritten, operations: path };
                let description = explain::explain_conflict(history, &conflict);
                return Err(RelationError::ThinAir(LevelViolation { description, operations: conflict.operations }));
            }
        };
        for (id, cluster) in ids.iter().zip(&clusters.group_of).filter(|(_, cluster)| **cluster != NONE) {
            self.is_relevant[*id as usize] = true;
            let cluster = &clusters.all[*cluster as usize];
            if cluster.writer != *id {
                self.last_write[*id as usize] = Some(cluster.writer);
            } else if cluster.source != NONE {
                self.last_write[*id as usize] = Some(clusters.all[cluster.source as usize].writer);
            }
        }
        self.omitted_swaps += clusters.inequalities.len();
        Ok(())
    }

    /// Finds the adds that each read of a grow-only set observed.
    pub(crate) fn relate_set(
        &mut self,
        history: &History,
        ids: &[OperationId],
        rules: &Rules,
    ) -> Result<(), RelationError> {
        let mut added: FastMap<&Value, (OperationId, bool)> = FastMap::default();
        for item in rules.init.items().unwrap_or_default() {
            added.insert(item, (NONE, false));
        }
        for id in ids {
            let operation = history.operation(*id);
            if operation.kind == Kind::Add && operation.outcome != Outcome::Fail {
                self.is_relevant[*id as usize] = operation.outcome == Outcome::Ok;
                added.entry(&operation.value).and_modify(|(_, twice)| *twice = true).or_insert((*id, false));
            }
        }
        for id in ids.iter().filter(|id| is_read(history, **id)) {
            let value = &history.operation(*id).value;
            if value.items().is_none() && !value.is_absent() {
                return Err(RelationError::Unknown("a read of a set returned a value that is not a set"));
            }
            let mut parts = vec![NONE];
            for item in value.items().unwrap_or_default() {
                match added.get(item) {
                    None => return Err(RelationError::ThinAir(never_added(history, ids, *id, item))),
                    Some((_, true)) => return Err(RelationError::Unknown("an element was added more than once")),
                    Some((NONE, _)) => {}
                    Some((add, _)) => parts.push(*add),
                }
            }
            if rules
                .init
                .items()
                .unwrap_or_default()
                .iter()
                .any(|item| !value.items().unwrap_or_default().contains(item))
            {
                let description = format!("{}, but it omits an element of the initial set", describe(history, *id));
                return Err(RelationError::ThinAir(LevelViolation { description, operations: vec![*id] }));
            }
            parts[1..].sort_unstable();
            parts.dedup();
            parts.iter().filter(|part| **part != NONE).for_each(|part| self.is_relevant[*part as usize] = true);
            self.is_relevant[*id as usize] = true;
            self.observed_writes.insert(*id, parts);
        }
        Ok(())
    }

    /// Finds the write and the appends that each read of a text key observed.
    pub(crate) fn relate_text(
        &mut self,
        history: &History,
        ids: &[OperationId],
        rules: &Rules,
    ) -> Result<(), RelationError> {
        let sources = TextSources::feasible(history, ids, rules);
        let (mut pending_swaps, mut ambiguous_swaps, mut is_ambiguous) = (Vec::new(), Vec::new(), false);
        for id in ids {
            let observed = match role(history, *id, rules) {
                Role::Observe(value) | Role::Swap(value, _) => Some(value),
                Role::Differ(_) => {
                    self.omitted_swaps += 1;
                    None
                }
                Role::Nothing | Role::Write(_) => None,
            };
            let operation = history.operation(*id);
            let writes = !matches!(operation.kind, Kind::Read) && operation.outcome != Outcome::Fail;
            self.is_relevant[*id as usize] |= writes && operation.outcome == Outcome::Ok;
            let Some(value) = observed else { continue };
            match sources.decompose(value, *id) {
                Decomposition::Unique(parts) => {
                    if operation.outcome == Outcome::Unknown {
                        pending_swaps.push((*id, parts));
                    } else {
                        self.is_relevant[*id as usize] = true;
                        self.record_read(*id, parts);
                    }
                }
                // The swap expected an impossible value, so it never took effect.
                Decomposition::None if operation.outcome == Outcome::Unknown => {}
                Decomposition::None => {
                    let description = format!(
                        "{}, but no combination of writes and appends produces that text",
                        describe(history, *id)
                    );
                    return Err(RelationError::ThinAir(LevelViolation { description, operations: vec![*id] }));
                }
                Decomposition::Ambiguous if operation.outcome == Outcome::Unknown => ambiguous_swaps.push(*id),
                // Keep going: another read may still be a thin-air violation.
                Decomposition::Ambiguous => is_ambiguous = true,
            }
        }
        // A swap with an unknown outcome took effect if its write was observed. In that case it also observed its
        // expected value.
        while let Some(at) = pending_swaps.iter().position(|(id, _)| self.is_relevant[*id as usize]) {
            let (id, parts) = pending_swaps.swap_remove(at);
            self.record_read(id, parts);
        }
        is_ambiguous |= ambiguous_swaps.iter().any(|id| self.is_relevant[*id as usize]);
        if let Some(cycle) = self.swap_cycle(ids) {
            let first = describe(history, cycle[0]);
            let description = format!(
                "{first}, but that depends on a cycle of swaps, each of which observed a value derived from its own \
                 write"
            );
            return Err(RelationError::ThinAir(LevelViolation { description, operations: cycle }));
        }
        if is_ambiguous {
            return Err(RelationError::Unknown(AMBIGUOUS_READ));
        }
        Ok(())
    }

    /// Returns a cycle of swaps on one key, each of which observed the next one's write. None of them can have been
    /// first.
    fn swap_cycle(&self, ids: &[OperationId]) -> Option<Vec<OperationId>> {
        let position = |id: &OperationId| ids.binary_search(id).expect("the operation belongs to this key") as u32;
        let readers = ids.iter().filter_map(|id| Some((id, self.observed_writes.get(id)?)));
        let seen = readers.flat_map(|(id, parts)| parts.iter().map(move |part| (part, id)));
        let edges: Vec<(u32, u32)> =
            seen.filter(|(part, _)| **part != NONE).map(|(part, id)| (position(part), position(id))).collect();
        let cycle = topological_sort(ids.len(), edges.iter().copied()).err()?;
        Some(cycle.into_iter().map(|at| ids[at as usize]).collect())
    }

    fn record_read(&mut self, id: OperationId, parts: Vec<OperationId>) {
        parts.iter().filter(|part| **part != NONE).for_each(|part| self.is_relevant[*part as usize] = true);
        self.last_write[id as usize] = parts.last().copied();
        self.observed_writes.insert(id, parts);
    }
}

/// Returns whether the operation is a successful read with a known value.
fn is_read(history: &History, id: OperationId) -> bool {
    let operation = history.operation(id);
    operation.kind == Kind::Read && operation.outcome == Outcome::Ok && operation.value != Value::Any
}

/// Builds the violation for an element that no add could have produced.
pub(crate) fn never_added(history: &History, ids: &[OperationId], read: OperationId, item: &Value) -> LevelViolation {
    let failed = ids.iter().copied().find(|id| {
        let operation = history.operation(*id);
        operation.kind == Kind::Add && operation.value == *item
    });
    let why = match failed {
        Some(failed) => {
            format!("the only operation that added {item} definitely failed ({})", describe(history, failed))
        }
        None => format!("{item} was never added"),
    };
    let description = format!("{}, but {why}", describe(history, read));
    LevelViolation { description, operations: [Some(read), failed].into_iter().flatten().collect() }
}

/// The ways a text can be decomposed into writes and appends.
enum Decomposition {
    None,
    Unique(Vec<OperationId>),
    Ambiguous,
}

/// The writes and appends from which the texts of one key can be built.
struct TextSources<'a> {
    /// The full overwrites, and the initial value.
    overwrites: Vec<(Option<Vec<u8>>, OperationId)>,
    appended: FastMap<Vec<u8>, Vec<OperationId>>,
    /// The distinct append lengths, ascending.
    lengths: Vec<usize>,
    history: &'a History,
}

/// Step limit for decomposing a text. Beyond it, the text is treated as ambiguous.
const PARSE_STEPS_MAX: usize = 1 << 20;

impl<'a> TextSources<'a> {
    /// Collects the key's writes, except unknown-outcome swaps whose expected value is impossible: those never took
    /// effect.
    fn feasible(history: &'a History, ids: &[OperationId], rules: &Rules) -> Self {
        let mut remaining = ids.to_vec();
        loop {
            let sources = TextSources::of(history, &remaining, rules);
            let before = remaining.len();
            remaining.retain(|id| {
                let operation = history.operation(*id);
                let may_swap = operation.kind == Kind::Cas && operation.outcome == Outcome::Unknown;
                !may_swap || !matches!(sources.decompose(operation.expected(), *id), Decomposition::None)
            });
            if remaining.len() == before {
                return sources;
            }
        }
    }

    fn of(history: &'a History, ids: &[OperationId], rules: &Rules) -> Self {
        let mut sources = TextSources {
            overwrites: vec![(text(&rules.init), NONE)],
            appended: FastMap::default(),
            lengths: Vec::new(),
            history,
        };
        for id in ids {
            let operation = history.operation(*id);
            match (operation.kind, operation.outcome) {
                (_, Outcome::Fail) => {}
                (Kind::Write | Kind::Cas, _) => sources.overwrites.push((text(&operation.value), *id)),
                (Kind::Append, _) => {
                    let piece = text(&operation.value).unwrap_or_default();
                    sources.lengths.push(piece.len());
                    sources.appended.entry(piece).or_default().push(*id);
                }
                _ => {}
            }
        }
        sources.lengths.sort_unstable();
        sources.lengths.dedup();
        sources
    }

    /// Decomposes `value` using each operation at most once, and stops at the second solution. The operation `by`
    /// cannot observe its own write.
    fn decompose(&self, value: &Value, by: OperationId) -> Decomposition {
        let target = text(value);
        let mut solutions: Vec<Vec<OperationId>> = Vec::new();
        let mut steps = 0;
        for (base, id) in self.overwrites.iter().filter(|(_, id)| *id != by || by == NONE) {
            let mut path = vec![*id];
            match (&target, base) {
                (None, None) => solutions.push(path),
                (Some(target), base) => {
                    let base = base.as_deref();
                    // Any append, even an empty one, makes an absent value present.
                    if target.starts_with(base.unwrap_or_default()) {
                        let is_present = base.is_some();
                        self.extend_path(
                            target,
                            base.map_or(0, <[u8]>::len),
                            is_present,
                            &mut path,
                            &mut solutions,
                            &mut steps,
                        );
                    }
                }
                (None, Some(_)) => {}
            }
            if solutions.len() > 1 || steps > PARSE_STEPS_MAX {
                return Decomposition::Ambiguous;
            }
        }
        solutions.pop().map_or(Decomposition::None, Decomposition::Unique)
    }

    /// Extends `path` with appends from offset `from`. Iterative, because a path may have one step per byte of the
    /// text.
    fn extend_path(
        &self,
        target: &[u8],
        from: usize,
        is_present: bool,
        path: &mut Vec<OperationId>,
        solutions: &mut Vec<Vec<OperationId>>,
        steps: &mut usize,
    ) {
        // For each step of the path: its offset and its remaining choices.
        let mut frames = vec![(from, self.choices(target, from))];
        if is_present && from == target.len() {
            solutions.push(path.clone());
        }
        let mut used: FastSet<OperationId> = path.iter().copied().collect();
        while let Some((at, choices)) = frames.last_mut() {
            *steps += 1;
            if solutions.len() > 1 || *steps > PARSE_STEPS_MAX {
                return;
            }
            let at = *at;
            let Some(id) = choices.pop() else {
                frames.pop();
                if frames.is_empty() {
                    return;
                }
                used.remove(&path.pop().expect("the path has one step per frame"));
                continue;
            };
            if !used.insert(id) {
                continue;
            }
            let next = at + text(&self.history.operation(id).value).unwrap_or_default().len();
            path.push(id);
            if next == target.len() {
                solutions.push(path.clone());
            }
            frames.push((next, self.choices(target, next)));
        }
    }

    fn choices(&self, target: &[u8], at: usize) -> Vec<OperationId> {
        let pieces = self.lengths.iter().take_while(|length| at + **length <= target.len());
        pieces.filter_map(|length| self.appended.get(&target[at..at + length])).flatten().copied().collect()
    }
}

/// Returns a value as appendable text, or `None` if it is absent.
fn text(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Absent => None,
        value => Some(value.as_bytes().map_or_else(|| value.to_string().into_bytes(), <[u8]>::to_vec)),
    }
}
