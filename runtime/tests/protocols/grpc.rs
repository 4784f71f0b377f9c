//! Behaviour that only gRPC has: deadlines, status codes, trailers, and the life cycle of the listener.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_server::client::{Connector, GrpcChannel};
use quorate_server::grpc::proto::compare_and_set_request::Condition;
use quorate_server::grpc::proto::{
    BatchGetRequest, CompareAndSetRequest, CompareAndSetResponse, GetRequest, Level, PutRequest, PutResponse,
};
use quorate_server::grpc::{OUTCOME_TRAILER, RETRY_TOKEN_TRAILER, is_not_applied};
use tonic::{Code, Status};

use super::nodes::{Cluster, Setup, sockets_of};
use super::request::{Op, Outcome, Protocol, Request};
use super::wire::{self, Reply, RespClient};
use super::{TIMEOUT, eventually, wait_until};

/// Writes the key `k` with a deadline.
fn put(cluster: &Cluster, deadline: Duration, retry_token: &str) -> Result<PutResponse, Status> {
    let message =
        PutRequest { key: "k".into(), value: "v".into(), retry_token: retry_token.into(), ..Default::default() };
    let mut request = tonic::Request::new(message);
    request.set_timeout(deadline);
    wire::grpc(cluster.first().grpc, async |client| Ok(client.put(request).await?.into_inner()))
}

/// Waits until node 0 has stored the write of [`put`], which then waits for the other replicas.
fn wait_until_put_is_in_progress(cluster: &Cluster) {
    let read = Request::new("k", Op::Get).level("one");
    wait_until("the write has started", || read.send(Protocol::Resp, cluster.first()).outcome == Outcome::value("v"));
}

#[test]
fn short_deadline_replaces_the_request_timeout() {
    // The client gives up before this timeout, so only the deadline can end the call.
    let cluster = Setup { settings: &["timeouts.request=60s"], ..Setup::THREE }.start();
    cluster.pause_others();
    let status = eventually("the write starts before its deadline", || {
        Some(put(&cluster, Duration::from_millis(500), "").unwrap_err()).filter(|status| !is_not_applied(status))
    });
    let [outcome, token] =
        [OUTCOME_TRAILER, RETRY_TOKEN_TRAILER].map(|name| status.metadata().get(name).unwrap().to_str().unwrap());
    assert_eq!((status.code(), outcome), (Code::DeadlineExceeded, "indeterminate"));
    assert!(status.details().windows(token.len()).any(|bytes| bytes == token.as_bytes()), "details have the token");

    cluster.resume_others();
    let written = eventually("the retry succeeds", || put(&cluster, TIMEOUT, token).ok());
    assert_eq!(token.rsplit_once('.').unwrap().0, written.version, "the retry has the version of the first attempt");
}

#[test]
fn long_deadline_replaces_the_request_timeout() {
    let cluster = Setup { settings: &["timeouts.request=300ms"], ..Setup::THREE }.start();
    cluster.pause_others();
    std::thread::scope(|scope| {
        let call = scope.spawn(|| put(&cluster, TIMEOUT, ""));
        wait_until_put_is_in_progress(&cluster);
        let later = Request::new("later", Op::put("v")).run(Protocol::Grpc, cluster.first());
        assert_eq!(later.outcome, Outcome::Indeterminate, "a later call without a deadline times out first");
        cluster.resume_others();
        assert!(call.join().unwrap().unwrap().acks >= 2);
    });
}

#[test]
fn call_in_progress_finishes_after_sigterm() {
    let mut cluster = Setup::THREE.start();
    cluster.pause_others();
    std::thread::scope(|scope| {
        let call = scope.spawn(|| put(&cluster, TIMEOUT, ""));
        wait_until_put_is_in_progress(&cluster);
        cluster.signal(0, "TERM");
        wait_until("the node drains", || cluster.log(0).contains("no longer accepting new requests"));
        assert_eq!(wire::http(cluster.first().admin, "GET /readyz", &[], b"").status, 503);
        cluster.resume_others();
        call.join().unwrap().unwrap();
    });
    assert_eq!(cluster.wait_for_exit(0), Some(143));
    assert!(!cluster.log(0).contains("drain timed out"));
}

