//! Fault injection: applies each planned fault to the world, and undoes it when it ends.

use super::context::Context;
use super::event::Event;
use super::links;
use super::machine::host::{PendingCrash, Process};
use super::machine::hosts::Hosts;
use crate::audit::InProgress;
use crate::oracle::Seen;
use bytes::Bytes;
use quorate_core::Input;
use quorate_core::storage::wal::{Disk, DiskError};
use quorate_core::types::id::{GroupId, LogPosition, NodeId, PartitionId};
use quorate_core::types::row::{Row, RowKind, RowRange};
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The retry delay for bit rot, which is injected only when the WAL can distinguish it from a torn tail.
const ROT_AGAIN: u64 = 5_000;
/// The size of a commit marker: a batch header alone, which ends with the record count.
const MARK_BYTES: usize = 48;

/// The state of the plan's faults.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Faults {
    /// Whether the run has healed. After that, fault events do nothing.
    are_over: bool,
    /// The leader that each `LeaderCut` fault has partitioned, by fault number.
    leaders: BTreeMap<usize, u32>,
}

impl Faults {
    /// Ends all active faults and disables later ones.
    pub(crate) fn heal(&mut self, cx: &mut Context, hosts: &mut Hosts) {
        self.are_over = true;
        cx.in_progress = InProgress::default();
        hosts.heal(cx);
    }

    /// Schedules one fault of the plan.
    pub(crate) fn schedule(&self, cx: &mut Context, fault: usize) {
        let record = &cx.plan.faults[fault];
        let at = record.at;
        let taken = match record.fault {
            Fault::Restore { taken, .. } => Some(taken.min(at)),
            _ => None,
        };
        let number = fault as u32;
        cx.at(at, 0, Event::Begin { fault: number });
        if let Some(taken) = taken {
            cx.at(taken, 0, Event::BackUp { fault: number });
        }
    }

