use super::*;
use crate::config::Config;
use crate::observe::health::{Health, MemberHealth, PartitionHealth};
use crate::observe::metrics::Api;
use crate::observe::metrics::RequestResult;
use crate::view::Cluster;
use quorate_core::cluster::Change;
use quorate_core::types::id::{EntryId, Epoch, Incarnation, NodeId, Term};
use std::sync::atomic::AtomicU64;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

struct Fixture {
    status: Arc<Status>,
    iterations: Arc<AtomicU64>,
    metrics: Arc<Metrics>,
}

const THREE_NODE_CONFIG: &str = r#"
    node = { id = "n1" }
    cluster = { name = "prod", partitions = 16 }
    [[member]]
    id = 1
    peer = "a:1"
    client = "a:2"
    admin = "a:3"
    [[member]]
    id = 2
    peer = "b:1"
    client = "b:2"
    [[member]]
    id = 3
    peer = "c:1"
    client = "c:2"
"#;

fn fixture() -> Fixture {
    fixture_with_progress(1)
}

/// Returns a fixture whose event loop makes `step` iterations between any two readings.
fn fixture_with_progress(step: u64) -> Fixture {
    let metrics = Arc::new(Metrics::new("0.1.0", "abc", "1"));
    let iterations = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&iterations);
    let settings = Config::load(Some(("q.toml", THREE_NODE_CONFIG)), [], &[]).unwrap().check().unwrap();
    let status = Status::new(&settings, Arc::clone(&metrics), move || counter.fetch_add(step, Ordering::Relaxed));
    let status = Arc::new(status.unwrap());
    Fixture { status, iterations, metrics }
}

/// Sends a GET request over a real socket, on a single-threaded runtime like the node's. Returns the status line and
/// the body.
fn http_get(status: &Arc<Status>, path: &str) -> (String, String) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let address = spawn(bind("127.0.0.1:0").unwrap(), Arc::clone(status)).unwrap();
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        (head.lines().next().unwrap().to_owned(), body.to_owned())
    })
}

#[test]
fn node_is_ready_once_every_check_passes() {
    let Fixture { status, metrics, .. } = fixture();
    let (code, body) = http_get(&status, "/readyz");
    assert_eq!(code, "HTTP/1.1 503 Service Unavailable");
    let failing = "[-]storage-open failed\n[-]wal-replayed failed\n[-]ring-epoch-known failed\n[-]joined failed\n";
    assert_eq!(body, format!("{failing}not ready\n"));
    status.set_storage_open();
    metrics.epoch.set(1);
    assert_eq!(http_get(&status, "/readyz").1, "[-]joined failed\nnot ready\n");
    metrics.set_node_state(NodeState::Ready);
    assert_eq!(http_get(&status, "/readyz"), ("HTTP/1.1 200 OK".to_owned(), "ok\n".to_owned()));
    let verbose = http_get(&status, "/readyz?verbose").1;
    assert!(verbose.starts_with("[+]storage-open ok\n") && verbose.ends_with("[+]not-draining ok\nok\n"), "{verbose}");
    status.set_draining();
    assert_eq!(http_get(&status, "/readyz").1, "[-]not-draining failed\nnot ready\n");
}

/// Returns the status of a ready n1 that is connected to all members. `rebuilding` has just been readmitted.
fn serving_node(keyspaces: &str, rebuilding: Option<u32>) -> Arc<Status> {
    let Fixture { status, metrics, .. } = fixture();
    let text = format!("{THREE_NODE_CONFIG}{keyspaces}");
    let view = Config::load(Some(("q.toml", &text)), [], &[]).unwrap().check().unwrap().view();
    let mut state = view.state().clone();
    if let Some(id) = rebuilding {
        let member = state.members().find(|member| member.id == NodeId(id)).unwrap().clone();
        let change = Change::Admit { member, address: String::new(), incarnation: Incarnation(7) };
        let entry = EntryId { term: Term(1), epoch: Epoch(state.epoch().0 + 1) };
        state.rows_for(entry, state.epoch(), &change).0.into_iter().for_each(|row| state.merge_row(row));
    }
    let cluster = Cluster::new(view, Arc::clone(&metrics));
    cluster.set_state(state);
    status.follow(cluster.watch());
    status.set_storage_open();
    metrics.epoch.set(1);
    metrics.set_node_state(NodeState::Ready);
    metrics.set_serving_peers(vec![(NodeId(2), Incarnation(7)), (NodeId(3), Incarnation(7))]);
    status
}

