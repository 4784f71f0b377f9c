//! The coordinator of a scan: collects the rows of one page and answers the client.
//!
//! A page belongs to one epoch of its partition. When the epoch changes, the rows so far are discarded and the read
//! starts again, because rows from the replicas of different epochs need not form a quorum of either.

use super::merge::Merged;
use super::plan::{self, Position};
use super::{OVERLOAD_RETRY_AFTER, has_capacity};
use crate::cluster::quorum::{Tally, Verdict};
use crate::io::effect::{ClientResponse, Outcome, RequestRefusal, Unavailable};
use crate::io::input::ScanRequest;
use crate::io::message::scan::{RowsReply, RowsRequest, ScanMessage, Selection};
use crate::io::message::{Body, ChainId, ConfigurationMessage};
use crate::io::scan::{ScanCursor, ScanPage, ScanQuery};
use crate::protocol::config_apply::ReplicaConfigured;
use crate::state::context::{Context, NodeState};
use crate::types::config::Config;
use crate::types::id::{CallId, Epoch, Key, NodeId, RequestId};
use crate::types::keyspace::Consistency;
use crate::types::limits::Limit;
use crate::types::time::{Duration, Instant};
use crate::types::version::{Hlc, Version};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// The resend interval doubles this many times, because a late page is more often slow than lost.
const BACKOFF_STEPS: u32 = 2;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScanCoordinator {
    counter: u64,
    scans: BTreeMap<u64, Scan>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Scan {
    id: RequestId,
    call: CallId,
    query: ScanQuery,
    level: Consistency,
    deadline: Instant,
    resend_at: Instant,
    round: Round,
}

/// The attempt to read a page in one epoch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Round {
    epoch: Epoch,
    /// The quorums to meet. A chain has none: the rows of any serving member suffice.
    tallies: Vec<Tally>,
    sends: u32,
    /// The nodes whose rows are in `merged`.
    sources: Vec<NodeId>,
    merged: Merged,
}

