//! The setting `cluster.dns_name` as a hello carries it: a hash, because a hello has little room.

/// Identifies a set of identical replicas, even while they are empty and so have no cluster identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DnsNameHash(pub(super) u64);

impl DnsNameHash {
    /// Returns `None` if the setting is empty. Case and a final dot do not matter.
    pub(crate) fn of(dns_name: &str) -> Option<Self> {
        let name = dns_name.trim_end_matches('.').to_ascii_lowercase();
        (!name.is_empty()).then(|| Self(xxhash_rust::xxh3::xxh3_64(name.as_bytes())))
    }
}
