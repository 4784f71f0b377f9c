//! Counts what each check really examined, so that a check with nothing to work on cannot pass.
//!
//! An algorithm that finds no violation says nothing about how much it saw: every history of timeouts is linearizable.
//! So each model and option also records a [`Usage`] for every item of its input. A check whose count stays at zero, or
//! that had to skip an item, leaves a *gap*, and a gap turns a pass into an unknown verdict. A violation stands.

mod models;

use crate::format::print::pluralize;
use crate::history::History;
use crate::options::Options;
use crate::report::{KeyReport, Verdict};
pub(crate) use models::{WeakReads, is_observation};

/// Defines `Check`. Each row has the variant, its name in JSON, what it counts, and its gap if it counts nothing.
macro_rules! checks {
    ($($variant:ident $name:literal $unit:literal $gap:literal,)*) => {
        /// A check that a model or an option asks for.
        ///
        /// Models of the same type of object share one, because inference tells them apart by results that a key may
        /// lack: a fenced lock that was never acquired looks like a mutex.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Check {
            $($variant,)*
        }

        impl Check {
            const ALL: &[Self] = &[$(Self::$variant,)*];

            fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            fn unit(self) -> &'static str {
                match self { $(Self::$variant => $unit,)* }
            }

            fn gap(self) -> &'static str {
                match self { $(Self::$variant => $gap,)* }
            }
        }
    };
}

checks! {
    Registers "registers" "register operation" "no operation on a register succeeded",
    SetsAndCounters "sets_and_counters" "set or counter operation" "no operation on a set or counter succeeded",
    Queues "queues" "queue operation" "no element was enqueued or dequeued",
    Locks "locks" "lock operation" "no operation on a lock succeeded",
    Transactions "transactions" "transaction" "no transaction that reads or writes succeeded",
    Ids "ids" "id" "no id was generated",
    Logs "logs" "log operation" "no message was sent or polled",
    Tokens "fencing_tokens" "fencing token" "no acquire returned a fencing token",
    Versions "versions" "version" "--versions-grow checked nothing: no operation that succeeded has a version",
    Convergence "convergence" "final value" "convergence was not checked: there is no final read",
    Dump "dump" "dump item" "--dump checked nothing: it has no replica, or no value and no acknowledged write",
}

/// What a check did with one item of its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Usage {
    /// It examined the item.
    Checked,
    /// The item has nothing to examine, like an operation that timed out.
    Empty,
    /// It needs a value of the item, and could not read it for this reason.
    Skipped(&'static str),
}

/// The counts of one check.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    is_required: bool,
    checked: usize,
    skipped: usize,
    /// The line of the first item that was skipped, and the reason.
    first_skipped: Option<(u32, &'static str)>,
    /// Whether some operation revealed the state of an object.
    has_answer: bool,
    /// Whether some operation was meant to, but failed or timed out.
    has_unanswered_read: bool,
}

/// The counts of all checks of one history.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    counts: [Count; Check::ALL.len()],
    /// The gaps that no count expresses.
    other_gaps: Vec<String>,
}

impl Tally {
    /// Creates the tally of a check with these options, before any operation is recorded.
    pub(crate) fn new(options: &Options) -> Self {
        // Every field is named, so that a new option must say whether it asks for a check.
        let Options {
            model,
            versions_grow,
            init: _,
            failed_cas: _,
            certificates: _,
            strict: _,
            allow_unchecked: _,
            budget: _,
            stop: _,
            parallel: _,
        } = options;

        let mut tally = Tally::default();
        model.checks().iter().for_each(|check| tally.require(*check));
        if *versions_grow {
            tally.require(Check::Versions);
        }
        tally
    }

    /// Counts what the linearizability check of these keys examined.
    pub(crate) fn of_keys(history: &History, keys: &[KeyReport], options: &Options) -> Self {
        let mut tally = Tally::new(options);
        for operation in history.operations() {
            tally.record_operation(
                operation,
                keys[operation.key.0 as usize].model,
                options.failed_cas,
                WeakReads::LeftOut,
            );
        }
        tally
    }

    /// Makes it a gap if the check counts nothing.
    pub(crate) fn require(&mut self, check: Check) {
        self.count_mut(check).is_required = true;
    }

    /// Counts an item that is on `line` of the input.
    #[inline]
    pub(crate) fn record(&mut self, check: Check, usage: Usage, line: u32) {
        let count = self.count_mut(check);
        count.is_required = true;
        match usage {
            Usage::Checked => count.checked += 1,
            Usage::Empty => {}
            Usage::Skipped(reason) => {
                count.skipped += 1;
                count.first_skipped.get_or_insert((line, reason));
            }
        }
    }

    /// Counts items that a check has examined all at once.
    pub(crate) fn record_checked(&mut self, check: Check, items: usize) {
        self.require(check);
        self.count_mut(check).checked += items;
    }

    /// Records that something that was asked for could not be checked at all.
    pub(crate) fn add_gap(&mut self, gap: String) {
        self.other_gaps.push(gap);
    }

    /// Returns whether no check examined anything.
    pub(crate) fn is_empty(&self) -> bool {
        self.counts.iter().all(|count| count.checked == 0)
    }

    /// Returns one sentence for each thing that should have been checked, but was not.
    pub(crate) fn gaps(&self) -> Vec<String> {
        let of_counts = self.required().filter_map(|(check, count)| count.gap(check));
        let mut gaps: Vec<String> = of_counts.chain(self.other_gaps.iter().cloned()).collect();
        if gaps.is_empty() && self.is_empty() {
            gaps.push("no operation that the check covers succeeded".to_string());
        }
        gaps
    }

    /// Returns whether a history without a violation passes.
    pub(crate) fn allows_pass(&self, options: &Options) -> bool {
        options.allow_unchecked || self.gaps().is_empty()
    }

    /// Returns the verdict to report, given that of the algorithms.
    pub(crate) fn conclude(&self, found: Verdict, options: &Options) -> Verdict {
        if self.allows_pass(options) { found } else { found.max(Verdict::Unknown) }
    }

    /// Returns the counts as a list in words, or `None` if no check was required.
    pub(crate) fn text(&self) -> Option<String> {
        let counts: Vec<String> =
            self.required().map(|(check, count)| pluralize(count.checked, check.unit())).collect();
        (!counts.is_empty()).then(|| counts.join(", "))
    }

    /// Returns the counts as a JSON object.
    pub(crate) fn json(&self) -> String {
        let fields = self.required().map(|(check, count)| format!("\"{}\":{}", check.name(), count.checked));
        format!("{{{}}}", fields.collect::<Vec<String>>().join(","))
    }

    fn required(&self) -> impl Iterator<Item = (Check, &Count)> {
        Check::ALL.iter().copied().zip(&self.counts).filter(|(_, count)| count.is_required)
    }

    fn count_mut(&mut self, check: Check) -> &mut Count {
        &mut self.counts[check as usize]
    }
}

impl Count {
    fn gap(&self, check: Check) -> Option<String> {
        if let Some((line, reason)) = self.first_skipped {
            let place = if line == 0 { String::new() } else { format!(" (first on line {line})") };
            Some(format!("{} could not be checked: {reason}{place}", pluralize(self.skipped, check.unit())))
        } else if self.checked == 0 {
            Some(check.gap().to_string())
        } else if self.has_unanswered_read && !self.has_answer {
            Some(format!("no read returned a result, so {} went unobserved", pluralize(self.checked, check.unit())))
        } else {
            None
        }
    }
}
