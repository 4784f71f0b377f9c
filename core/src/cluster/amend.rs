//! Validation and application of amendments. Like any change, an amendment yields the same rows on every node.

use super::amendment::{Amendment, AmendmentError};
use super::layout::{ClusterVersion, GroupShape, Layout, Reservation, has_valid_quorums};
use super::{Change, ClusterRow, ClusterState, MemberRow, MemberStage, PartitionConfig};
use crate::types::config::{BootstrapConfig, Member};
use crate::types::id::{Epoch, Key, NodeId};
use crate::types::keyspace::{Keyspace, Levels};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;

/// Maximum size of the metadata. A snapshot of it must fit in one message and one log record.
const METADATA_BYTES_MAX: usize = 8 << 20;
/// Upper estimates of the stored size of a partition's row, and of each replica in it.
const PARTITION_BYTES: usize = 40;
const REPLICA_BYTES: usize = 8;
const ADDRESS_BYTES_MAX: usize = 1_024;

const SHAPE_RULE: &str =
    "the replica count must be 1 to 15, and the counts of the regions must be at least 1 and add up to it";
const QUORUM_RULE: &str = "r and w must be between 1 and the replica count";
const FIXED_LEVEL_RULE: &str = "register and chain keyspaces have one fixed level, and no sloppy quorums";

impl ClusterState {
    /// Checks an amendment that was planned at an epoch against the current metadata.
    ///
    /// # Errors
    /// The reason why it would have no effect as the next change.
    pub fn check_amendment(&self, amendment: &Amendment, planned_at: Epoch) -> Result<(), AmendmentError> {
        self.amendment_rows(self.epoch().next(), planned_at, amendment).map(drop)
    }

    /// Returns whether the metadata says what an amendment asks for. Data may still have to move.
    pub fn is_in_effect(&self, amendment: &Amendment) -> bool {
        let keyspace = |prefix: &Bytes| self.keyspaces().iter().find(|keyspace| keyspace.prefix == *prefix);
        match amendment {
            Amendment::Finalize { version } => self.version() >= *version,
            Amendment::SetAddress { node, address } => {
                self.member_row(*node).is_some_and(|row| row.address == *address)
            }
            Amendment::SetWeight { node, weight } => self.is_member(*node) && self.weight(*node) == *weight,
            Amendment::Pause => self.is_rebalancing_paused(),
            Amendment::Resume => !self.is_rebalancing_paused(),
            Amendment::Abort => self.is_rebalancing_paused() && self.moves().next().is_none(),
            Amendment::SetLevels { prefix, r, w, level } => {
                keyspace(prefix).is_some_and(|now| (now.r, now.w, now.level) == (*r, *w, *level))
            }
            Amendment::SetReplicas { prefix, n, regions } => {
                let is_confirmed = |at| !self.can_confirm_count(self.group_of_keyspace(at));
                keyspace(prefix).is_some_and(|now| now.n == *n && now.regions == *regions)
                    && self.keyspace_with_prefix(prefix).is_ok_and(is_confirmed)
            }
            Amendment::AddKeyspace(wanted) => keyspace(&wanted.prefix) == Some(wanted),
            Amendment::CancelKeyspace { prefix } => {
                keyspace(prefix).is_none() && self.reservation().is_none_or(|open| open.keyspace.prefix != *prefix)
            }
        }
    }

    /// Returns the amendment that commits a higher cluster version, once every member has durably raised its disk
    /// format. `disk_version` is `None` for a member that does not answer: it may return with an older build.
    pub fn finalization(&self, disk_version: impl Fn(NodeId) -> Option<ClusterVersion>) -> Option<Amendment> {
        let lowest = self.members().map(|member| disk_version(member.id)).min()??;
        let version = lowest.min(ClusterVersion::LATEST);
        (version > self.version()).then_some(Amendment::Finalize { version })
    }

    /// Returns the row that voids planned amendments and collected confirmations, for a change of the members.
    pub(super) fn members_changed_row(&self, epoch: Epoch, change: &Change) -> Option<ClusterRow> {
        (self.version() > ClusterVersion::INITIAL).then(|| {
            let mut layout = Layout { changed_at: epoch, ..self.layout().clone() };
            layout.weights.retain(|node, _| self.is_member(*node));
            if let Change::Remove { node } = change {
                layout.chain_minimums.remove(node);
            }
            layout.reservation.iter_mut().for_each(|reservation| reservation.start_round(epoch));
            layout.into_row(epoch)
        })
    }

