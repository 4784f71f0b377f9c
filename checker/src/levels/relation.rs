//! Session order, the reads-from relation, and the causal order that they generate.
//!
//! A node is a relevant operation: a write that took effect, or a read that observed one. Each node has a vector clock
//! over sessions, so a happens-before test is one comparison. An operation with an unknown outcome does not extend its
//! client's session: it gets a session of its own, which follows the client's earlier operations.

use super::LevelViolation;
use super::observed_writes::{Observations, RelationError};
use super::table::Object;
use super::topological::{Node, topological_sort};
use crate::explain::describe;
use crate::history::value::FastMap;
use crate::history::{History, KeyId, Kind, OperationId, Outcome};
use crate::model::read_groups::NONE;
use crate::model::rules::Rules;
use crate::options::Options;

/// The reads-from and happens-before relations of a history.
pub(crate) struct Relation<'a> {
    pub(crate) history: &'a History,
    /// The operation of each node, in an order that respects causality unless causality has a cycle.
    pub(crate) nodes: Vec<OperationId>,
    pub(crate) key: Vec<KeyId>,
    pub(crate) session: Vec<u32>,
    /// Each node's position in its session, starting at 1.
    pub(crate) index: Vec<u32>,
    /// Each node's predecessor in its client's program order.
    pub(crate) previous: Vec<Node>,
    /// The write that each node observed, or `None` if it observed none.
    pub(crate) observed_write: Vec<Option<Node>>,
    /// For reads that observe multiple writes, all of them, starting with the initial value or the last full overwrite.
    pub(crate) observed_writes: FastMap<Node, Vec<Node>>,
    /// For total-order levels: the write that must immediately precede each node. For a read, the last write it
    /// observed; for an observed append, the write it was appended to.
    pub(crate) preceding_write: Vec<Option<Node>>,
    /// Set if two reads have the same append after different predecessors, which no total order allows.
    pub(crate) append_conflict: Option<LevelViolation>,
    pub(crate) is_write: Vec<bool>,
    pub(crate) sessions: usize,
    /// Each key's writes, grouped by session and in session order.
    pub(crate) writes: FastMap<KeyId, Vec<(u32, Vec<Node>)>>,
    /// The number of failed swaps left out of the relation because they reveal only what the value was not.
    pub(crate) omitted_swaps: usize,
    clocks: Vec<u32>,
    /// The nodes of a causal cycle, if there is one.
    pub(crate) cycle: Option<Vec<Node>>,
}

impl<'a> Relation<'a> {
    pub(crate) fn new(history: &'a History, options: &Options) -> Result<Self, RelationError> {
        Self::build(history, options, false)
    }

    /// Builds the relation including unobserved writes with an unknown outcome, which a final dump may still contain.
    pub(crate) fn with_all_writes(history: &'a History, options: &Options) -> Result<Self, RelationError> {
        Self::build(history, options, true)
    }

    fn build(history: &'a History, options: &Options, all_writes: bool) -> Result<Self, RelationError> {
        let rules = Rules { includes_eventual_reads: true, ..options.rules() };
        let by_key = history.by_key();
        let mut observations = Observations::of(history.len());
        let mut unknown = None;
        for key in 0..by_key.keys() as u32 {
            let ids = by_key.of(KeyId(key));
            let related = match Object::of(history, ids, options.model) {
                Object::Register => observations.relate_register(history, ids, &rules),
                Object::Text => observations.relate_text(history, ids, &rules),
                Object::GrowOnlySet => observations.relate_set(history, ids, &rules),
                _ => Err(RelationError::Unknown("reads of this data type do not identify the writes they observed")),
            };
            match related {
                Ok(()) => {}
                // A thin-air violation on a later key takes precedence over an unknown result.
                Err(RelationError::Unknown(message)) => unknown = unknown.or(Some(message)),
                Err(thin_air) => return Err(thin_air),
            }
        }
        if let Some(message) = unknown {
            return Err(RelationError::Unknown(message));
        }
        let Observations { last_write: writer_of, observed_writes: parts, mut is_relevant, omitted_swaps: leaves_out } =
            observations;
        if all_writes {
            for (operation, is_relevant) in history.operations().iter().zip(&mut is_relevant) {
                *is_relevant |=
                    operation.outcome == Outcome::Unknown && matches!(operation.kind, Kind::Write | Kind::Cas);
            }
        }
        let mut relation = Relation {
            history,
            nodes: Vec::new(),
            key: Vec::new(),
            session: Vec::new(),
            index: Vec::new(),
            previous: Vec::new(),
            observed_write: Vec::new(),
            observed_writes: FastMap::default(),
            preceding_write: Vec::new(),
            append_conflict: None,
            is_write: Vec::new(),
            sessions: history.clients().len(),
            writes: FastMap::default(),
            omitted_swaps: leaves_out,
            clocks: Vec::new(),
            cycle: None,
        };
        relation.assign_sessions(&is_relevant)?;
        if relation.nodes.len().saturating_mul(relation.sessions) > options.budget.bytes / 4 {
            return Err(RelationError::Unknown("the vector clocks exceed the memory budget"));
        }
        let mut node_of = vec![NONE; history.len()];
        for (node, id) in relation.nodes.iter().enumerate() {
            node_of[*id as usize] = node as Node;
        }
        let node = |id: OperationId| if id == NONE { NONE } else { node_of[id as usize] };
        relation.observed_write = relation.nodes.iter().map(|id| writer_of[*id as usize].map(node)).collect();
        for (id, parts) in parts.into_iter().filter(|(id, _)| is_relevant[*id as usize]) {
            relation.observed_writes.insert(node(id), parts.into_iter().map(node).collect());
        }
        relation.order_appends();
        relation.index_writes();
        relation.compute_vector_clocks();
        Ok(relation)
    }