fn stop_check_after(status: &Status, seconds: u64) -> Result<String, String> {
    let connected_at = status.metrics.health().members[0].since.unwrap();
    stop_check::check(status, connected_at + Duration::from_secs(seconds))
}

#[test]
fn rebuilding_node_is_ready_but_not_synced() {
    let status = serving_node("", Some(1));
    assert_eq!(http_get(&status, "/readyz").0, "HTTP/1.1 200 OK");
    assert_eq!(http_get(&status, "/readyz?synced").1, "[-]replicas-in-sync failed\nnot ready\n");
    assert_eq!(http_get(&serving_node("", Some(2)), "/readyz?synced").0, "HTTP/1.1 200 OK");
}

#[test]
fn stopping_is_unsafe_beside_a_rebuilding_member() {
    let status = serving_node("[[keyspace]]", Some(3));
    let reason = "n3 has 16 replicas that are not in sync; without n1, in keyspace \"\" reads and writes fail in all 16 \
         partitions; 1 of 3 Raft voters remain, which is no majority";
    assert_eq!(stop_check_after(&status, 3), Err(reason.to_owned()));
    assert!(stop_check_after(&serving_node("", Some(1)), 3).is_ok(), "the rebuilding node itself may stop");
}

#[test]
fn stop_check_uses_the_levels_of_each_keyspace() {
    let status = serving_node("[[keyspace]]\n[[keyspace]]\nprefix = \"all:\"\nw = 3", None);
    let reason = "all other members serve; without n1, in keyspace \"all:\" writes fail in all 16 partitions";
    assert_eq!(stop_check_after(&status, 3), Err(reason.to_owned()));
}

#[test]
fn stop_check_needs_the_voters_even_if_no_keyspace_does() {
    let status = serving_node("[[keyspace]]\nr = 1\nw = 1", None);
    status.metrics.set_serving_peers(vec![(NodeId(2), Incarnation(7))]);
    let reason = stop_check_after(&status, 3).unwrap_err();
    assert!(reason.ends_with("; without n1, 1 of 3 Raft voters remain, which is no majority"), "{reason}");
}

#[test]
fn new_connection_does_not_prove_that_a_member_serves() {
    let status = serving_node("", None);
    assert_eq!([1, 3].map(|seconds| stop_check_after(&status, seconds).is_ok()), [false, true]);
    status.metrics.set_serving_peers(Vec::new());
    assert_eq!([29, 31].map(|seconds| stop_check_after(&status, seconds).is_ok()), [false, true]);
}

#[test]
fn node_that_is_not_serving_is_safe_to_stop() {
    let (code, body) = http_get(&fixture().status, "/stopz");
    assert_eq!(code, "HTTP/1.1 200 OK");
    assert_eq!(body, "safe to stop: n1 is not serving, so no quorum depends on it\n");
}

#[test]
fn node_that_is_not_serving_calls_no_host_safe_to_stop() {
    let (_, body) = http_get(&fixture().status, "/stopz/a");
    assert_eq!(body, "not safe to stop: n1 is not serving, so it cannot tell; ask another member\n");
}

#[test]
fn fenced_node_reports_the_reason() {
    let Fixture { status, metrics, .. } = fixture();
    status.set_storage_open();
    metrics.epoch.set(1);
    metrics.set_node_state(NodeState::Blank);
    metrics.set_fence_reason("its disk was lost".to_owned());
    let (code, body) = http_get(&status, "/readyz");
    assert_eq!(code, "HTTP/1.1 503 Service Unavailable");
    assert_eq!(body, "[-]joined failed\nthis node is fenced: its disk was lost\nnot ready\n");
}

