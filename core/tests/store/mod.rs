//! Runs the conformance suite on in-memory stores, and checks that it detects deliberately broken ones.

mod conformance;
mod facts;
mod updates;

use crate::scaled::scaled;
use conformance::{StoreUnderTest, action_sequences, check_actions, scan_with_concurrent_writes};
use proptest::prelude::*;
use proptest::test_runner::{TestError, TestRunner};
use quorate_core::io::storage_op::{Step, StoreOp, StoreOutcome};
use quorate_core::storage::store::MapTree;
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::RowKind;
use std::assert_matches;
use std::collections::VecDeque;

/// A store without persistence, whose operations complete immediately.
#[derive(Default)]
struct ImmediateStore(MapTree);

impl StoreUnderTest for ImmediateStore {
    fn submit(&mut self, _: u64, op: StoreOp) -> Option<StoreOutcome> {
        Some(self.0.execute(op))
    }
    fn complete_pending(&mut self) -> Vec<(u64, StoreOutcome)> {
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
    ScanSkipsLastKeyOfPage,
    ScanReadsStaleSnapshot,
    DeleteRangeIgnoresResumeKey,
    ApplyIsHalfReplayed,
    DeleteIsIgnored,
    DeletedKeysAreCounted,
}

/// A store whose writes wait in a queue that stands for the log. A crash keeps a random prefix of them.
struct QueuedStore {
    bug: Bug,
    tree: MapTree,
    stale_tree: MapTree,
    waiting: VecDeque<(u64, StoreOp)>,
}

impl QueuedStore {
    fn with(bug: Bug) -> Self {
        Self { bug, tree: MapTree::default(), stale_tree: MapTree::default(), waiting: VecDeque::new() }
    }

    fn execute(&mut self, mut op: StoreOp) -> StoreOutcome {
        if let StoreOp::Apply { steps } = &mut op {
            let (bug, first) = (self.bug, &mut steps.first);
            match first {
                Step::DeleteRange { after, .. } if bug == Bug::DeleteRangeIgnoresResumeKey => *after = None,
                Step::Delete { row } if bug == Bug::DeleteIsIgnored => {
                    *first = Step::Delete { row: row.range.row(b"elsewhere"[..].into()) };
                }
                _ => {}
            }
        }
        self.tree.execute(op)
    }
}

impl StoreUnderTest for QueuedStore {
    fn submit(&mut self, number: u64, op: StoreOp) -> Option<StoreOutcome> {
        if matches!(op, StoreOp::Apply { .. }) {
            self.waiting.push_back((number, op));
            return None;
        }
        let is_scan = matches!(op, StoreOp::Scan { .. });
        let tree =
            if self.bug == Bug::ScanReadsStaleSnapshot && is_scan { &mut self.stale_tree } else { &mut self.tree };
        let mut outcome = tree.execute(op);
        if let StoreOutcome::Scanned { rows, resume: Some(_), .. } = &mut outcome
            && self.bug == Bug::ScanSkipsLastKeyOfPage
        {
            rows.pop();
        }
        Some(outcome)
    }

    fn complete_pending(&mut self) -> Vec<(u64, StoreOutcome)> {
        self.stale_tree = self.tree.clone();
        let waiting = std::mem::take(&mut self.waiting);
        waiting.into_iter().map(|(number, op)| (number, self.execute(op))).collect()
    }

    fn crash(&mut self, seed: u64) -> bool {
        let kept = seed % (self.waiting.len() as u64 + 1);
        for (at, (_, op)) in std::mem::take(&mut self.waiting).into_iter().enumerate().take(kept as usize) {
            let op = match op {
                StoreOp::Apply { steps } if self.bug == Bug::ApplyIsHalfReplayed && at + 1 == kept as usize => {
                    StoreOp::Apply { steps: NonEmpty::one(steps.first) }
                }
                op => op,
            };
            self.execute(op);
        }
        self.stale_tree = self.tree.clone();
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
    #![proptest_config(ProptestConfig::with_cases(scaled(32, 512)))]

    #[test]
    fn in_memory_store_matches_model(actions in action_sequences()) {
        check_actions(ImmediateStore::default(), actions);
    }

    #[test]
    fn queued_store_matches_model(actions in action_sequences()) {
        check_actions(QueuedStore::with(Bug::None), actions);
    }
}

#[test]
fn conformance_suite_detects_injected_bugs() {
    for bug in [
        Bug::ScanSkipsLastKeyOfPage,
        Bug::ScanReadsStaleSnapshot,
        Bug::DeleteRangeIgnoresResumeKey,
        Bug::ApplyIsHalfReplayed,
        Bug::DeleteIsIgnored,
        Bug::DeletedKeysAreCounted,
    ] {
        let config =
            ProptestConfig { cases: 512, max_shrink_iters: 0, failure_persistence: None, ..Default::default() };
        let mut runner = TestRunner::new(config);
        let found = runner.run(&action_sequences(), |actions| {
            check_actions(QueuedStore::with(bug), actions);
            Ok(())
        });
        assert_matches!(found, Err(TestError::Fail(..)), "{bug:?} was not detected");
    }
}

#[test]
#[ignore = "slow"]
fn large_partition_scan_is_correct_under_concurrent_writes() {
    scan_with_concurrent_writes(ImmediateStore::default(), 100_000);
    scan_with_concurrent_writes(QueuedStore::with(Bug::None), 100_000);
}

#[test]
fn large_partition_scan_detects_skipped_keys_and_stale_snapshots() {
    for bug in [Bug::ScanSkipsLastKeyOfPage, Bug::ScanReadsStaleSnapshot] {
        let result = std::panic::catch_unwind(|| scan_with_concurrent_writes(QueuedStore::with(bug), 20_000));
        assert!(result.is_err(), "{bug:?} was not detected");
    }
}
