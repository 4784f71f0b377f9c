//! Scan oracle: a key that is present throughout a scan is listed exactly once, and one deleted before it never is.
//!
//! Each page answers for the keys between its cursor and the next one, so the pages of a scan neither overlap nor leave
//! a gap. Every key has a *floor*: the least that a read at the scan's level must see. Sloppy writes and quorums that
//! need not intersect raise no floor, and a lost disk lowers it.
//!
//! - A listed key must be at least as new as its floor at the start of the page, with values that clients wrote.
//! - An omitted key needs a delete or an expiry that is at least as new as its floor at the start of the scan.

use super::ttl::TtlOracle;
use crate::digest::value_hash;
use crate::history::Ending;
use crate::keys::{KeyInfo, Keys};
use crate::oracle::property::{CheckResult, Property, describe_versions, fail_check};
use crate::oracle::{Oracles, ViolationSink};
use quorate_core::io::scan::{ScanCursor, ScanEntry, ScanPage};
use quorate_core::types::id::PartitionRef;
use quorate_core::types::keyspace::Versions;
use quorate_core::types::version::{Expiry, Hlc, Summary};
use quorate_traces::{Level, OpKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The scans in progress, by number.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScanOracle(BTreeMap<u32, ScanState>);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct ScanState {
    /// The floor of each key at the start of the scan, and (`page_floors`) at the start of its current page.
    floors: Vec<Floor>,
    page_floors: Vec<Floor>,
    evidence: ScanEvidence,
}

/// What the checks of a scan have proved. A scan without any would pass whatever it had listed.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ScanEvidence {
    /// Whether it listed a key that it was not allowed to omit.
    pub(crate) has_required_key: bool,
    /// Whether it omitted a key that had been written and then deleted.
    pub(crate) has_deleted_key: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Floor {
    versions: Summary,
    /// For a chain key, an index into its committed states.
    state: usize,
}

/// A page, and the query that it answers.
pub(crate) struct AnsweredPage<'a> {
    pub(crate) coordinator: usize,
    pub(crate) cursor: &'a ScanCursor,
    pub(crate) limit: u32,
    pub(crate) has_values: bool,
    pub(crate) partition: Option<u16>,
    pub(crate) prefix: &'a [u8],
    pub(crate) page: &'a ScanPage,
}

impl ScanOracle {
    /// Lowers the floors of a key that may have lost a replica.
    pub(in crate::oracle) fn on_replica_lost(&mut self, key: usize) {
        for scan in self.0.values_mut() {
            (scan.floors[key].versions, scan.page_floors[key].versions) = (Summary::ABSENT, Summary::ABSENT);
        }
    }

    /// Forgets a scan that has ended, and returns what its checks have proved.
    pub(crate) fn finish(&mut self, scan: u32) -> ScanEvidence {
        self.0.remove(&scan).unwrap_or_default().evidence
    }
}

impl Oracles {
    pub(in crate::oracle) fn on_page_requested(&mut self, keys: &Keys, scan: u32, level: Level) {
        let floor = |(key, info): (usize, &KeyInfo)| {
            let count = replicas_read(info, level);
            // Less than a majority can consist of former replicas that have not learned of a move.
            let may_be_stale = count < info.majority() && self.has_changed_replicas(key, info);
            let versions = if may_be_stale { Summary::ABSENT } else { self.monotonic.floor(key, info, count) };
            Floor { versions, state: self.chain_log.floor(key) }
        };
        let floors: Vec<Floor> = keys.iter().enumerate().map(floor).collect();
        let first = || ScanState { floors: floors.clone(), ..ScanState::default() };
        let state = self.scans.0.entry(scan).or_insert_with(first);
        state.page_floors = floors;
    }

