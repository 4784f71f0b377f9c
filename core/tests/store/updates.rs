//! Tests how committed chain updates are applied to the data rows.

use std::assert_matches;

use quorate_core::io::storage_op::{Step, StepOutcome, StoreError, StoreOp, StoreOutcome};
use quorate_core::storage::store::MapTree;
use quorate_core::types::chain_update::{STUBS, Update, row_at, update_range};
use quorate_core::types::id::{Boot, Epoch, GroupId, Incarnation, Key, NodeId, PartitionId, RequestId};
use quorate_core::types::non_empty::NonEmpty;
use quorate_core::types::row::{Row, RowRange, RowValue};
use quorate_core::types::version::{Actor, Content};

const PARTITION: (GroupId, PartitionId) = (GroupId(1), PartitionId(3));

fn range() -> RowRange {
    update_range(PARTITION.0, PARTITION.1)
}

fn update(at: u64, key: &'static str, value: Option<&'static str>) -> Update {
    let actor = Actor { node: NodeId(2), incarnation: Incarnation(7) };
    Update {
        expiry: None,
        version: Update::version_at(at, actor, Epoch(4)),
        request_id: RequestId { incarnation: Incarnation(9), boot: Boot(1), counter: at, slot: 0 },
        named: None,
        request_hash: None,
        key: Key::new(key.as_bytes().into()).unwrap(),
        content: value.map(|value| Content::Value(value.as_bytes().into())),
        is_met: value.is_some(),
    }
}

fn write(tree: &mut MapTree, update: &Update) {
    let step = Step::Put { row: row_at(range(), update.sequence()), value: update.encode() };
    assert_matches!(tree.execute(StoreOp::step(step)), StoreOutcome::Applied { .. });
}

fn apply_updates(tree: &mut MapTree, after: u64, up_to: u64) -> StoreOutcome {
    tree.execute(StoreOp::step(Step::Settle { range: range(), after, up_to }))
}

fn stored_version(tree: &MapTree, key: &'static str) -> Option<String> {
    let row = Row::data(PARTITION.0, PARTITION.1, Key::new(key.as_bytes().into()).unwrap());
    let record = tree.value(&row)?.record()?.clone();
    Some(record.summary().newest().to_string())
}

fn stub(tree: &MapTree, at: u64) -> Option<Update> {
    match tree.value(&row_at(range(), at))? {
        RowValue::Bytes(bytes) => Update::decode(bytes),
        RowValue::Record(_) => None,
    }
}

#[test]
fn applied_updates_leave_last_write_per_key_and_stubs() {
    let mut tree = MapTree::default();
    let all = [update(1, "a", Some("1")), update(2, "b", Some("2")), update(3, "a", Some("3")), update(4, "b", None)];
    all.iter().for_each(|update| write(&mut tree, update));
    assert_eq!((stored_version(&tree, "a"), tree.keys()), (None, 0), "uncommitted updates are not visible");
    let StoreOutcome::Applied { done, .. } = apply_updates(&mut tree, 0, 2) else { panic!("both updates are stored") };
    assert_eq!(done, NonEmpty::one(StepOutcome::Written));
    assert_eq!((stored_version(&tree, "a"), tree.keys()), (Some("1.n2.i7.4".to_owned()), 2));
    assert_eq!(stub(&tree, 3).unwrap().content, all[2].content, "an uncommitted update is unchanged");
    apply_updates(&mut tree, 2, 4);
    assert_eq!(
        (stored_version(&tree, "a"), stored_version(&tree, "b")),
        (Some("3.n2.i7.4".to_owned()), Some("2.n2.i7.4".to_owned()))
    );
    assert_eq!(stub(&tree, 4), Some(all[3].clone()), "the request's outcome is retained");
    assert_eq!(stub(&tree, 1), Some(all[0].clone()), "a short update keeps its content");
    let long = Update { content: Some(Content::Value(vec![7; 300].into())), ..update(5, "a", Some("5")) };
    write(&mut tree, &long);
    apply_updates(&mut tree, 4, 5);
    assert_eq!(stub(&tree, 5), Some(Update { content: None, ..long }));
}

#[test]
fn number_of_stubs_is_bounded() {
    let mut tree = MapTree::default();
    let last = STUBS + 5;
    (1..=last).for_each(|at| write(&mut tree, &update(at, "a", Some("v"))));
    apply_updates(&mut tree, 0, 3);
    apply_updates(&mut tree, 3, last);
    assert_eq!((stub(&tree, 5), tree.rows(range()).count() as u64), (None, STUBS));
}

#[test]
fn no_update_is_applied_if_one_is_missing() {
    let mut tree = MapTree::default();
    write(&mut tree, &update(1, "a", Some("1")));
    write(&mut tree, &update(3, "b", Some("3")));
    let before = tree.clone();
    assert_eq!(apply_updates(&mut tree, 0, 3), StoreOutcome::Failed { error: StoreError::Corrupt });
    assert!(tree.rows(range()).eq(before.rows(range())) && stored_version(&tree, "a").is_none());
}
