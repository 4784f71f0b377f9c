//! Request deduplication for chains: a write with a client-chosen id is applied at most once, however often and
//! wherever it is retried.
//!
//! A client obtains a [`ClientId`] and numbers its writes. Each partition stores the results of the latest writes of
//! its most recent clients, in rows that change atomically with the data, so the next chain head has them too. A write
//! whose result has been evicted may have been applied, and is never applied again. An evicted client is refused for
//! good, because its new writes look like its retries. It must obtain a new id.
//!
//! The results depend only on the sequence of updates, so they are identical on all chain members. Each has the
//! fingerprint of its request, unless it was stored or sent by release 0.2.0 or earlier. Fingerprints follow the results
//! in a row, and travel in the meta of a message, where those releases ignore them.
//!
//! Source: Ongaro's thesis, section 6.3.

use crate::types::chain_update::{Forgotten, RequestHash, Update};
use crate::types::codec;
use crate::types::fingerprint::{Fingerprint, UpdateHash};
use crate::types::id::{Boot, ClientId, Incarnation, NamedRequest};
use crate::types::limits::{Limit, Limits};
use crate::types::row::{Row, RowRange};
use crate::types::version::Version;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Maximum number of clients tracked per partition. With all their results they take about 200 KiB.
pub const CLIENTS_MAX: usize = Limit::ChainClients.server_value();
/// Maximum number of results kept per client, and so of the writes that a client may have outstanding in one partition.
pub const RESULTS_MAX: usize = Limit::ChainResults.server_value();

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The version of the request's update, which also gives its sequence number in the chain.
    pub version: Version,
    /// Whether the request's condition held.
    pub is_met: bool,
}

impl Verdict {
    /// Returns the result of the request that produced an update.
    pub(crate) const fn of_update(update: &Update) -> Self {
        Self { version: update.version, is_met: update.is_met }
    }

    /// Returns the sequence number of the request's update.
    pub(crate) fn sequence(&self) -> u64 {
        self.version.hlc.as_ticks()
    }
}

/// A result in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecordedResult {
    pub(crate) verdict: Verdict,
    pub(crate) fingerprint: Fingerprint,
}

impl RecordedResult {
    /// Returns the result of an update. A stub has lost its content, and so has no fingerprint but a request's hash.
    pub(crate) fn of(update: &Update) -> Self {
        let fingerprint = match update.request_hash {
            Some(hash) => Fingerprint::OfRequest(hash),
            None if update.content.is_some() != update.is_met => Fingerprint::Missing,
            None => Fingerprint::OfUpdate(UpdateHash::of(&update.key, update.written().as_ref())),
        };
        Self { verdict: Verdict::of_update(update), fingerprint }
    }
}

/// A [`RecordedResult`] in JSON. Without a fingerprint it reads as a [`Verdict`].
#[derive(Serialize, Deserialize)]
struct NamedFields {
    version: Version,
    is_met: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fingerprint: Option<UpdateHash>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request_hash: Option<RequestHash>,
}

/// What follows the version of a [`RecordedResult`] in postcard. The first two variants read as [`Verdict::is_met`].
/// The others occur only in the snapshot of a node.
#[derive(Serialize, Deserialize)]
enum Evaluation {
    Unmet,
    Met,
    Fingerprinted { is_met: bool, hash: UpdateHash },
    Hashed { is_met: bool, hash: RequestHash },
}

impl Serialize for RecordedResult {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Self { verdict: Verdict { version, is_met }, fingerprint } = *self;
        if to.is_human_readable() {
            let (fingerprint, request_hash) = match fingerprint {
                Fingerprint::Missing => (None, None),
                Fingerprint::OfUpdate(hash) => (Some(hash), None),
                Fingerprint::OfRequest(hash) => (None, Some(hash)),
            };
            return NamedFields { version, is_met, fingerprint, request_hash }.serialize(to);
        }
        let evaluation = match fingerprint {
            Fingerprint::OfRequest(hash) => Evaluation::Hashed { is_met, hash },
            Fingerprint::OfUpdate(hash) => Evaluation::Fingerprinted { is_met, hash },
            Fingerprint::Missing if is_met => Evaluation::Met,
            Fingerprint::Missing => Evaluation::Unmet,
        };
        (version, evaluation).serialize(to)
    }
}

impl<'de> Deserialize<'de> for RecordedResult {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        if from.is_human_readable() {
            let NamedFields { version, is_met, fingerprint, request_hash } = NamedFields::deserialize(from)?;
            let of_update = fingerprint.map_or_default(Fingerprint::OfUpdate);
            let fingerprint = request_hash.map_or(of_update, Fingerprint::OfRequest);
            return Ok(Self { verdict: Verdict { version, is_met }, fingerprint });
        }
        let (version, evaluation) = Deserialize::deserialize(from)?;
        let (is_met, fingerprint) = match evaluation {
            Evaluation::Unmet => (false, Fingerprint::Missing),
            Evaluation::Met => (true, Fingerprint::Missing),
            Evaluation::Fingerprinted { is_met, hash } => (is_met, Fingerprint::OfUpdate(hash)),
            Evaluation::Hashed { is_met, hash } => (is_met, Fingerprint::OfRequest(hash)),
        };
        Ok(Self { verdict: Verdict { version, is_met }, fingerprint })
    }
}

