//! Golden bytes of the messages and rows of cluster versions 3 and 4.

use crate::cluster::{Amendment, Change, ClusterVersion, Entry, ForwardedLevel};
use crate::io::message::{
    Body, ChainAnswer, ChainId, ChainMessage, ConfigLogMessage, DiskMessage, ForwardMessage, ForwardOutcome, Found,
    JoinBase, LinkId, LinkMessage, OverlapMessage, QueryDetail, QueueWait, RegionalReply, Replaced, ReplicaReply,
    ReplicaRequest, Round, Shipment, Slowness,
};
use crate::io::storage_op::{Fact, Lineage, PeerPosition};
use crate::tests::*;
use crate::types::chain_update::{Forgotten, Update};
use crate::types::codec;
use crate::types::dedup::Clients;
use crate::types::id::{Boot, ClientId, Epoch, Incarnation, Key, LogPosition, NamedRequest, NodeId, Term};
use crate::types::time::{Duration, Instant};
use crate::types::version::{Content, Summary};
use crate::wire;
use alloc::boxed::Box;
use alloc::vec;

const ROUND: Round = Round { request: REQUEST, phase: 1, epoch: Epoch(9) };

fn entry(change: Change) -> Entry {
    Entry { term: Term(4), known: Epoch(299), change }
}

fn count_in_region() -> Change {
    Change::CountInRegion { node: NodeId(2), generations: vec![(PARTITION, Epoch(7))] }
}

#[test]
fn regional_replies_have_golden_bytes() {
    let replies = [
        ("found", RegionalReply::Found { round: ROUND, found: Found::Record(record()) }),
        ("stored", RegionalReply::Stored { round: ROUND, held: record().summary() }),
    ];
    assert_golden("region", replies.map(|(name, reply)| (name, frame(Body::Region(reply)))));
}

#[test]
fn messages_of_a_removal_have_golden_bytes() {
    let (held, seen) = (Summary::of(version()), Box::new(record().summary()));
    let replaced = Box::new(Replaced { summary: record().summary(), is_value: true });
    let remove = ForwardMessage::Remove {
        request: REQUEST,
        incarnation: Incarnation(0x2222),
        boot: Boot(3),
        within: Duration::from_millis(700),
        key: key(),
        seen,
        need: ForwardedLevel::Default,
        is_sloppy: true,
    };
    let end = ForwardOutcome::NothingRemoved { held: held.clone(), acks: 2, hints: 1 };
    let deleted = ReplicaReply::Deleted { round: ROUND, held, replaced };
    let messages = [
        ("remove", Body::Forward(remove)),
        ("nothing_removed", Body::Forward(ForwardMessage::Ended { request: REQUEST, end })),
        ("regional_deleted", Body::regional(deleted.clone())),
        ("deleted", Body::ReplicaReply(deleted)),
    ];
    assert_golden("removal", messages.map(|(name, body)| (name, frame(body))));
}

#[test]
fn disk_messages_have_golden_bytes() {
    let of = ChainId { group: PARTITION.group, partition: PARTITION.id, epoch: Epoch(9) };
    let messages = [
        ("space", DiskMessage::Space { is_full: true, health: None, accusations: vec![] }),
        ("discard", DiskMessage::Discard { of, key: Key::new("k".into()).unwrap() }),
    ];
    assert_golden("disk", messages.map(|(name, message)| (name, frame(Body::Disk(message)))));
}

#[test]
fn disk_health_survives_the_wire() {
    use crate::io::message::DiskHealth::{Failed, Normal, Slow};
    let time = Duration::from_millis(700);
    let report = |health| frame(Body::Disk(DiskMessage::Space { is_full: false, health, accusations: vec![] }));
    for health in [Normal(time), Slow(time), Failed] {
        assert_ne!(report(Some(health)), report(None));
    }
}

#[test]
fn link_messages_and_accusations_have_golden_bytes() {
    let of = ChainId { group: PARTITION.group, partition: PARTITION.id, epoch: Epoch(9) };
    let (at, time) = (Instant::from_micros(5_000), Duration::from_millis(700));
    let inquire = |about| Body::Link(LinkMessage::Inquire { about, at });
    let waits = vec![(NodeId(2), QueueWait { small: Duration::ZERO, large: time })];
    let accusations = (1..).map(NodeId).zip([Slowness::Stalls(time), Slowness::Link, Slowness::Disk]).collect();
    let messages = [
        ("store", inquire(Shipment::Store(ROUND))),
        ("forward", inquire(Shipment::Forward { request: REQUEST, origin: REQUEST })),
        ("order", inquire(Shipment::Order { of, request: REQUEST })),
        ("missing", Body::Link(LinkMessage::Missing { about: Shipment::Updates { of, up_to: 300 }, at })),
        ("queues", Body::Link(LinkMessage::Queues { waits })),
        ("accusations", Body::Disk(DiskMessage::Space { is_full: false, health: None, accusations })),
    ];
    assert_golden("link", messages.map(|(name, body)| (name, frame(body))));
}