impl ScanCoordinator {
    /// Returns the time of the next resend or timeout.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.scans.values().map(|scan| scan.resend_at.min(scan.deadline)).min()
    }

    pub(crate) fn check_invariants(&self, shared: &NodeState) {
        assert!(self.scans.len() <= shared.config.limits.get(Limit::Scans), "admission bounds the scans in flight");
        for (counter, Scan { id, query: ScanQuery { cursor, .. }, round, .. }) in &self.scans {
            assert!(id.counter == *counter && *counter <= self.counter, "a scan is filed under an id that was issued");
            assert!(round.sends > 0, "a scan in flight has asked its replicas");
            let epoch = shared.cluster.partition_epoch(cursor.group, cursor.partition);
            assert_eq!(round.epoch, epoch, "a page is read in its partition's current epoch");
            let distinct: BTreeSet<&NodeId> = round.sources.iter().collect();
            assert_eq!(distinct.len(), round.sources.len(), "a replica's rows are merged once");
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.scans.len()
    }

    /// Handles a client request. If this node may not serve clients, `allowed` holds the reason.
    pub(crate) fn on_client(
        &mut self,
        cx: &mut Context<'_>,
        call: CallId,
        request: &ScanRequest,
        allowed: Result<(), Unavailable>,
    ) {
        let query = match allowed.map_err(Outcome::Unavailable).and_then(|()| self.admit(cx, request)) {
            Ok(query) => query,
            Err(outcome) => return cx.reply(call, ClientResponse::of(outcome, Version::ABSENT)),
        };
        self.counter += 1;
        let (sender, now) = (cx.shared.sender, cx.instant());
        let id = RequestId { incarnation: sender.incarnation, boot: sender.boot, counter: self.counter, slot: 0 };
        let timeout = request.timeout.unwrap_or(cx.shared.config.request_timeout).min(Config::REQUEST_TIMEOUT_LIMIT);
        let (level, round) = (request.consistency, Round::default());
        let mut scan = Scan { id, call, query, level, deadline: now + timeout, resend_at: now, round };
        if scan.begin_round(cx) {
            self.scans.insert(id.counter, scan);
        }
    }

    /// Returns the query, with its cursor at the page to read.
    ///
    /// # Errors
    /// The outcome of a request that needs no read.
    fn admit(&self, cx: &Context<'_>, request: &ScanRequest) -> Result<ScanQuery, Outcome> {
        let cluster = &cx.shared.cluster;
        if request.consistency == Consistency::Linearizable {
            return Err(Outcome::Refused(RequestRefusal::NotLinearizable));
        }
        if request.consistency == Consistency::Own {
            return Err(Outcome::Refused(RequestRefusal::LevelFixed));
        }
        let query = request.query.clone();
        if self.len() >= cx.shared.config.in_flight_max
            || !has_capacity(&cx.shared.config.limits, self.scans.values().map(|scan| scan.query.limit))
        {
            return Err(Outcome::Overloaded { retry_after: OVERLOAD_RETRY_AFTER });
        }
        match plan::resolve(cluster, &query) {
            Position::Page(cursor) => Ok(query.with_cursor(cursor)),
            Position::Empty(next) => Err(Outcome::Page(ScanPage { entries: Vec::new(), next })),
            Position::Unknown => Err(Outcome::Unavailable(Unavailable::TooManyRefusals { have: 0, need: 1 })),
            Position::Invalid => Err(Outcome::Refused(RequestRefusal::InvalidCursor)),
        }
    }

    pub(crate) fn on_client_gone(&mut self, call: CallId) {
        self.scans.retain(|_, scan| scan.call != call);
    }

    pub(crate) fn on_reply(&mut self, cx: &mut Context<'_>, from: NodeId, id: RequestId, reply: RowsReply) {
        // The client already has its answer; a late reply needs no action.
        let Some(scan) = self.scans.get_mut(&id.counter).filter(|scan| scan.id == id) else { return };
        if !scan.on_reply(cx, from, reply) {
            self.scans.remove(&id.counter);
        }
    }

    /// Restarts the pages whose partition has a new epoch.
    pub(crate) fn on_reconfigured(&mut self, cx: &mut Context<'_>) {
        self.scans.retain(|_, scan| scan.round.epoch == scan.current_epoch(cx) || scan.begin_round(cx));
    }

    /// Resends a partition's requests at once to a replica that has just caught up with the epoch.
    pub(crate) fn on_replica_configured(&self, cx: &mut Context<'_>, configured: &ReplicaConfigured) {
        for scan in self.scans.values() {
            let ScanCursor { group, partition, .. } = scan.query.cursor;
            if (group, partition) == (configured.group, configured.partition)
                && scan.recipients(cx, scan.round.sends - 1).contains(&configured.replica)
            {
                cx.send(configured.replica, scan.request(cx));
            }
        }
    }

    /// Fails the scans whose deadline has passed, and resends those that are due if this node is serving.
    pub(crate) fn on_timeout(&mut self, cx: &mut Context<'_>, is_serving: bool) {
        self.scans.retain(|_, scan| {
            if cx.instant() >= scan.deadline {
                let (have, need) = scan.round.progress(Verdict::Pending).unwrap_or((0, 1));
                return scan.fail(cx, Outcome::Unavailable(Unavailable::TimedOut { have, need }));
            }
            if cx.instant() >= scan.resend_at {
                match is_serving {
                    true => scan.send(cx),
                    false => scan.resend_at = scan.deadline,
                }
            }
            true
        });
    }
}

/// The methods that return a `bool` return whether the scan is still in flight.
impl Scan {
    fn current_epoch(&self, cx: &Context<'_>) -> Epoch {
        cx.shared.cluster.partition_epoch(self.query.cursor.group, self.query.cursor.partition)
    }

    fn begin_round(&mut self, cx: &mut Context<'_>) -> bool {
        let tallies = match cx.shared.cluster.is_chain(self.query.cursor.group) {
            true => Vec::new(),
            false => match plan::tallies(&cx.shared.cluster, &self.query, self.level, cx.shared.me) {
                Ok(tallies) => tallies,
                Err(refusal) => return self.fail(cx, Outcome::Refused(refusal)),
            },
        };
        self.round = Round { epoch: self.current_epoch(cx), tallies, ..Round::default() };
        let is_in_flight = self.decide(cx);
        if is_in_flight {
            self.send(cx);
        }
        is_in_flight
    }

    fn send(&mut self, cx: &mut Context<'_>) {
        let request = self.request(cx);
        let (recipients, resend) = (self.recipients(cx, self.round.sends), cx.shared.config.resend_interval);
        recipients.iter().for_each(|node| cx.send(*node, request.clone()));
        let reply_time =
            recipients.iter().map(|node| cx.shared.health.reply_timeout(*node, resend)).fold(resend, Duration::max);
        let interval = reply_time.as_micros() << self.round.sends.min(BACKOFF_STEPS);
        self.resend_at = cx.instant() + Duration::from_micros(interval);
        self.round.sends += 1;
    }

