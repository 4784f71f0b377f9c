//! Which writes an answer of one key came from.
//!
//! An answer of a register shows one write. One of a text shows the write that it begins with and each append behind it;
//! one of a grow-only set shows the add of each element. All of them are read from. Where a write could be one of several
//! that is not known, and the levels that need to know it are unknown.

use super::Broken;
use super::topological::topological;
use crate::Value;
use crate::explain::{self, describe};
use crate::history::value::{FastMap, FastSet};
use crate::history::{History, Kind, OperationId, Outcome};
use crate::model::read_groups::{Clusters, NONE, Trouble};
use crate::model::rules::{Role, Rules, role};
use crate::report::{Anomaly, Conflict};

/// Why there is no relation.
pub(crate) enum Unrelated {
    /// An answer shows what nobody wrote.
    ThinAir(Broken),
    /// It is not known which write some answer shows, or in which order a client called.
    Unknown(&'static str),
}

/// What the answers of a history show.
pub(crate) struct Shown {
    /// For each operation the write its answer shows as the last, [`NONE`] for what was there at first.
    pub(crate) last: Vec<Option<OperationId>>,
    /// Where an answer shows several: all of them, what was there at first or the write of the whole in front.
    pub(crate) parts: FastMap<OperationId, Vec<OperationId>>,
    /// The operations that took effect, as far as anybody knows.
    pub(crate) matters: Vec<bool>,
    /// Failed swaps that tell only what the value was not.
    pub(crate) leaves_out: usize,
}

const SEVERAL: &str = "an answer could show several writes of the same value";

impl Shown {
    pub(crate) fn of(count: usize) -> Self {
        Shown { last: vec![None; count], parts: FastMap::default(), matters: vec![false; count], leaves_out: 0 }
    }

    /// Which write each answer of one register shows.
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

    /// Which adds each answer of a grow-only set shows.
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
                return Err(Unrelated::Unknown("a read of a set shows no set"));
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
                let words = format!("{}, but that was not all there was at first", describe(history, *id));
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

    /// Which write and which appends each answer of a text shows.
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
                // It never happened.
                Parse::None if operation.outcome == Outcome::Unknown => {}
                Parse::None => {
                    let words = format!("{}, but no writes and appends make that text", describe(history, *id));
                    return Err(Unrelated::ThinAir(Broken { words, operations: vec![*id] }));
                }
                Parse::Several if operation.outcome == Outcome::Unknown => unclear.push(*id),
                // Another answer may be one that nobody can have written.
                Parse::Several => several = true,
            }
        }
        // A swap of unknown outcome counts where somebody saw what it wrote, and then it saw what it expected.
        while let Some(at) = seen.iter().position(|(id, _)| self.matters[*id as usize]) {
            let (id, parts) = seen.swap_remove(at);
            self.note(id, parts);
        }
        several |= unclear.iter().any(|id| self.matters[*id as usize]);
        if let Some(circle) = self.circle(ids) {
            let first = describe(history, circle[0]);
            let words = format!("{first}, but that stands on swaps that only ever saw what followed from them");
            return Err(Unrelated::ThinAir(Broken { words, operations: circle }));
        }
        if several {
            return Err(Unrelated::Unknown(SEVERAL));
        }
        Ok(())
    }

    /// Swaps of one key of which each saw what the next had written: none can have been the first to happen.
    fn circle(&self, ids: &[OperationId]) -> Option<Vec<OperationId>> {
        let place = |id: &OperationId| ids.binary_search(id).expect("of this key") as u32;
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

/// Does it show something?
fn is_read(history: &History, id: OperationId) -> bool {
    let operation = history.operation(id);
    operation.kind == Kind::Read && operation.outcome == Outcome::Ok && operation.value != Value::Any
}

/// An element that no add can have put there.
pub(crate) fn never_added(history: &History, ids: &[OperationId], read: OperationId, item: &Value) -> Broken {
    let failed = ids.iter().copied().find(|id| {
        let operation = history.operation(*id);
        operation.kind == Kind::Add && operation.value == *item
    });
    let why = match failed {
        Some(failed) => {
            format!("the only call that put {item} there definitely failed ({})", describe(history, failed))
        }
        None => format!("nobody ever put {item} there"),
    };
    let words = format!("{}, but {why}", describe(history, read));
    Broken { words, operations: [Some(read), failed].into_iter().flatten().collect() }
}

/// How a text can be made.
enum Parse {
    None,
    One(Vec<OperationId>),
    Several,
}

/// What texts of one key can be made of.
struct Made<'a> {
    /// The writes of whole texts, and what was there at first.
    whole: Vec<(Option<Vec<u8>>, OperationId)>,
    appended: FastMap<Vec<u8>, Vec<OperationId>>,
    /// The lengths that appends have, ascending.
    lengths: Vec<usize>,
    history: &'a History,
}

/// Steps after which a text counts as one that could be made in several ways.
const PARSE_STEPS_MAX: usize = 1 << 20;

impl<'a> Made<'a> {
    /// Without the swaps of unknown outcome that expected what nobody can have written: they never happened.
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

    /// Every way to make this text that uses no operation twice, up to the second. Nobody sees what it wrote itself.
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
                    // What was absent is there once something was appended, be it nothing.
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

    /// Goes on from this length of the text, without recursion: a path may have as many steps as the text has bytes.
    fn extend(
        &self,
        wanted: &[u8],
        from: usize,
        begun: bool,
        path: &mut Vec<OperationId>,
        ways: &mut Vec<Vec<OperationId>>,
        steps: &mut usize,
    ) {
        // For each step of the path: where it began, and the choices that are left there.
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
                used.remove(&path.pop().expect("a step for each frame"));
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

/// A value as a text that can be appended to; `None` if absent.
fn text(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Absent => None,
        value => Some(value.as_bytes().map_or_else(|| value.to_string().into_bytes(), <[u8]>::to_vec)),
    }
}
