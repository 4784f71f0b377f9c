//! The current security state of a node, and how it is reloaded.
//!
//! The TLS files and the users file are loaded independently. If either is invalid, its previous contents stay in
//! effect.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use quorate_console::{info, warn};
use tokio::sync::Semaphore;

use super::metrics::SecurityMetrics;
use super::password::fingerprint;
use super::sources::{Contents, PeerAuth, Sources, TlsMode};
use super::throttle::Throttle;
use super::users::Users;
use crate::log_limiter::LogLimiter;
use crate::secret::Secret;
use crate::tls::{NodeFiles, NodeTls, Port};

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
    /// Whether all members have proved the secret, which `PeerAuth::Auto` then requires.
    has_all_proofs: AtomicBool,
    /// The fingerprints of the password and the cluster secret. Neither changes without a restart.
    fingerprints: OnceLock<[String; 2]>,
    log_limiter: Mutex<LogLimiter>,
    pub(super) throttle: Mutex<Throttle>,
    /// Allows one password hash at a time, which bounds the CPU time and memory that clients can make it use.
    pub(super) hashing: Arc<Semaphore>,
    pub(super) metrics: SecurityMetrics,
}

/// The settings with the files that were loaded for them.
#[derive(Clone, Debug)]
pub(super) struct Policy {
    pub(super) sources: Sources,
    /// `Some` unless the mode is off.
    pub(super) tls: Option<Arc<NodeTls>>,
    pub(super) users: Arc<Users>,
    contents: Contents,
}

impl Policy {
    /// Returns the TLS configuration if peers are dialed with it.
    pub(super) fn dialing_tls(&self) -> Option<&NodeTls> {
        self.tls.as_deref().filter(|_| self.sources.tls_mode != TlsMode::Accept)
    }
}

