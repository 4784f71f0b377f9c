//! Logins: by certificate, by password, or by the caller's account if the node has no users.
//!
//! A password is first compared with those already known, which is fast. Only then is it hashed, on another thread.
//! Failures are logged, counted and rate-limited by address, and give the same error for any user name.

use std::fmt;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use tracing::warn;

use super::connections::Remote;
use super::password::{Credentials, StoredHash};
use super::state::{Security, lock};
use super::users::{Evidence, Login, Password, Right, User};
use crate::secret::Secret;

/// How long a login waits for the rate limit and for other hashes.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The reason why a client is not logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LoginError {
    /// It presented no credentials. The text, which may be empty, says why its certificate or account is not enough.
    Missing(String),
    /// The user is unknown or the password is wrong.
    Wrong,
    /// The password was not checked, because of too many failed or concurrent logins.
    Throttled,
}

pub(crate) enum LoginProgress {
    Done(Result<Login, LoginError>),
    Pending(PendingLogin),
}

/// A login that waits for the rate limit or for a hash.
pub(crate) struct PendingLogin(Pin<Box<dyn Future<Output = Result<Login, LoginError>> + Send>>);

impl fmt::Debug for PendingLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PendingLogin")
    }
}

impl Future for PendingLogin {
    type Output = Result<Login, LoginError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

/// The next step of a login.
enum Step {
    Done(Result<Login, LoginError>),
    Wait(Duration),
    Hash(Option<Arc<User>>, StoredHash),
}

impl Security {
    /// Returns the login of a connection that has presented no password.
    pub(crate) fn login_without_password(&self, remote: &Remote) -> Result<Login, LoginError> {
        let users = &self.policy().users;
        if let Some(user) = users.open_user() {
            let advice = "for other callers, set auth.password_file";
            let refusal =
                |served| LoginError::Missing(format!("without a password, this node serves {served}; {advice}"));
            remote.check_account().map_err(refusal)?;
            return Ok(Login { user: Arc::clone(user), evidence: Evidence::Connection });
        }

        let holder = remote.identity().and_then(|holder| users.get(&holder.name));
        if let Some(user) = holder.filter(|user| user.accepts_certificate) {
            return Ok(Login { user: Arc::clone(user), evidence: Evidence::Connection });
        }
        Err(LoginError::Missing(match remote.identity() {
            Some(holder) => format!("auth.users_file has no user with certificate = true for {holder}"),
            None if remote.has_certificate() => "the certificate has no quorate:// URI that names a user".to_owned(),
            None => String::new(),
        }))
    }

    /// Returns the login of a caller who has access to the status pages, if the node has no users.
    pub(crate) fn login_by_admin_access(&self) -> Option<Login> {
        Some(Login { user: Arc::clone(self.policy().users.open_user()?), evidence: Evidence::AdminAccess })
    }

    /// Returns the login with the user's current rights. A password login ends if the user is removed or gets another
    /// password.
    pub(crate) fn refresh(&self, login: Option<&Login>, remote: &Remote) -> Option<Login> {
        login.map_or_else(|| self.login_without_password(remote), |login| self.confirm(login, remote)).ok()
    }

    /// Like [`Self::refresh`], with the error that a new request with the same credentials would get.
    pub(crate) fn confirm(&self, login: &Login, remote: &Remote) -> Result<Login, LoginError> {
        match login.evidence {
            Evidence::Connection => self.login_without_password(remote),
            Evidence::AdminAccess => {
                self.login_by_admin_access().map_or_else(|| self.login_without_password(remote), Ok)
            }
            Evidence::Password => {
                let users = &self.policy().users;
                let current = users.get(&login.user.name).filter(|current| current.password == login.user.password);
                Ok(Login { user: Arc::clone(current.ok_or(LoginError::Wrong)?), evidence: Evidence::Password })
            }
        }
    }

    /// Starts a login with a password.
    pub(crate) fn start_login(self: &Arc<Self>, remote: &Remote, credentials: Credentials) -> LoginProgress {
        let address = remote.ip();
        match self.step(address, &credentials) {
            Step::Done(result) => LoginProgress::Done(result),
            step => {
                let login = Arc::clone(self).finish_login(address, credentials, step);
                LoginProgress::Pending(PendingLogin(Box::pin(login)))
            }
        }
    }

    /// Authenticates one request of a protocol that sends the credentials with each. A connection that repeats the
    /// right ones is not delayed by failures of other clients at its address.
    pub(crate) async fn authenticate(
        self: &Arc<Self>,
        remote: &Remote,
        credentials: Option<Credentials>,
    ) -> Result<Login, LoginError> {
        let Some(credentials) = credentials.filter(|_| self.requires_client_authentication()) else {
            return self.login_without_password(remote);
        };
        let generation = self.generation();
        if let Some(login) = self.repeated_login(remote, &credentials) {
            return Ok(login);
        }
        let login = match self.start_login(remote, credentials.clone()) {
            LoginProgress::Done(result) => result,
            // The users may be reloaded during the wait.
            LoginProgress::Pending(login) => login.await.and_then(|login| self.confirm(&login, remote)),
        };
        *lock(&remote.last_login) = login.as_ref().ok().map(|login| (credentials, generation, login.clone()));
        login
    }

