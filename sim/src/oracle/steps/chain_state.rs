//! Chain bookkeeping oracle: the client table, the position of a watch, and scans that wait for a commit.

use super::topics::{CHAIN, CONFIGURATION, SCAN, Topics, WRITE};
use super::{Check, Subscriber};
use crate::oracle::property::Property::{ChainBookkeeping, ScanTerminates};
use quorate_core::Effect;
use quorate_core::types::limits::Limit;

use quorate_core::io::effect::{ChainNotice, Notice};
use quorate_core::io::message::{Body, ChainId, ChainMessage, JoinBase, ScanMessage};
use quorate_core::io::storage_op::Step;
use quorate_core::types::chain_update::update_range;
use quorate_core::types::dedup::{CLIENT_KEY_BYTES, row_of};
use quorate_core::types::id::{ClientId, Epoch, GroupId, Owner, PartitionRef, RequestId};
use quorate_core::types::row::{Row, RowKind, RowRange};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A node surely accepts a scan request if fewer than this many others may be open.
const SCANS_MAX: usize = 3;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ChainStateOracle {
    /// The number of clients on disk when a joiner first asked for rows.
    clients_at_fetch: BTreeMap<ChainId, usize>,
    /// The first and the last update of each client that this process has sent or received, by the client's row.
    client_updates: BTreeMap<Row, (u64, u64)>,
    /// The deadline of each scan request that has arrived.
    scans: BTreeMap<RequestId, u64>,
    /// The last update of each chain that this process has seen, and the last that has committed.
    progress: BTreeMap<ChainId, (u64, u64)>,
    /// The update for whose commit a scan waits, and the scan's deadline.
    waiting_scans: BTreeMap<ChainId, (u64, u64)>,
}

impl Subscriber for ChainStateOracle {
    const TOPICS: Topics = CHAIN | CONFIGURATION | SCAN | WRITE;
}

