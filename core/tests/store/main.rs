//! Runs the conformance suite on in-memory stores, and checks that it detects deliberately broken ones.

mod conformance;
mod updates;

use conformance::{Subject, scan_while_writes_go_on, story, tell};
use proptest::prelude::*;
use proptest::test_runner::{TestError, TestRunner};
use quorate_core::io::storage_op::{Step, StoreOp, StoreOutcome};
use quorate_core::storage::store::MapTree;
use quorate_core::types::non_empty::Several;
use quorate_core::types::row::RowKind;
use std::collections::VecDeque;

/// A store without persistence, whose operations complete immediately.
#[derive(Default)]
struct Instant(MapTree);

impl Subject for Instant {
    fn submit(&mut self, _: u64, op: StoreOp) -> Option<StoreOutcome> {
        Some(self.0.carry_out(op))
    }
    fn settle(&mut self) -> Vec<(u64, StoreOutcome)> {
        Vec::new()
    }
    fn crash(&mut self, _: u64) -> bool {
        false
    }
    fn flush(&mut self) {}
    fn keys(&self) -> u64 {
        self.0.keys()
    }
}

/// A bug injected into a store.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    None,
    ScanSkipsTheLastKeyOfAPiece,
    ScanReadsAnOlderCut,
    DeleteRangeBeginsAnew,
    ApplyIsHalfReplayed,
    DeleteIsForgotten,
    DeletedKeysAreCounted,
}

/// A store whose writes wait in a queue that stands for the log. A crash keeps a random prefix of them.
struct Queued {
    bug: Bug,
    tree: MapTree,
    older: MapTree,
    waiting: VecDeque<(u64, StoreOp)>,
}

impl Queued {
    fn with(bug: Bug) -> Self {
        Self { bug, tree: MapTree::default(), older: MapTree::default(), waiting: VecDeque::new() }
    }

    fn carry_out(&mut self, mut op: StoreOp) -> StoreOutcome {
        if let StoreOp::Apply { steps } = &mut op {
            let (bug, first) = (self.bug, &mut steps.first);
            match first {
                Step::DeleteRange { after, .. } if bug == Bug::DeleteRangeBeginsAnew => *after = None,
                Step::Delete { row } if bug == Bug::DeleteIsForgotten => {
                    *first = Step::Delete { row: row.range.row(b"elsewhere"[..].into()) };
                }
                _ => {}
            }
        }
        self.tree.carry_out(op)
    }
}

impl Subject for Queued {
    fn submit(&mut self, number: u64, op: StoreOp) -> Option<StoreOutcome> {
        if matches!(op, StoreOp::Apply { .. }) {
            self.waiting.push_back((number, op));
            return None;
        }
        let is_scan = matches!(op, StoreOp::Scan { .. });
        let tree = if self.bug == Bug::ScanReadsAnOlderCut && is_scan { &mut self.older } else { &mut self.tree };
        let mut outcome = tree.carry_out(op);
        if let StoreOutcome::Scanned { rows, resume: Some(_), .. } = &mut outcome
            && self.bug == Bug::ScanSkipsTheLastKeyOfAPiece
        {
            rows.pop();
        }
        Some(outcome)
    }

    fn settle(&mut self) -> Vec<(u64, StoreOutcome)> {
        self.older = self.tree.clone();
        let waiting = std::mem::take(&mut self.waiting);
        waiting.into_iter().map(|(number, op)| (number, self.carry_out(op))).collect()
    }

    fn crash(&mut self, chance: u64) -> bool {
        let kept = chance % (self.waiting.len() as u64 + 1);
        for (at, (_, op)) in std::mem::take(&mut self.waiting).into_iter().enumerate().take(kept as usize) {
            let op = match op {
                StoreOp::Apply { steps } if self.bug == Bug::ApplyIsHalfReplayed && at + 1 == kept as usize => {
                    StoreOp::Apply { steps: Several::one(steps.first) }
                }
                op => op,
            };
            self.carry_out(op);
        }
        self.older = self.tree.clone();
        true
    }

    fn flush(&mut self) {}

    fn keys(&self) -> u64 {
        match self.bug {
            Bug::DeletedKeysAreCounted => self.tree.count(RowKind::Data) as u64,
            _ => self.tree.keys(),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn a_store_in_memory_is_the_model(turns in story()) {
        tell(Instant::default(), turns);
    }

    #[test]
    fn a_store_behind_a_queue_is_the_model(turns in story()) {
        tell(Queued::with(Bug::None), turns);
    }
}

#[test]
fn the_story_finds_what_is_wrong_with_a_store() {
    for bug in [
        Bug::ScanSkipsTheLastKeyOfAPiece,
        Bug::ScanReadsAnOlderCut,
        Bug::DeleteRangeBeginsAnew,
        Bug::ApplyIsHalfReplayed,
        Bug::DeleteIsForgotten,
        Bug::DeletedKeysAreCounted,
    ] {
        let config =
            ProptestConfig { cases: 512, max_shrink_iters: 0, failure_persistence: None, ..Default::default() };
        let mut runner = TestRunner::new(config);
        let found = runner.run(&story(), |turns| {
            tell(Queued::with(bug), turns);
            Ok(())
        });
        assert!(matches!(found, Err(TestError::Fail(..))), "{bug:?} was not detected");
    }
}

#[test]
fn a_large_partition_is_scanned_while_writes_go_on() {
    scan_while_writes_go_on(Instant::default(), 100_000);
    scan_while_writes_go_on(Queued::with(Bug::None), 100_000);
}

#[test]
fn a_scan_that_skips_or_looks_back_is_seen_in_a_large_partition() {
    for bug in [Bug::ScanSkipsTheLastKeyOfAPiece, Bug::ScanReadsAnOlderCut] {
        let told = std::panic::catch_unwind(|| scan_while_writes_go_on(Queued::with(bug), 20_000));
        assert!(told.is_err(), "{bug:?} was not detected");
    }
}
