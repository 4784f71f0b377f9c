//! Without a quorum, each protocol tells an indeterminate write from one that was not applied.

use super::request::{Op, Outcome, Request, Response};
use super::{in_memory, on_disk};
use crate::support::{Addresses, Cluster, Node, Protocol, eventually, in_parallel};

const REQUEST_TIMEOUT: &str = "700ms";

#[test]
fn outcomes_are_distinguished_while_two_nodes_are_paused() {
    let cluster = in_memory(3).set("timeouts.request", REQUEST_TIMEOUT).start_warm();
    cluster[1..].iter().for_each(Node::pause);
    let retries = fail_writes(&cluster);
    cluster[1..].iter().for_each(Node::resume);
    check_after_recovery(&cluster, retries);
}

#[test]
fn outcomes_are_distinguished_after_two_nodes_are_killed() {
    let mut cluster = on_disk(3).set("timeouts.request", REQUEST_TIMEOUT).start_warm();
    cluster[1..].iter_mut().for_each(Node::kill);
    let retries = fail_writes(&cluster);
    cluster[1..].iter_mut().for_each(Node::spawn);
    cluster.warm_up();
    check_after_recovery(&cluster, retries);
}

fn register_key(protocol: Protocol) -> String {
    format!("lin:{}", protocol.label())
}

/// Checks the errors of each protocol, and returns its indeterminate writes with their retry tokens.
fn fail_writes(cluster: &Cluster) -> Vec<(Protocol, Request)> {
    let node = &cluster[0].addresses;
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
    let node = &cluster[0].addresses;
    for (protocol, retry) in retries {
        assert_eq!(succeed(&Request::new(register_key(protocol), Op::Get), protocol, node).outcome, Outcome::MISSING);
        let other_value = Request { op: Op::put("other"), ..retry.clone() };
        assert_eq!(other_value.run(protocol, node).outcome, Outcome::Rejected, "a token belongs to one value");

        assert_eq!(succeed(&retry, protocol, node).outcome, Outcome::Done);

        // The retry is the earlier write, so it does not replace a later one. It cannot know that the other was later.
        succeed(&Request::new(retry.key.clone(), Op::put("second")).level("all"), protocol, node);
        assert_eq!(retry.run(protocol, node).outcome, Outcome::Indeterminate);
        let read = Request::new(retry.key, Op::Get).level("all");
        assert_eq!(succeed(&read, protocol, node).outcome, Outcome::value("second"), "{protocol:?} {:?}", retry.op);
    }
}

/// Repeats an idempotent request while it times out.
fn succeed(request: &Request, protocol: Protocol, node: &Addresses) -> Response {
    eventually("a quorum answers", || {
        Some(request.run(protocol, node)).filter(|response| response.outcome != Outcome::Indeterminate)
    })
}
