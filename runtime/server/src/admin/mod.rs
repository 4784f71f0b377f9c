//! The admin HTTP endpoint: liveness, readiness, metrics, cluster status and key access.
//!
//! | path | response |
//! |---|---|
//! | `/livez` | 200 while the event loop runs; 503 once it has been stalled for `STANDSTILL_MAX` |
//! | `/readyz` | 200 while this node can take requests, otherwise 503; `?verbose` lists each check and member |
//! | `/readyz?quorum` | like `/readyz`, but also 503 while any partition lacks a majority of its replicas |
//! | `/readyz?synced` | like `/readyz`, but also 503 while any of this node's replicas is not in sync |
//! | `/stopz` | 200 if the cluster keeps its quorums without this node, otherwise 503 (`stop_check`) |
//! | `/stopz/{host}` | the same without all members of a host |
//! | `/metrics` | all metrics, as OpenMetrics or Prometheus text, depending on `Accept` |
//! | `/openapi.json` | the OpenAPI description of these paths |
//! | `/v1/status` | this node's view of the cluster and its own health, as JSON |
//! | `/v1/members` | the members, the Raft leader and pending join requests |
//! | `/v1/ring` | the replicas of each partition |
//! | `/v1/metadata` | the bootstrap configuration and the metadata rows, from which a tool can plan a change |
//! | `/v1/epochs` | the most recent configuration changes |
//! | `/v1/events` | this node's most recent log lines; `?of=NAME` selects events by name prefix |
//! | `/ui/` | a status page that works with or without JavaScript |
//! | `/v1/kv/KEY` | `GET`, `PUT` or `DELETE` one key (`keys`) |
//! | `/v1/keys`, `/v1/range` | one page of the cluster's keys, or of those with one hash tag (`listing`) |
//!
//! `/livez` does not depend on other members, because a network partition would otherwise get every process killed. For
//! the same reason `/readyz` does not require a quorum: a partition would remove every node from its load balancer. A
//! missing quorum shows in the response body (`ok` or `degraded`) and in the metrics, and `?quorum` turns it into a
//! 503.
//!
//! `/livez`, `/readyz`, `/stopz`, `/metrics` and `/openapi.json` need no authentication. `auth` guards the other paths,
//! and `connections` keeps them reachable however many connections are open.
//!
//! State: [`Status`], shared with the code that runs the node. Only `/v1/kv/` modifies anything.

mod auth;
mod connections;
pub(crate) mod document;
mod domains;
mod history;
mod keys;
mod listing;
mod page;
mod preconditions;
mod process_stats;
mod responses;
mod status;
mod stop_check;

use crate::config::Settings;
use crate::descriptors::Budget;
use crate::driver::Host;
use crate::observe::metrics::{Metrics, NodeState};
use crate::observe::progress::ProgressWatch;
use crate::secret::Secret;
use crate::security::Security;
use crate::service::ServiceError;
use crate::tls::Port;
use crate::view::ClusterView;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Extension, Router};
use prometheus_client::encoding::prometheus_text;
use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Write;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

pub(crate) use crate::observe::progress::STANDSTILL_MAX;
use connections::RequestOrigin;
use keys::KeyState;
use responses::{error_response, json};

/// How often the iteration count is read, so that the first probe after a stall already sees it.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

const OPENAPI: &str = include_str!("openapi.json");

