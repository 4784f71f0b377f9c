//! Isolation levels, anomalies, and the table of which level forbids which anomaly. Nothing here depends on a history.
//!
//! A level combines an isolation (constraints on data dependencies) with an order (additional precedence: none, process
//! order, or real time). [`FORBIDDEN`] lists for each anomaly the weakest isolations that forbid it; every stronger
//! isolation forbids it too. An anomaly that needs real-time or process edges is forbidden only by levels that
//! guarantee that order. By construction, a level that holds implies every weaker one.
//!
//! Sources:
//! - Adya, *Weak Consistency* (MIT, 1999), chapters 3 and 4: G0, G1a, G1b, G1c, G-SI, G2-item and the levels PL-1,
//!   PL-2, PL-2.99, PL-SI, PL-3.
//! - Bailis et al., *Highly Available Transactions* (VLDB 2014): lost update.
//! - Cerone, Bernardi and Gotsman, *A Framework for Transactional Consistency Models with Atomic Visibility* (CONCUR
//!   2015): the internal consistency axiom.
//! - Cerone and Gotsman, *Analysing Snapshot Isolation* (PODC 2016): nonadjacent anti-dependencies.
//! - Daudjee and Salem, *Lazy Database Replication with Snapshot Isolation* (VLDB 2006): the strong-session and strong
//!   variants.
//! - Kingsbury and Alvaro, *Elle* (VLDB 2020): anomalies that only lists reveal.

/// A level's guarantee about data dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    /// PL-1: the writes of two transactions are not interleaved.
    ReadUncommitted,
    /// PL-2: no aborted reads, intermediate reads or circular information flow.
    ReadCommitted,
    /// PL-SI: each transaction reads from one snapshot, and of two concurrent writers the first to commit wins.
    SnapshotIsolation,
    /// PL-2.99: serializable except for predicate reads.
    RepeatableRead,
    /// PL-3: some serial order of the transactions explains every result.
    Serializable,
}

impl Isolation {
    /// All values, weakest first.
    pub const ALL: [Isolation; 5] = [
        Isolation::ReadUncommitted,
        Isolation::ReadCommitted,
        Isolation::SnapshotIsolation,
        Isolation::RepeatableRead,
        Isolation::Serializable,
    ];

    /// Returns whether every history that satisfies `self` also satisfies `weaker`.
    pub fn implies(self, weaker: Isolation) -> bool {
        use Isolation::{ReadCommitted, ReadUncommitted, RepeatableRead, Serializable, SnapshotIsolation};
        match self {
            ReadUncommitted => weaker == ReadUncommitted,
            ReadCommitted => matches!(weaker, ReadUncommitted | ReadCommitted),
            SnapshotIsolation => matches!(weaker, ReadUncommitted | ReadCommitted | SnapshotIsolation),
            RepeatableRead => matches!(weaker, ReadUncommitted | ReadCommitted | RepeatableRead),
            Serializable => true,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "read-uncommitted",
            Isolation::ReadCommitted => "read-committed",
            Isolation::SnapshotIsolation => "snapshot-isolation",
            Isolation::RepeatableRead => "repeatable-read",
            Isolation::Serializable => "serializable",
        }
    }
}

/// The precedence that a level enforces in addition to data dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Order {
    /// Data dependencies only.
    Data,
    /// Process order: each client's transactions, in the order it ran them.
    Process,
    /// Real-time order (a transaction precedes those that began after it completed), plus process order.
    Realtime,
}

impl Order {
    /// All values, weakest first.
    pub const ALL: [Order; 3] = [Order::Data, Order::Process, Order::Realtime];

    fn prefix(self) -> &'static str {
        match self {
            Order::Data => "",
            Order::Process => "strong-session-",
            Order::Realtime => "strict-",
        }
    }
}

/// A consistency level for transactional histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level {
    /// The additional precedence that the level enforces.
    pub order: Order,
    /// The guarantee about data dependencies.
    pub isolation: Isolation,
}

impl Level {
    /// Strict serializability: the default.
    pub const STRICT_SERIALIZABLE: Level = Level { order: Order::Realtime, isolation: Isolation::Serializable };

    /// Returns every level, strongest first.
    pub fn all() -> impl Iterator<Item = Level> {
        let orders = Order::ALL.into_iter().rev();
        orders.flat_map(|order| Isolation::ALL.into_iter().rev().map(move |isolation| Level { order, isolation }))
    }

    /// Returns the name used on the command line and in output.
    pub fn name(self) -> String {
        format!("{}{}", self.order.prefix(), self.isolation.name())
    }

    /// Parses a level name. The prefix `strong-` is a synonym for `strict-`.
    pub fn from_name(name: &str) -> Option<Self> {
        let strict = match name.strip_prefix("strong-") {
            Some(rest) if !rest.starts_with("session-") => format!("strict-{rest}"),
            _ => name.to_string(),
        };
        Level::all().find(|level| level.name() == strict)
    }

    /// Returns whether every history that satisfies `self` also satisfies `weaker`.
    pub fn implies(self, weaker: Level) -> bool {
        self.order >= weaker.order && self.isolation.implies(weaker.isolation)
    }

    /// Returns whether this level forbids the anomaly.
    pub fn forbids(self, anomaly: Anomaly) -> bool {
        let row =
            FORBIDDEN.iter().find(|row| row.shape == anomaly.shape).expect("every anomaly kind has a row in FORBIDDEN");
        self.order >= anomaly.order && row.by.iter().any(|weakest| self.isolation.implies(*weakest))
    }
}

