//! Behaviour that only gRPC has: deadlines, status codes, trailers, and the life cycle of the listener.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use quorate_server::grpc::proto::compare_and_set_request::Condition;
use quorate_server::grpc::proto::{
    BatchGetRequest, CompareAndSetRequest, CompareAndSetResponse, GetRequest, Level, PutRequest, PutResponse,
};
use quorate_server::grpc::{OUTCOME_TRAILER, RETRY_TOKEN_TRAILER, is_not_applied};
use rustix::process::Signal;
use tonic::{Code, Status};

use super::in_memory;
use super::request::{Op, Outcome, Request};
use super::sockets::sockets_of;
use super::wire;
use crate::support::{Cluster, Node, Protocol, Reply, TIMEOUT, eventually, wait_until};

/// Writes the key `k` with a deadline.
fn put(cluster: &Cluster, deadline: Duration, retry_token: &str) -> Result<PutResponse, Status> {
    let message =
        PutRequest { key: "k".into(), value: "v".into(), retry_token: retry_token.into(), ..Default::default() };
    let mut request = tonic::Request::new(message);
    request.set_timeout(deadline);
    wire::grpc(cluster[0].addresses.grpc, async |client| Ok(client.put(request).await?.into_inner()))
}

/// Waits until node 0 has stored the write of [`put`], which then waits for the other replicas.
fn wait_until_put_is_in_progress(cluster: &Cluster) {
    let read = Request::new("k", Op::Get).level("one");
    wait_until("the write has started", || {
        read.send(Protocol::Resp, &cluster[0].addresses).outcome == Outcome::value("v")
    });
}

#[test]
fn short_deadline_replaces_the_request_timeout() {
    let cluster = in_memory(3).set("timeouts.request", "60s").start_warm();
    cluster[1..].iter().for_each(Node::pause);
    let status = eventually("the write starts before its deadline", || {
        let started_at = Instant::now();
        let status = put(&cluster, Duration::from_millis(500), "").unwrap_err();
        assert!(started_at.elapsed() < Duration::from_secs(50), "the deadline must end the call, not the timeout");
        Some(status).filter(|status| !is_not_applied(status))
    });
    let [outcome, token] =
        [OUTCOME_TRAILER, RETRY_TOKEN_TRAILER].map(|name| status.metadata().get(name).unwrap().to_str().unwrap());
    assert_eq!((status.code(), outcome), (Code::DeadlineExceeded, "indeterminate"));
    assert!(status.details().windows(token.len()).any(|bytes| bytes == token.as_bytes()), "details have the token");

    cluster[1..].iter().for_each(Node::resume);
    let written = eventually("the retry succeeds", || put(&cluster, TIMEOUT, token).ok());
    assert_eq!(token.rsplit_once('.').unwrap().0, written.version, "the retry has the version of the first attempt");
}

#[test]
fn long_deadline_replaces_the_request_timeout() {
    let cluster = in_memory(3).set("timeouts.request", "300ms").start_warm();
    cluster[1..].iter().for_each(Node::pause);
    std::thread::scope(|scope| {
        let call = scope.spawn(|| put(&cluster, TIMEOUT, ""));
        wait_until_put_is_in_progress(&cluster);
        let later = Request::new("later", Op::put("v")).run(Protocol::Grpc, &cluster[0].addresses);
        assert_eq!(later.outcome, Outcome::Indeterminate, "a later call without a deadline times out first");
        cluster[1..].iter().for_each(Node::resume);
        assert!(call.join().unwrap().unwrap().acks >= 2);
    });
}

#[test]
fn call_in_progress_finishes_after_sigterm() {
    let mut cluster = in_memory(3).start_warm();
    cluster[1..].iter().for_each(Node::pause);
    std::thread::scope(|scope| {
        let call = scope.spawn(|| put(&cluster, TIMEOUT, ""));
        wait_until_put_is_in_progress(&cluster);
        cluster[0].signal(Signal::TERM);
        wait_until("the node drains", || cluster[0].log().contains("no longer accepting new requests"));
        assert_eq!(wire::http(cluster[0].addresses.admin, "GET /readyz", &[], b"").status, 503);
        cluster[1..].iter().for_each(Node::resume);
        call.join().unwrap().unwrap();
    });
    assert_eq!(cluster[0].wait_for_exit(), Some(143));
    assert!(!cluster[0].log().contains("drain timed out"));
}