    /// Creates a node for each relevant operation and assigns it to a session.
    fn assign_sessions(&mut self, is_relevant: &[bool]) -> Result<(), RelationError> {
        let mut ids: Vec<OperationId> = (0..self.history.len() as u32).filter(|id| is_relevant[*id as usize]).collect();
        ids.sort_by_key(|id| {
            let operation = self.history.operation(*id);
            (operation.invoke, operation.outcome != Outcome::Unknown, operation.end())
        });
        let clients = self.history.clients().len();
        let mut last: Vec<(Node, u32, i64)> = vec![(NONE, 0, i64::MIN); clients];
        for id in ids {
            let operation = self.history.operation(id);
            let (before, count, ended) = last[operation.client.0 as usize];
            if operation.invoke < ended {
                return Err(RelationError::Unknown("a client had two concurrent operations"));
            }
            let node = self.nodes.len() as Node;
            self.nodes.push(id);
            self.key.push(operation.key);
            self.previous.push(before);
            self.is_write.push(operation.kind != Kind::Read && operation.outcome != Outcome::Fail);
            if operation.outcome == Outcome::Unknown {
                self.session.push(self.sessions as u32);
                self.index.push(1);
                self.sessions += 1;
            } else {
                self.session.push(operation.client.0);
                self.index.push(count + 1);
                last[operation.client.0 as usize] = (node, count + 1, operation.ret);
            }
        }
        Ok(())
    }

    /// In a total order of a key, the writes in one read are contiguous, so each append immediately follows its
    /// predecessor in that read.
    fn order_appends(&mut self) {
        self.preceding_write = self.observed_write.clone();
        let mut readers: Vec<Node> =
            self.observed_writes.keys().copied().filter(|node| self.observed_write[*node as usize].is_some()).collect();
        readers.sort_unstable();
        let mut first: FastMap<Node, Node> = FastMap::default();
        for node in readers {
            for &[before, append] in self.observed_writes[&node].array_windows() {
                match self.preceding_write[append as usize].replace(before) {
                    Some(other) if other != before && self.append_conflict.is_none() => {
                        let message = format!(
                            "{}, and {}: one has {} after {}, the other after {}",
                            self.describe_node(node),
                            self.describe_node(first[&append]),
                            self.describe_node(append),
                            self.describe_node(before),
                            self.describe_node(other)
                        );
                        self.append_conflict = Some(self.violation(message, &[node, first[&append], append]));
                    }
                    _ => {
                        first.entry(append).or_insert(node);
                    }
                }
            }
        }
    }

    /// Returns the writes that a node read from. The initial value is `NONE`.
    pub(crate) fn reads(&self, node: Node) -> &[Node] {
        match self.observed_writes.get(&node) {
            Some(parts) => parts,
            None => self.observed_write[node as usize].as_slice(),
        }
    }