#[test]
fn range_repair_messages_have_golden_bytes() {
    use crate::io::message::range_repair::{Page, PageRequest, RangeRepairMessage};
    use crate::types::row::Row;
    use crate::types::span::Span;

    let span = Span::of_row(&Row::data(PARTITION.group, PARTITION.id, key()));
    let page = Page { rows: vec![(key(), record().encode())], to: span.to.clone(), is_complete: true };
    let request = PageRequest { id: REQUEST, span, epoch: Epoch(9), settled: 300, bytes_max: 1 << 20 };
    let messages = [
        ("request", RangeRepairMessage::Request(request.into())),
        ("reply", RangeRepairMessage::Reply(REQUEST, page.into())),
    ];
    assert_golden("range_repair", messages.map(|(name, message)| (name, frame(Body::RangeRepair(message)))));
}

#[test]
fn overlap_messages_have_golden_bytes() {
    let of = ChainId { group: PARTITION.group, partition: PARTITION.id, epoch: Epoch(9) };
    let link = LinkId { boot: Boot(3), instance: 300 };
    let (version, content) = (record().summary().newest(), Some(Content::Value("v".into())));
    let update = Update {
        version,
        request_id: REQUEST,
        named: None,
        request_hash: None,
        key: key(),
        content,
        expiry: None,
        is_met: true,
    };
    let messages = [
        ("prepare", OverlapMessage::Prepare { of, head: link, follows_durable: true, update: update.clone().into() }),
        ("verify", OverlapMessage::Verify { of, member: link, first: 301, digests: vec![update.digest()] }),
        ("verified", OverlapMessage::Verified { of, member: link, up_to: 301 }),
    ];
    assert_golden("overlap", messages.map(|(name, message)| (name, frame(Body::Overlap(message)))));
}

#[test]
fn comparison_messages_have_golden_bytes() {
    let of = ChainId { group: PARTITION.group, partition: PARTITION.id, epoch: Epoch(9) };
    let member = LinkId { boot: Boot(3), instance: 300 };
    let messages = [
        ("compare", OverlapMessage::Compare { of, member }),
        ("compared", OverlapMessage::Compared { of, member, committed: 300, stored: 301 }),
    ];
    assert_golden("comparison", messages.map(|(name, message)| (name, frame(Body::Overlap(message)))));
}

#[test]
fn fingerprints_and_a_reused_id_have_golden_bytes() {
    let client = ClientId { incarnation: Incarnation(0x2222), boot: Boot(3), number: 9 };
    let (named, content) = (Some(NamedRequest { client, sequence: 4 }), Some(Content::Value(VALUE)));
    let update = Update {
        version: version(),
        request_id: REQUEST,
        named,
        request_hash: None,
        key: key(),
        content,
        expiry: None,
        is_met: true,
    };
    let mut changes =
        Clients::default().plan_changes([&update].into_iter(), &mut Forgotten::new(), &Default::default());
    let mut results = changes.remove(&client).flatten().unwrap();
    results.add_fingerprint(&update);
    let row = results.encode();

    let base = JoinBase { clients: vec![(client, results)], ..JoinBase::default() };
    let rows = ChainMessage::Rows { of: CHAIN, after: None, rows: vec![], resume: None, base };
    let reused = ChainMessage::Answer { request: REQUEST, answer: ChainAnswer::IdReused };
    let encode = |sent| frame(Body::Chain(sent));
    assert_golden("dedup3", [("row", row), ("rows", encode(rows)), ("id_reused", encode(reused))]);
    let evicted = ChainMessage::Answer { request: REQUEST, answer: ChainAnswer::ClientEvicted };
    assert_golden("client_evicted", [("answer", encode(evicted))]);
}

#[test]
fn changes_of_version_3_have_golden_bytes() {
    let finalize = Change::amend(Amendment::Finalize { version: ClusterVersion(3) }, Epoch(300));
    let encode = |change: Change| {
        assert_eq!(change.min_version(), ClusterVersion(3));
        frame(Body::ConfigLog(ConfigLogMessage::Entries { after: Epoch(300), entries: vec![entry(change)] }))
    };
    assert_golden("change3", [("finalize", encode(finalize)), ("count_in_region", encode(count_in_region()))]);
}

#[test]
fn facts_of_version_3_have_golden_bytes() {
    let lineage = Lineage { since: LogPosition(300), ..Lineage::default() };
    let position = PeerPosition { peer: NodeId(2), incarnation: Incarnation(0x2222), position: LogPosition(301) };
    let encode = |fact: Fact| stored(&fact.row(), &codec::encode(&fact));
    let facts =
        [("unconfirmed", Fact::UnconfirmedLineage(Some(lineage))), ("positions", Fact::PeerPositions(vec![position]))];
    assert_golden("fact3", facts.map(|(name, fact)| (name, encode(fact))));
}

#[test]
fn reads_of_metadata_survive_the_wire() {
    let within = Duration::from_secs(1);
    let query =
        ReplicaRequest::Query { round: ROUND, within, key: key(), wanted: QueryDetail::Metadata, of_hints: false };
    let read = ChainMessage::Read { of: CHAIN, request: REQUEST, key: key(), is_for_metadata: true };
    for message in [Body::Replica(query), Body::Chain(read)].map(message) {
        assert_eq!(wire::decode_whole(CLUSTER, wire::encode(CLUSTER, 0, &message).into_bytes()), Ok(message));
    }
}
