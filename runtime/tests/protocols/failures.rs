//! Without a quorum, each protocol tells an indeterminate write from one that was not applied.

use super::nodes::{Cluster, Ports, Setup};
use super::request::{Op, Outcome, Protocol, Request, Response};
use super::{eventually, in_parallel};

const SETUP: Setup = Setup { settings: &["timeouts.request=700ms"], ..Setup::THREE };

#[test]
fn outcomes_are_distinguished_while_two_nodes_are_paused() {
    let cluster = SETUP.start();
    cluster.pause_others();
    let retries = fail_writes(&cluster);
    cluster.resume_others();
    check_after_recovery(&cluster, retries);
}

#[test]
fn outcomes_are_distinguished_after_two_nodes_are_killed() {
    let mut cluster = Setup { engine: "lsm", ..SETUP }.start();
    for node in [1, 2] {
        cluster.signal(node, "KILL");
        cluster.wait_for_exit(node);
    }
    let retries = fail_writes(&cluster);
    [1, 2].into_iter().for_each(|node| cluster.spawn(node));
    cluster.wait_until_serving();
    check_after_recovery(&cluster, retries);
}

fn register_key(protocol: Protocol) -> String {
    format!("lin:{}", protocol.label())
}

/// Checks the errors of each protocol, and returns its indeterminate writes with their retry tokens.
fn fail_writes(cluster: &Cluster) -> Vec<(Protocol, Request)> {
    let node = cluster.first();
    in_parallel(Protocol::ALL, |protocol| {
        // A register write starts with a read of a majority, so it fails before any replica has stored it.
        for op in [Op::Get, Op::put("never")] {
            let response = Request::new(register_key(protocol), op).send(protocol, node);
            assert!(response.outcome == Outcome::NotApplied && response.retry_token.is_empty(), "{response:?}");
        }
    });
    let writes = Protocol::ALL.into_iter().flat_map(|protocol| [(protocol, Op::put("first")), (protocol, Op::Delete)]);
    in_parallel(writes.enumerate(), |(number, (protocol, op))| {
        let request = Request::new(format!("key{number}"), op);
        let response = request.run(protocol, node);
        assert!(response.outcome == Outcome::Indeterminate && !response.retry_token.is_empty(), "{response:?}");
        let retry = Request { retry_token: response.retry_token, ..request };
        // A failed retry must not claim that nothing was written, because the first attempt may still be applied.
        let again = retry.send(protocol, node);
        assert_eq!((again.outcome, &again.retry_token), (Outcome::Indeterminate, &retry.retry_token), "{protocol:?}");
        (protocol, retry)
    })
}

fn check_after_recovery(cluster: &Cluster, retries: Vec<(Protocol, Request)>) {
    let node = cluster.first();
    for (protocol, retry) in retries {
        assert_eq!(succeed(&Request::new(register_key(protocol), Op::Get), protocol, node).outcome, Outcome::MISSING);
        let other_value = Request { op: Op::put("other"), ..retry.clone() };
        assert_eq!(other_value.run(protocol, node).outcome, Outcome::Rejected, "a token belongs to one value");

        // The retry is the earlier write, so it does not replace a later one.
        succeed(&Request::new(retry.key.clone(), Op::put("second")).level("all"), protocol, node);
        assert_eq!(succeed(&retry, protocol, node).outcome, Outcome::Done);
        let read = Request::new(retry.key, Op::Get).level("all");
        assert_eq!(succeed(&read, protocol, node).outcome, Outcome::value("second"), "{protocol:?} {:?}", retry.op);
    }
}

/// Repeats an idempotent request while it times out.
fn succeed(request: &Request, protocol: Protocol, node: &Ports) -> Response {
    eventually("a quorum answers", || {
        Some(request.run(protocol, node)).filter(|response| response.outcome != Outcome::Indeterminate)
    })
}
