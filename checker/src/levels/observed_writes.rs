//! Reads-from inference: determines which writes each read of a key observed.
//!
//! A register read observes one write. A text read observes the write it starts with and every append after it. A read
//! of a grow-only set observes the add of each element. If a value could have come from more than one write, the
//! relation is ambiguous, and the levels that depend on it are unknown.

use super::Broken;
use super::topological::topological;
use crate::Value;
use crate::explain::{self, describe};
use crate::history::value::{FastMap, FastSet};
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::read_groups::{Clusters, NONE, Trouble};
use crate::model::rules::{Role, Rules, role};
use crate::report::{Anomaly, Conflict};

/// The reason the reads-from relation could not be built.
pub(crate) enum Unrelated {
    /// A read returned a value that was never written.
    ThinAir(Broken),
    /// Some read's source write, or some client's program order, is ambiguous.
    Unknown(&'static str),
}

/// The writes observed by each read of a history.
pub(crate) struct Shown {
    /// For each operation, the last write it observed; `NONE` for the initial value.
    pub(crate) last: Vec<Option<OperationId>>,
    /// For reads that observe multiple writes, all of them, starting with the initial value or the last full overwrite.
    pub(crate) parts: FastMap<OperationId, Vec<OperationId>>,
    /// For each operation, whether it is known to have taken effect.
    pub(crate) matters: Vec<bool>,
    /// The number of failed swaps that reveal only what the value was not.
    pub(crate) leaves_out: usize,
}

const SEVERAL: &str = "a read is ambiguous because its value was written more than once";

impl Shown {
    pub(crate) fn of(count: usize) -> Self {
        Shown { last: vec![None; count], parts: FastMap::default(), matters: vec![false; count], leaves_out: 0 }
    }

    /// Finds the write that each read of one register observed.
    pub(crate) fn relate_register(
        &mut self,
        history: &History,
        ids: &[OperationId],
        rules: &Rules,
    ) -> Result<(), Unrelated> {
        let clusters = match Clusters::of_key(history, ids, rules) {
            Ok(clusters) if !clusters.is_guessed => clusters,
            Ok(_) | Err(Trouble::Ambiguous(_)) => return Err(Unrelated::Unknown(SEVERAL)),
            Err(Trouble::NeverWritten(path)) => {
                let conflict = Conflict { anomaly: Anomaly::NeverWritten, operations: path };
                let words = explain::words(history, &conflict);
                return Err(Unrelated::ThinAir(Broken { words, operations: conflict.operations }));
            }
        };
        for (id, cluster) in ids.iter().zip(&clusters.of).filter(|(_, cluster)| **cluster != NONE) {
            self.matters[*id as usize] = true;
            let cluster = &clusters.all[*cluster as usize];
            if cluster.writer != *id {
                self.last[*id as usize] = Some(cluster.writer);
            } else if cluster.source != NONE {
                self.last[*id as usize] = Some(clusters.all[cluster.source as usize].writer);
            }
        }
        self.leaves_out += clusters.inequalities.len();
        Ok(())
    }