    /// Returns each session's latest write among those that a node read from. Session order implies the rest.
    pub(crate) fn latest_reads(&self, node: Node) -> Vec<Node> {
        let mut latest: FastMap<u32, Node> = FastMap::default();
        for read in self.reads(node).iter().copied().filter(|read| *read != NONE) {
            let last = latest.entry(self.session[read as usize]).or_insert(read);
            if self.index[*last as usize] < self.index[read as usize] {
                *last = read;
            }
        }
        let mut latest: Vec<Node> = latest.into_values().collect();
        latest.sort_unstable();
        latest
    }

    /// Returns the writes of `key` at or before position `until(session)` in each session.
    pub(crate) fn writes_until(&self, key: KeyId, until: impl Fn(u32) -> u32) -> impl Iterator<Item = Node> {
        let of_key = self.writes.get(&key).map_or_default(Vec::as_slice);
        of_key.iter().flat_map(move |(session, nodes)| {
            let until = until(*session);
            let end = nodes.partition_point(|node| self.index[*node as usize] <= until);
            nodes[..end].iter().copied()
        })
    }

    fn index_writes(&mut self) {
        for node in 0..self.nodes.len() {
            if self.is_write[node] {
                let of_key = self.writes.entry(self.key[node]).or_default();
                match of_key.iter_mut().find(|(session, _)| *session == self.session[node]) {
                    Some((_, nodes)) => nodes.push(node as Node),
                    None => of_key.push((self.session[node], vec![node as Node])),
                }
            }
        }
    }

    /// Computes the vector clocks in causal order, or records a cycle.
    fn compute_vector_clocks(&mut self) {
        let count = self.nodes.len();
        let reads: Vec<(Node, Node)> = (0..count as Node)
            .flat_map(|node| {
                let single = self.observed_write[node as usize].filter(|_| !self.observed_writes.contains_key(&node));
                let multiple = if single.is_none() { self.latest_reads(node) } else { Vec::new() };
                single.into_iter().chain(multiple).map(move |read| (read, node))
            })
            .filter(|(read, _)| *read != NONE)
            .collect();
        let sessions = (0..count as Node).map(|node| (self.previous[node as usize], node));
        let edges = sessions.filter(|(from, _)| *from != NONE).chain(reads.iter().copied());
        let order = match topological_sort(count, edges) {
            Ok(order) => order,
            Err(cycle) => {
                self.cycle = Some(cycle);
                return;
            }
        };
        let width = self.sessions;
        self.clocks = vec![0; count * width];
        for node in order {
            let own = reads.partition_point(|(_, reader)| *reader < node)
                ..reads.partition_point(|(_, reader)| *reader <= node);
            for from in reads[own].iter().map(|(read, _)| *read).chain([self.previous[node as usize]]) {
                if from != NONE {
                    for session in 0..width {
                        let source_entry = self.clocks[from as usize * width + session];
                        let own = &mut self.clocks[node as usize * width + session];
                        *own = source_entry.max(*own);
                    }
                }
            }
            self.clocks[node as usize * width + self.session[node as usize] as usize] = self.index[node as usize];
        }
    }

    /// Returns the node's vector clock entry for `session`, which includes the node itself.
    pub(crate) fn clock_entry(&self, node: Node, session: u32) -> u32 {
        self.clocks[node as usize * self.sessions + session as usize]
    }

    /// Returns whether `a` causally precedes `b`. The initial value precedes everything.
    pub(crate) fn happens_before(&self, a: Node, b: Node) -> bool {
        a != b && b != NONE && (a == NONE || self.clock_entry(b, self.session[a as usize]) >= self.index[a as usize])
    }

    /// Returns each session's last write of `key` at or before position `until(session)`.
    pub(crate) fn last_writes(&self, key: KeyId, until: impl Fn(u32) -> u32) -> impl Iterator<Item = Node> {
        let of_key = self.writes.get(&key).map_or_default(Vec::as_slice);
        of_key.iter().filter_map(move |(session, nodes)| {
            let until = until(*session);
            let at = nodes.partition_point(|node| self.index[*node as usize] <= until);
            at.checked_sub(1).map(|at| nodes[at])
        })
    }

    pub(crate) fn describe_node(&self, node: Node) -> String {
        if node == NONE { "the initial value".to_string() } else { describe(self.history, self.nodes[node as usize]) }
    }

    pub(crate) fn violation(&self, message: String, nodes: &[Node]) -> LevelViolation {
        let mut operations: Vec<OperationId> =
            nodes.iter().filter(|node| **node != NONE).map(|node| self.nodes[*node as usize]).collect();
        operations.dedup();
        LevelViolation { description: message, operations }
    }
}