/// Locks a mutex whose data is valid after any panic.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Security {
    /// Loads the files that `sources` name.
    pub(crate) fn load(sources: Sources, metrics: SecurityMetrics) -> Result<Arc<Self>, String> {
        let contents = sources.read();
        let (tls, users) = (sources.load_tls(&contents)?.map(Arc::new), Arc::new(sources.load_users(&contents)?));
        let security = Self {
            policy: Mutex::new(Arc::new(Policy { sources, tls, users, contents })),
            generation: AtomicU64::new(0),
            has_all_proofs: AtomicBool::new(false),
            fingerprints: OnceLock::new(),
            log_limiter: Mutex::new(LogLimiter::new(LOG_INTERVAL)),
            throttle: Mutex::default(),
            hashing: Arc::new(Semaphore::new(1)),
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
        let (mut previous, mut tried) = (None, None);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let policy = self.policy();
            let sources = policy.sources.clone();
            if sources.tls_mode == TlsMode::Off && sources.users_file.is_empty() {
                continue;
            }
            // The task fails only when the runtime shuts down.
            let Ok(contents) = tokio::task::spawn_blocking(move || sources.read()).await else { continue };
            let is_stable = previous.replace(contents.clone()).as_ref() == Some(&contents);
            let mut current = lock(&self.policy);
            if contents == current.contents {
                self.metrics.reload_failed.set(0);
                tried = None;
            } else if is_stable && Arc::ptr_eq(&current, &policy) {
                // Invalid files are tried again, because a certificate may not be valid yet, but are reported once.
                let problems = self.apply(&mut current, policy.sources.clone(), contents);
                if tried.replace(problems.clone()).as_ref() != Some(&problems) {
                    report(&problems);
                }
            }
        }
    }

    /// Replaces the parts of the policy that have changed and are valid. Returns the problems of the others.
    fn apply(&self, current: &mut Arc<Policy>, sources: Sources, contents: Contents) -> Vec<String> {
        let (mut next, mut problems) = (Policy::clone(current), Vec::new());
        if (&contents.tls, sources.tls_mode) != (&current.contents.tls, current.sources.tls_mode) {
            match sources.load_tls(&contents) {
                Ok(tls) => {
                    let serial = tls.as_ref().map(|tls| tls.own.serial.clone());
                    info!(ev = "tls.reload", mode = sources.tls_mode.name(), serial, "loaded the TLS configuration");
                    (next.tls, next.contents.tls) = (tls.map(Arc::new), contents.tls.clone());
                    next.sources.tls_mode = sources.tls_mode;
                }
                Err(problem) => problems.push(problem),
            }
        }
        if contents.users != current.contents.users {
            match sources.load_users(&contents) {
                Ok(users) => {
                    info!(ev = "auth.reload", "loaded the users");
                    (next.users, next.contents.users) = (Arc::new(users), contents.users);
                }
                Err(problem) => problems.push(problem),
            }
        }
        next.sources = Sources { tls_mode: next.sources.tls_mode, ..sources };
        self.metrics.reload_failed.set(i64::from(!problems.is_empty()));
        if (&next.sources, &next.contents) != (&current.sources, &current.contents) {
            self.export_expiry(&next);
            *current = Arc::new(next);
            self.generation.fetch_add(1, Ordering::Release);
        }
        problems
    }

    fn export_expiry(&self, policy: &Policy) {
        let expiry = &self.metrics.certificate_expiry;
        let Some(tls) = &policy.tls else { return expiry.clear() };
        for (kind, time) in [("node", tls.own.expires_at), ("ca", tls.ca_expires_at)] {
            expiry.get_or_create(&[("kind", kind)]).set(time);
        }
    }

    pub(crate) fn tls_mode(&self) -> TlsMode {
        self.policy().sources.tls_mode
    }

    /// Describes the last reload if it has failed.
    pub(crate) fn reload_problem(&self) -> Option<String> {
        let problem = "a changed TLS or users file is invalid, so its previous contents are in effect; see the log";
        (self.metrics.reload_failed.get() != 0).then(|| problem.to_owned())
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
        [("tls.cert_file", tls.own.expires_at), ("tls.ca_file", tls.ca_expires_at)]
            .into_iter()
            .filter_map(note)
            .collect()
    }

    pub(crate) fn cluster_secret(&self) -> Option<Secret> {
        self.policy().sources.secret.clone()
    }

    /// Returns whether a peer without TLS must prove the cluster secret.
    pub(crate) fn requires_proof(&self, is_joining: bool) -> bool {
        let Sources { secret, peer_auth, .. } = &self.policy().sources;
        secret.is_some()
            && match peer_auth {
                PeerAuth::Optional => false,
                PeerAuth::Auto => is_joining || self.has_all_proofs.load(Ordering::Relaxed),
                PeerAuth::Require => true,
            }
    }

    /// Records that every member has proved the cluster secret.
    pub(crate) fn set_has_all_proofs(&self) {
        self.has_all_proofs.store(true, Ordering::Relaxed);
    }

    /// Returns whether clients must log in.
    pub(crate) fn requires_client_authentication(&self) -> bool {
        !self.policy().users.is_open
    }

    /// Returns the settings that should be equal on all members, with fingerprints in place of file contents. The first
    /// call computes two slow hashes.
    pub(crate) fn cluster_wide_settings(&self) -> BTreeMap<String, String> {
        const UNSET: &str = "not set";
        let Policy { sources, contents, .. } = &*self.policy();
        let [password, secret] = self.fingerprints.get_or_init(|| {
            let show = |secret: &Secret| format!("fingerprint {}", fingerprint(secret, &sources.cluster));
            [&sources.password, &sources.secret].map(|secret| secret.as_ref().map_or_else(|| UNSET.to_owned(), show))
        });
        let digest = |file: Option<&Secret>| match file.filter(|file| !file.bytes().is_empty()) {
            None => UNSET.to_owned(),
            Some(file) => format!("fingerprint {}", &blake3::hash(file.bytes()).to_hex()[..8]),
        };
        let tls: Option<&NodeFiles<Secret>> = contents.tls.iter().flatten().next();
        let settings = [
            ("auth.password_file", password.clone()),
            ("auth.users_file", digest(contents.users.iter().flatten().next())),
            ("cluster.secret_file", secret.clone()),
            ("tls.ca_file", digest(tls.map(|files| &files.ca))),
            ("tls.deny_file", digest(tls.map(|files| &files.deny))),
            ("tls.mode", sources.tls_mode.name().to_owned()),
        ];
        settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// Returns whether a refusal with this reason is due to be logged.
    pub(super) fn should_log(&self, reason: &str) -> bool {
        lock(&self.log_limiter).should_log(reason, Instant::now())
    }
}

fn report(problems: &[String]) {
    for problem in problems {
        warn!(ev = "config.reload", "{problem}; the previous contents stay in effect");
    }
}