#[test]
fn joining_node_is_not_called_fenced() {
    let Fixture { status, metrics, .. } = fixture();
    status.set_storage_open();
    metrics.epoch.set(1);
    metrics.set_node_state(NodeState::Blank);
    metrics.set_joining_reason("it awaits admission".to_owned());
    let body = http_get(&status, "/readyz").1;
    assert_eq!(body, "[-]joined failed\nthis node is not serving yet: it awaits admission\nnot ready\n");
    assert_eq!(metrics.summary("n1", &metrics.health()).1, "n1 is not serving yet: it awaits admission");
    metrics.set_node_state(NodeState::Ready);
    assert_eq!(http_get(&status, "/readyz").1, "ok\n", "the reason no longer applies after admission");
}

#[test]
fn unreachable_members_leave_node_ready_but_degraded() {
    let Fixture { status, metrics, .. } = fixture();
    status.set_storage_open();
    metrics.epoch.set(1);
    metrics.set_node_state(NodeState::Ready);
    let partitions = PartitionHealth { ok: 0, quorum: 10, lost: 6, ..PartitionHealth::default() };
    let members = vec![MemberHealth { name: "n2".to_owned(), ..Default::default() }];
    metrics.set_health(Health { members, partitions, ..Health::default() });
    let (code, body) = http_get(&status, "/readyz");
    assert_eq!(code, "HTTP/1.1 200 OK");
    assert_eq!(body, "degraded: cannot reach n2 (down); 6 of 16 partitions have no quorum\n");
    let (code, body) = http_get(&status, "/readyz?quorum");
    assert_eq!(code, "HTTP/1.1 503 Service Unavailable", "?quorum fails while a partition has no quorum");
    assert_eq!(body, "no quorum: cannot reach n2 (down); 6 of 16 partitions have no quorum\n");
    let verbose = http_get(&status, "/readyz?verbose").1;
    assert!(verbose.contains("\nmember n2 down, 0 bytes queued, 0 messages dropped\n"), "{verbose}");
    assert_eq!(http_get(&status, "/livez").0, "HTTP/1.1 200 OK", "liveness does not depend on peers");
}

#[test]
fn stalled_event_loop_fails_liveness() {
    let Fixture { status, iterations, .. } = fixture_with_progress(0);
    let begin = Instant::now();
    let after = |seconds: u64| begin + Duration::from_secs(seconds);
    iterations.store(1, Ordering::Relaxed);
    assert!(status.is_alive(after(1)));
    assert!(status.is_alive(after(5)));
    assert!(!status.is_alive(after(7)));
    iterations.store(2, Ordering::Relaxed);
    assert!(status.is_alive(after(60)), "the event loop is making progress again");
}

#[test]
fn stalled_event_loop_fails_readiness() {
    let Fixture { status, iterations, metrics } = fixture_with_progress(0);
    status.set_storage_open();
    metrics.epoch.set(1);
    metrics.set_node_state(NodeState::Ready);
    iterations.store(1, Ordering::Relaxed);
    assert!(status.is_alive(Instant::now().checked_sub(STANDSTILL_MAX).unwrap()));
    let (code, body) = http_get(&status, "/readyz");
    assert_eq!(code, "HTTP/1.1 503 Service Unavailable");
    assert_eq!(body, "[-]event-loop-running failed\nnot ready\n");
    iterations.store(2, Ordering::Relaxed);
    assert_eq!(http_get(&status, "/readyz").1, "ok\n");
}

#[test]
fn new_connection_is_served_while_others_are_held_open() {
    let Fixture { status, .. } = fixture();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        const CONNECTIONS_MAX: usize = 16;
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, security) = (listener.local_addr().unwrap(), Arc::clone(&status.security));
        tokio::spawn(connections::serve(listener, router(status), security, CONNECTIONS_MAX));
        let connect = || async { tokio::net::TcpStream::connect(address).await.unwrap() };
        // Some clients send nothing, some send a partial request, and some pipeline many requests and never read.
        let metrics = b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n".repeat(200);
        let payloads: [&[u8]; 3] = [b"", b"GET /live", &metrics];
        let mut held = Vec::new();
        for client in 0..4 * CONNECTIONS_MAX {
            let stream = connect().await;
            // A partial write is fine here.
            let _ = stream.try_write(payloads[client % payloads.len()]);
            if client % 16 == 0 {
                let mut response = [0; 9];
                let mut check = connect().await;
                check.write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
                check.read_exact(&mut response).await.unwrap();
                assert_eq!(&response, b"HTTP/1.1 ");
            }
            held.push(stream);
        }
        // The oldest connections have been evicted.
        let mut rest = Vec::new();
        let first = tokio::time::timeout(Duration::from_secs(60), held[0].read_to_end(&mut rest)).await;
        assert!(first.is_ok(), "the oldest idle connection is closed");
    });
}

