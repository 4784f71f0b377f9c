//! Dispatches each [`Seen`] to the oracles that need it.

use super::acked_writes::Ledger;
use super::availability::Available;
use super::election::Elects;
use super::property::{Property, broken, node_name};
use super::wal_loss::Honest;
use super::{Asked, Docket, Oracles, Seen, epochs, garbage, raft_safety};
use crate::history::Ending;
use crate::keys::Keys;
use quorate_core::io::effect::{Outcome, PhaseKind, RequestRefusal};
use quorate_core::types::keyspace::Versions;
use quorate_traces::Do;

impl Oracles {
    /// Handles observations about chain-replicated keys, and returns whether it did. Chains order their updates instead
    /// of merging them, so most oracles do not apply: these keys are checked through their history and for convergence
    /// at the end.
    fn tell_of_chain(&mut self, keys: &Keys, seen: &Seen<'_>, docket: &mut Docket) -> bool {
        let is_chained = |key: usize| keys[key].is_chained();
        match seen {
            Seen::Began { op, record, need, context: _, is_sloppy: _, lasts: _ } if is_chained(record.key as usize) => {
                while self.ops.len() <= *op as usize {
                    self.ops.push(Asked::default());
                }
                let (number, what, need) = (record.op, Some(record.what), *need);
                self.ops[*op as usize] = Asked { number, key: record.key, what, need, ..Asked::default() };
            }
            Seen::Ended { op, record, .. } if is_chained(record.key as usize) => {
                self.ops[*op as usize].ending = Some(record.ending);
                if let (Ending::Ok, Some(version)) = (record.ending, record.version.filter(|_| record.what != Do::Get))
                {
                    self.chains.acknowledged(record.key as usize, version.hlc.as_ticks(), *op);
                }
            }
            Seen::Answered { node, call, response, .. } => {
                let op = self.answers.op_of_call(*call);
                if op.is_none_or(|op| !is_chained(self.ops[op as usize].key as usize)) {
                    return false;
                }
                docket.enter(None, op, self.answers.answered(*node, *call));
                let is_first = op.is_some_and(|op| self.ops[op as usize].calls == 1);
                if is_first && response.outcome == Outcome::Refused(RequestRefusal::NotRegistered) {
                    docket.enter(
                        None,
                        op,
                        broken(Property::Available, "a valid client ID was refused as not registered"),
                    );
                }
            }
            Seen::Final { key, held, alike } if is_chained(*key) => {
                if *alike {
                    docket.enter(*key, None, self.converged(*key, held));
                }
            }
            Seen::Recovered { key, .. } | Seen::Drained { key, .. } | Seen::Unread { key, .. } => {
                return is_chained(*key);
            }
            _ => return false,
        }
        true
    }

