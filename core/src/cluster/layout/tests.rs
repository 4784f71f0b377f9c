//! Golden bytes of the Raft log entries, rows and forwarded levels of cluster version 2.

use crate::cluster::floor::Fence;
use crate::cluster::layout::{GroupShape, Layout};
use crate::cluster::level::Scaling;
use crate::cluster::*;
use crate::io::message::ForwardMessage;
use crate::io::message::{Body, ConfigLogMessage, ConfigurationMessage};
use crate::io::storage_op::Fact;
use crate::tests::*;
use crate::types::id::{Boot, RequestId};
use crate::types::keyspace::{Mode, Need, Regional};
use crate::types::version::{Content, Hlc, Summary};
use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;

fn regions() -> BTreeMap<String, u8> {
    [("east".into(), 2), ("west".into(), 1)].into()
}

fn keyspace() -> Keyspace {
    let keyspace = Keyspace::new(VALUE, Mode::Siblings, [3, 1, 2]);
    Keyspace { sloppy: true, regions: regions(), level: Some(Regional::LocalQuorum), ..keyspace }
}

fn layout() -> Layout {
    let confirmed = [NodeId(1), NodeId(300)].into();
    Layout {
        version: ClusterVersion(2),
        finalized_at: Epoch(3),
        changed_at: Epoch(300),
        keyspaces: vec![(keyspace(), GroupId(0))],
        groups: vec![GroupShape::of(&keyspace())],
        weights: [(NodeId(2), 250)].into(),
        is_paused: true,
        was_resized: false,
        reservation: Some(Reservation { keyspace: keyspace(), round: Epoch(7), is_fenced: true, confirmed }),
        occupied_prefix: Some((VALUE, Epoch(6))),
        initial_floors: [(GroupId(1), version().hlc)].into(),
        region_synced: BTreeMap::new(),
        chain_minimums: BTreeMap::new(),
        count_origins: BTreeMap::new(),
    }
}

#[test]
fn changes_have_golden_bytes() {
    let amend = |amendment| Change::Amend { planned_at: Epoch(300), amendment };
    let (node, level) = (NodeId(2), Some(Regional::EachQuorum));
    let step = crate::cluster::Step::WriteBoth { replicas: vec![NodeId(2), NodeId(2)] };
    let raised = crate::cluster::PartitionChange { group: GroupId(0), partition: PartitionId(u16::MAX), step };
    let changes = [
        ("finalize", amend(Amendment::Finalize { version: ClusterVersion(2) })),
        ("set_address", amend(Amendment::SetAddress { node, address: "host:7400".into() })),
        ("set_weight", amend(Amendment::SetWeight { node, weight: 250 })),
        ("pause", amend(Amendment::Pause)),
        ("resume", amend(Amendment::Resume)),
        ("abort", amend(Amendment::Abort)),
        ("set_levels", amend(Amendment::SetLevels { prefix: VALUE, r: 1, w: 3, level })),
        ("set_replicas", amend(Amendment::SetReplicas { prefix: VALUE, n: 3, regions: regions() })),
        ("add_keyspace", amend(Amendment::AddKeyspace(keyspace()))),
        ("cancel_keyspace", amend(Amendment::CancelKeyspace { prefix: VALUE })),
        ("confirm", Change::ConfirmPrefix { node, round: Epoch(7), is_empty: true }),
        // The report of a raised disk version, in a node recording of format 1.
        ("disk_raised", Change::Partitions(vec![raised])),
        ("fence", Change::RaiseFloors(vec![Fence { partition: PARTITION, epoch: Epoch(9), floor: version().hlc }])),
    ];
    let entry = |change: Change| {
        let entries = vec![Entry { term: Term(4), known: Epoch(299), change }];
        frame(Body::ConfigLog(ConfigLogMessage::Entries { after: Epoch(300), entries }))
    };
    assert_golden("change", changes.map(|(name, change)| (name, entry(change))));
}

