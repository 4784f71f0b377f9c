//! The current security state of a node, and the watching of its files.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tracing::{info, warn};

use super::hash_queue::HashQueue;
use super::metrics::SecurityMetrics;
use super::password::fingerprint;
use super::policy::Policy;
use super::sources::{Contents, File, Sources, TlsMode, bytes};
use super::throttle::Throttle;
use super::users::DefaultUser;
use crate::log_limiter::LogLimiter;
use crate::secret::Secret;
use crate::tls::Port;

/// How often the files are read. A change takes effect once two reads agree, so that a file is not loaded while it is
/// being written.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum interval between two log lines about the same refusal.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How long before its expiry a certificate is reported: 14 days.
const EXPIRY_WARNING_SECONDS: i64 = 14 * 86_400;

/// The security state that all ports of a node share.
#[derive(Debug)]
pub(crate) struct Security {
    policy: Mutex<Arc<Policy>>,
    /// Counts the changes of the policy, so that a connection can tell cheaply that its login is up to date.
    generation: AtomicU64,
    /// The fingerprints of the password and the cluster secret. Neither changes without a restart.
    fingerprints: OnceLock<[String; 2]>,
    log_limiter: Mutex<LogLimiter>,
    pub(super) throttle: Mutex<Throttle>,
    pub(super) hashing: HashQueue,
    pub(super) metrics: SecurityMetrics,
}

