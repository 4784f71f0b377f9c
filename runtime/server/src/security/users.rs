//! Users and their rights. Whatever is not granted is denied.
//!
//! Without a password and a users file, the node's own account is the user `default`, which has all rights. With
//! `auth.password_file`, `default` needs that password. The users file adds users, and may restrict `default`.
//!
//! The absence of an entry thus grants rights, and a file can lose entries by accident. So a reload never gives an
//! unlisted `default` rights that it did not have, and `process/default_user.rs` does the same for a restart.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use super::password::{Credentials, StoredHash};
use crate::secret::Secret;

pub(super) const DEFAULT: &str = "default";

const DEFAULT_REMOVED: &str = "the user default has lost its entry in auth.users_file and cannot log in; restore the \
    entry before the node is restarted";

/// The source of the rights of the user `default`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DefaultUser {
    /// Its entry in the users file.
    Listed,
    /// It has all rights, because the users file lacks an entry for it.
    Unlisted,
    /// There is no users file, or no such user.
    Unaffected,
}

/// Something that a user may be allowed to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Right<'a> {
    Read(&'a [u8]),
    Write(&'a [u8]),
    /// Change the cluster. It gives no access to keys.
    Admin,
    /// Run Lua scripts, on the keys that the other rights cover.
    Scripts,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Password {
    #[default]
    None,
    Plain(Secret),
    Hashed(StoredHash),
}

#[derive(Debug, Default)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(super) password: Password,
    pub(super) accepts_certificate: bool,
    /// The prefixes of the keys that the user may read.
    pub(super) read: Vec<String>,
    pub(super) write: Vec<String>,
    pub(super) is_admin: bool,
    pub(super) may_run_scripts: bool,
    /// Whether this is `default` without an entry in the users file.
    pub(crate) is_unlisted: bool,
    /// A fast hash of the password once it has been verified. HTTP and gRPC clients send it with every request.
    pub(super) verified: OnceLock<blake3::Hash>,
}

impl User {
    pub(crate) fn has(&self, right: Right<'_>) -> bool {
        let covers = |prefixes: &[String], key: &[u8]| {
            prefixes.iter().any(|prefix| prefix.is_empty() || key.starts_with(prefix.as_bytes()))
        };
        match right {
            Right::Read(key) => covers(&self.read, key),
            Right::Write(key) => covers(&self.write, key),
            Right::Admin => self.is_admin,
            Right::Scripts => self.may_run_scripts,
        }
    }

    /// Returns the first prefix after `key` whose keys the user may read.
    pub(crate) fn next_read_prefix(&self, key: &[u8]) -> Option<&[u8]> {
        self.read.iter().map(String::as_bytes).filter(|prefix| *prefix > key).min()
    }

    /// Returns whether `password` is right, as far as that is known without computing a slow hash.
    pub(super) fn recognizes(&self, password: &Secret) -> bool {
        match &self.password {
            Password::None => false,
            Password::Plain(secret) => secret.matches(password.bytes()),
            // `blake3::Hash` compares in constant time.
            Password::Hashed(_) => self.verified.get() == Some(&blake3::hash(password.bytes())),
        }
    }
}

/// An authenticated user.
#[derive(Clone, Debug)]
pub(crate) struct Login {
    pub(crate) user: Arc<User>,
    pub(super) evidence: Evidence,
}

/// What a login rests on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    Password,
    /// The certificate of the connection or, on a node without logins, its owner.
    Connection,
    /// Access to the status pages, which covers the keys on a node without logins.
    AdminAccess,
}

/// All users of a node.
#[derive(Debug)]
pub(super) struct Users {
    by_name: BTreeMap<Vec<u8>, Arc<User>>,
    /// Whether there is neither a password nor a users file.
    pub(super) is_open: bool,
    /// Describes a loss of entries that needs the operator.
    pub(super) problem: Option<&'static str>,
}

impl Users {
    /// Combines the entries of the users file, if there is one, with the password of `default`. `current` are the users
    /// that a reload replaces.
    pub(super) fn new(
        listed: Option<Vec<User>>,
        password: Option<&Secret>,
        current: Option<&Self>,
    ) -> Result<Self, String> {
        let is_open = listed.is_none() && password.is_none();
        let (mut users, mut problem) = (listed.unwrap_or_default(), None);
        if (is_open || password.is_some()) && users.iter().all(|user| user.name != DEFAULT) {
            if current.is_none_or(Self::has_unlisted_default) {
                let (name, all) = (DEFAULT.to_owned(), vec![String::new()]);
                let (read, write) = (all.clone(), all);
                users.push(User {
                    name,
                    read,
                    write,
                    is_admin: true,
                    may_run_scripts: true,
                    is_unlisted: true,
                    ..User::default()
                });
            } else {
                problem = Some(DEFAULT_REMOVED);
            }
        }
        for user in &mut users {
            match (&user.password, password.filter(|_| user.name == DEFAULT)) {
                (Password::None, Some(password)) => user.password = Password::Plain(password.clone()),
                (_, Some(_)) => {
                    return Err("gives the user default a password_hash, but auth.password_file is its password; \
                                remove one of the two"
                        .to_owned());
                }
                (Password::None, None) if !is_open && !user.accepts_certificate => {
                    return Err(format!(
                        "has no way for {} to log in; set password_hash or certificate = true",
                        user.name
                    ));
                }
                (_, None) => {}
            }
            // Otherwise a reload would make the next login of every user wait for a hash.
            if let Some(known) = current.and_then(|current| current.get(&user.name))
                && known.password == user.password
            {
                user.verified.clone_from(&known.verified);
            }
        }
        let by_name = users.into_iter().map(|user| (user.name.clone().into_bytes(), Arc::new(user))).collect();
        Ok(Self { by_name, is_open, problem })
    }

    /// Returns the user of a node without logins.
    pub(super) fn open_user(&self) -> Option<&Arc<User>> {
        self.get(DEFAULT).filter(|_| self.is_open)
    }

    pub(super) fn has_unlisted_default(&self) -> bool {
        self.get(DEFAULT).is_some_and(|user| user.is_unlisted)
    }

    pub(super) fn has_listed_user(&self) -> bool {
        self.by_name.values().any(|user| !user.is_unlisted)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Arc<User>> {
        self.by_name.get(name.as_bytes())
    }

    /// Returns the user that `credentials` name.
    pub(super) fn named_by(&self, credentials: &Credentials) -> Option<&Arc<User>> {
        let fallback = || self.get(DEFAULT).filter(|_| credentials.is_name_optional);
        self.by_name.get(credentials.user.bytes()).or_else(fallback)
    }

    /// Returns the hash against which a password for `user` is checked. A user without one gets another user's, so
    /// that the duration of a failed login does not reveal which users exist.
    pub(super) fn hash_for(&self, user: Option<&Arc<User>>) -> Option<StoredHash> {
        user.into_iter().chain(self.by_name.values()).find_map(|user| match &user.password {
            Password::Hashed(hash) => Some(hash.clone()),
            Password::None | Password::Plain(_) => None,
        })
    }
}