/// The node state that the admin endpoint reports.
pub struct Status {
    metrics: Arc<Metrics>,
    /// Returns the number of event loop iterations so far.
    iterations: Box<dyn Fn() -> u64 + Send + Sync>,
    progress: ProgressWatch,
    started: Instant,
    /// The cluster view: from the configuration at first, then from the running node.
    cluster: Mutex<watch::Receiver<Arc<ClusterView>>>,
    /// The admin token, which grants access from other machines.
    token: Option<Secret>,
    security: Arc<Security>,
    keys: Arc<KeyState>,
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
    /// Creates the status of a node, which is served with the certificates, users and admin token of `settings`.
    /// `iterations` returns the iteration count of its event loop.
    ///
    /// # Errors
    /// Fails if a TLS file or the users file has become invalid since `settings` were checked.
    pub fn new(
        settings: &Settings,
        metrics: Arc<Metrics>,
        iterations: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> std::io::Result<Self> {
        let security = settings.load_security(&metrics)?;
        let token = settings.admin_token.clone();
        let progress = ProgressWatch::new(iterations());
        Ok(Self {
            metrics,
            iterations: Box::new(iterations),
            progress,
            started: Instant::now(),
            cluster: Mutex::new(watch::Sender::new(Arc::new(settings.view())).subscribe()),
            token: token.clone(),
            security,
            keys: Arc::new(KeyState { service: OnceLock::new(), token }),
            storage_open: AtomicBool::new(false),
            log_replayed: AtomicBool::new(false),
            draining: AtomicBool::new(false),
        })
    }

    /// Returns the security state, for the other ports to share.
    pub(crate) fn security(&self) -> Arc<Security> {
        Arc::clone(&self.security)
    }

    /// Switches to the cluster view of the running node.
    pub fn follow(&self, cluster: watch::Receiver<Arc<ClusterView>>) {
        *self.cluster.lock().unwrap_or_else(PoisonError::into_inner) = cluster;
    }

    /// Enables access to the keys of `host` through `/v1/kv/`.
    pub fn open_data(&self, host: &Host) {
        // This is called once per node, so the cell is still empty.
        let _ = self.keys.service.set(host.service());
    }

    fn cluster(&self) -> Arc<ClusterView> {
        Arc::clone(&self.cluster.lock().unwrap_or_else(PoisonError::into_inner).borrow())
    }

    /// Records that the storage is open and its log has been replayed.
    pub fn set_storage_open(&self) {
        self.storage_open.store(true, Ordering::Relaxed);
        self.log_replayed.store(true, Ordering::Relaxed);
    }

    /// Records that the node is shutting down and accepts no new requests.
    pub fn set_draining(&self) {
        self.draining.store(true, Ordering::Relaxed);
        self.metrics.set_node_state(NodeState::Draining);
    }

    /// Returns whether the event loop is making progress.
    fn is_alive(&self, now: Instant) -> bool {
        self.progress.is_alive((self.iterations)(), now)
    }

    /// Returns the name and result of each readiness check, in the order in which they pass during startup.
    fn checks(&self) -> [(&'static str, bool); 9] {
        let (state, impairments) = (self.metrics.node_state(), self.metrics.impairments());
        [
            ("storage-open", self.storage_open.load(Ordering::Relaxed)),
            ("wal-replayed", self.log_replayed.load(Ordering::Relaxed)),
            ("ring-epoch-known", self.metrics.epoch.get() > 0),
            ("joined", state == NodeState::Draining || self.metrics.is_ready_for_clients()),
            ("disk-working", !impairments.limits.is_disk_avoided),
            ("links-fast", !impairments.are_own_links_slow),
            ("not-stalling", !impairments.has_own_stalls),
            ("event-loop-running", self.is_alive(Instant::now())),
            ("not-draining", !self.draining.load(Ordering::Relaxed) && !self.cluster().has_handed_over()),
        ]
    }
}

/// Binds the admin port. Call this before starting the node, so that a port conflict is reported immediately.
///
/// # Errors
/// Returns the operating system error if the address cannot be bound.
pub fn bind(address: &str) -> std::io::Result<std::net::TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Serves the admin endpoint on the current runtime until the process exits. Returns the listening address.
///
/// # Errors
/// Returns the operating system error if the socket cannot be registered.
pub fn spawn(listener: std::net::TcpListener, status: Arc<Status>) -> std::io::Result<SocketAddr> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    let address = listener.local_addr()?;
    let security = Arc::clone(&status.security);
    tokio::spawn(watch_progress(Arc::clone(&status)));
    tokio::spawn(connections::serve(listener, router(status), security, Budget::current().admin));
    Ok(address)
}

async fn watch_progress(status: Arc<Status>) {
    loop {
        status.is_alive(Instant::now());
        tokio::time::sleep(PROGRESS_INTERVAL).await;
    }
}

/// Builds the routes of the admin endpoint.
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
        .route("/v1/metadata", get(|State(status): State<Arc<Status>>| async move { json(&status::metadata(&status)) }))
        .route("/ui/", get(|State(status): State<Arc<Status>>| async move { page::page(&status::report(&status)) }))
        .route("/ui", get(|| async { Redirect::permanent("/ui/") }))
        .route_layer(from_fn_with_state(Arc::clone(&status), require_authorization));
    let keys = Router::new()
        .route("/v1/keys", get(listing::serve_keys))
        .route("/v1/range", get(listing::serve_range))
        .route("/v1/kv/{*key}", get(keys::serve).put(keys::serve).delete(keys::serve))
        .with_state(Arc::clone(&status.keys));
    Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/stopz", get(stop_check::stopz))
        .route("/stopz/{host}", get(stop_check::stopz_host))
        .route("/metrics", get(metrics))
        .route("/openapi.json", get(|| async { ([(header::CONTENT_TYPE, "application/json")], OPENAPI) }))
        .merge(guarded)
        .merge(keys)
        .fallback(|| async {
            let paths = "/ui/, /livez, /readyz, /stopz, /metrics, /v1/status, /v1/members, /v1/ring, /v1/metadata, \
                 /v1/epochs, /v1/events, /v1/keys, /v1/range, /openapi.json";
            (StatusCode::NOT_FOUND, format!("not found; the available paths are {paths} and /v1/kv/KEY\n"))
        })
        .layer(from_fn_with_state(Arc::clone(&status), check_connection))
        .with_state(status)
}