    pub(in crate::oracle) fn on_page_answered(
        &mut self,
        keys: &Keys,
        scan: u32,
        answer: &AnsweredPage<'_>,
        violations: &mut ViolationSink,
    ) {
        let is_covered = |info: &KeyInfo| {
            let PartitionRef { group, id: partition } = info.partition;
            let position = ScanCursor::at(group, partition).with_after(Some(info.key.clone()));
            answer.partition.is_none_or(|only| only == partition.0)
                && info.key.bytes().starts_with(answer.prefix)
                && *answer.cursor < position
                && answer.page.next.as_ref().is_none_or(|next| position <= *next)
        };
        violations.record(None, None, check_bounds(keys, answer, is_covered));
        let state = &self.scans.0[&scan];
        let mut evidence = state.evidence;
        // A chain key is judged by the log of its chain.
        let is_known =
            |key, info: &KeyInfo| !self.rollbacks.affects_key(key) && (!info.is_chained() || self.follows_chain_logs());
        for (key, info) in keys.iter().enumerate().filter(|(key, info)| is_covered(info) && is_known(*key, info)) {
            let floor = &state.floors[key];
            let is_required = self.must_be_listed(key, info, floor, answer.coordinator);
            let result = match answer.page.entries.iter().find(|entry| entry.key == info.key) {
                Some(entry) => {
                    evidence.has_required_key |= is_required;
                    self.check_entry(key, info, &state.page_floors[key], entry, answer)
                }
                None if is_required => {
                    let message = "a scan omitted a key that was present before it began and has not been deleted";
                    fail_check(Property::ScanComplete, message)
                }
                None => {
                    evidence.has_deleted_key |= floor.state > 0 || !floor.versions.is_absent();
                    Ok(())
                }
            };
            violations.record(key, None, result);
        }
        self.scans.0.entry(scan).or_default().evidence = evidence;
    }

    fn has_changed_replicas(&self, key: usize, info: &KeyInfo) -> bool {
        let initial = info.replicas.len();
        self.moved.get(&key).is_some_and(|history| {
            history.replicas.len() > initial || history.sets.iter().any(|(old, _)| old.len() != initial)
        })
    }

    /// Returns whether every state of a key since `floor` has a value.
    fn must_be_listed(&self, key: usize, info: &KeyInfo, floor: &Floor, coordinator: usize) -> bool {
        match info.versions {
            Versions::Head => {
                self.chain_log.states_from(key, floor.state).iter().all(|(_, state)| state.value.is_some())
            }
            Versions::Replica => self.required_siblings(key, floor, coordinator).next().is_some(),
            Versions::Clock | Versions::Quorum => {
                let is_recent =
                    |op: u32| self.answers.versions_of(op).any(|version| version >= floor.versions.newest());
                let may_remove = |op: u32| match self.ops[op as usize].what {
                    Some(OpKind::Delete) => is_recent(op),
                    Some(OpKind::Put) => is_recent(op) && self.may_be_expired(op, coordinator),
                    Some(OpKind::Expire) => self.ops[op as usize].ttl.is_some(),
                    Some(OpKind::Get | OpKind::Swap) | None => false,
                };
                !floor.versions.is_absent() && !self.ops_of(key).any(may_remove)
            }
        }
    }

