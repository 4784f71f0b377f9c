//! Per-connection cache of causal contexts, and session tokens.
//!
//! Redis clients do not pass causal contexts: they read a key and then overwrite it. In a siblings keyspace, a `SET`
//! therefore supersedes what its own connection has previously read or written of that key, and becomes a sibling of
//! everything else. `Q.PUT` passes its context explicitly.
//!
//! A *session* remembers the contexts of keys in all keyspaces, and its reads never return anything older than what it
//! has seen. `Q.SESSION` returns a token with which another connection, to any node, can resume the session.
//!
//! The least recently used key is evicted first. The connection then treats it as a key that it has never used.
//!
//! The contexts belong to one user. A token holds key names, so it has only keys to which that user has a right.

use crate::frontend_limits::{FrontendLimit, FrontendLimits};
use crate::security::{Right, User};
use crate::service::token::{NotAToken, Tokens};
use bytes::Bytes;
use quorate_core::types::id::Key;
use quorate_core::types::version::CausalContext;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum bytes of keys and contexts in a session token. The newest writes take priority.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// The value that replaces the key when a session token is authenticated.
const SESSION_TOKEN_KEY: &[u8] = b"";

/// The causal contexts that one connection has seen. Allocates nothing until the first is stored. See the module
/// documentation.
#[derive(Default)]
pub(super) struct ContextCache {
    known: BTreeMap<Key, Known>,
    /// The keys of `known`, by their latest use.
    by_use: BTreeMap<u64, Key>,
    /// The user of the latest command, with the rights that it had then.
    user: Option<Arc<User>>,
    /// Whether session mode is on: contexts of all keys are remembered, and reads pass them along.
    pub(super) is_session: bool,
}

struct Known {
    context: CausalContext,
    /// The key's position in `by_use`.
    last_use: u64,
}

impl std::fmt::Debug for ContextCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Contexts({})", self.known.len())
    }
}

impl ContextCache {
    /// Sets the user of the next command, and forgets what another user has seen.
    pub(super) fn set_user(&mut self, user: &Arc<User>) {
        if !self.user.as_ref().is_some_and(|current| Arc::ptr_eq(current, user))
            && self.user.replace(Arc::clone(user)).is_some_and(|previous| previous.name != user.name)
        {
            self.known.clear();
            self.by_use.clear();
        }
    }

    /// Stores the context that a response returned for `key`, unless the stored one covers it.
    pub(super) fn remember(&mut self, key: &Key, context: CausalContext, limits: &FrontendLimits) {
        let last_use = self.by_use.last_key_value().map_or(0, |(latest, _)| latest + 1);
        if let Some(known) = self.known.get_mut(key) {
            // Pipelined writes can be answered out of order, and a token can be older than what the connection has seen.
            if !known.context.summary().covers(context.summary()) {
                known.context = context;
            }
            let key = self.by_use.remove(&known.last_use).expect("every known key has a position");
            self.by_use.insert(last_use, key);
            known.last_use = last_use;
            return;
        }

        if limits.is_reached(FrontendLimit::SessionKeys, self.known.len()) {
            let (_, oldest) = self.by_use.pop_first().expect("every known key has a position");
            self.known.remove(&oldest);
        }
        // The key may be a slice of a large request, which it must not keep in memory.
        let key = Key::new(Bytes::copy_from_slice(key.bytes())).expect("a copy of a key is valid");
        self.by_use.insert(last_use, key.clone());
        self.known.insert(key, Known { context, last_use });
    }

    /// Returns the latest context seen for `key`.
    pub(super) fn get(&self, key: &Key) -> Option<CausalContext> {
        self.known.get(key).map(|known| known.context.clone())
    }

    /// Encodes the session as a token.
    pub(super) fn token(&self, tokens: &Tokens) -> String {
        let mut known: Vec<_> = self.known.iter().map(|(key, known)| (key, &known.context)).collect();
        if let Some(user) = &self.user {
            known.retain(|(key, _)| user.has(Right::Read(key.bytes())) || user.has(Right::Write(key.bytes())));
        }
        known.sort_by_key(|(_, context)| std::cmp::Reverse(context.summary().newest()));
        let mut bytes = Vec::new();
        for (key, context) in known {
            let (key, context) = (key.bytes(), context.to_bytes());
            if bytes.len() + 4 + key.len() + context.len() <= TOKEN_BYTES_MAX {
                for field in [&key[..], &context] {
                    bytes.extend(
                        u16::try_from(field.len())
                            .expect("the key and context are within TOKEN_BYTES_MAX")
                            .to_le_bytes(),
                    );
                    bytes.extend(field);
                }
            }
        }
        tokens.sign_bytes(SESSION_TOKEN_KEY, bytes)
    }