    pub(crate) fn begin(&mut self, cx: &mut Context, hosts: &mut Hosts, number: usize) {
        if self.are_over {
            return;
        }
        let fault = cx.plan.faults[number].fault.clone();
        let kind = fault.kind();
        let now = cx.now;
        if let Some(until) = fault.until() {
            // Schedule the end only now. Simultaneous events run in any order, and a fault that ended before it began
            // would never end.
            cx.at(until.max(now), 0, Event::Finish { fault: number as u32 });
        }
        match fault {
            Fault::Partition { .. }
            | Fault::OneWay { .. }
            | Fault::Ring { .. }
            | Fault::RackCut { .. }
            | Fault::RegionCut { .. }
            | Fault::HomesCut { .. } => links::cut(hosts, &cx.plan, &fault, true),
            Fault::LeaderCut { one_way, .. } => {
                let Some(leader) = hosts.leader() else { return };
                self.leaders.insert(number, leader);
                links::cut_off(hosts, leader, one_way, true);
                cx.mattered(kind);
            }
            Fault::LeaderCrash { is_planned, disk, down } => {
                let Some(leader) = hosts.leader() else { return };
                if is_planned {
                    hosts.feed(cx, leader as usize, Input::HandOver);
                }
                hosts.crash(cx, leader as usize, disk, down);
                cx.mattered(kind);
            }
            Fault::Flap { .. } => self.flap(cx, hosts, number, true),
            Fault::Filter { .. }
            | Fault::Loss { .. }
            | Fault::Duplicate { .. }
            | Fault::Replay { .. }
            | Fault::Corrupt { .. }
            | Fault::Throttle { .. }
            | Fault::LargeLost { .. }
            | Fault::SlowLink { .. } => links::impair(hosts, &cx.plan, &fault, true),
            Fault::Reset { a, b } => hosts.network.break_connection(index(a) as u32, index(b) as u32),
            Fault::SlowNode { n, by, .. } => hosts.all[index(n)].slow_inputs.0 += by,
            Fault::ReadFails { n, down } => {
                hosts.crash(cx, index(n), DiskFate::KeepUnsynced, down);
                hosts.all[index(n)].disk.arm(super::machine::disk::Fault::ReadFails);
            }
            Fault::CreateFails { n, down } => arm(hosts, index(n), super::machine::disk::Fault::CreateFails, down),
            Fault::Truncate { n, file, left, down } => {
                if !hosts.is_founded() {
                    return;
                }
                truncate(cx, hosts, index(n), file, left, down);
            }
            Fault::Crash { n, point, disk, down } => crash_at(cx, hosts, index(n), PendingCrash { point, disk, down }),
            Fault::PowerLoss { disk, down } => {
                for node in 0..hosts.len() {
                    let later = hosts.all[node].stream.below(down.max(1)) * node as u64;
                    hosts.crash(cx, node, disk, down + later);
                }
                cx.mattered(kind);
            }
            Fault::Pause { n, until } => hosts.pause(cx, index(n), until),
            Fault::SyncFails { n, persisted, visible, down } => {
                arm(hosts, index(n), super::machine::disk::Fault::SyncFails { persisted, visible }, down);
            }
            Fault::WriteFails { n, sectors, down } => {
                arm(hosts, index(n), super::machine::disk::Fault::WriteFails { sectors, error: DiskError::Io }, down);
            }
            Fault::DiskFull { n, .. } => hosts.all[index(n)].disk.set_capacity(0),
            Fault::TreeRot { n, first, more } => {
                if !hosts.is_founded() {
                    return;
                }
                harm(cx, hosts, index(n));
                rot_tree(cx, hosts, index(n), first as usize, more as usize);
            }
            Fault::SlowDisk { n, by, .. } => hosts.all[index(n)].slow_by += by,
            Fault::Rot { n, sector, bit, down } => {
                if !rot(cx, hosts, number, index(n), sector, bit) {
                    return;
                }
                if let Some(down) = down {
                    hosts.crash(cx, index(n), DiskFate::LoseUnsynced, down);
                }
            }
            Fault::Misdirect { n, sectors, write } => {
                let fault = match write {
                    true => super::machine::disk::Fault::WriteMisdirected { sectors },
                    false => super::machine::disk::Fault::ReadMisdirected { sectors },
                };
                harm(cx, hosts, index(n));
                hosts.all[index(n)].disk.arm(fault);
            }
            Fault::Wipe { n, down } => {
                if !hosts.is_founded() {
                    return;
                }
                wipe(cx, hosts, index(n), down);
                cx.mattered(kind);
            }
            Fault::Restore { n, marked, down, .. } => {
                if !hosts.is_founded() {
                    return;
                }
                harm(cx, hosts, index(n));
                hosts.crash(cx, index(n), DiskFate::LoseUnsynced, down);
                if hosts.all[index(n)].restore(number as u32, marked) {
                    hosts.witnesses.iter_mut().for_each(|witnesses| match marked {
                        true => witnesses.lost_disk(index(n)),
                        false => witnesses.put_back(index(n)),
                    });
                    cx.see(Seen::Replaced { node: index(n), is_empty: marked });
                    cx.mattered(kind);
                }
            }
            Fault::Lying { n, .. } => {
                hosts.all[index(n)].disk.set_lying(true);
                cx.mattered(kind);
            }
            Fault::ClockStep { n, by } => {
                hosts.all[index(n)].clock.step(now, by);
                cx.mattered(kind);
            }
            Fault::ClockFreeze { n, .. } => {
                hosts.all[index(n)].clock.set_frozen(now, true);
                cx.mattered(kind);
            }
            Fault::ClockDrift { n, ppm } => {
                hosts.all[index(n)].clock.set_drift(now, ppm);
                cx.mattered(kind);
                hosts.wake_later(cx, index(n));
            }
        }
        cx.audit.fired(kind);
        cx.in_progress.begin(fault, now, cx.plan.shape.patience.request);
    }

