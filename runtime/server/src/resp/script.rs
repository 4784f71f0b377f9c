//! Lua scripts as sessions see them: their sources, the node's cache of them, and a call that the host must run.

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;
use quorate_core::types::id::Key;
use xxhash_rust::xxh3::Xxh3Builder;

use super::reply::Protocol;

/// Approximate size of the cache. A client whose script was evicted gets `NOSCRIPT` and sends it again.
const CACHE_BYTES_MAX: u64 = 16 << 20;
/// Allowance for the bookkeeping of a cache entry or a waiting call.
const OVERHEAD_BYTES: usize = 200;

/// The source of a script, and its SHA-1 hash in lower-case hexadecimal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Script {
    pub(super) hash: Bytes,
    pub(super) source: Bytes,
}

/// What a call may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScriptMode {
    /// Only compile the script, and reply with its hash.
    Load,
    ReadOnly,
    ReadWrite,
}

/// The arguments of `EVAL` or one of its variants.
#[derive(Debug)]
pub(super) struct Eval {
    /// The source, or its hash if `is_hash`.
    pub(super) script: Bytes,
    pub(super) is_hash: bool,
    pub(super) is_read_only: bool,
    pub(super) keys: Vec<Bytes>,
    pub(super) arguments: Vec<Bytes>,
}

/// One invocation of a script.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ScriptCall {
    pub(super) script: Script,
    pub(super) mode: ScriptMode,
    /// The only key that it may use. `KEYS` holds it `key_count` times.
    pub(super) key: Option<Key>,
    pub(super) key_count: usize,
    pub(super) arguments: Vec<Bytes>,
    pub(super) protocol: Protocol,
}

/// The scripts that `EVALSHA` finds on this node.
#[derive(Debug)]
pub(crate) struct ScriptCache(Cache<Bytes, Bytes, SourceBytes, Xxh3Builder>);

#[derive(Clone, Copy, Debug)]
struct SourceBytes;

impl Script {
    pub(super) fn new(source: &[u8]) -> Self {
        Self { hash: sha1_hex(source).into(), source: Bytes::copy_from_slice(source) }
    }
}

impl ScriptCall {
    /// Returns the approximate memory that the call holds.
    pub(super) fn bytes(&self) -> usize {
        let arguments: usize = self.arguments.iter().map(|argument| argument.len() + size_of::<Bytes>()).sum();
        OVERHEAD_BYTES + self.script.source.len() + arguments
    }
}

impl ScriptCache {
    /// Clients must not know `seed`, or they could choose scripts that collide.
    pub(super) fn new(seed: u64) -> Self {
        let hasher = Xxh3Builder::new().with_seed(seed);
        Self(Cache::with(CACHE_BYTES_MAX, SourceBytes, hasher, Default::default()))
    }

    pub(super) fn get(&self, hash: &[u8]) -> Option<Script> {
        let hash = Bytes::from(hash.to_ascii_lowercase());
        self.0.get(&hash).cloned().map(|source| Script { hash, source })
    }

    pub(super) fn insert(&mut self, Script { hash, source }: Script) {
        self.0.insert(hash, source);
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn remove(&mut self, script: &Script) {
        self.0.remove(&script.hash);
    }
}

impl Weighter<Bytes, Bytes> for SourceBytes {
    fn weight(&self, _: &Bytes, source: &Bytes) -> u64 {
        (OVERHEAD_BYTES + source.len()) as u64
    }
}

pub(super) fn sha1_hex(bytes: &[u8]) -> String {
    sha1_smol::Sha1::from(bytes).digest().to_string()
}
