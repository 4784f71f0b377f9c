//! The admin port: is this process alive, may it be given work, and what has it counted. HTTP.
//!
//! | path | answer |
//! |---|---|
//! | `/livez` | 200 while the driver's loop turns; 503 once it has stood still for [`STANDSTILL_MAX`] |
//! | `/readyz` | 200 while this node may be given work, otherwise 503; `?verbose` names each check and member |
//! | `/readyz?quorum` | the same, and 503 also while a partition has no majority of its homes |
//! | `/metrics` | everything counted, as OpenMetrics text |
//! | `/v1/status` | the cluster as this node sees it, and how this node fares, as JSON |
//! | `/v1/members` | the members alone, who leads, and who asks to be let in |
//! | `/v1/ring` | who keeps which partition |
//! | `/v1/epochs` | what the newest changes of the cluster did |
//! | `/v1/events` | the newest lines of this node's log; with `?of=NAME` those whose events begin so |
//! | `/ui/` | the status for people: one page, with script and without |
//! | `/v1/kv/KEY` | one key: `GET`, `PUT`, `DELETE` ([`keys`]) |
//!
//! `/livez` asks nothing of other members: were it to depend on them, one cut in the network would have every process
//! killed. `/readyz` does not ask whether a quorum can be reached either, or the same cut would take every node out of
//! its balancer; that shows in the body (`ok` or `degraded`) and in the metrics. Whoever wants to know asks with `?quorum`.
//!
//! The first three are for everybody who reaches the port. What tells more is for this machine, and for whoever presents
//! the admin token (`gate`).
//!
//! However many connections others hold open, the newest is served (`connections`).
//!
//! State: [`Status`], shared with whoever runs the node. Only `/v1/kv/` changes anything.

mod auth;
mod connections;
mod history;
mod keys;
mod page;
mod process_stats;
mod status;

use crate::observe::metrics::{Metrics, NodeState};
use crate::secret::Secret;
use crate::view::ClusterView;
use axum::Router;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Query, Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use quorate_core::types::config::Config;
use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

use connections::Caller;
pub use keys::Data;

/// A loop that has not turned for so long is taken to hang. It turns every second at least.
pub const STANDSTILL_MAX: Duration = Duration::from_secs(5);

/// What the admin port knows of the node.
pub struct Status {
    metrics: Arc<Metrics>,
    /// Turns that the driver's loop has made.
    turns: Box<dyn Fn() -> u64 + Send + Sync>,
    /// The last count of turns that differed from the one before, and when it was seen.
    last_turn: Mutex<(u64, Instant)>,
    started: Instant,
    /// The cluster as configured, and as the node sees it once it runs.
    cluster: Mutex<watch::Receiver<Arc<ClusterView>>>,
    /// What opens this node's status to other machines.
    token: Option<Secret>,
    data: OnceLock<Data>,
    storage_open: AtomicBool,
    log_replayed: AtomicBool,
    draining: AtomicBool,
}

impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Status")
    }
}

impl Status {
    /// The status of a node whose loop counts its turns. `cluster` is what its configuration says.
    pub fn new(
        metrics: Arc<Metrics>,
        cluster: ClusterView,
        token: Option<Secret>,
        turns: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        let last_turn = Mutex::new((turns(), Instant::now()));
        Self {
            metrics,
            turns: Box::new(turns),
            last_turn,
            started: Instant::now(),
            cluster: Mutex::new(watch::Sender::new(Arc::new(cluster)).subscribe()),
            token,
            data: OnceLock::new(),
            storage_open: AtomicBool::new(false),
            log_replayed: AtomicBool::new(false),
            draining: AtomicBool::new(false),
        }
    }

    /// The node runs: this is the cluster as it sees it.
    pub fn follow(&self, cluster: watch::Receiver<Arc<ClusterView>>) {
        *self.cluster.lock().unwrap_or_else(PoisonError::into_inner) = cluster;
    }

    /// From now on there are data to ask for.
    pub fn open_data(&self, data: Data) {
        // A node opens once.
        let _ = self.data.set(data);
    }

    fn cluster(&self) -> Arc<ClusterView> {
        Arc::clone(&self.cluster.lock().unwrap_or_else(PoisonError::into_inner).borrow())
    }

    /// The storage is open and its log is replayed.
    pub fn storage_is_open(&self) {
        self.storage_open.store(true, Ordering::Relaxed);
        self.log_replayed.store(true, Ordering::Relaxed);
    }

    /// The node takes no new work and will end.
    pub fn is_draining(&self) {
        self.draining.store(true, Ordering::Relaxed);
        self.metrics.set_node_state(NodeState::Draining);
    }

    /// Whether the loop turns.
    fn is_alive(&self, now: Instant) -> bool {
        let turns = (self.turns)();
        // Both halves are written together, so a panic elsewhere cannot have left them apart.
        let mut last = self.last_turn.lock().unwrap_or_else(PoisonError::into_inner);
        if last.0 != turns {
            *last = (turns, now);
        }
        now.duration_since(last.1) < STANDSTILL_MAX
    }

