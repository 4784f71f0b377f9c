//! Exhaustive search, up to a depth, of the schedules of a few register or chain operations and of a few elections.

use quorate_core::types::id::NodeId;
use quorate_sim::exhaustive::{Explored, Limits, election, key};
use quorate_traces::Do;

/// Explores the scope and prints how far it got (visible with `--nocapture`).
fn explored(scope: &key::Scope, depth: u32) -> Explored {
    let found = key::explore(scope, Limits { depth, states: 60_000 });
    println!("{} operations, {} losses, {} crashes: {found:?}", scope.ops.len(), scope.losses, scope.crashes);
    found
}

fn scope(ops: &[(u32, Do)], losses: u8, crashes: u8) -> key::Scope {
    let ops = ops.iter().map(|&(via, what)| (NodeId(via), what)).collect();
    key::Scope { nodes: 3, chain: false, ops, losses, crashes }
}

#[test]
fn a_write_and_two_reads_in_every_order() {
    let found = explored(&scope(&[(1, Do::Put), (1, Do::Get), (2, Do::Get)], 0, 0), 10);
    assert_eq!(found.broken, None);
    assert!(found.depth >= 7, "{found:?}");
}

#[test]
fn one_write_with_a_crash_and_a_loss_to_its_end() {
    let found = explored(&scope(&[(1, Do::Put)], 1, 1), 40);
    assert_eq!(found.broken, None);
    assert!(found.complete || found.states >= 60_000, "{found:?}");
}

#[test]
fn two_writes_with_a_loss() {
    let found = explored(&scope(&[(1, Do::Put), (2, Do::Delete)], 1, 0), 9);
    assert_eq!(found.broken, None);
    assert!(found.depth >= 6, "{found:?}");
}

/// Explores operations on a chain whose head is removed. Each node learns of the removal at a different time.
fn chained(ops: &[(u32, Do)], depth: u32, states: usize) -> Explored {
    let scope = key::Scope { chain: true, ..scope(ops, 0, 0) };
    let found = key::explore(&scope, Limits { depth, states });
    println!("chain, {ops:?}: {found:?}");
    assert_eq!(found.broken, None);
    found
}

#[test]
fn a_chain_loses_its_head_while_two_write_and_one_compares() {
    let found = chained(&[(1, Do::Put), (2, Do::Swap), (3, Do::Put)], 40, 20_000);
    assert!(found.depth >= 6, "{found:?}");
}

#[test]
fn a_chain_loses_its_head_during_a_write_and_a_read() {
    let found = chained(&[(1, Do::Put), (2, Do::Get)], 40, 60_000);
    assert!(found.complete || found.depth >= 9, "{found:?}");
}

/// The same search, as deep as a few gigabytes of memory allow.
#[test]
#[ignore = "takes minutes"]
fn chains_to_a_greater_depth() {
    assert!(chained(&[(1, Do::Put), (2, Do::Swap), (3, Do::Put)], 11, 3_000_000).depth >= 9);
}

/// Explores elections with three voters, two terms and one crash, starting with or without a leader.
fn elections(is_led: bool, depth: u32) -> Explored {
    let scope = election::Scope { voters: 3, terms: 2, crashes: 1, trials: false, is_led };
    let found = election::explore(scope, Limits { depth, states: 20_000_000 });
    println!("{scope:?}: {found:?}");
    assert_eq!(found.broken, None);
    found
}

#[test]
fn three_voters_choose_a_leader_and_one_crashes() {
    assert_eq!(elections(false, 10).depth, 10);
}

#[test]
fn a_leader_is_followed_by_another_and_one_crashes() {
    assert_eq!(elections(true, 7).depth, 7);
}

/// The two searches above, as deep as a few gigabytes of memory allow.
#[test]
#[ignore = "takes minutes"]
fn elections_to_a_greater_depth() {
    assert_eq!(elections(false, 12).depth, 12);
    assert_eq!(elections(true, 10).depth, 10);
}

/// With pre-vote, an election takes more steps.
#[test]
fn candidates_that_ask_first() {
    let scope = election::Scope { voters: 3, terms: 2, crashes: 1, trials: true, is_led: false };
    let found = election::explore(scope, Limits { depth: 9, states: 1_000_000 });
    println!("{scope:?}: {found:?}");
    assert_eq!((found.broken, found.depth), (None, 9));
}