    fn ops_of(&self, key: usize) -> impl Iterator<Item = u32> + '_ {
        (0..self.ops.len() as u32).filter(move |&op| self.ops[op as usize].key as usize == key)
    }

    fn may_be_expired(&self, put: u32, coordinator: usize) -> bool {
        // The TTL oracle knows only the deadline of the last attempt.
        let state = &self.ops[put as usize];
        state.ttl.is_some() && state.attempts > 1
            || self.ttl.may_have_expired(put, self.clocks.wall_clock_range(coordinator))
    }

    /// Returns whether `op` is an acknowledged write to a key with siblings that `floor` includes.
    fn is_within(&self, op: u32, floor: &Floor) -> bool {
        let mut versions = self.answers.versions_of(op).peekable();
        self.ops[op as usize].outcome == Some(Ending::Ok)
            && versions.peek().is_some()
            && versions.all(|version| floor.versions.covers(&Summary::of_event(version)))
    }

    /// Returns the puts within `floor` whose values nothing may have removed.
    fn required_siblings<'a>(
        &'a self,
        key: usize,
        floor: &'a Floor,
        coordinator: usize,
    ) -> impl Iterator<Item = u32> + 'a {
        self.siblings.puts(key as u32).filter(move |&put| {
            self.is_within(put, floor) && !self.siblings.is_superseded(put) && !self.may_be_expired(put, coordinator)
        })
    }

    fn check_entry(
        &self,
        key: usize,
        info: &KeyInfo,
        floor: &Floor,
        entry: &ScanEntry,
        answer: &AnsweredPage<'_>,
    ) -> CheckResult {
        let listed = describe_versions(entry.version);
        if entry.values.is_empty() || entry.values.len() > 1 && info.versions != Versions::Replica {
            return fail_check(Property::ScanValues, format!("a scan listed {} values", entry.values.len()));
        }
        if info.is_chained() {
            let value = &entry.values[0];
            let found =
                self.chain_log.states_from(key, floor.state).iter().find(|(version, _)| *version == entry.version);
            let matches = found.is_some_and(|(_, state)| {
                state.value.as_ref().is_some_and(|held| !answer.has_values || *held == value.value)
                    && state.expires_at() == value.expires_at
            });
            let message = format!("a scan listed {listed}, which is outdated, uncommitted or has another content");
            return if matches { Ok(()) } else { fail_check(Property::ScanFresh, message) };
        }
        let purged = self.purges.restore_summary(key, &Summary::ABSENT).newest();
        // A sibling can be older than a concurrent deletion whose tombstone is purged.
        let newest = if info.versions == Versions::Replica { entry.version.max(purged) } else { entry.version };
        if newest < floor.versions.newest() {
            let newer = describe_versions(floor.versions.newest());
            let message = format!("a scan listed {listed} although {newer} was acknowledged or read before the page");
            return fail_check(Property::ScanFresh, message);
        }
        for value in &entry.values {
            self.values.check_read(key, entry.version, answer.has_values.then(|| value_hash(&value.value)))?;
            let expiry = Expiry { said: Hlc::ZERO, ends: value.expires_at };
            TtlOracle::check_read(
                entry.version,
                Some(&expiry),
                true,
                self.clocks.wall_clock_range(answer.coordinator),
            )?;
        }
        match info.versions {
            Versions::Replica if answer.has_values => self.check_siblings(key, floor, entry, answer.coordinator),
            Versions::Clock | Versions::Quorum if !self.dots.is_value(key, entry.version) => {
                fail_check(Property::ScanValues, format!("a scan listed {listed}, which wrote no value"))
            }
            Versions::Replica | Versions::Clock | Versions::Quorum | Versions::Head => Ok(()),
        }
    }

    fn check_siblings(&self, key: usize, floor: &Floor, entry: &ScanEntry, coordinator: usize) -> CheckResult {
        let put_of = |value: &quorate_core::io::scan::ScanValue| self.siblings.put_of_value(key as u32, &value.value);
        let listed: Vec<u32> = entry.values.iter().filter_map(put_of).collect();
        if let Some(put) = self.required_siblings(key, floor, coordinator).find(|put| !listed.contains(put)) {
            let message = format!("a scan omitted the sibling of op {}, which no write has seen", self.number_of(put));
            return fail_check(Property::ScanComplete, message);
        }
        // A put with several versions is replaced only under those that the writer saw. A TTL change writes the value
        // again under a version of its own.
        let is_replaced = |put: &u32| {
            self.answers.versions_of(*put).count() == 1
                && !self.siblings.blind_writes_over(*put).any(|by| self.ops[by as usize].what == Some(OpKind::Expire))
                && self.siblings.writes_that_saw(*put).any(|by| self.is_within(by, floor))
        };
        match listed.into_iter().find(is_replaced) {
            Some(put) => {
                let message =
                    format!("a scan listed the sibling of op {}, which was replaced before", self.number_of(put));
                fail_check(Property::ScanFresh, message)
            }
            None => Ok(()),
        }
    }
}

/// Checks that a page makes progress, keeps its limit, and lists only keys of its own range, each once and in order.
fn check_bounds(keys: &Keys, answer: &AnsweredPage<'_>, is_covered: impl Fn(&KeyInfo) -> bool) -> CheckResult {
    let AnsweredPage { cursor, limit, page, .. } = answer;
    let is_in_range = |entry: &ScanEntry| keys.iter().any(|info| info.key == entry.key && is_covered(info));
    let problem = if page.next.as_ref().is_some_and(|next| next <= cursor) {
        "does not advance the cursor".to_owned()
    } else if page.entries.len() > *limit as usize {
        format!("has {} keys, but the limit is {limit}", page.entries.len())
    } else if !page.entries.is_sorted_by(|first, second| first.key < second.key) {
        "repeats a key, or is not sorted".to_owned()
    } else if let Some(entry) = page.entries.iter().find(|entry| !is_in_range(entry)) {
        format!("lists {:?}, which belongs to another page or to none", entry.key)
    } else {
        return Ok(());
    };
    fail_check(Property::ScanPaging, format!("the page of a scan at cursor {cursor} {problem}"))
}

/// Returns the least number of replicas that a scan reads. This is computed independently of the core.
fn replicas_read(info: &KeyInfo, level: Level) -> u8 {
    let count = match level {
        Level::All => info.replication_factor(),
        _ if info.is_register => info.majority(),
        Level::Keyspace => info.keyspace.r,
        Level::Quorum => info.majority(),
        Level::Two => 2,
        Level::Replicas(count) => count,
        Level::One | Level::LocalOne | Level::LocalQuorum | Level::EachQuorum => 1,
    };
    count.clamp(1, info.replication_factor())
}