    pub(crate) fn finish(&mut self, cx: &mut Context, hosts: &mut Hosts, number: usize) {
        if self.are_over {
            return;
        }
        let fault = cx.plan.faults[number].fault.clone();
        let now = cx.now;
        match &fault {
            Fault::Partition { .. }
            | Fault::OneWay { .. }
            | Fault::Ring { .. }
            | Fault::RackCut { .. }
            | Fault::RegionCut { .. }
            | Fault::HomesCut { .. } => links::cut(hosts, &cx.plan, &fault, false),
            Fault::LeaderCut { one_way, .. } => {
                if let Some(leader) = self.leaders.remove(&number) {
                    links::cut_off(hosts, leader, *one_way, false);
                }
            }
            Fault::Filter { .. }
            | Fault::Loss { .. }
            | Fault::Duplicate { .. }
            | Fault::Replay { .. }
            | Fault::Corrupt { .. }
            | Fault::Throttle { .. }
            | Fault::LargeLost { .. }
            | Fault::SlowLink { .. } => links::impair(hosts, &cx.plan, &fault, false),
            Fault::SlowNode { n, by, .. } => {
                let each = &mut hosts.all[index(*n)].slow_inputs.0;
                *each = each.saturating_sub(*by);
            }
            Fault::DiskFull { n, .. } => hosts.make_room(cx, index(*n)),
            Fault::SlowDisk { n, by, .. } => {
                let host = &mut hosts.all[index(*n)];
                host.slow_by = host.slow_by.saturating_sub(*by);
            }
            Fault::Lying { n, .. } => hosts.all[index(*n)].disk.set_lying(false),
            Fault::ClockFreeze { n, .. } => hosts.all[index(*n)].clock.set_frozen(now, false),
            // A flap and a pause end through their own events, and the other faults are instantaneous.
            Fault::Flap { .. }
            | Fault::Pause { .. }
            | Fault::Crash { .. }
            | Fault::LeaderCrash { .. }
            | Fault::PowerLoss { .. }
            | Fault::SyncFails { .. }
            | Fault::WriteFails { .. }
            | Fault::Rot { .. }
            | Fault::TreeRot { .. }
            | Fault::Misdirect { .. }
            | Fault::Wipe { .. }
            | Fault::Restore { .. }
            | Fault::Reset { .. }
            | Fault::ReadFails { .. }
            | Fault::CreateFails { .. }
            | Fault::Truncate { .. }
            | Fault::ClockStep { .. }
            | Fault::ClockDrift { .. } => {}
        }
    }

    /// Disconnects or reconnects a flapping partition, and schedules the opposite change one period later.
    pub(crate) fn flap(&self, cx: &mut Context, hosts: &mut Hosts, number: usize, closed: bool) {
        let record = &cx.plan.faults[number];
        let Fault::Flap { period, until, .. } = record.fault else { unreachable!("the fault is not a flap") };
        if self.are_over {
            return;
        }
        links::cut(hosts, &cx.plan, &record.fault, closed);
        if closed || cx.now < until {
            let next = (cx.now + period.max(1)).min(if closed { until.max(cx.now + 1) } else { u64::MAX });
            cx.at(next, 0, Event::Flap { fault: number as u32, cut: !closed });
        }
    }

    /// Backs up a disk, to be restored later.
    pub(crate) fn back_up(&self, cx: &Context, hosts: &mut Hosts, number: usize) {
        if let Fault::Restore { n, .. } = cx.plan.faults[number].fault {
            hosts.all[index(n)].back_up(number as u32);
        }
    }
}

fn crash_at(cx: &mut Context, hosts: &mut Hosts, node: usize, crash: PendingCrash) {
    if crash.point == CrashPoint::Now {
        if hosts.all[node].running().is_some() {
            cx.mattered(FaultKind::Crash);
        }
        return hosts.crash(cx, node, crash.disk, crash.down);
    }
    hosts.all[node].pending_crash = Some(crash);
}

fn arm(hosts: &mut Hosts, node: usize, fault: super::machine::disk::Fault, down: u64) {
    hosts.all[node].disk.arm(fault);
    hosts.all[node].down_after_stop = down;
}

/// Records that the disk of `node` may have lost data from now on.
fn harm(cx: &mut Context, hosts: &mut Hosts, node: usize) {
    cx.see(Seen::Harmed { node });
    hosts.all[node].harmed = true;
}

/// Replaces a machine's disk with an empty one, and restarts it.
pub(super) fn wipe(cx: &mut Context, hosts: &mut Hosts, node: usize, down: u64) {
    harm(cx, hosts, node);
    hosts.crash(cx, node, DiskFate::LoseUnsynced, down);
    let host = &mut hosts.all[node];
    // No restart is pending for a machine that was given up, so schedule one.
    if host.is_given_up() {
        cx.at(cx.now + down, node, Event::Restart { node: node as u32, generation: host.generation });
    }
    host.wipe();
    hosts.witnesses.iter_mut().for_each(|witnesses| witnesses.lost_disk(node));
    cx.see(Seen::Replaced { node, is_empty: true });
}

