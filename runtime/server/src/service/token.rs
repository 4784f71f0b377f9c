//! `CTX` tokens: the causal context of a key, as authenticated opaque text that the client passes back.
//!
//! A token is `q3`, followed in hexadecimal by the encoded context and a 32-byte keyed hash (MAC) of the key and the
//! context. A forged context could claim to have seen writes that do not exist yet, which would then be discarded as
//! superseded when they arrive. A token is therefore valid only for its key, and only within one cluster, whose members
//! share the secret in `cluster.secret_file`. Without a secret only the cluster name is used, which protects against
//! accidents but not against forgery.

use crate::secret::Secret;
use quorate_core::types::version::{CausalContext, Version};
use std::fmt;

const PREFIX: &[u8; 2] = b"q3";
const MAC_BYTES: usize = blake3::OUT_LEN;

/// The text is not a token that this cluster issued for this key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NotAToken;

impl fmt::Display for NotAToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CTX is not a valid token for this key; pass the token returned by Q.GET META or Q.PUT")
    }
}
impl std::error::Error for NotAToken {}

/// The retry token does not belong to an earlier attempt of this write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NotThisWrite;

impl fmt::Display for NotThisWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "VERSION does not match an indeterminate attempt of this exact write; nothing was written; omit VERSION \
             to make a new write",
        )
    }
}
impl std::error::Error for NotThisWrite {}

/// Encodes and verifies the tokens of one cluster.
#[derive(Clone)]
pub(crate) struct Tokens([u8; blake3::KEY_LEN]);

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tokens(***)")
    }
}

impl Tokens {
    /// Derives the token key from the cluster's name and its secret, if it has one.
    pub(crate) fn of(cluster: &str, secret: Option<&Secret>) -> Self {
        let mut material = Vec::from(secret.map_or(&[][..], Secret::bytes));
        // Put the secret's length between the secret and the name, so that moving the boundary between them changes the
        // key.
        material.extend((material.len() as u64).to_le_bytes());
        material.extend(cluster.as_bytes());
        Self(blake3::derive_key("quorate 2026-12 seals of context tokens", &material))
    }

    pub(super) fn mac(&self, key: &[u8], context: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&(key.len() as u64).to_le_bytes()).update(key).update(context);
        hasher.finalize()
    }

    /// Encodes the causal context of `key` as a token.
    pub(crate) fn encode(&self, key: &[u8], context: &CausalContext) -> String {
        self.sign_bytes(key, context.to_bytes())
    }

    /// Verifies a token and returns its causal context.
    ///
    /// # Errors
    /// Returns [`NotAToken`] unless [`Self::encode`] produced the text for this key.
    pub(crate) fn decode(&self, key: &[u8], text: &[u8]) -> Result<CausalContext, NotAToken> {
        CausalContext::from_bytes(&self.verify_bytes(key, text)?).map_err(|_| NotAToken)
    }

    /// Returns the retry token for a write with an indeterminate outcome: its version, and 16 hex digits of a keyed
    /// hash of key, version and value.
    ///
    /// The hash binds the version to the value, because replicas that hold different values under one version would
    /// never converge.
    pub(crate) fn retry_token(&self, key: &[u8], version: Version, value: Option<&[u8]>) -> String {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        let text = version.to_string();
        for part in [key, text.as_bytes()] {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
        }
        hasher.update(&[u8::from(value.is_some())]).update(value.unwrap_or_default());
        let (mac, _) = hasher
            .finalize()
            .as_bytes()
            .split_first_chunk()
            .map(|(mac, rest)| (*mac, rest))
            .expect("a hash has 32 bytes");
        format!("{text}.{:016x}", u64::from_be_bytes(mac))
    }

    /// Verifies a retry token and returns its version.
    ///
    /// # Errors
    /// Returns [`NotThisWrite`] if the token is malformed or belongs to a different write.
    pub(crate) fn verify_retry_token(
        &self,
        key: &[u8],
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Version, NotThisWrite> {
        let text = std::str::from_utf8(name).map_err(|_| NotThisWrite)?;
        let version = text.rsplit_once('.').and_then(|(version, _)| version.parse().ok()).ok_or(NotThisWrite)?;
        if self.retry_token(key, version, value) == text { Ok(version) } else { Err(NotThisWrite) }
    }

    /// Appends a MAC to `bytes` and encodes the result as a token.
    pub(crate) fn sign_bytes(&self, key: &[u8], mut bytes: Vec<u8>) -> String {
        bytes.extend(*self.mac(key, &bytes).as_bytes());
        let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let hex = digits.map(|digit| char::from_digit(u32::from(digit), 16).expect("a digit is below 16"));
        std::str::from_utf8(PREFIX).expect("the prefix is ASCII").chars().chain(hex).collect()
    }

    /// Verifies the MAC of a token and returns its payload.
    pub(crate) fn verify_bytes(&self, key: &[u8], text: &[u8]) -> Result<Vec<u8>, NotAToken> {
        let hex = text.strip_prefix(PREFIX).ok_or(NotAToken)?;
        let (pairs, []) = hex.as_chunks::<2>() else { return Err(NotAToken) };
        let mut bytes: Vec<u8> =
            pairs.iter().map(|[high, low]| Ok(digit(*high)? << 4 | digit(*low)?)).collect::<Result<_, _>>()?;
        let (payload, mac) = bytes.split_last_chunk::<MAC_BYTES>().ok_or(NotAToken)?;
        // `blake3::Hash` compares in constant time.
        if blake3::Hash::from_bytes(*mac) != self.mac(key, payload) {
            return Err(NotAToken);
        }
        bytes.truncate(bytes.len() - MAC_BYTES);
        Ok(bytes)
    }
}

