//! Dispatches the steps of a client operation to the oracles: invocation, version assignment, response and completion.

use super::availability::Available;
use super::dots::Dots;
use super::monotonic::Monotonic;
use super::property::{Broken, Judgement, Property, broken, node_name};
use super::regions::Regions;
use super::ttl::Ends;
use super::{Asked, Docket, Oracles};
use crate::digest::value_hash;
use crate::history::{Ending, OpRecord};
use crate::keys::Keys;
use quorate_core::cluster::ClusterState;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::types::keyspace::{Need, Regional, Versions};
use quorate_core::types::version::{Summary, Version};
use quorate_traces::Do;

impl Oracles {
    pub(super) fn began(&mut self, keys: &Keys, op: u32, record: &OpRecord, asked: Asked) {
        let (key, facts) = (record.key as usize, &keys[record.key as usize]);
        if let (Do::Put, Some(value)) = (record.what, &record.value) {
            self.values.tried(key, value_hash(value));
        }
        if facts.versions == Versions::Home {
            self.siblings.began(op, record, asked.context.is_some());
        }
        let via = record.via.0 - 1;
        let needed = match asked.need {
            Need::Homes(homes) => homes,
            // The region oracle checks the per-region quorums.
            Need::Regional(_) => 1,
        };
        let (floor, near) =
            (self.monotonic.floor(key, facts, needed), self.regions.floor(record.key, facts, asked.need, via));
        while self.ops.len() <= op as usize {
            self.ops.push(Asked::default());
        }
        let (number, what) = (record.op, Some(record.what));
        let bytes = match record.what {
            Do::Put | Do::Swap | Do::Delete => {
                facts.key.bytes().len() + record.value.as_ref().map_or(0, bytes::Bytes::len)
            }
            Do::Get | Do::Expire => 0,
        };
        let bytes = bytes as u64;
        self.ops[op as usize] =
            Asked { number, key: record.key, invoke: record.invoke, bytes, what, needed, via, floor, near, ..asked };
        if self.is_judged(keys, record.key) {
            self.linear.began(op, record);
        }
    }

    /// Records that a coordinator has started a request.
    pub(super) fn requested(&mut self, keys: &Keys, by: (usize, u64)) {
        if let Some(op) = self.answers.op_of(by.0, by.1) {
            let key = self.ops[op as usize].key as usize;
            if keys[key].register {
                self.quorums.begun(by, key);
            }
        }
    }

    pub(super) fn ended(
        &mut self,
        keys: &Keys,
        op: u32,
        record: &OpRecord,
        seen: Option<Summary>,
        docket: &mut Docket,
    ) {
        let key = record.key as usize;
        let asked = &mut self.ops[op as usize];
        asked.ending = Some(record.ending);
        let (needed, floor, near) = (asked.needed, asked.floor.clone(), asked.near.clone());
        let (need, via) = (asked.need, asked.via);
        let known = asked.context.as_ref().filter(|known| !known.is_absent());
        let known = known.map_or(Summary::ABSENT, |known| keys[key].summary_of(known.newest()));
        // Skip the region checks after a retry, whose coordinator may be in another region, and for a key that has
        // moved.
        let is_regional = asked.calls == 1 && !self.moved.contains_key(&key);
        match (record.ending, record.version.zip(seen)) {
            (Ending::Ok, Some((version, seen))) => {
                // A response that counts fallback replicas is not from a strict quorum, and guarantees nothing about
                // later reads.
                let is_strict = record.hints == 0 && record.what != Do::Expire;
                if record.what == Do::Get {
                    docket.enter(key, op, self.beside_its_author(key, &known, Monotonic::shown_again(&known, &seen)));
                    let hash = record.value.as_ref().map(|value| value_hash(value));
                    docket.enter(key, op, self.values.read(key, version, hash));
                    let returned = if is_strict { Monotonic::returned(&floor, &seen) } else { Ok(()) };
                    docket.enter(key, op, self.beside_its_author(key, &floor, returned));
                }
                if is_strict && is_regional {
                    let returned = if record.what == Do::Get { Regions::returned(&near, &seen) } else { Ok(()) };
                    docket.enter(key, op, self.beside_its_author(key, &near, returned));
                    self.regions.settled(record.key, &keys[key], need, via, &seen);
                }
                if is_strict && (record.what != Do::Get || needed >= keys[key].majority()) {
                    self.settled(op, &seen);
                }
            }
            (Ending::Failed, _) => {
                let Self { answers, values, .. } = self;
                answers.versions_of(op).for_each(|version| values.failed(key, version));
            }
            (Ending::Ok | Ending::Unknown, _) => {}
        }
        if docket.0.is_empty() && self.is_judged(keys, record.key) {
            self.linear.ended(op, record);
        }
    }