    /// Checks credentials whose password is either `token`, with any name, or that of a user in the users file. Returns
    /// the login of that user, or `None` for the token. The name does not affect how a failure is treated.
    pub(crate) async fn authenticate_with_token(
        self: &Arc<Self>,
        remote: &Remote,
        token: Option<&Secret>,
        credentials: Credentials,
    ) -> Result<Option<Login>, LoginError> {
        if let Some(login) = self.repeated_login(remote, &credentials) {
            return Ok(Some(login));
        }
        let (address, deadline) = (remote.ip(), Instant::now() + WAIT_MAX);
        loop {
            match self.guess(address, || token.is_some_and(|token| token.matches(credentials.password.bytes()))) {
                Ok(true) => return Ok(None),
                Ok(false) => break,
                Err(delay) => wait(delay, deadline).await?,
            }
        }
        if !self.has_listed_user() {
            return Err(self.report_failure(address, "the admin token"));
        }
        // Both checks are one attempt, for which the login is charged.
        address.inspect(|address| lock(&self.throttle).refund(*address));
        self.authenticate(remote, Some(credentials)).await.map(Some)
    }

    /// Returns whether the users file has any entry.
    pub(crate) fn has_listed_user(&self) -> bool {
        self.policy().users.has_listed_user()
    }

    /// Returns the login of the connection's previous request, if it had the same credentials and is up to date.
    fn repeated_login(&self, remote: &Remote, credentials: &Credentials) -> Option<Login> {
        let last_login = lock(&remote.last_login);
        let (last, generation, login) = last_login.as_ref()?;
        ((last, *generation) == (credentials, self.generation())).then(|| login.clone())
    }

    /// Counts and logs a request that `user` may not make. The key is never logged.
    pub(crate) fn report_denied(&self, user: &User, right: Right<'_>) {
        self.metrics.denied_requests.inc();
        let right = match right {
            Right::Read(_) => "read",
            Right::Write(_) => "write",
            Right::Admin => "admin",
            Right::Scripts => "scripts",
        };
        if self.should_log(&format!("{} {right}", user.name)) {
            warn!(ev = "auth.denied", user = user.name, right, "refused a request for which the user has no right");
        }
    }

    /// Evaluates `is_right` unless the address must wait, and charges the address if it is false. A guess is charged
    /// before any hash is computed, so that parallel connections gain nothing.
    fn guess(&self, address: Option<IpAddr>, is_right: impl FnOnce() -> bool) -> Result<bool, Duration> {
        let Some(address) = address else { return Ok(is_right()) };
        let (mut throttle, now) = (lock(&self.throttle), Instant::now());
        match throttle.delay(address, now) {
            Duration::ZERO if is_right() => Ok(true),
            Duration::ZERO => {
                throttle.charge(address, now);
                Ok(false)
            }
            delay => Err(delay),
        }
    }

    fn step(&self, address: Option<IpAddr>, credentials: &Credentials) -> Step {
        let users = &self.policy().users;
        let user = users.named_by(credentials);
        match (self.guess(address, || user.is_some_and(|user| user.recognizes(&credentials.password))), user) {
            (Err(delay), _) => Step::Wait(delay),
            (Ok(true), Some(user)) => Step::Done(Ok(Login { user: Arc::clone(user), evidence: Evidence::Password })),
            (Ok(_), _) => match users.hash_for(user) {
                Some(hash) => Step::Hash(user.cloned(), hash),
                None => Step::Done(Err(self.report_failure(address, &describe(user)))),
            },
        }
    }

    async fn finish_login(
        self: Arc<Self>,
        address: Option<IpAddr>,
        credentials: Credentials,
        mut step: Step,
    ) -> Result<Login, LoginError> {
        let deadline = Instant::now() + WAIT_MAX;
        let (user, hash) = loop {
            match step {
                Step::Done(result) => return result,
                Step::Hash(user, hash) => break (user, hash),
                Step::Wait(delay) => wait(delay, deadline).await?,
            }
            step = self.step(address, &credentials);
        };
        let is_failing =
            || address.is_some_and(|address| lock(&self.throttle).has_failed_recently(address, Instant::now()));
        let permit = tokio::time::timeout_at(deadline.into(), self.hashing.acquire(is_failing)).await;
        let permit = permit.map_err(|_| LoginError::Throttled)?;
        let candidate = user.clone();
        let verify = move || {
            let _permit = permit;
            let password = &credentials.password;
            // Another connection may have verified the same password in the meantime.
            let is_known = candidate.as_ref().is_some_and(|user| user.recognizes(password));
            let is_right = is_known || hash.matches(password);
            let user = candidate.filter(|user| is_right && user.password == Password::Hashed(hash))?;
            user.verified.get_or_init(|| blake3::hash(password.bytes()));
            Some(user)
        };
        match tokio::task::spawn_blocking(verify).await {
            Ok(Some(user)) => {
                address.inspect(|address| lock(&self.throttle).refund(*address));
                Ok(Login { user, evidence: Evidence::Password })
            }
            Ok(None) => Err(self.report_failure(address, &describe(user.as_ref()))),
            // The runtime is shutting down.
            Err(_) => Err(LoginError::Throttled),
        }
    }

    fn report_failure(&self, address: Option<IpAddr>, target: &str) -> LoginError {
        self.metrics.failed_logins.inc();
        address.inspect(|address| lock(&self.throttle).record_failure(*address, Instant::now()));
        let caller = address.map(|address| address.to_string());
        if self.should_log(&format!("{caller:?} {target}")) {
            warn!(ev = "auth.failed", caller, "failed login for {target}");
        }
        LoginError::Wrong
    }
}

fn describe(user: Option<&Arc<User>>) -> String {
    user.map_or_else(|| "an unknown user".to_owned(), |user| format!("user {}", user.name))
}

async fn wait(delay: Duration, deadline: Instant) -> Result<(), LoginError> {
    if Instant::now() + delay > deadline {
        return Err(LoginError::Throttled);
    }
    tokio::time::sleep(delay).await;
    Ok(())
}