    pub(super) fn amendment_rows(
        &self,
        epoch: Epoch,
        planned_at: Epoch,
        amendment: &Amendment,
    ) -> Result<Vec<ClusterRow>, AmendmentError> {
        if self.version() == ClusterVersion::INITIAL && !matches!(amendment, Amendment::Finalize { .. }) {
            return Err(AmendmentError::NeedsUpgrade);
        }
        if self.layout().changed_at > planned_at || self.member_rows().any(|row| row.admission.admitted > planned_at) {
            return Err(AmendmentError::Stale);
        }
        let mut layout = Layout { changed_at: epoch, ..self.layout().clone() };
        let mut rows = Vec::new();
        match amendment {
            Amendment::Finalize { version } => self.finalize(&mut layout, *version)?,
            Amendment::SetAddress { node, .. } | Amendment::SetWeight { node, .. } if !self.is_member(*node) => {
                return Err(AmendmentError::NotAMember(*node));
            }
            Amendment::SetAddress { node, address } => {
                require(address.len() <= ADDRESS_BYTES_MAX, "an address must have at most 1,024 bytes")?;
                let stage = self.member_row(*node).map_or(MemberStage::Here, |row| row.stage);
                let row = MemberRow { address: address.clone(), ..self.member_row_with_stage(*node, stage) };
                rows.push(ClusterRow::Member(row));
            }
            Amendment::SetWeight { node, weight } => {
                require(*weight <= Self::WEIGHT_LIMIT, "a weight must be 0 to 10,000")?;
                layout.weights.insert(*node, *weight);
                layout.weights.retain(|_, weight| *weight != Self::DEFAULT_WEIGHT);
                self.check_capacity(&layout, None)?;
            }
            Amendment::Pause => layout.is_paused = true,
            Amendment::Resume => layout.is_paused = false,
            Amendment::Abort => {
                layout.is_paused = true;
                let aborted = |config: &PartitionConfig| PartitionConfig { epoch, new: Vec::new(), ..config.clone() };
                rows.extend(self.moves().map(aborted).map(ClusterRow::Partition));
            }
            Amendment::SetLevels { prefix, r, w, level } => {
                let at = self.keyspace_with_prefix(prefix)?;
                let keyspace = Keyspace { r: *r, w: *w, level: *level, ..self.keyspaces()[at].clone() };
                require(keyspace.rules().levels == Levels::PerRequest, FIXED_LEVEL_RULE)?;
                require(has_valid_quorums(&keyspace), QUORUM_RULE)?;
                layout.keyspaces[at].0 = keyspace;
            }
            Amendment::SetReplicas { prefix, n, regions } => {
                let (_, group) = layout.keyspaces[self.keyspace_with_prefix(prefix)?];
                let shape = &mut layout.groups[usize::from(group.0)];
                (shape.n, shape.regions, layout.was_resized) = (*n, regions.clone(), true);
                require(shape.is_valid(), SHAPE_RULE)?;
                layout.name_count(group);
                self.check_growth(&layout)?;
            }
            Amendment::AddKeyspace(keyspace) => self.reserve(&mut layout, keyspace)?,
            Amendment::CancelKeyspace { prefix } => {
                let cancelled = layout.reservation.take_if(|open| open.keyspace.prefix == *prefix);
                cancelled.ok_or_else(|| AmendmentError::NotReserved(prefix.clone()))?;
            }
        }
        rows.push(layout.into_row(epoch));
        Ok(rows)
    }

    fn finalize(&self, layout: &mut Layout, version: ClusterVersion) -> Result<(), AmendmentError> {
        if version <= self.version() || version > ClusterVersion::LATEST {
            return Err(AmendmentError::Version(version));
        }
        // Only a cluster that a program has bootstrapped with an earlier release can have used this id.
        let is_id_free =
            !self.bootstrap().has_member(Self::RESERVED_NODE) && self.member_row(Self::RESERVED_NODE).is_none();
        require(is_id_free, "cluster version 2 reserves node id 0, which this cluster has used")?;
        (layout.version, layout.finalized_at) = (version, layout.changed_at);
        // Earlier versions record that an operator has set a replica count, but not of which group.
        if layout.was_resized && self.version() < ClusterVersion(4) {
            self.groups().for_each(|(group, _)| layout.name_count(group));
        }
        Ok(())
    }