    /// Adds to a violation the operation that wrote the newest version in `missed`.
    fn beside_its_author(&self, key: usize, missed: &Summary, judgement: Judgement) -> Judgement {
        let wrote = |op: &u32| {
            let is_of_key = self.ops[*op as usize].key as usize == key;
            is_of_key && self.answers.versions_of(*op).any(|version| version == missed.newest())
        };
        judgement.map_err(|broken| Broken { other: (0..self.ops.len() as u32).find(wrote), ..broken })
    }

    pub(super) fn answered(
        &mut self,
        keys: &Keys,
        (node, call): (usize, usize),
        response: &ClientResponse,
        cluster: Option<&ClusterState>,
        docket: &mut Docket,
    ) {
        let op = self.answers.op_of_call(call);
        docket.enter(None, op, self.answers.answered(node, call));
        self.load.over(call);
        let Some(op) = op else { return };
        let hints = response.hints;
        docket.enter(self.ops[op as usize].key as usize, op, self.is_on_time(keys, node, op, response));
        let Asked { key, must_serve, calls, bound, .. } = self.ops[op as usize];
        if hints > 0 && !keys[key as usize].space.sloppy {
            let words =
                format!("fallback replicas acknowledged for {hints} replicas in a keyspace with strict quorums");
            docket.enter(key as usize, op, broken(Property::DurableAck, words));
        }
        let may_be_unknown = || self.available.may_be_forgotten(op) || self.available.is_overtaken(key as usize, bound);
        if must_serve && calls == 1 && !(response.outcome == Outcome::Unknown && may_be_unknown()) {
            docket.enter(self.ops[op as usize].key as usize, op, Available::answered(node, &response.outcome));
        }
        if let Outcome::Values(_) | Outcome::Missing = response.outcome {
            self.found(keys, op, response, docket);
        } else if response.outcome == Outcome::Stored {
            self.stored(
                keys,
                (node, op),
                response,
                cluster.expect("a node that acknowledges a write is a cluster member"),
                docket,
            );
        }
    }

