//! Client ids belong to a user: `Q.REGISTER` signs the ids of chain keyspaces, and other keyspaces have one namespace
//! for each user.
//!
//! A signed id is an ordinary [`ClientId`], so nodes of every release deduplicate by it.
//!
//! | field | contents |
//! |---|---|
//! | incarnation | [`SIGNED_PREFIX`], then 40 bits of a hash of the user and the node's incarnation |
//! | boot | the node's boot |
//! | number | 32 bits of the node's counter, so that ids rise, then 32 bits of a MAC of the user and all the rest |
//!
//! A partition keeps one eviction watermark for each incarnation, and each user has incarnations of its own. No id can
//! therefore raise another user's watermark, unless its MAC is forged. That takes the cluster's secret, if there is one.

use quorate_core::io::effect::RequestRefusal;
use quorate_core::types::id::{ClientId, Incarnation, OperationId};

use super::error::ServiceError;
use super::outcome;
use super::token::Tokens;

/// The first 24 bits of a signed id's incarnation, by which release 0.5.0 recognizes such an id.
const SIGNED_PREFIX: u64 = 0x00_51_1d;
const ISSUER_BITS: u32 = 40;
const MAC_BITS: u32 = 32;

/// Returns a user's id for `serial`, which holds the node's incarnation, its boot and its count of ids.
pub(crate) fn issue(tokens: &Tokens, user: &str, serial: ClientId) -> ClientId {
    // The counter's high bits go into the incarnation, so that ids do not repeat when the low ones wrap around.
    let issuer = [serial.incarnation.0, serial.number >> (u64::BITS - MAC_BITS)].map(u64::to_le_bytes);
    let issuer = first_bits(&hash_with_user(user, issuer.as_flattened()), ISSUER_BITS);
    let incarnation = Incarnation(SIGNED_PREFIX << ISSUER_BITS | issuer);
    sign(tokens, user, ClientId { incarnation, boot: serial.boot, number: serial.number << MAC_BITS })
}

/// Fails unless the id of a chain write was signed for `user`.
pub(crate) fn verify(tokens: &Tokens, user: &str, id: &OperationId) -> Result<(), ServiceError> {
    match ClientId::parse(&id.client).is_some_and(|client| client == sign(tokens, user, client)) {
        true => Ok(()),
        false => Err(outcome::refused(&RequestRefusal::NotRegistered, "")),
    }
}

/// Returns the id that stands for a user's id outside chain keyspaces, where clients choose their own names.
pub(crate) fn in_namespace(user: &str, id: &OperationId) -> OperationId {
    OperationId { client: hash_with_user(user, &id.client).as_bytes().to_vec().into(), sequence: id.sequence }
}

/// Replaces the low bits of an id's number with its MAC.
fn sign(tokens: &Tokens, user: &str, client: ClientId) -> ClientId {
    let number = client.number >> MAC_BITS << MAC_BITS;
    let fields = [client.incarnation.0, client.boot.0, number].map(u64::to_le_bytes);
    // The inner hash keeps this apart from the MACs of tokens.
    let mac = tokens.mac(b"", hash_with_user(user, fields.as_flattened()).as_bytes());
    ClientId { number: number | first_bits(&mac, MAC_BITS), ..client }
}

fn hash_with_user(user: &str, bytes: &[u8]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new_derive_key("quorate 2026-12 client ids");
    hasher.update(&(user.len() as u64).to_le_bytes()).update(user.as_bytes()).update(bytes).finalize()
}

fn first_bits(hash: &blake3::Hash, bits: u32) -> u64 {
    u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")) >> (u64::BITS - bits)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::secret::Secret;
    use quorate_core::types::id::Boot;

    fn tokens() -> Tokens {
        Tokens::of("fruit", Some(&Secret::new("hunter2")))
    }
    fn serial(number: u64) -> ClientId {
        ClientId { incarnation: Incarnation(7), boot: Boot(1), number }
    }
    fn is_accepted(tokens: &Tokens, user: &str, client: ClientId) -> bool {
        let id = OperationId { client: client.to_string().into(), sequence: 1 };
        verify(tokens, user, &id).is_ok()
    }

    #[test]
    fn signed_id_is_valid_only_unchanged_and_for_its_user() {
        let client = issue(&tokens(), "app", serial(5));
        assert!(is_accepted(&tokens(), "app", client));
        assert!(!is_accepted(&tokens(), "root", client));
        assert!(!is_accepted(&Tokens::of("fruit", None), "app", client));
        for changed in [
            serial(5),
            ClientId { boot: Boot(999), ..client },
            ClientId { number: client.number + (1 << MAC_BITS), ..client },
            ClientId { number: 5, ..client },
            ClientId { incarnation: issue(&tokens(), "root", serial(5)).incarnation, ..client },
        ] {
            assert!(!is_accepted(&tokens(), "app", changed), "{changed}");
        }
    }

    #[test]
    fn ids_rise_within_an_incarnation_and_never_repeat() {
        let of = |user, number| issue(&tokens(), user, serial(number));
        assert!((1..100).all(|number| of("app", number) < of("app", number + 1)));
        assert_eq!(of("app", 1).incarnation, of("app", u32::MAX.into()).incarnation);
        assert_ne!(of("app", 1).incarnation, of("app", 1 + (1 << 32)).incarnation);
        assert_ne!(of("app", 1).incarnation, of("root", 1).incarnation);
    }
}