#[test]
fn listener_is_off_by_default() {
    let cluster = in_memory(1).each(|node| node.has_grpc = false).start_warm();
    let (node, mut listening) = (&cluster[0].addresses, BTreeSet::new());
    // A read of the socket table can miss rows while other sockets come and go.
    wait_until("the listeners are found", || {
        let listeners = sockets_of(cluster[0].pid()).into_iter().filter(|socket| socket.is_listening);
        listening.extend(listeners.map(|socket| socket.local_port));
        listening.len() >= 3
    });
    assert_eq!(listening, [node.client, node.admin, node.peer].map(|address| address.port()).into());
}

#[test]
fn client_limit_refuses_requests_in_every_protocol() {
    let cluster = in_memory(1).set("limits.max_clients", 1).start_warm();
    let holder = eventually("a client has the only slot", || {
        let mut client = cluster[0].resp();
        (client.call(&["PING"]) == Reply::Status("PONG".into())).then_some(client)
    });
    let status = put(&cluster, TIMEOUT, "").unwrap_err();
    assert!(status.code() == Code::ResourceExhausted && is_not_applied(&status), "{status:?}");
    for protocol in Protocol::ALL {
        let response = Request::new("k", Op::put("v")).send(protocol, &cluster[0].addresses);
        assert_eq!(response.outcome, Outcome::NotApplied, "{protocol:?}");
        assert!(response.error.contains("max number of clients"), "{response:?}");
    }
    drop(holder);
    for protocol in Protocol::ALL {
        assert_eq!(Request::new("k", Op::Get).run(protocol, &cluster[0].addresses).outcome, Outcome::MISSING);
    }
}

#[test]
fn invalid_calls_have_their_status_code_and_trailer() {
    let cluster = in_memory(1).set("limits.max_batch", 2).start_warm();
    let port = cluster[0].addresses.grpc;
    let get = |request: GetRequest| wire::grpc(port, async |client| client.get(request).await).unwrap_err();
    let cas = |key: &'static str, condition, delete| {
        let request = CompareAndSetRequest { key: key.into(), value: "v".into(), condition, delete, ttl_ms: 0 };
        wire::grpc(port, async |client| client.compare_and_set(request).await).unwrap_err()
    };
    let two_levels = GetRequest { key: "k".into(), level: Level::One.into(), replicas: 1, ..Default::default() };
    let batch = BatchGetRequest { keys: vec!["k".into(); 3], ..Default::default() };
    let absent = || Some(Condition::ExpectedAbsent(true));
    for (status, code, message) in [
        (get(GetRequest::default()), Code::InvalidArgument, "key"),
        (get(two_levels), Code::InvalidArgument, "not both"),
        (
            wire::grpc(port, async |client| client.batch_get(batch).await).unwrap_err(),
            Code::InvalidArgument,
            "max_batch",
        ),
        (cas("cas:k", None, false), Code::InvalidArgument, "set expected_value"),
        (cas("cas:k", absent(), true), Code::InvalidArgument, "not both"),
        (cas("cas:k", Some(Condition::ExpectedVersion("x".into())), false), Code::InvalidArgument, "invalid VERSION"),
        (cas("k", absent(), false), Code::FailedPrecondition, "chain"),
    ] {
        assert!(status.code() == code && status.message().contains(message) && is_not_applied(&status), "{status:?}");
    }
}

#[test]
fn compare_and_set_takes_a_lock_with_a_ttl() {
    let (cluster, mut resp) = super::strings::start(in_memory(3));
    let acquire = |owner: &'static str| {
        let request = CompareAndSetRequest {
            key: "cas:lock".into(),
            value: owner.into(),
            condition: Some(Condition::ExpectedAbsent(true)),
            delete: false,
            ttl_ms: 900_000,
        };
        let response = wire::grpc(cluster[0].addresses.grpc, async |client| client.compare_and_set(request).await);
        let CompareAndSetResponse { applied, previous_value, .. } = response.unwrap().into_inner();
        (applied, previous_value)
    };
    assert_eq!(acquire("a"), (true, None));
    assert_eq!(acquire("b"), (false, Some("a".into())));
    assert!((1..=900).contains(&resp.run("TTL cas:lock").integer()));
}