    /// Checks a write that `node` acknowledges under the configuration `cluster`.
    fn stored(
        &mut self,
        keys: &Keys,
        (node, op): (usize, u32),
        response: &ClientResponse,
        cluster: &ClusterState,
        docket: &mut Docket,
    ) {
        let &ClientResponse { version, hints, .. } = response;
        let Asked { key, need, needed, via, floor, calls, bound, .. } = &self.ops[op as usize];
        let (key, need, needed, via, calls) = (*key, *need, *needed, *via, *calls);
        // Skip retries: a timestamp that was far in the future for the first attempt may be current by now.
        // Skip sloppy writes too: a fallback replica does not know what the replicas hold.
        if let (1, Some(bound), Versions::Clock, 0) = (calls, *bound, keys[key as usize].versions, hints) {
            let judgement = Monotonic::acknowledged(floor, bound, version);
            docket.enter(key as usize, op, self.beside_its_author(key as usize, floor, judgement));
        }
        let (key, founding) = (key as usize, &keys[key as usize].homes[..]);
        let write = match (keys[key].versions, self.ops[op as usize].what) {
            (Versions::Clock, Some(Do::Expire)) => {
                let write = response.context.summary().clone();
                if hints == 0 {
                    self.settled(op, &write);
                }
                write
            }
            (Versions::Clock, _) => {
                docket.enter(key, op, self.answers.write_answered(op, version));
                response.context.summary().clone()
            }
            (Versions::Quorum | Versions::Home, _) => {
                docket.enter(key, op, self.answers.write_answered(op, version));
                keys[key].summary_of(version)
            }
            (Versions::Head, _) => unreachable!("chain keys are handled separately"),
        };
        docket.enter(key, op, self.durable.acknowledged(key, self.homes_of(keys, key), &write, (needed, hints)));
        let moved = self.moved.get(&key);
        if (calls, hints, moved) == (1, 0, None) {
            docket.enter(key, op, self.regions.acknowledged((key, founding), need, via, &write, &self.durable));
        } else if (calls, hints, need, version.dot.actor.node)
            == (1, 0, Need::Regional(Regional::EachQuorum), node_name(node))
        {
            // A phase restarts on every configuration change, so it used the current replicas, unless another node
            // coordinated it.
            let (group, partition) = keys[key].place;
            let config = cluster.partition_config(group, partition);
            for side in [config.old, config.new] {
                let homes: Vec<u32> = side.iter().map(|home| home.node.0 - 1).collect();
                docket.enter(key, op, self.regions.acknowledged((key, &homes), need, via, &write, &self.durable));
            }
        }
        let homes = moved.map_or(founding, |moved| &moved.homes);
        self.ledger.acknowledged(key, homes, &self.durable, write, (op, hints));
    }

    /// Checks that the versions a read returns are durable.
    ///
    /// If the read needed a majority of more than one replica, that many replicas must hold them, so that the next read
    /// finds them too. Otherwise one replica, old or new, must hold them. That case is skipped for siblings, where each
    /// queried replica may hold a different one.
    fn found(&self, keys: &Keys, op: u32, response: &ClientResponse, docket: &mut Docket) {
        let Asked { key, needed, .. } = self.ops[op as usize];
        let (key, seen, versions) = (key as usize, response.context.summary(), keys[key as usize].versions);
        if response.hints > 0 || versions == Versions::Head {
            return;
        }
        if needed > 1 && needed >= keys[key].majority() {
            docket.enter(key, op, self.durable.acknowledged(key, self.homes_of(keys, key), seen, (needed, 0)));
        } else if versions != Versions::Home {
            let any = self.homes_of(keys, key).flat_map(|(old, new)| [(old, &[][..]), (new, &[][..])]);
            docket.enter(key, op, self.durable.acknowledged(key, any, seen, (1, 0)));
        }
    }