    fn request(&self, cx: &Context<'_>) -> Body {
        let ScanQuery { cursor: ScanCursor { group, partition, after }, limit, has_values, prefix, .. } =
            self.query.clone();
        Body::Scan(ScanMessage::Request(RowsRequest {
            id: self.id,
            of: ChainId { group, partition, epoch: self.round.epoch },
            within: self.deadline.since(cx.instant()),
            selection: Selection { after, prefix, limit, has_values },
        }))
    }

    /// Returns the nodes to ask in the send with this number. The first goes only to this node if that is enough.
    fn recipients(&self, cx: &Context<'_>, send: u32) -> BTreeSet<NodeId> {
        let (me, cluster, tallies) = (cx.shared.me, &cx.shared.cluster, &self.round.tallies);
        if tallies.is_empty() {
            let mut serving = cluster.replicas(self.query.cursor.group, self.query.cursor.partition).chain().serving;
            serving.retain(|node| *node == me || cx.shared.health.is_reachable(*node));
            serving.sort_by_key(|node| {
                (*node != me, cx.shared.health.suspicion(*node), cluster.region(*node) != cluster.region(me))
            });
            return serving.get(send as usize % serving.len().max(1)).copied().into_iter().collect();
        }
        if send == 0 && tallies.iter().all(|tally| tally.is_met_by([me].into_iter())) {
            return [me].into();
        }
        let awaited = tallies.iter().flat_map(|tally| {
            tally.unanswered().map(|target| target.node).filter(|node| tally.counts_toward_quorum(*node))
        });
        awaited.collect()
    }

    fn on_reply(&mut self, cx: &mut Context<'_>, from: NodeId, reply: RowsReply) -> bool {
        let round = &mut self.round;
        let has_rows = match reply {
            // The reply is to an earlier round, or is a duplicate.
            RowsReply::Rows(epoch, _) | RowsReply::Refused(epoch) if epoch != round.epoch => return true,
            _ if round.sources.contains(&from) => return true,
            RowsReply::Rows(_, rows) => round.merged.add(rows),
            RowsReply::Refused(_) | RowsReply::Elsewhere => false,
            RowsReply::Behind => {
                let config = cx.shared.cluster.config_of(self.query.cursor.group, self.query.cursor.partition);
                cx.send(from, Body::Configuration(ConfigurationMessage::Newer { config }));
                return true;
            }
        };
        if has_rows {
            round.sources.push(from);
        } else {
            // Ask another node soon, but not at once: every member of a chain may be refusing.
            let soon = Duration::from_micros(cx.shared.config.resend_interval.as_micros().div_ceil(4));
            self.resend_at = self.resend_at.min(cx.instant() + soon);
        }
        for tally in &mut round.tallies {
            match has_rows {
                true => tally.ack(from),
                false => tally.nack(from),
            };
        }
        self.decide(cx)
    }

    /// Answers the client if every quorum is met, or if one no longer can be.
    fn decide(&mut self, cx: &mut Context<'_>) -> bool {
        if let Some((have, need)) = self.round.progress(Verdict::Unreachable) {
            return self.fail(cx, Outcome::Unavailable(Unavailable::TooManyRefusals { have, need }));
        }
        if self.round.sources.is_empty() || self.round.progress(Verdict::Pending).is_some() {
            return true;
        }
        let Round { merged, sources, .. } = core::mem::take(&mut self.round);
        let cursor = &self.query.cursor;
        // Only the head of a chain decides that a value has expired.
        let at = if cx.shared.cluster.is_chain(cursor.group) { Hlc::ZERO } else { cx.ttl_now() };
        let cluster = &cx.shared.cluster;
        let is_in_group = |key: &Key| cluster.locate(key).is_some_and(|location| location.group == cursor.group);
        let (entries, resume) = merged.into_page(&self.query, at, &cx.shared.config.limits, is_in_group);
        let next = match resume {
            Some(_) => Some(cursor.clone().with_after(resume)),
            None => plan::next_partition(cluster, &self.query),
        };
        let response = ClientResponse::of(Outcome::Page(ScanPage { entries, next }), Version::ABSENT);
        cx.reply(self.call, ClientResponse { acks: sources.len() as u8, via: sources, ..response });
        false
    }

    fn fail(&self, cx: &mut Context<'_>, outcome: Outcome) -> bool {
        cx.reply(self.call, ClientResponse::of(outcome, Version::ABSENT));
        false
    }
}

impl Round {
    /// Returns the replies received and needed by the first quorum with this verdict, if there is one.
    fn progress(&self, verdict: Verdict) -> Option<(u8, u8)> {
        self.tallies.iter().find(|tally| tally.verdict() == verdict).map(Tally::progress)
    }
}