#[test]
fn rows_have_golden_bytes() {
    let slots =
        |ids: [u32; 2]| ids.map(|id| ReplicaSlot { node: NodeId(id), generation: Epoch(id.into()), counted: id != 3 });
    let PartitionRef { group, id: partition } = PARTITION;
    let (old, new) = (slots([1, 2]).into(), slots([2, 3]).into());
    let config = PartitionConfig {
        group,
        partition,
        epoch: Epoch(9),
        old,
        new,
        gc_floor: version().hlc,
        recovered_at: Some(Epoch(8)),
    };
    let with_floor = PartitionConfig { recovered_at: None, ..config.clone() };
    let recovered = PartitionConfig { gc_floor: Hlc::ZERO, ..config.clone() };

    let fact = |row| {
        let fact = Fact::Cluster(row);
        assert_eq!(Fact::decode(&fact.encode()).as_ref(), Some(&fact));
        stored(&fact.row(), &fact.encode())
    };
    let layout = layout().into_row(Epoch(300));
    let rows = vec![layout.clone(), ClusterRow::Partition(config.clone())];
    let state = ConfigLogMessage::State { read: EntryId { term: Term(4), epoch: Epoch(300) }, rows };
    assert_golden(
        "cluster_row",
        [
            ("layout", fact(layout)),
            ("floor", fact(ClusterRow::Partition(with_floor))),
            ("recovered", fact(ClusterRow::Partition(recovered))),
            ("learned", fact(ClusterRow::Learned(config.clone()))),
            ("state", frame(Body::ConfigLog(state))),
            ("newer", frame(Body::Configuration(ConfigurationMessage::Newer { config }))),
        ],
    );
}

#[test]
fn forwarded_levels_have_golden_bytes() {
    let default = Scaling::DefaultWrite(keyspace().quorums());
    let levels = [("default", default), ("majority", Scaling::Majority), ("all", Scaling::All)];
    let write = |scaling: Scaling| forwarded_write(scaling.to_forwarded(Need::Replicas(2)));
    assert_golden("forward", levels.map(|(name, scaling)| (name, write(scaling))));
}

/// Returns the frame of a forwarded write.
fn forwarded_write(need: ForwardedLevel) -> Bytes {
    frame(Body::Forward(ForwardMessage::Write {
        request: REQUEST,
        request_id: RequestId { counter: 76, ..REQUEST },
        incarnation: Incarnation(0x2222),
        boot: Boot(3),
        within: TIMEOUT,
        key: key(),
        content: Content::Value(VALUE),
        ttl: None,
        seen: Summary::of(version()).into(),
        need,
        is_sloppy: false,
    }))
}

#[test]
fn layout_of_version_3_has_golden_bytes() {
    let region_synced = [((PARTITION, NodeId(2)), Epoch(7))].into();
    let row = Layout { version: ClusterVersion(3), region_synced, ..layout() }.into_row(Epoch(300));
    assert_eq!(row.min_version(), ClusterVersion(3));
    let read = crate::types::id::EntryId { term: Term(4), epoch: Epoch(300) };
    let state = ConfigLogMessage::State { read, rows: vec![row] };
    assert_golden("row3", [("layout", frame(Body::ConfigLog(state)))]);
}

#[test]
fn layout_may_end_before_an_appended_field_but_not_within_one() {
    let region_synced = [((PARTITION, NodeId(2)), Epoch(7))].into();
    let whole = Layout { version: ClusterVersion(3), region_synced, ..layout() };
    let without_sync = Layout { region_synced: BTreeMap::new(), ..whole.clone() };
    let without_floors = Layout { initial_floors: BTreeMap::new(), ..without_sync.clone() };
    let bytes = whole.encode();

    let decode = |length| Some((length, *LayoutRow::decode(Epoch(300), &bytes[..length])?.layout));
    let decoded: Vec<_> = (0..=bytes.len()).filter_map(decode).collect();

    // An empty map is one byte.
    let lengths = [without_floors.encode().len() - 1, without_sync.encode().len(), bytes.len()];
    assert_eq!(decoded, lengths.into_iter().zip([without_floors, without_sync, whole]).collect::<Vec<_>>());
}