/// The recent results of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Results {
    #[serde(rename = "last")]
    recent: BTreeMap<u64, RecordedResult>,
    /// The highest request sequence number that has been evicted.
    #[serde(rename = "forgotten")]
    evicted_up_to: u64,
    /// The chain sequence number of the client's latest update.
    #[serde(rename = "used")]
    last_used: u64,
}

impl Results {
    fn add(&mut self, sequence: u64, verdict: Verdict, limits: &Limits) {
        self.last_used = verdict.sequence();
        if sequence > self.evicted_up_to {
            self.recent.insert(sequence, RecordedResult { verdict, fingerprint: Fingerprint::Missing });
        }
        while limits.is_exceeded(Limit::ChainResults, self.recent.len()) {
            let (oldest, _) = self.recent.pop_first().expect("the map is over its limit, so it is not empty");
            self.evicted_up_to = oldest;
        }
    }

    /// Adds the fingerprint of an update to its result, if that is still kept.
    pub(crate) fn add_fingerprint(&mut self, update: &Update) {
        let result = update.named.and_then(|named| self.recent.get_mut(&named.sequence));
        if let Some(result) = result.filter(|result| result.verdict.version == update.version)
            && result.fingerprint == Fingerprint::Missing
        {
            result.fingerprint = RecordedResult::of(update).fingerprint;
        }
    }

    /// Returns whether a fingerprint needs cluster version 4.
    pub(crate) fn has_request_hash(&self) -> bool {
        self.recent.values().any(|result| matches!(result.fingerprint, Fingerprint::OfRequest(_)))
    }

    /// Removes the fingerprints, and returns one entry for each result.
    pub(crate) fn take_fingerprints(&mut self) -> Vec<Fingerprint> {
        self.recent.values_mut().map(|result| core::mem::take(&mut result.fingerprint)).collect()
    }

    /// Reverses [`Self::take_fingerprints`].
    pub(crate) fn set_fingerprints(&mut self, fingerprints: Vec<Fingerprint>) {
        self.recent.values_mut().zip(fingerprints).for_each(|(result, fingerprint)| result.fingerprint = fingerprint);
    }

    /// Encodes the results as a row value.
    pub fn encode(&self) -> Bytes {
        let mut results = self.clone();
        let fingerprints = results.take_fingerprints();
        match fingerprints.iter().any(|fingerprint| *fingerprint != Fingerprint::Missing) {
            true => codec::encode(&(results, fingerprints)),
            false => codec::encode(&results),
        }
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (mut results, rest): (Self, _) = postcard::take_from_bytes(value).ok()?;
        if !rest.is_empty() {
            results.set_fingerprints(postcard::from_bytes(rest).ok()?);
        }
        Some(results)
    }
}

/// The deduplication table of one replica of a partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Clients(BTreeMap<ClientId, Results>);

/// Changes to the deduplication table. `None` evicts the client.
pub type ClientChanges = BTreeMap<ClientId, Option<Results>>;

impl Clients {
    /// Returns the result of a request id, if it is kept.
    pub(crate) fn result(&self, named: &NamedRequest) -> Option<RecordedResult> {
        self.0.get(&named.client)?.recent.get(&named.sequence).copied()
    }

    /// Returns the results of a client, if it is tracked.
    pub(crate) fn results_mut(&mut self, client: &ClientId) -> Option<&mut Results> {
        self.0.get_mut(client)
    }

    /// Returns whether the table, with `changes` applied, has evicted a client or one that was registered after it.
    pub(crate) fn has_evicted(&self, client: &ClientId, changes: &ClientChanges, forgotten: &Forgotten) -> bool {
        let is_tracked = changes.get(client).map_or_else(|| self.0.contains_key(client), Option::is_some);
        !is_tracked && is_evicted(forgotten, client)
    }

    /// Returns whether the table, with `changes` applied, has evicted a client's results up to this request's.
    pub(crate) fn has_forgotten(&self, named: &NamedRequest, changes: &ClientChanges) -> bool {
        let results = changes.get(&named.client).map_or_else(|| self.0.get(&named.client), Option::as_ref);
        results.is_some_and(|results| named.sequence <= results.evicted_up_to)
    }

