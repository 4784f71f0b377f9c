//! Exhaustive search, up to a depth, of the schedules of a few register or chain operations and of a few elections.

use crate::scaled::scaled;
use quorate_core::types::id::NodeId;
use quorate_sim::exhaustive::{Explored, Limits, election, key};
use quorate_traces::OpKind;

/// Explores the scope and prints how far it got (visible with `--nocapture`).
fn explore_register(scope: &key::Scope, depth: u32) -> Explored {
    let result = key::explore(scope, Limits { depth, states: 60_000 });
    println!("{} operations, {} losses, {} crashes: {result:?}", scope.ops.len(), scope.losses, scope.crashes);
    result
}

fn scope(ops: &[(u32, OpKind)], losses: u8, crashes: u8) -> key::Scope {
    let ops = ops.iter().map(|&(via, what)| (NodeId(via), what)).collect();
    key::Scope { nodes: 3, chain: false, ops, losses, crashes }
}

#[test]
fn write_and_two_reads_are_safe_in_every_order() {
    let result = explore_register(&scope(&[(1, OpKind::Put), (1, OpKind::Get), (2, OpKind::Get)], 0, 0), scaled(4, 10));
    assert_eq!(result.broken, None);
    assert!(result.depth >= scaled(4, 7), "{result:?}");
}

#[test]
#[ignore = "slow"]
fn write_is_safe_with_crash_and_message_loss() {
    let result = explore_register(&scope(&[(1, OpKind::Put)], 1, 1), 40);
    assert_eq!(result.broken, None);
    assert!(result.complete || result.states >= 60_000, "{result:?}");
}

#[test]
#[ignore = "slow"]
fn two_writes_are_safe_with_message_loss() {
    let result = explore_register(&scope(&[(1, OpKind::Put), (2, OpKind::Delete)], 1, 0), 9);
    assert_eq!(result.broken, None);
    assert!(result.depth >= 6, "{result:?}");
}

/// Explores operations on a chain whose head is removed. Each node learns of the removal at a different time.
fn explore_chain(ops: &[(u32, OpKind)], depth: u32, states: usize) -> Explored {
    let scope = key::Scope { chain: true, ..scope(ops, 0, 0) };
    let result = key::explore(&scope, Limits { depth, states });
    println!("chain, {ops:?}: {result:?}");
    assert_eq!(result.broken, None);
    result
}

#[test]
#[ignore = "slow"]
fn chain_writes_and_cas_are_safe_during_head_removal() {
    let result = explore_chain(&[(1, OpKind::Put), (2, OpKind::Swap), (3, OpKind::Put)], 40, 20_000);
    assert!(result.depth >= 6, "{result:?}");
}

#[test]
#[ignore = "slow"]
fn chain_write_and_read_are_safe_during_head_removal() {
    let result = explore_chain(&[(1, OpKind::Put), (2, OpKind::Get)], 40, 60_000);
    assert!(result.complete || result.depth >= 9, "{result:?}");
}

/// Explores elections with three voters, two terms and one crash, starting with or without a leader.
fn explore_elections(has_leader: bool, depth: u32) -> Explored {
    let scope = election::Scope { voters: 3, terms: 2, crashes: 1, trials: false, is_led: has_leader };
    let result = election::explore(scope, Limits { depth, states: 20_000_000 });
    println!("{scope:?}: {result:?}");
    assert_eq!(result.broken, None);
    result
}

#[test]
fn first_election_is_safe_with_one_crash() {
    let depth = scaled(5, 10);
    assert_eq!(explore_elections(false, depth).depth, depth);
}

#[test]
#[ignore = "slow"]
fn leader_change_is_safe_with_one_crash() {
    assert_eq!(explore_elections(true, 7).depth, 7);
}

/// With pre-vote, an election takes more steps.
#[test]
#[ignore = "slow"]
fn election_with_pre_vote_is_safe() {
    let scope = election::Scope { voters: 3, terms: 2, crashes: 1, trials: true, is_led: false };
    let result = election::explore(scope, Limits { depth: 9, states: 1_000_000 });
    println!("{scope:?}: {result:?}");
    assert_eq!((result.broken, result.depth), (None, 9));
}

/// The searches above, as deep as a few gigabytes of memory allow.
mod by_hand {
    use super::*;

    #[test]
    #[ignore = "takes minutes"]
    fn chain_is_safe_at_greater_depth() {
        assert!(explore_chain(&[(1, OpKind::Put), (2, OpKind::Swap), (3, OpKind::Put)], 11, 3_000_000).depth >= 9);
    }

    #[test]
    #[ignore = "takes minutes"]
    fn elections_are_safe_at_greater_depth() {
        assert_eq!(explore_elections(false, 12).depth, 12);
        assert_eq!(explore_elections(true, 10).depth, 10);
    }
}