/// Locks a mutex whose data is valid after any panic.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Security {
    /// Loads the files that `sources` name.
    pub(crate) fn load(sources: Sources, metrics: SecurityMetrics) -> Result<Arc<Self>, String> {
        let policy = Policy::load(sources).map_err(|problems| problems.join("; "))?;
        let security = Self {
            policy: Mutex::new(Arc::new(policy)),
            generation: AtomicU64::new(0),
            fingerprints: OnceLock::new(),
            log_limiter: Mutex::new(LogLimiter::new(LOG_INTERVAL)),
            throttle: Mutex::default(),
            hashing: HashQueue::new(),
            metrics,
        };
        Port::ALL
            .iter()
            .for_each(|port| drop(security.metrics.plaintext_connections.get_or_create(&[("port", port.name())])));
        security.export_expiry(&security.policy());
        Ok(Arc::new(security))
    }

    /// Creates a state without TLS, users or a cluster secret.
    pub(crate) fn with_password(password: Option<Secret>) -> Arc<Self> {
        Self::load(Sources { password, ..Sources::default() }, SecurityMetrics::default()).expect("no file is read")
    }

    pub(super) fn policy(&self) -> Arc<Policy> {
        Arc::clone(&lock(&self.policy))
    }

    /// Returns the names of the cluster and of this node.
    pub(crate) fn names(&self) -> (String, String) {
        let Sources { cluster, node, .. } = &self.policy().sources;
        (cluster.clone(), node.clone())
    }

    /// Returns a number that changes whenever the users or the TLS configuration change.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Applies new settings, and reads their files now.
    pub(crate) fn reconfigure(&self, sources: Sources) {
        let contents = sources.read();
        report(&self.apply(&mut lock(&self.policy), sources, contents));
    }

    /// Reloads the files whenever they change. Never returns.
    pub(crate) async fn watch_files(self: Arc<Self>) {
        let (mut previous, mut reported) = (None, Vec::new());
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let policy = self.policy();
            let sources = policy.sources.clone();
            if sources.tls_mode == TlsMode::Off && sources.users_file.is_empty() {
                continue;
            }
            // The task fails only when the runtime shuts down.
            let Ok(latest) = tokio::task::spawn_blocking(move || sources.read()).await else { continue };
            let mut settled = policy.wanted.clone();
            if let Some(previous) = &previous {
                settled.settle(previous, &latest);
            }
            previous = Some(latest);
            let mut current = lock(&self.policy);
            if settled == policy.wanted && settled == policy.loaded {
                reported.clear();
            } else if Arc::ptr_eq(&current, &policy) {
                // Invalid files are tried again, because a certificate may not be valid yet, but are reported once.
                let problems = self.apply(&mut current, policy.sources.clone(), settled);
                report(problems.iter().filter(|problem| !reported.contains(*problem)));
                reported = problems;
            }
        }
    }

    /// Replaces the parts of the policy that have changed and are valid. Returns the problems of the others.
    fn apply(&self, current: &mut Arc<Policy>, sources: Sources, contents: Contents) -> Vec<String> {
        let (next, problems) = current.reload(sources, contents);
        let previous = std::mem::replace(current, Arc::new(next));
        self.metrics.reload_failed.set(i64::from(!problems.is_empty()));
        if (&current.sources, &current.loaded) != (&previous.sources, &previous.loaded) {
            self.generation.fetch_add(1, Ordering::Release);
            self.export_expiry(current);
            log_changes(&previous, current);
        }
        problems
    }

    fn export_expiry(&self, policy: &Policy) {
        let expiry = &self.metrics.certificate_expiry;
        let Some(tls) = &policy.tls else { return expiry.clear() };
        for (kind, time) in [("node", tls.own.expires_at), ("ca", tls.authorities.expires_at())] {
            expiry.get_or_create(&[("kind", kind)]).set(time);
        }
    }

    pub(crate) fn default_user(&self) -> DefaultUser {
        self.policy().default_user()
    }

    pub(crate) fn tls_mode(&self) -> TlsMode {
        self.policy().tls_mode()
    }

    /// Describes what is wrong with the files that were last reloaded.
    pub(crate) fn reload_problems(&self) -> Vec<String> {
        let failure = "a changed TLS or users file is invalid, so its previous contents are in effect; see the log";
        let failure = (self.metrics.reload_failed.get() != 0).then_some(failure);
        failure.into_iter().chain(self.policy().users.problem).map(str::to_owned).collect()
    }

    /// Describes the certificates of this node that have expired or soon will.
    pub(crate) fn expiry_notes(&self) -> Vec<String> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64;
        let Some(tls) = &self.policy().tls else { return Vec::new() };
        let note = |(key, time): (&str, i64)| match time - now {
            ..0 => Some(format!("a certificate in {key} has expired; replace it")),
            left @ ..EXPIRY_WARNING_SECONDS => Some(format!("a certificate in {key} expires in {} h", left / 3_600)),
            _ => None,
        };
        [("tls.cert_file", tls.own.expires_at), ("tls.ca_file", tls.authorities.expires_at())]
            .into_iter()
            .filter_map(note)
            .collect()
    }

    pub(crate) fn cluster_secret(&self) -> Option<Secret> {
        self.policy().sources.secret.clone()
    }

    pub(crate) fn is_peer_auth_optional(&self) -> bool {
        self.policy().sources.is_peer_auth_optional
    }

    /// Returns whether clients must log in.
    pub(crate) fn requires_client_authentication(&self) -> bool {
        !self.policy().users.is_open
    }

    /// Returns the settings that should be equal on all members, with fingerprints in place of file contents. The first
    /// call computes two slow hashes.
    pub(crate) fn cluster_wide_settings(&self) -> BTreeMap<String, String> {
        const UNSET: &str = "not set";
        let policy = self.policy();
        let Policy { sources, loaded, .. } = &*policy;
        let [password, secret] = self.fingerprints.get_or_init(|| {
            let show = |secret: &Secret| format!("fingerprint {}", fingerprint(secret, &sources.cluster));
            [&sources.password, &sources.secret].map(|secret| secret.as_ref().map_or_else(|| UNSET.to_owned(), show))
        });
        let digest = |file: &File| match bytes(file).expect("a loaded file has been read") {
            [] => UNSET.to_owned(),
            text => format!("fingerprint {}", &blake3::hash(text).to_hex()[..8]),
        };
        let settings = [
            ("auth.password_file", password.clone()),
            ("auth.users_file", digest(&loaded.users)),
            ("cluster.secret_file", secret.clone()),
            ("tls.ca_file", digest(&loaded.ca)),
            ("tls.deny_file", digest(&loaded.deny)),
            ("tls.mode", policy.tls_mode().name().to_owned()),
        ];
        settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// Returns whether a refusal with this reason is due to be logged.
    pub(super) fn should_log(&self, reason: &str) -> bool {
        lock(&self.log_limiter).should_log(reason, Instant::now())
    }
}

fn log_changes(previous: &Policy, current: &Policy) {
    let (old, new) = (&previous.loaded, &current.loaded);
    let parts = [
        ("tls.mode", previous.tls_mode() != current.tls_mode()),
        ("tls.cert_file", old.own != new.own),
        ("tls.ca_file", old.ca != new.ca),
        ("tls.deny_file", old.deny != new.deny),
    ];
    let changed: Vec<_> = parts.into_iter().filter_map(|(key, has_changed)| has_changed.then_some(key)).collect();
    if !changed.is_empty() {
        let (mode, serial) = (current.tls_mode().name(), current.tls.as_ref().map(|tls| tls.own.info.serial.clone()));
        info!(ev = "tls.reload", mode, serial, changed = changed.join(","), "loaded the TLS configuration");
    }
    if old.users != new.users {
        info!(ev = "auth.reload", "loaded the users");
        if let Some(problem) = current.users.problem {
            warn!(ev = "config.reload", "{problem}");
        }
    }
}

fn report<'a>(problems: impl IntoIterator<Item = &'a String>) {
    for problem in problems {
        warn!(ev = "config.reload", "{problem}; the previous contents stay in effect");
    }
}