    /// Returns the changes that result from applying `updates` in order. The new results have no fingerprints yet.
    pub fn plan_changes<'a>(
        &self,
        updates: impl Iterator<Item = &'a Update>,
        forgotten: &mut Forgotten,
        limits: &Limits,
    ) -> ClientChanges {
        let mut changes = ClientChanges::new();
        for update in updates {
            let Some(NamedRequest { client, sequence }) = update.named else { continue };
            let current = changes.get(&client).cloned().unwrap_or_else(|| self.0.get(&client).cloned());
            if current.is_none() && is_evicted(forgotten, &client) {
                continue;
            }
            let mut results = current.unwrap_or_default();
            results.add(sequence, Verdict::of_update(update), limits);
            changes.insert(client, Some(results));
            if self.0.len() + changes.len() > limits.get(Limit::ChainClients) {
                self.evict_one(&mut changes, forgotten, limits);
            }
        }
        changes
    }

    /// Evicts the least recently active client if there are too many.
    fn evict_one(&self, changes: &mut ClientChanges, forgotten: &mut Forgotten, limits: &Limits) {
        let unchanged = self.0.iter().filter(|(client, _)| !changes.contains_key(client));
        let changed = changes.iter().filter_map(|(client, results)| Some((client, results.as_ref()?)));
        let all: Vec<(u64, ClientId)> =
            unchanged.chain(changed).map(|(client, results)| (results.last_used, *client)).collect();
        if !limits.is_exceeded(Limit::ChainClients, all.len()) {
            return;
        }
        let (_, client) = all.into_iter().min().expect("the list is over its limit, so it is not empty");
        changes.insert(client, None);
        let evicted_up_to = forgotten.entry(client.incarnation).or_default();
        *evicted_up_to = (*evicted_up_to).max((client.boot, client.number));
    }

    /// Applies changes that have become durable.
    pub fn apply(&mut self, changes: ClientChanges) {
        for (client, results) in changes {
            match results {
                Some(results) => drop(self.0.insert(client, results)),
                None => drop(self.0.remove(&client)),
            }
        }
    }

    /// Returns every client with its results.
    pub fn all(&self) -> Vec<(ClientId, Results)> {
        self.0.iter().map(|(client, results)| (*client, results.clone())).collect()
    }

    /// Loads a stored row. Returns false if it is not a valid client row.
    pub fn load_row(&mut self, key: &[u8], value: &[u8]) -> bool {
        let numbers: Vec<u64> = key.as_chunks().0.iter().map(|&chunk| u64::from_be_bytes(chunk)).collect();
        let ([0, incarnation, boot, number], Some(results)) = (&numbers[..], Results::decode(value)) else {
            return false;
        };
        let client = ClientId { incarnation: Incarnation(*incarnation), boot: Boot(*boot), number: *number };
        self.0.insert(client, results);
        true
    }
}

fn is_evicted(forgotten: &Forgotten, client: &ClientId) -> bool {
    forgotten.get(&client.incarnation).is_some_and(|last| (client.boot, client.number) <= *last)
}

/// Length of the key of a client row.
pub const CLIENT_KEY_BYTES: usize = 32;