    fn reserve(&self, layout: &mut Layout, keyspace: &Keyspace) -> Result<(), AmendmentError> {
        if self.keyspace_with_prefix(&keyspace.prefix).is_ok() {
            return Err(AmendmentError::KeyspaceExists(keyspace.prefix.clone()));
        }
        if let Some(open) = &layout.reservation {
            return Err(AmendmentError::Reserved(open.keyspace.prefix.clone()));
        }
        require(keyspace.prefix.len() <= Key::BYTES_MAX, "a prefix must have at most 4,096 bytes")?;
        require(GroupShape::of(keyspace).is_valid(), SHAPE_RULE)?;
        require(has_valid_quorums(keyspace), QUORUM_RULE)?;
        let is_tunable = keyspace.rules().levels == Levels::PerRequest;
        require(is_tunable || !keyspace.sloppy && keyspace.level.is_none(), FIXED_LEVEL_RULE)?;
        require(
            layout.groups.len() < BootstrapConfig::GROUPS_LIMIT
                && layout.keyspaces.len() < BootstrapConfig::KEYSPACES_LIMIT,
            "a cluster can have at most 255 placement groups and 1,024 keyspaces",
        )?;
        let (keyspace, round) = (keyspace.clone(), layout.changed_at);
        layout.reservation = Some(Reservation { keyspace, round, is_fenced: false, confirmed: BTreeSet::new() });
        self.check_growth(layout)
    }

    fn keyspace_with_prefix(&self, prefix: &Bytes) -> Result<usize, AmendmentError> {
        let found = self.keyspaces().iter().position(|keyspace| keyspace.prefix == *prefix);
        found.ok_or_else(|| AmendmentError::NoSuchKeyspace(prefix.clone()))
    }

    /// Returns whether the metadata could exceed 8 MiB once every partition has changed. A host should not create such
    /// a cluster. One that exists keeps running, but accepts no amendment that enlarges it.
    pub fn is_oversized(&self) -> bool {
        self.metadata_bytes(self.layout()) > METADATA_BYTES_MAX
    }

    fn metadata_bytes(&self, layout: &Layout) -> usize {
        let row_bytes = layout.shapes().map(|shape| PARTITION_BYTES + REPLICA_BYTES * usize::from(shape.n));
        row_bytes.sum::<usize>() * usize::from(self.partitions()) + 2 * layout.encode().len()
    }

    /// Checks a layout that may have more replicas than the current one.
    pub(super) fn check_growth(&self, layout: &Layout) -> Result<(), AmendmentError> {
        let bytes = |layout| self.metadata_bytes(layout);
        let fits = bytes(layout) <= METADATA_BYTES_MAX.max(bytes(self.layout()));
        require(fits, "the cluster metadata could exceed 8 MiB; use fewer keyspaces or replicas")?;
        self.check_capacity(layout, None)
    }

    /// Checks that the members other than `leaving` can hold the replicas of every group.
    pub(super) fn check_capacity(&self, layout: &Layout, leaving: Option<NodeId>) -> Result<(), AmendmentError> {
        let stays = |node: NodeId| Some(node) != leaving && !self.is_leaving(node) && layout.weight(node) > 0;
        let holders: Vec<&Member> = self.members().filter(|member| stays(member.id)).collect();
        for GroupShape { n, regions, .. } in layout.shapes() {
            let per_region = regions.into_iter().map(|(region, count)| (Some(region), count));
            for (region, needed) in per_region.chain([(None, n)]) {
                let is_in_scope = |member: &&&Member| region.as_ref().is_none_or(|region| member.region == *region);
                let available = holders.iter().filter(is_in_scope).count();
                if available < usize::from(needed) {
                    return Err(AmendmentError::TooFewMembers { region, needed, available });
                }
            }
        }
        Ok(())
    }
}

fn require(holds: bool, rule: &str) -> Result<(), AmendmentError> {
    holds.ok_or_else(|| AmendmentError::Invalid(rule.into()))
}