    /// Finds the adds that each read of a grow-only set observed.
    pub(crate) fn relate_set(
        &mut self,
        history: &History,
        ids: &[OperationId],
        rules: &Rules,
    ) -> Result<(), Unrelated> {
        let mut added: FastMap<&Value, (OperationId, bool)> = FastMap::default();
        for item in rules.init.items().unwrap_or_default() {
            added.insert(item, (NONE, false));
        }
        for id in ids {
            let operation = history.operation(*id);
            if operation.kind == Kind::Add && operation.outcome != Outcome::Fail {
                self.matters[*id as usize] = operation.outcome == Outcome::Ok;
                added.entry(&operation.value).and_modify(|(_, twice)| *twice = true).or_insert((*id, false));
            }
        }
        for id in ids.iter().filter(|id| is_read(history, **id)) {
            let value = &history.operation(*id).value;
            if value.items().is_none() && !value.is_absent() {
                return Err(Unrelated::Unknown("a read of a set returned a value that is not a set"));
            }
            let mut parts = vec![NONE];
            for item in value.items().unwrap_or_default() {
                match added.get(item) {
                    None => return Err(Unrelated::ThinAir(never_added(history, ids, *id, item))),
                    Some((_, true)) => return Err(Unrelated::Unknown("an element was added more than once")),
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
                let words = format!("{}, but it omits an element of the initial set", describe(history, *id));
                return Err(Unrelated::ThinAir(Broken { words, operations: vec![*id] }));
            }
            parts[1..].sort_unstable();
            parts.dedup();
            parts.iter().filter(|part| **part != NONE).for_each(|part| self.matters[*part as usize] = true);
            self.matters[*id as usize] = true;
            self.parts.insert(*id, parts);
        }
        Ok(())
    }

    /// Finds the write and the appends that each read of a text key observed.
    pub(crate) fn relate_text(
        &mut self,
        history: &History,
        ids: &[OperationId],
        rules: &Rules,
    ) -> Result<(), Unrelated> {
        let made = Made::possible(history, ids, rules);
        let (mut seen, mut unclear, mut several) = (Vec::new(), Vec::new(), false);
        for id in ids {
            let observed = match role(history, *id, rules) {
                Role::Observe(value) | Role::Swap(value, _) => Some(value),
                Role::Differ(_) => {
                    self.leaves_out += 1;
                    None
                }
                Role::Nothing | Role::Write(_) => None,
            };
            let operation = history.operation(*id);
            let writes = !matches!(operation.kind, Kind::Read) && operation.outcome != Outcome::Fail;
            self.matters[*id as usize] |= writes && operation.outcome == Outcome::Ok;
            let Some(value) = observed else { continue };
            match made.parse(value, *id) {
                Parse::One(parts) => {
                    if operation.outcome == Outcome::Unknown {
                        seen.push((*id, parts));
                    } else {
                        self.matters[*id as usize] = true;
                        self.note(*id, parts);
                    }
                }
                // The swap expected an impossible value, so it never took effect.
                Parse::None if operation.outcome == Outcome::Unknown => {}
                Parse::None => {
                    let words = format!(
                        "{}, but no combination of writes and appends produces that text",
                        describe(history, *id)
                    );
                    return Err(Unrelated::ThinAir(Broken { words, operations: vec![*id] }));
                }
                Parse::Several if operation.outcome == Outcome::Unknown => unclear.push(*id),
                // Keep going: another read may still be a thin-air violation.
                Parse::Several => several = true,
            }
        }
        // A swap with an unknown outcome took effect if its write was observed. In that case it also observed its
        // expected value.
        while let Some(at) = seen.iter().position(|(id, _)| self.matters[*id as usize]) {
            let (id, parts) = seen.swap_remove(at);
            self.note(id, parts);
        }
        several |= unclear.iter().any(|id| self.matters[*id as usize]);
        if let Some(circle) = self.circle(ids) {
            let first = describe(history, circle[0]);
            let words = format!(
                "{first}, but that depends on a cycle of swaps, each of which observed a value derived from its own \
                 write"
            );
            return Err(Unrelated::ThinAir(Broken { words, operations: circle }));
        }
        if several {
            return Err(Unrelated::Unknown(SEVERAL));
        }
        Ok(())
    }

    /// Returns a cycle of swaps on one key, each of which observed the next one's write. None of them can have been
    /// first.
    fn circle(&self, ids: &[OperationId]) -> Option<Vec<OperationId>> {
        let place = |id: &OperationId| ids.binary_search(id).expect("the operation belongs to this key") as u32;
        let answers = ids.iter().filter_map(|id| Some((id, self.parts.get(id)?)));
        let seen = answers.flat_map(|(id, parts)| parts.iter().map(move |part| (part, id)));
        let arrows: Vec<(u32, u32)> =
            seen.filter(|(part, _)| **part != NONE).map(|(part, id)| (place(part), place(id))).collect();
        let circle = topological(ids.len(), arrows.iter().copied()).err()?;
        Some(circle.into_iter().map(|at| ids[at as usize]).collect())
    }

    fn note(&mut self, id: OperationId, parts: Vec<OperationId>) {
        parts.iter().filter(|part| **part != NONE).for_each(|part| self.matters[*part as usize] = true);
        self.last[id as usize] = parts.last().copied();
        self.parts.insert(id, parts);
    }
}

/// Returns whether the operation is a successful read with a known value.
fn is_read(history: &History, id: OperationId) -> bool {
    let operation = history.operation(id);
    operation.kind == Kind::Read && operation.outcome == Outcome::Ok && operation.value != Value::Any
}

/// Builds the violation for an element that no add could have produced.
pub(crate) fn never_added(history: &History, ids: &[OperationId], read: OperationId, item: &Value) -> Broken {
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
    let words = format!("{}, but {why}", describe(history, read));
    Broken { words, operations: [Some(read), failed].into_iter().flatten().collect() }
}

/// The ways a text can be decomposed into writes and appends.
enum Parse {
    None,
    One(Vec<OperationId>),
    Several,
}

/// The writes and appends from which the texts of one key can be built.
struct Made<'a> {
    /// The full overwrites, and the initial value.
    whole: Vec<(Option<Vec<u8>>, OperationId)>,
    appended: FastMap<Vec<u8>, Vec<OperationId>>,
    /// The distinct append lengths, ascending.
    lengths: Vec<usize>,
    history: &'a History,
}

/// Step limit for decomposing a text. Beyond it, the text is treated as ambiguous.
const PARSE_STEPS_MAX: usize = 1 << 20;

impl<'a> Made<'a> {
    /// Collects the key's writes, except unknown-outcome swaps whose expected value is impossible: those never took
    /// effect.
    fn possible(history: &'a History, ids: &[OperationId], rules: &Rules) -> Self {
        let mut left = ids.to_vec();
        loop {
            let made = Made::of(history, &left, rules);
            let before = left.len();
            left.retain(|id| {
                let operation = history.operation(*id);
                let may_swap = operation.kind == Kind::Cas && operation.outcome == Outcome::Unknown;
                !may_swap || !matches!(made.parse(operation.expected(), *id), Parse::None)
            });
            if left.len() == before {
                return made;
            }
        }
    }