async fn livez(State(status): State<Arc<Status>>) -> Response {
    if status.is_alive(Instant::now()) {
        return (StatusCode::OK, "ok\n").into_response();
    }
    let seconds = STANDSTILL_MAX.as_secs();
    let text = format!("the event loop has been stalled for {seconds} s\n");
    (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
}

async fn readyz(State(status): State<Arc<Status>>, Query(query): Query<BTreeMap<String, String>>) -> Response {
    let mut checks = status.checks().to_vec();
    if query.contains_key("synced") {
        let cluster = status.cluster();
        let is_in_sync = cluster.replicas_out_of_sync(cluster.members()[cluster.me()].id) == 0;
        checks.push(("replicas-in-sync", is_in_sync && !status.metrics.maintenance().is_restoring_rows()));
    }
    let is_ready = checks.iter().all(|(_, passed)| *passed);
    let health = status.metrics.health();
    let is_ok = is_ready && (health.has_quorum() || !query.contains_key("quorum"));
    let code = if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let is_verbose = query.contains_key("verbose");
    let mut text = String::new();
    for (name, passed) in checks.iter().filter(|(_, passed)| is_verbose || !passed) {
        let prefix = if *passed { "[+]" } else { "[-]" };
        writeln!(text, "{prefix}{name} {}", if *passed { "ok" } else { "failed" }).expect(STRING_WRITE_IS_INFALLIBLE);
    }
    if is_verbose {
        health.members.iter().for_each(|member| writeln!(text, "member {member}").expect(STRING_WRITE_IS_INFALLIBLE));
    }
    health
        .disk
        .iter()
        .for_each(|problem| writeln!(text, "{} {problem}", problem.kind.label()).expect(STRING_WRITE_IS_INFALLIBLE));
    if !is_ready && !health.awaited.is_empty() {
        writeln!(text, "bootstrap needs every member to connect once; waiting for {}", health.awaited.join(", "))
            .expect(STRING_WRITE_IS_INFALLIBLE);
    }
    for note in status.metrics.admission_notes().iter().filter(|_| !is_ready) {
        writeln!(text, "{note}").expect(STRING_WRITE_IS_INFALLIBLE);
    }
    let summary = match (is_ready, health.describe_problems()) {
        (false, _) => "not ready".to_owned(),
        (true, None) => "ok".to_owned(),
        (true, Some(problem)) if is_ok => format!("degraded: {problem}"),
        (true, Some(problem)) => format!("no quorum: {problem}"),
    };
    if let Some(restart) = status.metrics.unconfirmed_restart() {
        writeln!(text, "this node {restart}").expect(STRING_WRITE_IS_INFALLIBLE);
    }
    if let Some(wait) = health.describe_finalization() {
        writeln!(text, "this node {wait}").expect(STRING_WRITE_IS_INFALLIBLE);
    }
    if let Some(condition) = status.metrics.not_serving() {
        writeln!(text, "this node is {condition}").expect(STRING_WRITE_IS_INFALLIBLE);
    }
    writeln!(text, "{summary}").expect(STRING_WRITE_IS_INFALLIBLE);
    (code, text).into_response()
}

const STRING_WRITE_IS_INFALLIBLE: &str = "writing to a String cannot fail";

async fn metrics(State(status): State<Arc<Status>>, headers: HeaderMap) -> Response {
    process_stats::update_process_metrics(&status.metrics);
    // A client that states no preference gets OpenMetrics, which was the only format of release 0.1.0.
    let (content_type, text) = if quality(&headers, "application/openmetrics-text") >= quality(&headers, "text/plain") {
        ("application/openmetrics-text; version=1.0.0; charset=utf-8", status.metrics.encode())
    } else {
        (prometheus_text::CONTENT_TYPE, status.metrics.encode_as_prometheus_text())
    };
    ([(header::CONTENT_TYPE, content_type), (header::VARY, "accept")], text).into_response()
}

/// Returns the highest weight that `Accept` gives to `media_type` by name, or 0.
fn quality(headers: &HeaderMap, media_type: &str) -> f32 {
    let ranges = headers.get_all(header::ACCEPT).iter().flat_map(|value| value.to_str().unwrap_or_default().split(','));
    let weight = |range: &str| {
        let mut parts = range.split(';').map(str::trim);
        let is_named = parts.next()?.eq_ignore_ascii_case(media_type);
        is_named.then(|| parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0))
    };
    ranges.filter_map(weight).fold(0.0, f32::max)
}