#[test]
fn listener_is_off_by_default() {
    let cluster = Setup { has_grpc: false, ..Setup::ONE }.start();
    let (node, mut listening) = (cluster.first(), BTreeSet::new());
    // A read of the socket table can miss rows while other sockets come and go.
    wait_until("the listeners are found", || {
        let listeners = sockets_of(cluster.pid(0)).into_iter().filter(|socket| socket.is_listening);
        listening.extend(listeners.map(|socket| socket.local_port));
        listening.len() >= 3
    });
    assert_eq!(listening, [node.client, node.admin, node.peer].into());
}

#[test]
fn client_limit_refuses_requests_in_every_protocol() {
    let cluster = Setup { settings: &["limits.max_clients=1"], ..Setup::ONE }.start();
    let holder = eventually("a client has the only slot", || {
        let mut client = RespClient::connect(cluster.first().client);
        (client.call(&["PING"]) == Reply::String("PONG".into())).then_some(client)
    });
    let status = put(&cluster, TIMEOUT, "").unwrap_err();
    assert!(status.code() == Code::ResourceExhausted && is_not_applied(&status), "{status:?}");
    for protocol in Protocol::ALL {
        let response = Request::new("k", Op::put("v")).send(protocol, cluster.first());
        assert_eq!(response.outcome, Outcome::NotApplied, "{protocol:?}");
        assert!(response.error.contains("max number of clients"), "{response:?}");
    }
    drop(holder);
    for protocol in Protocol::ALL {
        assert_eq!(Request::new("k", Op::Get).run(protocol, cluster.first()).outcome, Outcome::MISSING);
    }
}

#[test]
fn invalid_calls_have_their_status_code_and_trailer() {
    let cluster = Setup { settings: &["limits.max_batch=2"], ..Setup::ONE }.start();
    let port = cluster.first().grpc;
    let get = |request: GetRequest| wire::grpc(port, async |client| client.get(request).await).unwrap_err();
    let cas = |key: &'static str, condition, delete| {
        let request = CompareAndSetRequest { key: key.into(), value: "v".into(), condition, delete };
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
    /// The fields of `CompareAndSetRequest` that a lock needs. The released struct lacks the last.
    #[derive(Clone, PartialEq, prost::Message)]
    struct Acquire {
        #[prost(string, tag = "1")]
        key: String,
        #[prost(string, tag = "2")]
        value: String,
        #[prost(bool, tag = "5")]
        expected_absent: bool,
        #[prost(uint64, tag = "7")]
        ttl_ms: u64,
    }
    let (cluster, mut resp) = super::strings::start(Setup::THREE);
    let acquire = async |owner: &str| {
        let address = format!("127.0.0.1:{}", cluster.first().grpc);
        let mut client =
            tonic::client::Grpc::new(GrpcChannel::open(&Connector::default(), &address, TIMEOUT).await.unwrap());
        let request = Acquire { key: "cas:lock".into(), value: owner.into(), expected_absent: true, ttl_ms: 900_000 };
        let (path, codec) = ("/quorate.v1.Kv/CompareAndSet".parse().unwrap(), tonic_prost::ProstCodec::default());
        client.ready().await.unwrap();
        let response: CompareAndSetResponse =
            client.unary(tonic::Request::new(request), path, codec).await.unwrap().into_inner();
        (response.applied, response.previous_value)
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    assert_eq!(runtime.block_on(acquire("a")), (true, None));
    assert_eq!(runtime.block_on(acquire("b")), (false, Some("a".into())));
    assert!((1..=900).contains(&resp.run("TTL cas:lock").integer()));
}