impl ChainStateOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if check.is_reconfigured() || check.storage_ops().any(|(owner, _)| owner == Owner::Scan) {
            self.waiting_scans.clear();
        }
        match check.received() {
            Some((_, Body::Chain(ChainMessage::Fetch { of, after: None, .. }))) => {
                self.clients_at_fetch.entry(*of).or_insert_with(|| client_rows(check, table_of(*of)).count());
            }
            // The updates that a former member has seen may never have committed.
            Some((_, Body::Chain(ChainMessage::Rows { of, after: None, .. }))) => {
                self.client_updates.retain(|row, _| row.range != table_of(*of));
            }
            Some((_, Body::Scan(ScanMessage::Request(request)))) if !self.scans.contains_key(&request.id) => {
                // A node that has many pages in progress drops the next request.
                let open = self.scans.values().filter(|deadline| check.now() <= **deadline).count();
                // One page can fill a lowered limit, and those that a node asks of itself are not seen here.
                let is_lowered = |limit: Limit| check.limit(limit) < limit.server_value();
                let is_tight = is_lowered(Limit::Scans) || is_lowered(Limit::ScanBytes);
                let has_capacity = open < SCANS_MAX && !is_tight;
                let deadline = check.now() + request.within.as_micros();
                self.scans.insert(request.id, deadline);
                let (last, committed) = self.progress.get(&request.of).copied().unwrap_or_default();
                let is_deferred = check.effects.iter().all(|effect| matches!(effect, Effect::Notice(_)));
                if is_deferred && has_capacity && check.is_admitted_message() && last > committed {
                    self.waiting_scans.insert(request.of, (last, deadline));
                }
            }
            _ => {}
        }
        for (_, body) in check.sent().chain(check.received()) {
            if let Body::Chain(ChainMessage::Append { of, update }) = body {
                self.on_update(*of, update.named.map(|named| named.client), update.version.hlc.as_ticks());
            }
        }
        for (_, body) in check.sent() {
            if let Body::Chain(ChainMessage::Rows { of, after: None, base, .. }) = body {
                self.check_client_table(check, *of, base);
            }
        }
        // A head also orders the deletions of expired values, for which it emits no notice.
        check.storage_steps().for_each(|step| self.on_logged(check, step));
        for notice in check.notices() {
            match notice {
                Notice::Chain(ChainNotice::Committed { of, up_to }) => self.on_committed(check, *of, *up_to),
                Notice::Chain(ChainNotice::Ordered { key, .. }) => {
                    let PartitionRef { group, id: partition } = check.keys[check.keys.index_of(key.bytes())].partition;
                    // Without a successor, no message names the update's client.
                    if check.cluster.replicas(group, partition).chain().serving.len() == 1 {
                        self.client_updates.retain(|row, _| row.range != update_range(group, partition));
                    }
                }
                _ => {}
            }
        }
        // A restore deletes the remains of lost rows.
        let is_restored =
            |row: &Row| check.storage_steps().any(|it| matches!(it, Step::Restore(it) if it.span.range == row.range));
        for step in check.storage_steps() {
            if let Step::Delete { row } = step
                && is_client_row(row)
                && !is_restored(row)
            {
                self.check_eviction(check, row);
            }
        }
    }

    /// Records the update that a step writes to a chain's log, if it does.
    fn on_logged(&mut self, check: &Check<'_>, step: &Step) {
        let Step::Put { row, .. } = step else { return };
        let RowRange { kind: RowKind::Chain, group, partition } = row.range else { return };
        // The keys of the client table are longer.
        let Ok(sequence) = row.key[..].try_into().map(u64::from_be_bytes) else { return };
        let epoch = check.cluster.partition_epoch(group, partition);
        self.on_update(ChainId { group, partition, epoch }, None, sequence);
    }

    fn on_update(&mut self, chain: ChainId, client: Option<ClientId>, sequence: u64) {
        let (last, _) = self.progress.entry(chain).or_default();
        *last = sequence.max(*last);
        let Some(client) = &client else { return };
        let (first, last) = self.client_updates.entry(row_of(table_of(chain), client)).or_insert((sequence, sequence));
        (*first, *last) = (sequence.min(*first), sequence.max(*last));
    }

    fn check_client_table(&self, check: &Check<'_>, chain: ChainId, base: &JoinBase) {
        let (sent, held) = (base.clients.len(), self.clients_at_fetch.get(&chain).copied().unwrap_or(0));
        check.require(ChainBookkeeping, None, sent >= held, || {
            format!("sends a joiner the results of {sent} of its {held} clients")
        });
    }

    fn on_committed(&mut self, check: &Check<'_>, chain: ChainId, up_to: u64) {
        let partition = partition_of(chain);
        let serves = check.cluster.replicas(chain.group, chain.partition).chain().serving.contains(&check.id);
        let Some(key) = check.keys_in(partition).next().filter(|_| serves) else { return };
        if let Some(position) = check.view.node.chain_position(&check.keys[key].key) {
            // Its fields are private.
            let encoded = postcard::to_vec(&position).expect("a position can be serialized");
            let (_, _, sequence): (GroupId, Epoch, u64) = postcard::from_bytes(&encoded).expect("it has these fields");
            check.require(ChainBookkeeping, key, sequence >= up_to, || {
                format!("would date a watch at update {sequence}, but has committed {up_to}")
            });
        }
        self.progress.entry(chain).or_default().1 = up_to;
        if self.waiting_scans.get(&chain).is_some_and(|(awaited, _)| up_to >= *awaited) {
            let is_expired = self.waiting_scans.remove(&chain).is_some_and(|(_, deadline)| check.now() > deadline);
            let is_answered = check.sent().any(|(_, body)| matches!(body, Body::Scan(_)));
            check.require(ScanTerminates, None, is_expired || is_answered, || {
                "has committed all updates, but does not continue the scan that waits for them".to_owned()
            });
        }
    }

    /// Checks that a full table evicts the client that has been idle for longest.
    fn check_eviction(&self, check: &Check<'_>, evicted: &Row) {
        // One checkpoint may add a client and evict it again.
        let changed = check.storage_steps().filter_map(|step| match step {
            Step::Put { row, .. } | Step::Delete { row } if is_client_row(row) => Some(row.clone()),
            _ => None,
        });
        let changed: BTreeSet<Row> = changed.collect();
        let count = client_rows(check, evicted.range).chain(changed.clone()).collect::<BTreeSet<Row>>().len();
        let is_full = count > check.limit(Limit::ChainClients);
        check.require(ChainBookkeeping, None, is_full, || format!("evicts one of only {count} clients"));
        let applied = check.storage_steps().find_map(|step| match step {
            Step::Settle { range, after, .. } if *range == evicted.range => Some(*after),
            _ => None,
        });
        let Some(applied) = applied else { return };
        // A client that this checkpoint has added is more recent than every client that it leaves unchanged.
        let is_new = !client_rows(check, evicted.range).any(|row| row == *evicted);
        let keeps_idle = client_rows(check, evicted.range).any(|row| !changed.contains(&row));
        check.require(ChainBookkeeping, None, !(is_new && keeps_idle), || {
            "evicts a client that it has just added, but keeps an idle one".to_owned()
        });
        // A client whose first known update is not applied yet may be evicted for an older one.
        let Some((first, _)) = self.client_updates.get(evicted).filter(|(first, _)| *first <= applied) else { return };
        let is_evicted =
            |row: &Row| check.storage_steps().any(|step| matches!(step, Step::Delete { row: it } if it == row));
        let is_older =
            |row: &Row| self.client_updates.get(row).is_some_and(|(_, last)| last < first) && !is_evicted(row);
        check.require(ChainBookkeeping, None, !client_rows(check, evicted.range).any(|row| is_older(&row)), || {
            format!("evicts the client of update {first}, but keeps one that has been idle for longer")
        });
    }
}

fn partition_of(chain: ChainId) -> PartitionRef {
    PartitionRef::new(chain.group, chain.partition)
}

fn table_of(ChainId { group, partition, .. }: ChainId) -> RowRange {
    update_range(group, partition)
}

fn is_client_row(row: &Row) -> bool {
    row.range.kind == RowKind::Chain && row.key.len() == CLIENT_KEY_BYTES
}

fn client_rows<'a>(check: &Check<'a>, table: RowRange) -> impl Iterator<Item = Row> + use<'a> {
    let rows = check.view.tree.of_kind(RowKind::Chain).map(|(range, key, _)| range.row(key.clone()));
    rows.filter(move |row| row.range == table && is_client_row(row))
}
