//! Fault injection: applies each planned fault to the world, and undoes it when it ends.

use super::context::Context;
use super::event::Event;
use super::links;
use super::machine::host::{PendingCrash, Process};
use super::machine::hosts::Hosts;
use crate::audit::ActiveFaults;
use crate::exemption::Exemption;
use crate::oracle::{DamageExtent, Observation};
use bytes::Bytes;
use quorate_core::Input;
use quorate_core::cluster::ClusterVersion;
use quorate_core::storage::wal::{Disk, DiskError};
use quorate_core::types::id::{GroupId, LogPosition, NodeId, PartitionId};
use quorate_core::types::row::{Row, RowKind, RowRange};
use quorate_traces::{CrashPoint, DiskFate, Fault, FaultKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The retry delay for bit rot, which is injected only when the WAL can distinguish it from a torn tail.
const ROT_RETRY_DELAY: u64 = 5_000;
/// The size of a commit marker: a batch header alone, which ends with the record count.
const COMMIT_MARKER_BYTES: usize = 48;

/// The state of the plan's faults.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Faults {
    /// Whether the run has healed. After that, fault events do nothing.
    is_healed: bool,
    /// The leader that each `LeaderCut` fault has partitioned, by fault number.
    partitioned_leaders: BTreeMap<usize, u32>,
}

impl Faults {
    /// Ends all active faults and disables later ones.
    pub(crate) fn heal(&mut self, cx: &mut Context, hosts: &mut Hosts) {
        self.is_healed = true;
        cx.in_progress = ActiveFaults::default();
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
        cx.schedule_at(at, 0, Event::FaultBegins { fault: number });
        if let Some(taken) = taken {
            cx.schedule_at(taken, 0, Event::BackUp { fault: number });
        }
    }

