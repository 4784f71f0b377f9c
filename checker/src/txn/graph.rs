//! The dependency graph: transactions, plus auxiliary nodes that keep the number of edges linear.
//!
//! Linking every source to every target takes a quadratic number of edges. Routing them through an *auxiliary* node
//! takes a linear number. An edge into an auxiliary node carries the label; edges out of it carry `Label::Pass` and
//! have length zero. A path between two transactions through auxiliary nodes only therefore counts as one edge, with
//! the label of its first edge.
//!
//! Real-time order and process order are chains of auxiliary nodes, one per completion. This gives the same
//! reachability as the frontier construction (link each transaction to those that began after it completed, until
//! another comes between), with three edges per transaction at any concurrency.

use crate::history::NEVER;

use super::budget::{BudgetExhausted, Meter};
use super::transactions::Transactions;

/// The kind of an edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Label {
    /// Write-write: the target overwrote the source's write.
    Ww,
    /// Write-read: the target read the source's write.
    Wr,
    /// Read-write (anti-dependency): the target overwrote a version that the source read.
    Rw,
    /// The same client ran the source before the target.
    Process,
    /// The source completed before the target began.
    Realtime,
    /// A zero-length edge out of an auxiliary node.
    Pass,
}

/// A labeled, directed edge.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Edge {
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) label: Label,
}

/// The edge list from which a `Graph` is built.
#[derive(Debug, Default)]
pub(crate) struct Edges {
    pub(crate) list: Vec<Edge>,
    /// The number of nodes. Transactions are numbered first, then auxiliary nodes.
    pub(crate) nodes: u32,
}

/// Up to this many source-target pairs per node, direct edges are no more expensive than auxiliary nodes.
const PAIRS_PER_NODE: usize = 4;

impl Edges {
    pub(crate) fn new(transactions: usize) -> Self {
        Edges { list: Vec::new(), nodes: transactions as u32 }
    }

    fn add_auxiliary_node(&mut self) -> u32 {
        self.nodes += 1;
        self.nodes - 1
    }

    /// Adds an edge, unless it is a self-loop.
    pub(crate) fn link(&mut self, from: u32, to: u32, label: Label, meter: &mut Meter) -> Result<(), BudgetExhausted> {
        if from == to {
            return Ok(());
        }
        meter.step()?;
        if self.list.len() == self.list.capacity() {
            meter.reserve::<Edge>(self.list.len().max(1024))?;
            self.list.reserve_exact(self.list.len().max(1024));
        }
        self.list.push(Edge { from, to, label });
        Ok(())
    }

    /// Links every source to every target except itself. The targets must be distinct.
    pub(crate) fn link_all(
        &mut self,
        sources: &[u32],
        targets: &[u32],
        label: Label,
        meter: &mut Meter,
    ) -> Result<(), BudgetExhausted> {
        if sources.len().saturating_mul(targets.len()) <= PAIRS_PER_NODE * (sources.len() + targets.len()) {
            for from in sources {
                for to in targets {
                    self.link(*from, *to, label, meter)?;
                }
            }
            return Ok(());
        }
        // A source that is also a target must not reach itself. Line up the targets and run a chain of auxiliary nodes
        // along them in each direction. Such a source enters both chains next to its own position.
        let mut positions: Vec<(u32, usize)> =
            targets.iter().enumerate().map(|(position, target)| (*target, position)).collect();
        positions.sort_unstable();
        let (forward_chain, backward_chain) = (self.nodes, self.nodes + targets.len() as u32);
        self.nodes += 2 * targets.len() as u32;
        for (position, target) in targets.iter().enumerate() {
            let (up, down) = (forward_chain + position as u32, backward_chain + position as u32);
            self.link(up, *target, Label::Pass, meter)?;
            self.link(down, *target, Label::Pass, meter)?;
            if position > 0 {
                self.link(up - 1, up, Label::Pass, meter)?;
                self.link(down, down - 1, Label::Pass, meter)?;
            }
        }
        for source in sources {
            let at = positions.binary_search_by_key(source, |(target, _)| *target).ok().map(|at| positions[at].1);
            let (after, before) = match at {
                Some(position) => (position + 1, position.checked_sub(1)),
                None => (0, None),
            };
            if after < targets.len() {
                self.link(*source, forward_chain + after as u32, label, meter)?;
            }
            if let Some(before) = before {
                self.link(*source, backward_chain + before as u32, label, meter)?;
            }
        }
        Ok(())
    }