async fn events(State(status): State<Arc<Status>>, Query(query): Query<BTreeMap<String, String>>) -> Response {
    if let Some(unknown) = query.keys().find(|name| *name != "of") {
        let unknown = unknown.escape_debug();
        return (StatusCode::BAD_REQUEST, format!("unknown parameter '{unknown}'; the only parameter is 'of'\n"))
            .into_response();
    }
    json(&history::events(&status, query.get("of").map_or("", String::as_str)))
}

/// Middleware that rejects unauthorized requests.
async fn require_authorization(
    State(status): State<Arc<Status>>,
    Extension(origin): Extension<RequestOrigin>,
    request: Request,
    next: Next,
) -> Response {
    match auth::check_access(&status.security, status.token.as_ref(), &origin, request.headers()).await {
        None => next.run(request).await,
        Some(refusal) => refusal,
    }
}

/// Middleware that rejects every request on a connection that lacks TLS, or whose certificate is not acceptable.
async fn check_connection(
    State(status): State<Arc<Status>>,
    Extension(origin): Extension<RequestOrigin>,
    request: Request,
    next: Next,
) -> Response {
    let Err(reason) = status.security.check(&origin.remote, Port::Admin) else { return next.run(request).await };
    status.security.report_refusal(Port::Admin, origin.remote.ip(), &reason);
    ([(header::CONNECTION, "close")], error_response(ServiceError::refused_connection(&reason))).into_response()
}

#[cfg(test)]
mod tests;