/// Crashes a node and truncates one of its WAL files while it is down.
fn truncate(cx: &mut Context, hosts: &mut Hosts, node: usize, file: u64, left: u32, down: u64) {
    harm(cx, hosts, node);
    hosts.crash(cx, node, DiskFate::LoseUnsynced, down);
    hosts.all[node].synced = LogPosition::ZERO;
    let disk = &mut hosts.all[node].disk;
    let files = disk.list().unwrap_or_default();
    let Some(&segment) = files.get((file % files.len().max(1) as u64) as usize) else { return };
    let bytes = u64::from(segment.bytes) * u64::from(left) / 1_000_000;
    if disk.truncate(segment, bytes) {
        cx.mattered(FaultKind::Truncate);
    }
}

/// Flips one bit of a written sector. Returns `false` if it could not do so yet.
fn rot(cx: &mut Context, hosts: &mut Hosts, number: usize, node: usize, sector: u64, bit: u32) -> bool {
    let host = &hosts.all[node];
    let proven = match &host.process {
        Process::Up(running) => running.is_proven(),
        Process::Down { .. } => false,
    };
    if !hosts.is_founded() || !proven {
        cx.at(cx.now + ROT_AGAIN, node, Event::Begin { fault: number as u32 });
        return false;
    }
    let (back, written) = (sector.checked_sub(Fault::FROM_THE_NEWEST), host.disk.written());
    // Sectors beyond the end of the WAL are left over from an earlier use of a recycled segment.
    let places: Vec<_> = written.filter(|place| back.is_none() || Some(*place) <= host.disk.written_last()).collect();
    let count @ 1.. = places.len() as u64 else { return false };
    let (segment, at) = places[back.map_or(sector % count, |back| count - 1 - back % count) as usize];
    harm(cx, hosts, node);
    let bits = super::machine::disk::SECTOR_BYTES * 8;
    let (host, bit) = (&mut hosts.all[node], u64::from(bit) % bits);
    let is_of_mark = bit < MARK_BYTES as u64 * 8 && is_mark(host.disk.sector(segment, at));
    if host.disk.flip(segment, at * bits + bit) {
        // A WAL that cannot allocate its next segment has no commit marker for as long as the disk is full.
        let has_no_mark = host.disk.is_full() && host.running().is_some_and(|running| !running.is_marked);
        host.may_hide_rot |= is_of_mark || has_no_mark;
        cx.mattered(FaultKind::Rot);
    }
    true
}

/// Returns whether a commit marker (an empty batch) starts at this sector. Parses the bytes directly, because the WAL's
/// own reader is under test.
fn is_mark(sector: &[u8]) -> bool {
    sector.starts_with(b"QWL") && sector[MARK_BYTES - 4..MARK_BYTES] == [0; 4]
}

/// Makes a range of keys in a node's tree unreadable.
fn rot_tree(cx: &mut Context, hosts: &mut Hosts, node: usize, first: usize, more: usize) {
    let mut keys: Vec<(Row, usize)> = (0..cx.keys.len()).map(|key| (cx.keys[key].row(), key)).collect();
    keys.sort_unstable();
    let tree = hosts.all[node].tree();
    let written = |at: &usize| tree.record(&keys[*at].0).map(|record| record.summary().newest());
    let newest = (first == Fault::NEWEST_KEY as usize).then(|| (0..keys.len()).max_by_key(written)).flatten();
    let Some(from) = newest.or(first.checked_rem(keys.len())) else { return };
    let stretch = &keys[from..(from + more + 1).min(keys.len())];
    let first = stretch[0].0.clone();
    let last = match from + more < keys.len() {
        true => stretch[stretch.len() - 1].0.clone(),
        // Hints and chain updates are stored after the data rows.
        false => {
            RowRange { kind: RowKind::Chain, group: GroupId(u8::MAX), partition: PartitionId(0) }.row(Bytes::new())
        }
    };
    hosts.all[node].tree_mut().damage(first, last);
    for (_, key) in stretch {
        cx.see(Seen::Damaged { node, key: *key });
    }
}

fn index(node: NodeId) -> usize {
    node.0 as usize - 1
}