    /// Adds process-order edges. A transaction with an unknown outcome never completes, so it precedes nothing.
    pub(crate) fn link_processes(
        &mut self,
        parsed: &Transactions<'_>,
        meter: &mut Meter,
    ) -> Result<(), BudgetExhausted> {
        let count = parsed.txns.len();
        meter.reserve::<u32>(count)?;
        let mut order: Vec<u32> = (0..count as u32).filter(|txn| !parsed.txn(*txn).is_failed()).collect();
        order.sort_unstable_by_key(|txn| (parsed.txn(*txn).client, parsed.txn(*txn).invoke, *txn));
        let mut chain: Option<u32> = None;
        for (at, txn) in order.iter().enumerate() {
            let is_same_client = at > 0 && parsed.txn(order[at - 1]).client == parsed.txn(*txn).client;
            chain = chain.filter(|_| is_same_client);
            if let Some(chain) = chain {
                self.link(chain, *txn, Label::Pass, meter)?;
            }
            if parsed.txn(*txn).is_ok() {
                let end = self.add_auxiliary_node();
                self.link(*txn, end, Label::Process, meter)?;
                if let Some(chain) = chain {
                    self.link(chain, end, Label::Pass, meter)?;
                }
                chain = Some(end);
            }
        }
        meter.release::<u32>(count);
        Ok(())
    }

    /// Adds real-time edges: each transaction precedes those that began after it completed.
    pub(crate) fn link_realtime(
        &mut self,
        parsed: &Transactions<'_>,
        meter: &mut Meter,
    ) -> Result<(), BudgetExhausted> {
        let count = parsed.txns.len();
        meter.reserve::<(i64, u32)>(2 * count)?;
        let all = || (0..count as u32).filter(|txn| !parsed.txn(*txn).is_failed());
        let mut ends: Vec<(i64, u32)> =
            all().map(|txn| (parsed.txn(txn).end, txn)).filter(|(end, _)| *end < NEVER).collect();
        let mut begins: Vec<(i64, u32)> = all().map(|txn| (parsed.txn(txn).invoke, txn)).collect();
        ends.sort_unstable();
        begins.sort_unstable();
        let first = self.nodes;
        self.nodes += ends.len() as u32;
        let mut ended = 0;
        for (begin, txn) in begins {
            // Intervals are closed: a transaction that completes at the instant another begins may overlap it.
            while ended < ends.len() && ends[ended].0 < begin {
                let auxiliary = first + ended as u32;
                self.link(ends[ended].1, auxiliary, Label::Realtime, meter)?;
                if ended > 0 {
                    self.link(auxiliary - 1, auxiliary, Label::Pass, meter)?;
                }
                ended += 1;
            }
            if ended > 0 {
                self.link(first + ended as u32 - 1, txn, Label::Pass, meter)?;
            }
        }
        meter.release::<(i64, u32)>(2 * count);
        Ok(())
    }
}

/// The graph as adjacency lists, in compressed sparse row form.
#[derive(Debug)]
pub(crate) struct Graph {
    starts: Vec<u32>,
    targets: Vec<u32>,
    labels: Vec<Label>,
    /// The number of transactions. Nodes below this index are transactions.
    pub(crate) transactions: u32,
}

impl Graph {
    pub(crate) fn new(transactions: u32, edges: &Edges, meter: &mut Meter) -> Result<Self, BudgetExhausted> {
        let (nodes, count) = (edges.nodes as usize, edges.list.len());
        meter.reserve::<u32>(2 * (nodes + 1))?;
        meter.reserve::<(u32, Label)>(count)?;
        let mut starts = vec![0u32; nodes + 1];
        for edge in &edges.list {
            starts[edge.from as usize + 1] += 1;
        }
        for at in 0..nodes {
            starts[at + 1] += starts[at];
        }
        let mut next = starts.clone();
        let (mut targets, mut labels) = (vec![0; count], vec![Label::Pass; count]);
        for edge in &edges.list {
            let at = &mut next[edge.from as usize];
            (targets[*at as usize], labels[*at as usize]) = (edge.to, edge.label);
            *at += 1;
        }
        meter.release::<u32>(nodes + 1);
        Ok(Graph { starts, targets, labels, transactions })
    }

    pub(crate) fn nodes(&self) -> usize {
        self.starts.len() - 1
    }

    /// Returns the indices of a node's outgoing edges.
    #[inline]
    pub(crate) fn outgoing(&self, node: u32) -> std::ops::Range<u32> {
        self.starts[node as usize]..self.starts[node as usize + 1]
    }

    #[inline]
    pub(crate) fn edge(&self, number: u32) -> (u32, Label) {
        (self.targets[number as usize], self.labels[number as usize])
    }

    pub(crate) fn is_transaction(&self, node: u32) -> bool {
        node < self.transactions
    }
}
