//! Passwords: the credentials that a client presents, and Argon2id hashes in PHC string format.

use std::fmt;

use argon2::{Algorithm, Argon2, Params, PasswordHash, PasswordHasher, PasswordVerifier};
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use base64::{Engine, alphabet};

use crate::secret::Secret;

/// Limits on the cost of a stored hash, because any client can make the node compute it.
const MEMORY_KIB_MAX: u32 = 256 << 10;
const PASSES_MAX: u32 = 16;

/// Hashes a password for `password_hash` in the users file: Argon2id with 19 MiB, two passes and a random salt.
///
/// # Errors
/// Fails if the system provides no random numbers.
pub fn hash_password(password: &[u8]) -> std::io::Result<String> {
    let mut salt = [0; 16];
    getrandom::fill(&mut salt)?;
    let hash = Argon2::default().hash_password_with_salt(password, &salt);
    Ok(hash.map_err(|error| std::io::Error::other(error.to_string()))?.to_string())
}

/// Returns four hex digits by which the members' copies of a secret can be compared. The hash is slow and short, so it
/// cannot confirm a guess.
pub(super) fn fingerprint(secret: &Secret, cluster: &str) -> String {
    let (salt, mut hash) = (blake3::derive_key("quorate 2026-12 fingerprint salt", cluster.as_bytes()), [0; 32]);
    Argon2::default().hash_password_into(secret.bytes(), &salt, &mut hash).expect("the lengths are valid");
    format!("{:02x}{:02x}", hash[0], hash[1])
}

/// A validated password hash. `Debug` omits it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct StoredHash(String);

impl fmt::Debug for StoredHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl StoredHash {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let is_argon2 = |hash: &PasswordHash| Algorithm::new(hash.algorithm.as_str()).is_ok() && hash.hash.is_some();
        let hash = PasswordHash::new(text).ok().filter(is_argon2);
        match hash.and_then(|hash| Params::try_from(&hash).ok()) {
            None => Err("is not an Argon2 hash; create one with quorate user hash".to_owned()),
            Some(params) if params.m_cost() > MEMORY_KIB_MAX || params.t_cost() > PASSES_MAX => {
                Err(format!("is too expensive; the limits are m={MEMORY_KIB_MAX} and t={PASSES_MAX}"))
            }
            Some(_) => Ok(Self(text.to_owned())),
        }
    }

    /// Takes tens of milliseconds, so it must not run on an event loop.
    pub(super) fn matches(&self, password: &Secret) -> bool {
        PasswordHash::new(&self.0).is_ok_and(|hash| Argon2::default().verify_password(password.bytes(), &hash).is_ok())
    }
}

/// The user name and password that a client presents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Credentials {
    /// It may be a password that was typed in the wrong place, so it is logged only if such a user exists.
    pub(super) user: Secret,
    pub(crate) password: Secret,
    /// Whether an unknown name means `default`. HTTP clients have always been able to send any name with its password.
    pub(super) is_name_optional: bool,
}

impl Credentials {
    pub(crate) fn new(user: &[u8], password: &[u8]) -> Self {
        Self { user: Secret::new(user), password: Secret::new(password), is_name_optional: false }
    }

    /// Parses an `Authorization` header with a bearer token or basic authentication.
    pub(crate) fn from_header(value: &[u8]) -> Option<Self> {
        let (scheme, rest) = std::str::from_utf8(value).ok()?.split_once(' ')?;
        if scheme.eq_ignore_ascii_case("bearer") {
            return Some(Self::new(b"default", rest.trim().as_bytes()));
        }
        let pair = decode_base64(rest.trim()).filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let colon = pair.iter().position(|&byte| byte == b':')?;
        Some(Self { is_name_optional: true, ..Self::new(&pair[..colon], &pair[colon + 1..]) })
    }
}

/// Decodes standard base64 with any amount of padding. Trailing bits that do not fill a byte are ignored.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&alphabet::STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    let text = text.trim_end_matches('=');
    if text.len() % 4 != 1 {
        return LENIENT.decode(text).ok();
    }
    // The library rejects a last group of one symbol, so complete it and drop the byte that this adds.
    let mut bytes = LENIENT.decode(format!("{text}A")).ok()?;
    bytes.pop();
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn padding_and_trailing_bits_are_ignored() {
        for (text, bytes) in [("Zg==", "f"), ("Zg", "f"), ("Zh====", "f"), ("Zm9vZ", "foo"), ("", "")] {
            assert_eq!(decode_base64(text), Some(bytes.into()), "{text}");
        }
        for text in ["-_8=", "Zm 9v", "Zm9v!", "Zg==Zg=="] {
            assert_eq!(decode_base64(text), None, "{text}");
        }
    }

    #[test]
    fn hash_matches_only_its_password() {
        let text = hash_password(b"hunter2").unwrap();
        let hash = StoredHash::parse(&text).unwrap();
        assert!(hash.matches(&Secret::new("hunter2")) && !hash.matches(&Secret::new("hunter3")));
        assert_ne!(text, hash_password(b"hunter2").unwrap(), "each hash has its own salt");
        assert!(StoredHash::parse(&text.replace("m=19456", "m=4194304")).unwrap_err().starts_with("is too expensive"));
        for other in ["hunter2", "$2b$12$abcdefghijklmnopqrstuv", text.rsplit_once('$').unwrap().0] {
            assert!(StoredHash::parse(other).is_err(), "{other}");
        }
    }
}