    pub(crate) fn begin(&mut self, cx: &mut Context, hosts: &mut Hosts, number: usize) {
        if self.is_healed {
            return;
        }
        let fault = cx.plan.faults[number].fault.clone();
        let kind = fault.kind();
        let now = cx.now;
        hosts.count_pairs(cx, kind.into());
        if let Some(until) = fault.until() {
            // Schedule the end only now. Simultaneous events run in any order, and a fault that ended before it began
            // would never end.
            cx.schedule_at(until.max(now), 0, Event::FaultEnds { fault: number as u32 });
        }
        match fault {
            Fault::Partition { .. }
            | Fault::OneWay { .. }
            | Fault::Ring { .. }
            | Fault::RackCut { .. }
            | Fault::RegionCut { .. }
            | Fault::HomesCut { .. } => links::set_partition(hosts, &fault, true),
            Fault::LeaderCut { one_way, .. } => {
                let Some(leader) = hosts.leader() else { return };
                self.partitioned_leaders.insert(number, leader);
                links::set_isolated(hosts, leader, kind, one_way, true);
                cx.fault_had_effect(kind);
            }
            Fault::LeaderCrash { is_planned, disk, down } => {
                let Some(leader) = hosts.leader() else { return };
                if is_planned {
                    hosts.feed_input(cx, leader as usize, Input::HandOver);
                }
                hosts.crash(cx, leader as usize, disk, down);
                cx.fault_had_effect(kind);
            }
            Fault::Flap { .. } => self.flap(cx, hosts, number, true),
            Fault::Filter { .. }
            | Fault::Loss { .. }
            | Fault::Duplicate { .. }
            | Fault::Replay { .. }
            | Fault::Corrupt { .. }
            | Fault::Throttle { .. }
            | Fault::LargeLost { .. }
            | Fault::SlowLink { .. } => links::set_impairment(hosts, &fault, true),
            Fault::Reset { a, b } => hosts.reset_connection(cx, index(a), index(b)),
            Fault::SlowNode { n, by, .. } => hosts.all[index(n)].slow_inputs.0 += by,
            Fault::ReadFails { n, down } => {
                hosts.crash(cx, index(n), DiskFate::KeepUnsynced, down);
                hosts.all[index(n)].disk.arm(super::machine::disk::Fault::ReadFails);
            }
            Fault::CreateFails { n, down } => {
                arm_disk_fault(hosts, index(n), super::machine::disk::Fault::CreateFails, down)
            }
            Fault::Truncate { n, file, left, down } => {
                if !hosts.is_bootstrapped() && cx.is_exempt(Exemption::Bootstrap) {
                    return;
                }
                truncate(cx, hosts, index(n), file, left, down);
            }
            Fault::Crash { n, point, disk, down } => crash_at(cx, hosts, index(n), PendingCrash { point, disk, down }),
            Fault::PowerLoss { disk, down } => {
                for node in 0..hosts.len() {
                    let extra_downtime = hosts.all[node].rng.below(down.max(1)) * node as u64;
                    hosts.crash(cx, node, disk, down + extra_downtime);
                }
                cx.fault_had_effect(kind);
            }
            Fault::Pause { n, until } => hosts.pause(cx, index(n), until),
            Fault::Suspend { n, until } => {
                hosts.pause(cx, index(n), until);
                hosts.all[index(n)].clock.suspend(now, until);
                cx.fault_had_effect(kind);
            }
            Fault::SyncFails { n, persisted, visible, down } => {
                arm_disk_fault(hosts, index(n), super::machine::disk::Fault::SyncFails { persisted, visible }, down);
            }
            Fault::WriteFails { n, sectors, down } => {
                arm_disk_fault(
                    hosts,
                    index(n),
                    super::machine::disk::Fault::WriteFails { sectors, error: DiskError::Io },
                    down,
                );
            }
            Fault::DiskFull { n, .. } => hosts.fill_disk(cx, index(n)),
            Fault::TreeRot { n, first, more } => {
                if !hosts.is_bootstrapped() && cx.is_exempt(Exemption::Bootstrap) {
                    return;
                }
                rot_tree(cx, hosts, index(n), first as usize, more as usize);
            }
            Fault::SlowDisk { n, by, until } => {
                let host = &mut hosts.all[index(n)];
                host.has_met_slow_disk = false;
                if is_hang(cx, by) {
                    host.disk_hung_until = host.disk_hung_until.max(until.min(cx.plan.shape.phases.heal_at));
                } else {
                    host.extra_disk_latency += by;
                }
            }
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
                mark_disk_damaged(cx, hosts, index(n));
                hosts.all[index(n)].disk.arm(fault);
            }
            Fault::Wipe { n, down } => {
                if !hosts.is_bootstrapped() && cx.is_exempt(Exemption::Bootstrap) {
                    return;
                }
                wipe(cx, hosts, index(n), down);
                cx.fault_had_effect(kind);
            }
            Fault::Restore { n, marked, down, .. } => {
                if !hosts.is_bootstrapped() && cx.is_exempt(Exemption::Bootstrap) {
                    return;
                }
                mark_disk_damaged(cx, hosts, index(n));
                hosts.crash(cx, index(n), DiskFate::LoseUnsynced, down);
                if hosts.all[index(n)].restore(number as u32, marked) {
                    hosts.rollback_detection.iter_mut().for_each(|witnesses| match marked {
                        true => witnesses.on_disk_lost(index(n)),
                        false => witnesses.on_rolled_back(index(n)),
                    });
                    cx.observe(Observation::DiskReplaced { node: index(n), is_empty: marked });
                    cx.fault_had_effect(kind);
                }
            }
            Fault::Lying { n, .. } => {
                hosts.all[index(n)].disk.set_lying(true);
                cx.fault_had_effect(kind);
            }
            Fault::ClockStep { n, by } => {
                hosts.all[index(n)].clock.step(now, by);
                cx.fault_had_effect(kind);
            }
            Fault::ClockFreeze { n, .. } => {
                hosts.all[index(n)].clock.set_frozen(now, true);
                cx.fault_had_effect(kind);
            }
            Fault::ClockDrift { n, ppm } => {
                hosts.all[index(n)].clock.set_drift(now, ppm);
                cx.fault_had_effect(kind);
                hosts.schedule_wake(cx, index(n));
            }
        }
        cx.audit.fired(kind);
        cx.in_progress.begin(fault, now, cx.plan.shape.timeouts.request);
    }

    pub(crate) fn finish(&mut self, cx: &mut Context, hosts: &mut Hosts, number: usize) {
        if self.is_healed {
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
            | Fault::HomesCut { .. } => links::set_partition(hosts, &fault, false),
            Fault::LeaderCut { one_way, .. } => {
                if let Some(leader) = self.partitioned_leaders.remove(&number) {
                    links::set_isolated(hosts, leader, fault.kind(), *one_way, false);
                }
            }
            Fault::Filter { .. }
            | Fault::Loss { .. }
            | Fault::Duplicate { .. }
            | Fault::Replay { .. }
            | Fault::Corrupt { .. }
            | Fault::Throttle { .. }
            | Fault::LargeLost { .. }
            | Fault::SlowLink { .. } => links::set_impairment(hosts, &fault, false),
            Fault::SlowNode { n, by, .. } => {
                let per_input = &mut hosts.all[index(*n)].slow_inputs.0;
                *per_input = per_input.saturating_sub(*by);
            }
            Fault::DiskFull { n, .. } => hosts.free_disk_space(cx, index(*n)),
            Fault::SlowDisk { by, .. } if is_hang(cx, *by) => {}
            Fault::SlowDisk { n, by, .. } => {
                let host = &mut hosts.all[index(*n)];
                host.extra_disk_latency = host.extra_disk_latency.saturating_sub(*by);
            }
            Fault::Lying { n, .. } => hosts.all[index(*n)].disk.set_lying(false),
            Fault::ClockFreeze { n, .. } => hosts.all[index(*n)].clock.set_frozen(now, false),
            // A flap and a pause end through their own events, and the other faults are instantaneous.
            Fault::Flap { .. }
            | Fault::Pause { .. }
            | Fault::Suspend { .. }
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
    pub(crate) fn flap(&self, cx: &mut Context, hosts: &mut Hosts, number: usize, is_blocked: bool) {
        let record = &cx.plan.faults[number];
        let Fault::Flap { period, until, .. } = record.fault else { unreachable!("the fault is not a flap") };
        if self.is_healed {
            return;
        }
        links::set_partition(hosts, &record.fault, is_blocked);
        if is_blocked || cx.now < until {
            let next = (cx.now + period.max(1)).min(if is_blocked { until.max(cx.now + 1) } else { u64::MAX });
            cx.schedule_at(next, 0, Event::Flap { fault: number as u32, cut: !is_blocked });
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
            cx.fault_had_effect(FaultKind::Crash);
        }
        return hosts.crash(cx, node, crash.disk, crash.down);
    }
    hosts.all[node].pending_crash = Some(crash);
}

fn arm_disk_fault(hosts: &mut Hosts, node: usize, fault: super::machine::disk::Fault, down: u64) {
    hosts.all[node].disk.arm(fault);
    hosts.all[node].down_after_stop = down;
}

/// Records that the disk of `node` may have lost data from now on.
pub(super) fn mark_disk_damaged(cx: &mut Context, hosts: &mut Hosts, node: usize) {
    cx.observe(Observation::DiskDamaged { node, extent: DamageExtent::Disk });
    hosts.all[node].mark_disk_damaged();
}

/// Replaces a machine's disk with an empty one, and restarts it.
pub(super) fn wipe(cx: &mut Context, hosts: &mut Hosts, node: usize, down: u64) {
    mark_disk_damaged(cx, hosts, node);
    hosts.crash(cx, node, DiskFate::LoseUnsynced, down);
    let host = &mut hosts.all[node];
    // No restart is pending for a machine that was given up, so schedule one.
    if host.is_given_up() {
        cx.schedule_at(cx.now + down, node, Event::Restart { node: node as u32, generation: host.generation });
    }
    host.wipe();
    host.is_disk_new = true;
    hosts.rollback_detection.iter_mut().for_each(|witnesses| witnesses.on_disk_lost(node));
    cx.observe(Observation::DiskReplaced { node, is_empty: true });
}

/// Crashes a node and truncates one of its WAL files while it is down.
fn truncate(cx: &mut Context, hosts: &mut Hosts, node: usize, file: u64, left: u32, down: u64) {
    mark_disk_damaged(cx, hosts, node);
    hosts.crash(cx, node, DiskFate::LoseUnsynced, down);
    hosts.all[node].synced = LogPosition::ZERO;
    let disk = &mut hosts.all[node].disk;
    let files = disk.list().unwrap_or_default();
    let Some(&segment) = files.get((file % files.len().max(1) as u64) as usize) else { return };
    let bytes = u64::from(segment.bytes) * u64::from(left) / 1_000_000;
    if disk.truncate(segment, bytes) {
        cx.fault_had_effect(FaultKind::Truncate);
    }
}

/// Flips one bit of a written sector. Returns `false` if it could not do so yet.
fn rot(cx: &mut Context, hosts: &mut Hosts, number: usize, node: usize, sector: u64, bit: u32) -> bool {
    let host = &hosts.all[node];
    let is_detectable = match &host.process {
        Process::Up(running) => running.is_damage_detectable(),
        Process::Down { .. } => false,
    };
    if !hosts.is_bootstrapped() || !is_detectable {
        cx.schedule_at(cx.now + ROT_RETRY_DELAY, node, Event::FaultBegins { fault: number as u32 });
        return false;
    }
    let (back, written) = (sector.checked_sub(Fault::FROM_THE_NEWEST), host.disk.written());
    // Sectors beyond the end of the WAL are left over from an earlier use of a recycled segment.
    let sectors: Vec<_> =
        written.filter(|location| back.is_none() || Some(*location) <= host.disk.written_last()).collect();
    let count @ 1.. = sectors.len() as u64 else { return false };
    let (segment, at) = sectors[back.map_or(sector % count, |back| count - 1 - back % count) as usize];
    mark_disk_damaged(cx, hosts, node);
    let bits = super::machine::disk::SECTOR_BYTES * 8;
    let (host, bit) = (&mut hosts.all[node], u64::from(bit) % bits);
    let hits_marker = bit < COMMIT_MARKER_BYTES as u64 * 8 && is_commit_marker(host.disk.sector(segment, at));
    if host.disk.flip(segment, at * bits + bit) {
        // A WAL that cannot allocate its next segment has no commit marker for as long as the disk is full.
        let has_no_marker = host.disk.is_full() && host.running().is_some_and(|running| !running.ends_with_marker);
        host.may_hide_rot |= hits_marker || has_no_marker;
        cx.fault_had_effect(FaultKind::Rot);
    }
    true
}

/// Returns whether a commit marker (an empty batch) starts at this sector. Parses the bytes directly, because the WAL's
/// own reader is under test.
fn is_commit_marker(sector: &[u8]) -> bool {
    sector.starts_with(b"QWL") && sector[COMMIT_MARKER_BYTES - 4..COMMIT_MARKER_BYTES] == [0; 4]
}

/// Makes a range of keys in a node's tree unreadable.
fn rot_tree(cx: &mut Context, hosts: &mut Hosts, node: usize, first: usize, more: usize) {
    let host = &mut hosts.all[node];
    let repairs_in_place = host.cluster().is_some_and(|cluster| cluster.version() >= ClusterVersion(4));
    let extent = if repairs_in_place { DamageExtent::NamedKeys } else { DamageExtent::Tree };
    cx.observe(Observation::DiskDamaged { node, extent });
    host.mark_rows_damaged(repairs_in_place);
    if first == Fault::NO_KEY as usize {
        let after_data = RowRange { kind: RowKind::Expiry, group: GroupId(0), partition: PartitionId(0) };
        host.tree_mut().damage(after_data.row(Bytes::new()), last_row());
        return hosts.schedule_scrub(cx, node);
    }

    let mut keys: Vec<(Row, usize)> = (0..cx.keys.len()).map(|key| (cx.keys[key].row(), key)).collect();
    keys.sort_unstable();
    let tree = hosts.all[node].tree();
    let written = |at: &usize| tree.record(&keys[*at].0).map(|record| record.summary().newest());
    let newest = (first == Fault::NEWEST_KEY as usize).then(|| (0..keys.len()).max_by_key(written)).flatten();
    let Some(from) = newest.or(first.checked_rem(keys.len())) else { return };
    let range = &keys[from..(from + more + 1).min(keys.len())];
    let first = range[0].0.clone();
    let last = match from + more < keys.len() {
        true => range[range.len() - 1].0.clone(),
        // Hints and chain updates are stored after the data rows.
        false => last_row(),
    };
    hosts.all[node].tree_mut().damage(first, last);
    hosts.schedule_scrub(cx, node);
    for (_, key) in range.iter().filter(|(row, _)| hosts.all[node].tree().is_damaged(row)) {
        cx.observe(Observation::RecordDamaged { node, key: *key });
    }
}

fn last_row() -> Row {
    RowRange { kind: RowKind::Chain, group: GroupId(u8::MAX), partition: PartitionId(0) }.row(Bytes::new())
}

fn index(node: NodeId) -> usize {
    node.0 as usize - 1
}

/// Returns whether a disk with this extra latency hangs.
fn is_hang(cx: &Context, latency: u64) -> bool {
    cx.plan.disks_hang_from.is_some_and(|from| latency >= from)
}