    /// Returns every replica set that `key` has had, each with the target set of its move, if any.
    fn homes_of<'a>(&'a self, keys: &'a Keys, key: usize) -> impl Iterator<Item = (&'a [u32], &'a [u32])> {
        let later = self.moved.get(&key).into_iter().flat_map(|moved| &moved.sets);
        std::iter::once((&keys[key].homes[..], &[][..])).chain(later.map(|(old, new)| (&old[..], &new[..])))
    }

    /// Checks that a response is consistent with the values' TTLs.
    fn is_on_time(&self, keys: &Keys, node: usize, op: u32, response: &ClientResponse) -> Judgement {
        let Asked { key, invoke, what, lasts, calls, .. } = &self.ops[op as usize];
        let (seen, version, walls) = (response.context.summary(), response.version, self.clocks.walls(node));
        match (keys[*key as usize].versions, what, &response.outcome) {
            (Versions::Clock, Some(Do::Put), Outcome::Stored) if *calls == 1 => {
                self.ends.stored(op, version, seen.expiry())
            }
            (Versions::Clock, Some(Do::Expire), Outcome::Stored) => {
                Ends::said_anew(*lasts, seen.expiry(), self.clocks.now(node) - invoke, walls)
            }
            (Versions::Clock | Versions::Quorum, Some(Do::Get), Outcome::Values(_)) => {
                Ends::read(version, seen.expiry(), true, walls)
            }
            (Versions::Clock | Versions::Quorum, Some(Do::Get), Outcome::Missing)
                if self.dots.is_value(*key as usize, version) =>
            {
                Ends::read(version, seen.expiry(), false, walls)
            }
            (Versions::Home, Some(Do::Get), Outcome::Values(values)) => {
                let puts = values.iter().filter_map(|value| self.siblings.putter(*key, value));
                match puts.into_iter().find(|put| self.ends.must_be_gone(*put, walls)) {
                    Some(put) => broken(
                        Property::EndsOnTime,
                        format!("a read returned the value of op {}, which has expired", self.number_of(put)),
                    ),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    /// Records that as many replicas as `op` required hold `seen`.
    fn settled(&mut self, op: u32, seen: &Summary) {
        let Asked { key, needed, lost, .. } = self.ops[op as usize];
        if usize::from(needed) > lost {
            self.monotonic.settled(key as usize, needed, seen);
        }
    }

    pub(super) fn chose(
        &mut self,
        keys: &Keys,
        by: (usize, u32, u64),
        key: usize,
        version: Version,
        docket: &mut Docket,
    ) {
        let (node, generation, counter) = by;
        let op = self.answers.op_of(node, counter);
        docket.enter(key, op, self.dots.chosen(version));
        let by_wall = !keys[key].register;
        docket.enter(key, op, self.clocks.stamped(node, by_wall));
        docket.enter(key, op, self.clocks.follows(node, version.hlc));
        let Some(op) = op else {
            let name = node_name(node);
            let words = format!("{name} assigned {version} to request {counter}, which no client made");
            return docket.enter(key, None, broken(Property::OneEffect, words));
        };
        self.available.chose(key, version.hlc);
        let asked = &mut self.ops[op as usize];
        assert_eq!(asked.key as usize, key, "the oracle's request numbering must match the coordinator's");
        asked.bound = by_wall.then(|| self.clocks.bound(node));
        let asked_of = self.answers.asked_of(node, counter).unwrap_or((node as u32, generation));
        docket.enter(key, op, self.answers.chose(asked_of, op, version));
        if self.is_judged(keys, key as u32) && docket.0.is_empty() {
            self.linear.chose(op, key as u32, self.answers.versions_of(op).next());
        }
        let asked = &self.ops[op as usize];
        // Once an operation has ended, its client may have seen newer versions.
        let seen = asked.context.as_ref().filter(|_| asked.ending.is_none());
        if let Some(seen) = seen.filter(|seen| seen.newest() >= version) {
            docket.enter(key, op, Dots::buries_nothing(seen, version));
        }
        if asked.ending == Some(Ending::Failed) {
            self.values.failed(key, version);
        }
        if let Some(lasts) = asked.lasts.filter(|_| asked.what == Some(Do::Put)) {
            self.ends.chose(op, lasts, self.clocks.wall(node));
        }
        if keys[key].versions == Versions::Home {
            if self.siblings.chose(op, key as u32, asked.what) && asked.what == Some(Do::Expire) {
                self.ends.forget(self.siblings.puts(key as u32));
            }
        } else if asked.what == Some(Do::Expire) {
            let words = format!("{version} was assigned to a TTL change, which must not create a version");
            docket.enter(key, op, broken(Property::OneEffect, words));
        }
    }

    pub(super) fn withdrew(&mut self, node: usize, counter: u64, version: Version) {
        if let Some(op) = self.answers.op_of(node, counter) {
            self.answers.withdrew(op, version);
            self.values.failed(self.ops[op as usize].key as usize, version);
        }
    }
}