    /// Every check by name, in the order in which a start passes them.
    fn checks(&self) -> [(&'static str, bool); 5] {
        let state = self.metrics.node_state();
        [
            ("storage-open", self.storage_open.load(Ordering::Relaxed)),
            ("wal-replayed", self.log_replayed.load(Ordering::Relaxed)),
            ("ring-epoch-known", self.metrics.epoch.get() > 0),
            ("joined", matches!(state, NodeState::Ready | NodeState::Draining)),
            ("not-draining", !self.draining.load(Ordering::Relaxed)),
        ]
    }
}

/// Binds the admin port. Done before the node starts, so that a port in use is told at once.
///
/// # Errors
/// The system's, for this address.
pub fn bind(address: &str) -> std::io::Result<std::net::TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Serves the admin port on the current runtime until the process ends. Returns where it listens.
///
/// # Errors
/// The system's, when it does not take the socket.
pub fn spawn(listener: std::net::TcpListener, status: Arc<Status>) -> std::io::Result<SocketAddr> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let address = listener.local_addr()?;
    let router = router(status).into_make_service_with_connect_info::<Caller>();
    tokio::spawn(async move {
        // It ends only with the runtime; a failed accept is tried again by the library.
        let _ = axum::serve(connections::BoundedListener::new(listener), router).await;
    });
    Ok(address)
}

/// The paths of the admin port.
fn router(status: Arc<Status>) -> Router {
    let guarded = Router::new()
        .route("/v1/status", get(|State(status): State<Arc<Status>>| async move { json(&status::report(&status)) }))
        .route(
            "/v1/members",
            get(|State(status): State<Arc<Status>>| async move { json(&status::membership(&status)) }),
        )
        .route("/v1/epochs", get(|State(status): State<Arc<Status>>| async move { json(&history::epochs(&status)) }))
        .route("/v1/events", get(events))
        .route("/v1/ring", get(|State(status): State<Arc<Status>>| async move { json(&status::ring(&status)) }))
        .route("/ui/", get(|State(status): State<Arc<Status>>| async move { page::page(&status::report(&status)) }))
        .route("/ui", get(|| async { Redirect::permanent("/ui/") }))
        .route_layer(from_fn_with_state(Arc::clone(&status), guard));
    Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .merge(guarded)
        .route("/v1/kv/{*key}", get(keys::serve).put(keys::serve).delete(keys::serve))
        .layer(DefaultBodyLimit::max(Config::VALUE_BYTES_LIMIT))
        .fallback(|| async {
            let paths = "/ui/, /livez, /readyz, /metrics, /v1/status, /v1/members, /v1/ring, /v1/epochs, /v1/events";
            (StatusCode::NOT_FOUND, format!("there are {paths} and /v1/kv/KEY\n"))
        })
        .with_state(status)
}

async fn livez(State(status): State<Arc<Status>>) -> Response {
    if status.is_alive(Instant::now()) {
        return (StatusCode::OK, "ok\n").into_response();
    }
    let seconds = STANDSTILL_MAX.as_secs();
    let text = format!("the driver has not turned for {seconds} s\n");
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

async fn readyz(State(status): State<Arc<Status>>, Query(query): Query<BTreeMap<String, String>>) -> Response {
    let checks = status.checks();
    let is_ready = checks.iter().all(|(_, passed)| *passed);
    let health = status.metrics.health();
    let is_well = is_ready && (health.has_quorum() || !query.contains_key("quorum"));
    let code = if is_well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let is_verbose = query.contains_key("verbose");
    let mut text = String::new();
    for (name, passed) in checks.iter().filter(|(_, passed)| is_verbose || !passed) {
        let mark = if *passed { "[+]" } else { "[-]" };
        writeln!(text, "{mark}{name} {}", if *passed { "ok" } else { "failed" }).expect(STRING);
    }
    if is_verbose {
        health.members.iter().for_each(|member| writeln!(text, "member {member}").expect(STRING));
    }
    health.disk.iter().for_each(|trouble| writeln!(text, "{} {trouble}", trouble.kind.label()).expect(STRING));
    if !is_ready && !health.awaited.is_empty() {
        writeln!(text, "the first start needs every member once; waiting for {}", health.awaited.join(", "))
            .expect(STRING);
    }
    let summary = match (is_ready, health.trouble()) {
        (false, _) => "not ready".to_owned(),
        (true, None) => "ok".to_owned(),
        (true, Some(trouble)) if is_well => format!("degraded: {trouble}"),
        (true, Some(trouble)) => format!("no quorum: {trouble}"),
    };
    if let Some(why) = status.metrics.why_blank() {
        writeln!(text, "this node stays out: {why}").expect(STRING);
    }
    writeln!(text, "{summary}").expect(STRING);
    (code, text).into_response()
}

const STRING: &str = "a String takes all that is written to it";

async fn metrics(State(status): State<Arc<Status>>) -> Response {
    process_stats::measure(&status.metrics);
    let kind = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, kind)], status.metrics.encode()).into_response()
}

async fn events(State(status): State<Arc<Status>>, Query(query): Query<BTreeMap<String, String>>) -> Response {
    if let Some(unknown) = query.keys().find(|name| *name != "of") {
        return (StatusCode::BAD_REQUEST, format!("there is no parameter '{unknown}', only of\n")).into_response();
    }
    json(&history::events(&status, query.get("of").map_or("", String::as_str)))
}

/// Nobody gets past it without leave.
async fn guard(
    State(status): State<Arc<Status>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: Request,
    next: Next,
) -> Response {
    match auth::refusal(status.token.as_ref(), caller, request.headers()) {
        None => next.run(request).await,
        Some(refusal) => refusal,
    }
}

fn json(value: &serde_json::Value) -> Response {
    let kind = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (kind, format!("{value}\n")).into_response()
}

#[cfg(test)]
mod tests;