/// Returns a client's row. It lies in the partition's update range, after the checkpoint row and before the first
/// update.
pub fn row_of(range: RowRange, client: &ClientId) -> Row {
    let numbers = [0, client.incarnation.0, client.boot.0, client.number];
    range.row(numbers.iter().flat_map(|number| number.to_be_bytes()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::chain_update::{row_at, update_range};
    use crate::types::id::{Epoch, GroupId, Key, PartitionId, RequestId};
    use crate::types::version::{Actor, Content};

    fn client(number: u64) -> ClientId {
        ClientId { incarnation: Incarnation(7), boot: Boot(1), number }
    }
    fn update(sequence_number: u64, named: Option<NamedRequest>) -> Update {
        let actor = Actor { node: crate::types::id::NodeId(1), incarnation: Incarnation(1) };
        let request_id = RequestId { incarnation: Incarnation(1), boot: Boot(1), counter: sequence_number, slot: 0 };
        let key = Key::new(Bytes::from_static(b"k")).unwrap();
        let version = Update::version_at(sequence_number, actor, Epoch(1));
        Update { version, request_id, named, request_hash: None, key, content: None, expiry: None, is_met: true }
    }

    /// The table is the same however the updates are batched.
    #[test]
    fn table_is_independent_of_batch_size() {
        let of = |sequence_number: u64| NamedRequest {
            client: client(sequence_number * 7919 % 700),
            sequence: sequence_number / 3,
        };
        let all: Vec<Update> =
            (1..=4_000).map(|sequence_number| update(sequence_number, Some(of(sequence_number)))).collect();
        let run = |batch_size: usize| {
            let (mut clients, mut forgotten) = (Clients::default(), Forgotten::new());
            for updates in all.chunks(batch_size) {
                let changes = clients.plan_changes(updates.iter(), &mut forgotten, &Limits::default());
                clients.apply(changes);
            }
            (clients.all(), forgotten)
        };
        let one = run(1);
        assert_eq!(one.0.len(), CLIENTS_MAX);
        assert!([2, 17, 1_000, 4_000].into_iter().all(|batch_size| run(batch_size) == one));
    }

    #[test]
    fn evicted_request_is_not_treated_as_new() {
        let (mut clients, mut forgotten) = (Clients::default(), Forgotten::new());
        let mut add = |clients: &mut Clients, sequence_number, named: NamedRequest| {
            let changes =
                clients.plan_changes([update(sequence_number, Some(named))].iter(), &mut forgotten, &Limits::default());
            clients.apply(changes);
            forgotten.clone()
        };
        for sequence in 1..=RESULTS_MAX as u64 + 1 {
            add(&mut clients, sequence, NamedRequest { client: client(5), sequence });
        }
        let no_changes = ClientChanges::new();
        let request = |sequence| NamedRequest { client: client(5), sequence };
        let result = |sequence| clients.result(&request(sequence)).map(|result| result.verdict.sequence());
        assert_eq!([1, 2, 18].map(result), [None, Some(2), None]);
        assert_eq!(
            [1, 2, 18].map(|sequence| clients.has_forgotten(&request(sequence), &no_changes)),
            [true, false, false]
        );
        assert!(!clients.has_evicted(&client(4), &no_changes, &Forgotten::new()));

        let last = (0..CLIENTS_MAX as u64)
            .map(|at| add(&mut clients, 100 + at, NamedRequest { client: client(100 + at), sequence: 1 }));
        let forgotten = last.last().unwrap();
        let is_evicted = |number| clients.has_evicted(&client(number), &no_changes, &forgotten);
        assert!(is_evicted(5), "the least recently active client is evicted");
        assert!(is_evicted(4), "an older client id may have been evicted too");
        assert!(!is_evicted(100));
    }

    #[test]
    fn client_rows_sort_between_checkpoint_and_first_update() {
        let range = update_range(GroupId(1), PartitionId(2));
        let row = row_of(range, &client(9));
        assert!(row_at(range, 0) < row && row < row_at(range, 1) && row.key.len() == CLIENT_KEY_BYTES);
        let mut read = Clients::default();
        assert!(read.load_row(&row.key, &Results::default().encode()) && !read.load_row(&row.key[8..], b""));
        assert_eq!(read.all(), [(client(9), Results::default())]);
    }

    #[test]
    fn fingerprints_survive_a_row_and_a_snapshot_and_follow_the_released_encoding() {
        let named = NamedRequest { client: client(9), sequence: 1 };
        let update = update(3, Some(named)).writing(Content::Value(Bytes::from_static(b"v")), None);
        let changes = Clients::default().plan_changes([&update].into_iter(), &mut Forgotten::new(), &Limits::default());
        let mut results = changes[&client(9)].clone().unwrap();
        let released = codec::encode(&(BTreeMap::from([(1u64, Verdict::of_update(&update))]), 0u64, 3u64));
        assert_eq!(results.encode(), released);
        results.add_fingerprint(&update.clone().into_stub());
        assert_eq!(results.encode(), released, "a stub does not show what was written");

        results.add_fingerprint(&update);
        assert!(results.encode().starts_with(&released) && results.encode() != released);
        assert_eq!(Results::decode(&results.encode()).as_ref(), Some(&results));
        assert_eq!(postcard::from_bytes(&codec::encode(&results)), Ok(results));
    }

    #[test]
    fn request_hash_survives_a_stub_a_row_and_a_snapshot() {
        let named = NamedRequest { client: client(9), sequence: 1 };
        let stub = Update { request_hash: Some(RequestHash([1, 2, 3, 4, 5, 6])), ..update(3, Some(named)) };
        assert_eq!(Update::decode(&stub.encode()).as_ref(), Some(&stub));

        let changes = Clients::default().plan_changes([&stub].into_iter(), &mut Forgotten::new(), &Limits::default());
        let mut results = changes[&client(9)].clone().unwrap();
        results.add_fingerprint(&stub);
        assert!(results.has_request_hash());
        assert_eq!(Results::decode(&results.encode()).as_ref(), Some(&results));
        assert_eq!(postcard::from_bytes(&codec::encode(&results)), Ok(results));
    }

    #[test]
    fn client_id_parses_only_its_canonical_form() {
        assert_eq!(ClientId::parse(alloc::format!("{}", client(9)).as_bytes()), Some(client(9)));
        for text in ["", "i7", "i7.b1", "i7.b1.", "i07.b1.9", "i7.b1.+9", "7.1.9", "i7.b1.9.1"] {
            assert_eq!(ClientId::parse(text.as_bytes()), None, "{text}");
        }
    }
}