fn digit(byte: u8) -> Result<u8, NotAToken> {
    match byte {
        b'0'..=b'9' => Ok(byte - b'0'),
        b'a'..=b'f' => Ok(byte - b'a' + 10),
        _ => Err(NotAToken),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_core::types::version::{Summary, Version};

    fn context(text: &str) -> CausalContext {
        CausalContext::of(Summary::of_event(text.parse::<Version>().unwrap()))
    }
    fn tokens() -> Tokens {
        Tokens::of("fruit", Some(&Secret::new("hunter2")))
    }

    #[test]
    fn token_round_trips_its_context() {
        for text in ["17.n2.i9.4", "1.n0.i0.1", "9223372036854775807.n4294967295.i18446744073709551615.1"] {
            let token = tokens().encode(b"apple", &context(text));
            assert_eq!(tokens().decode(b"apple", token.as_bytes()), Ok(context(text)));
        }
    }

    #[test]
    fn retry_token_is_bound_to_key_version_and_value() {
        let version = "17.n2.i9.4".parse().unwrap();
        let name = tokens().retry_token(b"apple", version, Some(b"red"));
        assert_eq!(tokens().verify_retry_token(b"apple", name.as_bytes(), Some(b"red")), Ok(version));
        let forged = name.replace("17.", "99.");
        for (key, name, value) in [
            (&b"apple"[..], &name[..], Some(&b"green"[..])),
            (b"apple", &name, None),
            (b"pear", &name, Some(b"red")),
            (b"apple", &forged, Some(b"red")),
            (b"apple", "17.n2.i9.4", Some(b"red")),
            (b"apple", "", Some(b"red")),
        ] {
            assert_eq!(tokens().verify_retry_token(key, name.as_bytes(), value), Err(NotThisWrite), "{name} {value:?}");
        }
    }

    #[test]
    fn corrupt_or_foreign_token_is_rejected() {
        let token = tokens().encode(b"apple", &context("17.n2.i9.4")).into_bytes();
        for position in 0..token.len() {
            assert_eq!(tokens().decode(b"apple", &token[..position]), Err(NotAToken));
            let mut damaged = token.clone();
            damaged[position] = if damaged[position] == b'0' { b'1' } else { b'0' };
            assert_eq!(tokens().decode(b"apple", &damaged), Err(NotAToken), "byte {position}");
        }
        assert_eq!(tokens().decode(b"apple", "é".repeat(token.len() / 2).as_bytes()), Err(NotAToken));
        assert_eq!(tokens().decode(b"apple", &token.to_ascii_uppercase()), Err(NotAToken));
        assert_eq!(tokens().decode(b"pear", &token), Err(NotAToken), "a token is valid only for its own key");
        for (cluster, secret) in [("fruit", None), ("fruit", Some("hunter3")), ("veg", Some("hunter2"))] {
            let others = Tokens::of(cluster, secret.map(Secret::new).as_ref());
            assert_eq!(others.decode(b"apple", &token), Err(NotAToken), "{cluster} {secret:?}");
        }
    }
}