    /// Resumes the session encoded in `token`.
    ///
    /// # Errors
    /// Returns [`NotAToken`] if the token is invalid. The state is then unchanged.
    pub(super) fn resume(&mut self, tokens: &Tokens, token: &[u8], limits: &FrontendLimits) -> Result<(), NotAToken> {
        let bytes = tokens.verify_bytes(SESSION_TOKEN_KEY, token)?;
        let (mut rest, mut known) = (&bytes[..], Vec::new());
        while !rest.is_empty() {
            let [key, context] = [take_field(&mut rest)?, take_field(&mut rest)?];
            let key = Key::new(key.to_vec().into()).map_err(|_| NotAToken)?;
            known.push((key, CausalContext::from_bytes(context).map_err(|_| NotAToken)?));
        }
        known.into_iter().rev().for_each(|(key, context)| self.remember(&key, context, limits));
        self.is_session = true;
        Ok(())
    }
}

/// Splits the next length-prefixed field off the front of `rest`.
fn take_field<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], NotAToken> {
    let (length, after) = rest.split_first_chunk().ok_or(NotAToken)?;
    let (field, after) = after.split_at_checked(usize::from(u16::from_le_bytes(*length))).ok_or(NotAToken)?;
    *rest = after;
    Ok(field)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::version::{Summary, Version};

    fn context(at: u64) -> CausalContext {
        CausalContext::of(Summary::of(format!("{at}.n1.i1.{at}").parse::<Version>().unwrap()))
    }

    fn key(at: u64) -> Key {
        Key::new(format!("{at:0>500}").into()).unwrap()
    }

    #[test]
    fn least_recently_used_key_is_evicted() {
        let (mut session, last) = (ContextCache::default(), 3 * 1_024_u64);
        for at in 2..=last {
            session.remember(&key(at), context(at), &FrontendLimits::default());
            session.remember(&key(1), context(1), &FrontendLimits::default());
        }
        let known: Vec<u64> = (1..=last).filter(|at| session.get(&key(*at)) == Some(context(*at))).collect();
        assert_eq!(known, Vec::from_iter([1].into_iter().chain(last + 2 - 1_024..=last)));
        assert_eq!((session.known.len(), session.by_use.len()), (1_024, 1_024));
    }

    #[test]
    fn late_response_or_old_token_does_not_replace_a_newer_context() {
        let (tokens, mut session) = (Tokens::of("fruit", None), ContextCache::default());
        session.remember(&key(1), context(1), &FrontendLimits::default());
        let token = session.token(&tokens);
        session.remember(&key(1), context(3), &FrontendLimits::default());
        session.remember(&key(1), context(2), &FrontendLimits::default());
        session.resume(&tokens, token.as_bytes(), &FrontendLimits::default()).unwrap();
        assert_eq!(session.get(&key(1)), Some(context(3)));
    }

    #[test]
    fn resumed_session_keeps_newest_keys() {
        let tokens = Tokens::of("fruit", None);
        let mut session = ContextCache::default();
        (1..=3_000).for_each(|at| session.remember(&key(at), context(at), &FrontendLimits::default()));
        let token = session.token(&tokens);
        assert!(token.len() < 2 * TOKEN_BYTES_MAX + 100);
        let mut other = ContextCache::default();
        other.resume(&tokens, token.as_bytes(), &FrontendLimits::default()).unwrap();
        assert!(other.is_session && other.get(&key(2_900)).is_none());
        assert!((2_980..=3_000).all(|at| other.get(&key(at)) == Some(context(at))));
        for wrong in ["", "q3", &token[..token.len() - 2], &tokens.encode(b"k", &context(1))] {
            assert_eq!(
                ContextCache::default().resume(&tokens, wrong.as_bytes(), &FrontendLimits::default()),
                Err(NotAToken),
                "{wrong}"
            );
        }
    }
}
