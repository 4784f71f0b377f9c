//! The authentication state of one connection.

use std::sync::Arc;
use std::task::{Context, Poll};

use super::reply::Protocol;
use crate::security::{Credentials, Login, LoginError, LoginProgress, PendingLogin, Remote, Right, Security, User};
use crate::service::{ServiceError, checks};
use crate::tls::Port;

/// The command that is completed by a login.
#[derive(Debug)]
pub(super) enum LoginCommand {
    Auth,
    Hello { protocol: Protocol, name: Option<String> },
}

/// The result of a login, with the command that started it.
pub(super) type LoginResult = (LoginCommand, Result<(), ServiceError>);

#[derive(Debug)]
pub(super) struct Authentication {
    security: Arc<Security>,
    remote: Remote,
    login: Option<Login>,
    /// The generation of the security state from which `login` was derived.
    generation: u64,
    pending: Option<(LoginCommand, PendingLogin)>,
}

impl Authentication {
    pub(super) fn new(security: Arc<Security>, remote: Remote) -> Self {
        let (generation, login) = (security.generation(), security.refresh(None, &remote));
        Self { security, remote, login, generation, pending: None }
    }

    pub(super) fn user(&self) -> Option<&User> {
        self.login.as_ref().map(|login| &*login.user)
    }

    /// Like [`Self::user`], for a caller that keeps the user.
    pub(super) fn shared_user(&self) -> Option<&Arc<User>> {
        self.login.as_ref().map(|login| &login.user)
    }

    /// Returns whether the node requires no authentication.
    pub(super) fn is_open(&self) -> bool {
        !self.security.requires_client_authentication()
    }

    /// Returns the error for a command that arrives before a login.
    pub(super) fn missing_login(&self) -> ServiceError {
        let cause = self.security.login_without_password(&self.remote).err();
        cause.unwrap_or_else(|| LoginError::Missing(String::new())).into()
    }

    pub(super) fn authorize(&self, right: Right<'_>) -> Result<(), ServiceError> {
        checks::authorize(&self.security, self.user().ok_or_else(|| self.missing_login())?, right)
    }

    /// Starts a login. Returns `None` if the result must be awaited with [`Self::poll`].
    pub(super) fn start(&mut self, command: LoginCommand, credentials: Credentials) -> Option<LoginResult> {
        match self.security.start_login(&self.remote, credentials) {
            LoginProgress::Done(result) => Some((command, self.finish(result))),
            LoginProgress::Pending(login) => {
                self.pending = Some((command, login));
                None
            }
        }
    }

    pub(super) fn is_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Returns the result of the pending login once there is one.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Option<LoginResult> {
        let Poll::Ready(result) = std::pin::Pin::new(&mut self.pending.as_mut()?.1).poll(cx) else { return None };
        let (command, _) = self.pending.take()?;
        // The users may have been reloaded during the wait.
        let result = result.and_then(|login| self.security.confirm(&login, &self.remote));
        Some((command, self.finish(result)))
    }

    /// A failed login leaves the previous one in place, as in Redis.
    fn finish(&mut self, result: Result<Login, LoginError>) -> Result<(), ServiceError> {
        self.login = Some(result?);
        Ok(())
    }

    /// Forgets the password login.
    pub(super) fn reset(&mut self) {
        self.login = self.security.refresh(None, &self.remote);
    }

    /// Applies reloaded users. Returns whether any security setting has changed since the last call.
    pub(super) fn refresh(&mut self) -> bool {
        let generation = self.security.generation();
        let has_changed = self.generation != generation;
        if has_changed {
            (self.generation, self.login) = (generation, self.security.refresh(self.login.as_ref(), &self.remote));
        }
        has_changed
    }

    /// Fails if the connection is no longer acceptable, and reports that.
    pub(super) fn check_connection(&mut self) -> Result<(), ServiceError> {
        self.security.check(&self.remote, Port::Client).map_err(|reason| {
            self.pending = None;
            self.security.report_refusal(Port::Client, self.remote.ip(), &reason);
            ServiceError::refused_connection(&reason)
        })
    }
}
