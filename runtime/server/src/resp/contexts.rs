//! What a connection has seen of keys.
//!
//! Redis clients know no contexts: they read, and write what should be there instead. So a `SET` of a key whose writers need
//! not know of each other replaces what its own connection has read or written of the key before, and stands beside everything
//! else. `Q.PUT` says itself what it replaces.
//!
//! A *session* remembers all keys, and no read of it shows less than what it has seen. `Q.SESSION` tells a token for that,
//! with which another connection, to another node, goes on where this one is.

use super::token::{NotAToken, Tokens};
use quick_cache::unsync::Cache;
use quorate_core::types::id::Key;
use quorate_core::types::version::CausalContext;

/// About so many keys are remembered; a `SET` of one that was forgotten stands beside what is there.
const KEYS_MAX: usize = 1_024;

/// A token tells of so many bytes of keys and contexts at most, those of the newest writes.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// What the seal of a session's token stands for, in place of a key.
const OF_SESSION: &[u8] = b"";

/// See the module's page. Takes no room before there is something to remember.
#[derive(Default)]
pub(super) struct Contexts {
    known: Option<Box<Cache<Key, CausalContext>>>,
    /// All keys are remembered, and reads ask for what was seen.
    pub(super) is_session: bool,
}

impl std::fmt::Debug for Contexts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Contexts({})", self.known.as_ref().map_or(0, |known| known.len()))
    }
}

impl Contexts {
    /// An answer told what its client has seen of a key now.
    pub(super) fn remember(&mut self, key: Key, context: CausalContext) {
        self.known.get_or_insert_with(|| Box::new(Cache::new(KEYS_MAX))).insert(key, context);
    }

    /// What was seen of a key last.
    pub(super) fn get(&self, key: &Key) -> Option<CausalContext> {
        self.known.as_ref()?.get(key).cloned()
    }

    /// The session as text.
    pub(super) fn token(&self, tokens: &Tokens) -> String {
        let mut known: Vec<_> = self.known.iter().flat_map(|known| known.iter()).collect();
        known.sort_by_key(|(_, context)| std::cmp::Reverse(context.summary().newest()));
        let mut bytes = Vec::new();
        for (key, context) in known {
            let (key, context) = (key.bytes(), context.to_bytes());
            if bytes.len() + 4 + key.len() + context.len() <= TOKEN_BYTES_MAX {
                for part in [&key[..], &context] {
                    bytes.extend(u16::try_from(part.len()).expect("both fit a token").to_le_bytes());
                    bytes.extend(part);
                }
            }
        }
        tokens.seal_bytes(OF_SESSION, bytes)
    }

    /// Goes on where the session of a token was.
    ///
    /// # Errors
    /// [`NotAToken`]: nothing was taken in.
    pub(super) fn resume(&mut self, tokens: &Tokens, token: &[u8]) -> Result<(), NotAToken> {
        let bytes = tokens.open_bytes(OF_SESSION, token)?;
        let (mut rest, mut known) = (&bytes[..], Vec::new());
        while !rest.is_empty() {
            let [key, context] = [part(&mut rest)?, part(&mut rest)?];
            let key = Key::new(key.to_vec().into()).map_err(|_| NotAToken)?;
            known.push((key, CausalContext::from_bytes(context).map_err(|_| NotAToken)?));
        }
        known.into_iter().rev().for_each(|(key, context)| self.remember(key, context));
        self.is_session = true;
        Ok(())
    }
}

/// The next part of a session's bytes, which has its length before it.
fn part<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], NotAToken> {
    let (length, after) = rest.split_first_chunk().ok_or(NotAToken)?;
    let (part, after) = after.split_at_checked(usize::from(u16::from_le_bytes(*length))).ok_or(NotAToken)?;
    *rest = after;
    Ok(part)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::version::{Summary, Version};

    #[test]
    fn a_session_goes_on_elsewhere_with_its_newest_keys() {
        let tokens = Tokens::of("fruit", None);
        let context = |at: u64| CausalContext::of(Summary::of(format!("{at}.n1.i1.{at}").parse::<Version>().unwrap()));
        let key = |at: u64| Key::new(format!("{at:0>500}").into()).unwrap();
        let mut session = Contexts::default();
        (1..=100).for_each(|at| session.remember(key(at), context(at)));
        let token = session.token(&tokens);
        assert!(token.len() < 2 * TOKEN_BYTES_MAX + 100);
        let mut other = Contexts::default();
        other.resume(&tokens, token.as_bytes()).unwrap();
        assert!(other.is_session && other.get(&key(100)) == Some(context(100)) && other.get(&key(1)).is_none());
        for wrong in ["", "q3", &token[..token.len() - 2], &tokens.encode(b"k", &context(1))] {
            assert_eq!(Contexts::default().resume(&tokens, wrong.as_bytes()), Err(NotAToken), "{wrong}");
        }
    }
}