#[test]
fn metrics_include_process_stats() {
    let Fixture { status, .. } = fixture();
    let (code, body) = http_get(&status, "/metrics");
    assert_eq!(code, "HTTP/1.1 200 OK");
    assert!(body.contains("quorate_build_info") && body.ends_with("# EOF\n"), "{body}");
    if cfg!(target_os = "linux") {
        let memory = body.lines().find(|line| line.starts_with("process_resident_memory_bytes ")).unwrap();
        assert_ne!(memory, "process_resident_memory_bytes 0");
    }
}

#[test]
fn accept_header_selects_the_metrics_format() {
    let prometheus = "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.1";
    for (accept, open_metrics, plain) in [(prometheus, 0.5, 0.3), ("*/*", 0.0, 0.0), ("Text/Plain", 0.0, 1.0)] {
        let headers = HeaderMap::from_iter([(header::ACCEPT, accept.parse().unwrap())]);
        assert_eq!(
            [quality(&headers, "application/openmetrics-text"), quality(&headers, "text/plain")],
            [open_metrics, plain]
        );
    }
}

#[test]
fn not_found_response_lists_available_paths() {
    let Fixture { status, .. } = fixture();
    let (code, body) = http_get(&status, "/other");
    assert_eq!(code, "HTTP/1.1 404 Not Found");
    for name in ["status", "members", "ring", "epochs", "events"] {
        let path = format!("/v1/{name}");
        assert!(body.contains(&path), "{body}");
        let document: serde_json::Value = serde_json::from_str(&http_get(&status, &path).1).unwrap();
        assert_eq!(document["schema"], format!("quorate.{name}/1"));
    }
    assert_eq!(http_get(&status, "/v1/events?since=1").0, "HTTP/1.1 400 Bad Request");
}

#[test]
fn status_describes_cluster_and_local_node() {
    let Fixture { status, metrics, .. } = fixture();
    let get_status = || {
        let (code, body) = http_get(&status, "/v1/status");
        assert_eq!(code, "HTTP/1.1 200 OK");
        serde_json::from_str::<serde_json::Value>(&body).unwrap()
    };
    let starting = get_status();
    assert_eq!((&starting["schema"], &starting["verdict"]), (&"quorate.status/1".into(), &"fail".into()));
    assert_eq!(starting["summary"], "n1 is starting");
    metrics.set_node_state(NodeState::Ready);
    let member = |name: &str| MemberHealth { name: name.to_owned(), ..MemberHealth::default() };
    let partitions = PartitionHealth { ok: 0, quorum: 0, lost: 16, ..PartitionHealth::default() };
    metrics.set_health(Health { members: vec![member("n2"), member("n3")], partitions, ..Health::default() });
    metrics.record_request(
        (Api::Resp, crate::observe::metrics::Op::Put),
        None,
        crate::observe::metrics::Level::Quorum,
        RequestResult::Timeout,
        900,
    );
    metrics.load.end_second();
    let report = get_status();
    assert_eq!(
        report["summary"],
        "n2 down for 0 s, n3 down for 0 s; no quorum: requests that need a majority of all replicas fail"
    );
    assert_eq!(report["keyspaces"][0]["prefix"], "cas:");
    let [own, other] = [0, 1].map(|at| &report["members"][at]);
    assert_eq!((&own["state"], &own["admin"], &own["partitions"]), (&"up".into(), &"a:3".into(), &16.into()));
    assert_eq!((&other["state"], &other["node"]), (&"down".into(), &serde_json::Value::Null));
    let load = &own["node"]["load"];
    assert_eq!((&load["writes"]["count"], &load["failed"], &load["seconds"]), (&1.into(), &1.into(), &1.into()));
}
