//! Decides which partitions a connection's listings cover.
//!
//! A plain client asks one node and must get every key. A cluster client asks every master and must get each key once,
//! so it gets the partitions of which this node is master. Only the port tells them apart: any client may look at the
//! slot map.

use crate::resp::bookmarks::Position;
use crate::resp::exchange::Exchange;
use crate::service::outcome::{self, RequestContext};
use crate::view::Cluster;
use quorate_core::cluster::placement::partition_of_slot;
use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::io::scan::ScanCursor;
use quorate_core::types::id::{GroupId, Key, PartitionId};
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::version::Version;

/// A set of partitions, the same in every placement group. Their indices count through the groups in order.
#[derive(Debug)]
pub(super) struct Partitions {
    groups: u32,
    /// Indexed by partition number.
    is_included: Vec<bool>,
}

/// Fails with the error that a read would get from a node that is not serving.
pub(crate) fn require_serving(cluster: &Cluster) -> Result<(), String> {
    let Some(cause) = cluster.unavailability() else { return Ok(()) };
    let response = ClientResponse::of(Outcome::Unavailable(cause), Version::ABSENT);
    let context = RequestContext::new(None, Consistency::Keyspace, true);
    outcome::error(&response, &context, &cluster.metrics).map_or(Ok(()), |error| Err(error.into()))
}

impl Partitions {
    pub(super) fn all(cluster: &Cluster) -> Result<Self, String> {
        let view = cluster.view();
        let state = view.state();
        // Other members may already have activated the keyspace, and written to a group that this node does not know.
        if state.reservation().is_some_and(|reservation| reservation.is_fenced()) {
            return Err("TRYAGAIN a keyspace is being added, so the listing could be incomplete".to_owned());
        }
        Ok(Self { groups: state.groups().count() as u32, is_included: vec![true; state.partitions().into()] })
    }

    pub(super) fn visible_to(exchange: &Exchange) -> Result<Self, String> {
        let cluster = &exchange.endpoint.cluster;
        let mut partitions = Self::all(cluster)?;
        if exchange.is_cluster_client() {
            // Such a node may be master of nothing, and would then report an empty share without reading anything.
            require_serving(cluster)?;
            let count = cluster.view().state().partitions();
            let number = |slot| usize::from(partition_of_slot(slot, count).0);
            partitions.is_included.fill(false);
            for (first, last) in cluster.own_ranges() {
                partitions.is_included[number(first)..=number(last)].fill(true);
            }
        }
        Ok(partitions)
    }

    /// Excludes all other partitions if one is given.
    pub(super) fn only(mut self, partition: Option<PartitionId>) -> Self {
        for (number, is_included) in self.is_included.iter_mut().enumerate() {
            *is_included &= partition.is_none_or(|partition| usize::from(partition.0) == number);
        }
        self
    }

    pub(super) fn only_slot(self, slot: Option<u16>) -> Self {
        let partition = slot.map(|slot| partition_of_slot(slot, self.per_group() as u16));
        self.only(partition)
    }

    fn per_group(&self) -> u32 {
        self.is_included.len() as u32
    }

    /// Returns the first position at or after `position` that is in one of these partitions.
    pub(super) fn seek(&self, position: Position) -> Option<Position> {
        let mut indices = position.partition_index..self.groups * self.per_group();
        let partition_index = indices.find(|index| self.is_included[(index % self.per_group()) as usize])?;
        let after = position.after.filter(|_| partition_index == position.partition_index);
        Some(Position { partition_index, after })
    }

    /// Returns the start of the next partition.
    pub(super) fn next(&self, position: &Position) -> Option<Position> {
        self.seek(Position { partition_index: position.partition_index + 1, after: None })
    }

    pub(super) fn cursor_at(&self, Position { partition_index, after }: &Position) -> ScanCursor {
        let (group, partition) = (partition_index / self.per_group(), partition_index % self.per_group());
        let after = after.clone().map(|key| Key::new(key).expect("a position holds a key that was listed"));
        ScanCursor::at(GroupId(group as u8), PartitionId(partition as u16)).with_after(after)
    }

    /// Returns `None` if the cursor lies outside these partitions.
    pub(super) fn position_of(&self, cursor: &ScanCursor) -> Option<Position> {
        if *cursor == ScanCursor::START {
            return self.seek(Position::default());
        }
        let (group, partition) = (u32::from(cursor.group().0), cursor.partition().0);
        (group < self.groups && self.is_included.get(usize::from(partition)) == Some(&true)).then(|| Position {
            partition_index: group * self.per_group() + u32::from(partition),
            after: cursor.after().map(|key| key.bytes().clone()),
        })
    }
}