    fn of(history: &'a History, ids: &[OperationId], rules: &Rules) -> Self {
        let mut made =
            Made { whole: vec![(text(&rules.init), NONE)], appended: FastMap::default(), lengths: Vec::new(), history };
        for id in ids {
            let operation = history.operation(*id);
            match (operation.kind, operation.outcome) {
                (_, Outcome::Fail) => {}
                (Kind::Write | Kind::Cas, _) => made.whole.push((text(&operation.value), *id)),
                (Kind::Append, _) => {
                    let piece = text(&operation.value).unwrap_or_default();
                    made.lengths.push(piece.len());
                    made.appended.entry(piece).or_default().push(*id);
                }
                _ => {}
            }
        }
        made.lengths.sort_unstable();
        made.lengths.dedup();
        made
    }

    /// Decomposes `value` using each operation at most once, and stops at the second solution. The operation `by`
    /// cannot observe its own write.
    fn parse(&self, value: &Value, by: OperationId) -> Parse {
        let wanted = text(value);
        let mut ways: Vec<Vec<OperationId>> = Vec::new();
        let mut steps = 0;
        for (whole, id) in self.whole.iter().filter(|(_, id)| *id != by || by == NONE) {
            let mut path = vec![*id];
            match (&wanted, whole) {
                (None, None) => ways.push(path),
                (Some(wanted), whole) => {
                    let whole = whole.as_deref();
                    // Any append, even an empty one, makes an absent value present.
                    if wanted.starts_with(whole.unwrap_or_default()) {
                        let begun = whole.is_some();
                        self.extend(wanted, whole.map_or(0, <[u8]>::len), begun, &mut path, &mut ways, &mut steps);
                    }
                }
                (None, Some(_)) => {}
            }
            if ways.len() > 1 || steps > PARSE_STEPS_MAX {
                return Parse::Several;
            }
        }
        ways.pop().map_or(Parse::None, Parse::One)
    }

    /// Extends `path` with appends from offset `from`. Iterative, because a path may have one step per byte of the
    /// text.
    fn extend(
        &self,
        wanted: &[u8],
        from: usize,
        begun: bool,
        path: &mut Vec<OperationId>,
        ways: &mut Vec<Vec<OperationId>>,
        steps: &mut usize,
    ) {
        // For each step of the path: its offset and its remaining choices.
        let mut frames = vec![(from, self.choices(wanted, from))];
        if begun && from == wanted.len() {
            ways.push(path.clone());
        }
        let mut used: FastSet<OperationId> = path.iter().copied().collect();
        while let Some((at, choices)) = frames.last_mut() {
            *steps += 1;
            if ways.len() > 1 || *steps > PARSE_STEPS_MAX {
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
            if next == wanted.len() {
                ways.push(path.clone());
            }
            frames.push((next, self.choices(wanted, next)));
        }
    }

    fn choices(&self, wanted: &[u8], at: usize) -> Vec<OperationId> {
        let pieces = self.lengths.iter().take_while(|length| at + **length <= wanted.len());
        pieces.filter_map(|length| self.appended.get(&wanted[at..at + length])).flatten().copied().collect()
    }
}

/// Returns a value as appendable text, or `None` if it is absent.
fn text(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Absent => None,
        value => Some(value.as_bytes().map_or_else(|| value.to_string().into_bytes(), <[u8]>::to_vec)),
    }
}