/// The kind of an anomaly, independent of the order it needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Shape {
    NeverWritten,
    DuplicateElements,
    CyclicVersions,
    G0,
    G1a,
    G1b,
    DirtyUpdate,
    IncompatibleOrder,
    FutureRead,
    G1c,
    Internal,
    LostUpdate,
    GSingle,
    GNonadjacent,
    G2Item,
}

/// An anomaly: its kind, and the order under which it occurs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Anomaly {
    /// The order that the anomaly's edges need.
    pub order: Order,
    /// The kind of anomaly.
    pub shape: Shape,
}

impl Anomaly {
    /// Returns the anomaly of this kind that involves data dependencies only.
    pub const fn data(shape: Shape) -> Self {
        Anomaly { order: Order::Data, shape }
    }

    /// The standard name of the anomaly.
    pub fn name(self) -> String {
        let suffix = match self.order {
            Order::Data => "",
            Order::Process => "-process",
            Order::Realtime => "-realtime",
        };
        let row =
            FORBIDDEN.iter().find(|row| row.shape == self.shape).expect("every anomaly kind has a row in FORBIDDEN");
        format!("{}{suffix}", row.name)
    }

    /// A short description of the anomaly.
    pub fn meaning(self) -> &'static str {
        FORBIDDEN.iter().find(|row| row.shape == self.shape).expect("every anomaly kind has a row in FORBIDDEN").meaning
    }
}

/// One row of [`FORBIDDEN`].
#[derive(Debug)]
pub struct Row {
    /// The kind of anomaly.
    pub shape: Shape,
    /// The standard name of the anomaly.
    pub name: &'static str,
    /// The weakest isolations that forbid the anomaly.
    pub by: &'static [Isolation],
    /// A short description of the anomaly.
    pub meaning: &'static str,
    /// The reference in the literature.
    pub source: &'static str,
}

/// The isolations that forbid each kind of anomaly.
pub const FORBIDDEN: [Row; 15] = {
    use Isolation::{ReadCommitted, ReadUncommitted, RepeatableRead, SnapshotIsolation};
    const fn row(
        shape: Shape,
        name: &'static str,
        by: &'static [Isolation],
        meaning: &'static str,
        source: &'static str,
    ) -> Row {
        Row { shape, name, by, meaning, source }
    }
    [
        row(
            Shape::NeverWritten,
            "never-written",
            &[ReadUncommitted],
            "a read returns a value that was never written",
            "all levels: every version is created by a transaction (Adya 1999, 3.1)",
        ),
        row(
            Shape::DuplicateElements,
            "duplicate-elements",
            &[ReadUncommitted],
            "a read contains an element twice that was appended once",
            "Elle 2020, 6.1: impossible in any Adya history",
        ),
        row(
            Shape::CyclicVersions,
            "cyclic-versions",
            &[ReadUncommitted],
            "the version order of a key has a cycle",
            "Elle 2020, 6.1; versions are totally ordered (Adya 1999, 3.1)",
        ),
        row(
            Shape::G0,
            "G0",
            &[ReadUncommitted],
            "a cycle of write-write dependencies (dirty write)",
            "Adya 1999, PL-1",
        ),
        row(Shape::G1a, "G1a", &[ReadCommitted], "a read of an aborted transaction's write", "Adya 1999, PL-2"),
        row(Shape::G1b, "G1b", &[ReadCommitted], "a read of a transaction's intermediate write", "Adya 1999, PL-2"),
        row(
            Shape::DirtyUpdate,
            "dirty-update",
            &[ReadCommitted],
            "a committed write on top of an aborted one",
            "Elle 2020, 6.1: implies G1a",
        ),
        row(
            Shape::IncompatibleOrder,
            "incompatible-order",
            &[ReadCommitted],
            "two reads disagree on the order of appends",
            "Elle 2020, 6.1: implies G1a",
        ),
        row(
            Shape::FutureRead,
            "future-read",
            &[ReadCommitted],
            "a transaction reads its own later write",
            "Elle: implies G1c",
        ),
        row(
            Shape::G1c,
            "G1c",
            &[ReadCommitted],
            "a cycle of write-write and write-read dependencies (circular information flow)",
            "Adya 1999, PL-2",
        ),
        row(
            Shape::Internal,
            "internal",
            &[SnapshotIsolation],
            "a transaction contradicts its own earlier reads or writes",
            "Cerone et al. 2015, axiom INT",
        ),
        row(
            Shape::LostUpdate,
            "lost-update",
            &[SnapshotIsolation, RepeatableRead],
            "two transactions read the same version of a key and both write the key",
            "Bailis et al. 2014, 5.1.1; Cerone et al. 2015, NOCONFLICT",
        ),
        row(
            Shape::GSingle,
            "G-single",
            &[SnapshotIsolation, RepeatableRead],
            "a cycle with one anti-dependency (read skew)",
            "Adya 1999, PL-2+ and G-SIb; also PL-2.99, because it is an item anti-dependency",
        ),
        row(
            Shape::GNonadjacent,
            "G-nonadjacent",
            &[SnapshotIsolation, RepeatableRead],
            "a cycle in which no two anti-dependencies are adjacent (long fork)",
            "Cerone and Gotsman 2016, theorem 9; also PL-2.99, because they are item anti-dependencies",
        ),
        row(
            Shape::G2Item,
            "G2-item",
            &[RepeatableRead],
            "a cycle with anti-dependencies (write skew)",
            "Adya 1999, PL-2.99",
        ),
    ]
};