    /// Dispatches one observation.
    pub(super) fn tell(&mut self, keys: &Keys, seen: Seen<'_>, docket: &mut Docket) {
        if self.tell_of_chain(keys, &seen, docket) {
            return;
        }
        match seen {
            Seen::Began { op, record, need, is_sloppy, context, lasts } => {
                let facts = &keys[record.key as usize];
                let must_serve = self.available.must_serve(record.invoke, record.via.0 - 1, facts, need, is_sloppy);
                self.began(keys, op, record, Asked { need, must_serve, context, lasts, ..Asked::default() });
            }
            Seen::Called { op } => {
                self.ops[op as usize].calls += 1;
                self.answers.call_made(op);
            }
            Seen::Arrived { call } => self.answers.call_arrived(call),
            Seen::Reset { call } => {
                self.answers.call_lost(call);
                self.load.over(call);
            }
            Seen::Gone { call } => {
                self.answers.call_gone(call);
                self.load.over(call);
            }
            Seen::Ended { op, record, seen, values } => {
                self.ended(keys, op, record, seen, docket);
                if keys[record.key as usize].versions == Versions::Home {
                    self.siblings.ended(op, record, values);
                }
            }

            Seen::Taken { node, call, counter } => {
                self.answers.accepted(node, call);
                if let Some(op) = self.answers.op_of_call(call) {
                    let taken = self.load.taken(node, call, self.ops[op as usize].bytes);
                    docket.enter(None, op, taken);
                }
                self.requested(keys, (node, counter));
            }
            Seen::Forwarded { node, generation, counter, once } => {
                self.answers.forwarded((node, generation), counter, once);
            }
            Seen::TakenOver { node, counter, once } => {
                docket.enter(None, None, self.answers.taken_over(node, once));
                self.requested(keys, (node, counter));
            }
            Seen::Answered { node, call, response, cluster } => {
                self.answered(keys, (node, call), response, cluster, docket)
            }
            Seen::AnsweredForEpochs { node, call, outcome } => {
                docket.enter(None, self.answers.op_of_call(call), epochs::answered_for_them(node, outcome));
            }
            Seen::Chose { node, generation, counter, key, version } => {
                self.chose(keys, (node, generation, counter), key, version, docket);
            }
            Seen::Withdrew { node, counter, version } => self.withdrew(node, counter, version),
            Seen::PhaseDone { by, key, phase, summary, repliers } => match phase {
                PhaseKind::Store | PhaseKind::WriteBack => self.quorums.store_done(key, summary, repliers),
                PhaseKind::Query => docket.enter(key, None, self.quorums.query_done(by, key, &summary, repliers)),
            },
            Seen::Keeps { node, bytes, bytes_max } => docket.enter(None, None, bytes.fit(node, bytes_max)),
            Seen::Handed { from, to, counter } => {
                self.available.handed((from, to), counter, self.answers.op_of(from, counter));
            }
            Seen::Granted { node, home } => self.pace.granted(node, home),
            Seen::Brings { node, home, number, bytes } => {
                docket.enter(None, None, self.pace.brings(node, home, number, bytes));
            }
            Seen::Signed { node, home, number } => self.pace.signed(node, home, number),
            Seen::StaysOut { node, reason } => docket.enter(None, None, self.honest.stays_out(node, reason)),
            Seen::Clock { node, at, read, clock } => docket.enter(None, None, self.clocks.shows(node, at, read, clock)),
            Seen::Heard { node, read, clock } => self.clocks.heard(node, read, clock),
            Seen::Read { node, at, read } => self.clocks.read(node, at, read),
            Seen::SetBack { node, read } => docket.enter(None, None, self.clocks.set_back(node, read)),
            Seen::Spoke { node, generation, incarnation, boot } => {
                let harmed = self.honest.is_harmed(node);
                docket.enter(None, None, self.dots.spoke(node, generation, (incarnation, boot), harmed));
            }

            Seen::Merges { key, version, content } => {
                docket.enter(key, None, self.dots.written(key, version, content));
            }
            Seen::Logged { node, writes } => self.durable.submitted(node, writes),
            Seen::Minted { node, key, version, held } => {
                docket.enter(key, None, self.durable.minted(node, key, version, held));
            }
            Seen::Sealed { node, records } => self.durable.sealed(node, records),
            Seen::Synced { node } => {
                self.durable.synced(node).into_iter().for_each(|key| self.values.vacated(node, key));
            }
            Seen::Forgot { node } => {
                self.durable.forgotten(node).into_iter().for_each(|key| self.values.vacated(node, key));
            }
            Seen::Shown { node, key, held } => {
                docket.enter(key, None, self.durable.reported(node, key, held));
                docket.enter(key, None, self.values.shows(node, key, held));
            }

            Seen::Harmed { node } => {
                let Self { ledger, moved, durable, .. } = self;
                let homes = keys.iter().enumerate().map(|(key, facts)| match moved.get(&key) {
                    Some(moved) => &moved.homes[..],
                    None => &facts.homes[..],
                });
                ledger.harmed(node, homes, durable);
                self.honest.harmed(node);
                self.copies.harmed(node);
                self.forget_single_copies(keys, node);
            }
            Seen::Damaged { node, key } => self.values.damaged(node, key),
            Seen::Replaced { node, is_empty } => {
                self.honest.replaced(node, is_empty);
                self.values.replaced(node);
            }
            Seen::Started { node, lost, recovered } => {
                docket.enter(None, None, self.honest.started(node, lost));
                self.started(node, recovered);
            }
            Seen::Shortened { node, synced, recovered } => {
                docket.enter(None, None, Honest::shortened(node, synced, recovered));
            }
            Seen::Recovered { node, key, held } => {
                let harmed = self.honest.is_harmed(node);
                docket.enter(key, None, self.durable.recovered(node, key, held, harmed));
                docket.enter(key, None, self.values.shows(node, key, held));
            }
            Seen::Deceived { node } => drop(self.deceived.insert(node)),
            Seen::CountsOnCopy { node, vouchers } => {
                let words = format!(
                    "{} became a full member on a stale copy of its disk, although all but {vouchers} peers \
                     remember a later state of it",
                    node_name(node)
                );
                docket.enter(None, None, broken(Property::NothingVanishes, words));
            }
            Seen::NotOpened { node, why } => docket.enter(None, None, self.honest.not_opened(node, &why)),

            Seen::Placed { key, old, new } => self.placed(keys, key, old, new),
            Seen::Configured { node, cluster } => self.configured(keys, node, cluster, docket),
            Seen::AnsweredAlone { node, place } => docket.enter(None, None, self.chains.answers_alone(node, place)),
            Seen::Lacks { node, member, place } => docket.enter(None, None, self.chains.lacks(node, member, place)),
            Seen::Serves { node, key, held } => {
                let (judgement, op) = self.chains.serves(node, key, held);
                docket.enter(key, op, judgement);
            }
            Seen::Leads { node, generation, term } => {
                docket.enter(None, None, self.order.leads(node, generation, term))
            }
            Seen::LogEnds { node, read, last } => docket.enter(None, None, raft_safety::follows(node, read, last)),
            Seen::Voter { node, at, read, beat, said } => {
                docket.enter(None, None, self.elects.says(at, said));
                docket.enter(None, None, self.votes.says(node, read, beat, said));
                if !self.honest.is_harmed(node) {
                    docket.enter(None, None, self.order.says(node, said));
                }
            }
            Seen::Unkept { node, what } => docket.enter(None, None, raft_safety::unkept(node, &what)),
            Seen::Strays { node, key } => docket.enter(key, None, garbage::strays(node)),

            Seen::Finds { at, by, node, is_gone } => {
                docket.enter(None, None, self.presence.finds(at, by, node, is_gone))
            }
            Seen::Gossips { by, rumours } => docket.enter(None, None, self.presence.says(by, rumours)),
            Seen::Time { at } => docket.enter(None, None, self.presence.at(at).and(self.elects.at(at))),
            Seen::Unplanned => {
                // These oracles rely on the plan to know that no other faults occur.
                self.elects = Elects::default();
                self.presence.unplanned();
                self.available = Available::default();
                self.ops.iter_mut().for_each(|asked| asked.must_serve = false);
            }

            Seen::WrongFrame { why } => docket.enter(None, None, broken(Property::SoundFrames, why)),
            Seen::RanOut { why } => docket.enter(None, None, broken(Property::Liveness, why)),
            Seen::Sums { node, says, holds } if says != holds => {
                let words = format!(
                    "{} reports Merkle hash {says:x} for a partition, but its disk hashes to {holds:x}",
                    node_name(node)
                );
                docket.enter(None, None, broken(Property::HonestSums, words));
            }
            Seen::CalledEqual { node, asker, is_same: false } => {
                let (node, asker) = (node_name(node), node_name(asker));
                let words = format!("{node} told {asker} that their replicas are equal, but they differ");
                docket.enter(None, None, broken(Property::HonestSums, words));
            }
            Seen::Sums { .. } | Seen::CalledEqual { .. } => {}
            Seen::Restless { node, with, keys } => {
                let (node, with) = (node_name(node), node_name(with));
                let words = format!(
                    "writes have stopped, but {node} still finds {keys} keys that differ between it and {with}"
                );
                docket.enter(None, None, broken(Property::QuietAtRest, words));
            }
            Seen::Calmed { span, ops, sent } => docket.enter(None, None, self.traffic.calmed(span, ops, sent)),
            Seen::Rested { span, healed, sent, refilled } => {
                docket.enter(None, None, self.traffic.rested(span, healed, sent, refilled))
            }
            Seen::Stays(leftover) => {
                let (key, judgement) = garbage::stays(leftover);
                docket.enter(key, None, judgement);
            }
            Seen::Drained { key, held, all } => {
                let (arrived, op) = self.ledger.arrived(key, held, all);
                docket.enter(key, op, arrived);
            }
            Seen::ReadTwice { key, op, read, held } => {
                if !keys[key].is_chained() {
                    docket.enter(key, op, Ledger::repaired(read, held));
                }
            }
            Seen::Unread { key, held } => {
                let homes = &keys[key].homes;
                let (kept, op) = self.ledger.is_kept(key, homes, held);
                docket.enter(key, op, kept);
            }
            Seen::Final { key, held, alike } => {
                let (settled, op) = self.ledger.settle(key, held);
                docket.enter(key, op, settled);
                if keys[key].versions == Versions::Home {
                    let survivors = self.ledger.survivors(key);
                    let walls = self.clocks.walls(held.first().map_or(0, |(node, _)| *node));
                    let (settled, op) = self.siblings.settle(
                        held,
                        survivors,
                        |op| self.answers.versions_of(op),
                        |op| self.ends.may_be_gone(op, walls),
                    );
                    docket.enter(key, op, settled);
                }
                if alike {
                    docket.enter(key, None, self.converged(key, held));
                }
            }
            Seen::Over => self.over(docket),
        }
    }
}
