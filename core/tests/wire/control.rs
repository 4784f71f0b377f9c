//! Proptest strategies and fixed examples for Raft and SWIM messages.

use proptest::collection::vec;
use proptest::option::of as perhaps;
use proptest::prelude::*;
use quorate_core::cluster::{
    AdmittedIncarnation, Change, ClusterRow, Entry, MemberRow, MemberStage, PartitionChange, PartitionConfig, Step,
    Voter, Voters,
};
use quorate_core::io::message::{Body, ConfigLogMessage, MembershipMessage};
use quorate_core::types::config::Member;
use quorate_core::types::id::{Boot, EntryId, Epoch, GroupId, Incarnation, NodeId, PartitionId, Term};
use quorate_core::types::member_state::{MemberState, Rank, Rumour};
use quorate_core::types::time::{Duration, Instant};

fn node() -> impl Strategy<Value = NodeId> {
    any::<u32>().prop_map(NodeId)
}
fn epoch() -> impl Strategy<Value = Epoch> {
    any::<u64>().prop_map(Epoch)
}
fn term() -> impl Strategy<Value = Term> {
    any::<u64>().prop_map(Term)
}
fn instant() -> impl Strategy<Value = Instant> {
    any::<u64>().prop_map(|micros| Instant::ZERO + Duration::from_micros(micros))
}
fn entry_id() -> impl Strategy<Value = EntryId> {
    (term(), epoch()).prop_map(|(term, epoch)| EntryId { term, epoch })
}
fn voters() -> impl Strategy<Value = Vec<Voter>> {
    vec((node(), epoch()).prop_map(|(node, incarnation)| Voter { node, admitted: incarnation }), 0..9)
}
fn member() -> impl Strategy<Value = Member> {
    (node(), "[a-z]{0,9}", "[a-z]{0,9}", "[a-z]{0,9}").prop_map(|(id, region, zone, rack)| Member {
        id,
        region,
        zone,
        rack,
    })
}
fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        vec(node(), 0..5).prop_map(|replicas| Step::WriteBoth { replicas }),
        Just(Step::UseNew),
        Just(Step::Abort),
        (node(), epoch()).prop_map(|(node, incarnation)| Step::Count { node, generation: incarnation }),
        node().prop_map(|node| Step::Out { node }),
        node().prop_map(|node| Step::Renew { node }),
    ]
}
fn change() -> impl Strategy<Value = Change> {
    let partition = (any::<u8>(), any::<u16>(), step()).prop_map(|(group, partition, step)| PartitionChange {
        group: GroupId(group),
        partition: PartitionId(partition),
        step,
    });
    prop_oneof![
        Just(Change::Nothing),
        (member(), ".{0,20}", any::<u64>()).prop_map(|(member, address, incarnation)| Change::Admit {
            member,
            address,
            incarnation: Incarnation(incarnation),
        }),
        node().prop_map(|node| Change::Remove { node }),
        vec(partition, 0..5).prop_map(Change::Partitions),
        voters().prop_map(Change::Voters),
        (node(), any::<bool>()).prop_map(|(node, is_lost)| Change::Leave { node, is_lost }),
        (node(), epoch()).prop_map(|(node, admitted)| Change::Alone(Voter { node, admitted })),
    ]
}
fn entries() -> impl Strategy<Value = Vec<Entry>> {
    vec((term(), epoch(), change()).prop_map(|(term, known, change)| Entry { term, known, change }), 0..5)
}
fn row(config: impl Strategy<Value = PartitionConfig>) -> impl Strategy<Value = ClusterRow> {
    let incarnation = (epoch(), any::<u64>());
    let incarnation =
        incarnation.prop_map(|(admitted, raw)| AdmittedIncarnation { admitted, incarnation: Incarnation(raw) });
    let stage = prop_oneof![Just(MemberStage::Left), Just(MemberStage::Here), Just(MemberStage::Leaving)];
    let member = (member(), ".{0,20}", incarnation, stage);
    prop_oneof![
        (config, any::<bool>()).prop_map(|(config, is_learned)| match is_learned {
            true => ClusterRow::Learned(config),
            false => ClusterRow::Partition(config),
        }),
        member.prop_map(|(member, address, incarnation, stage)| {
            ClusterRow::Member(MemberRow { member, address, admission: incarnation, stage })
        }),
        any::<(u32, u64)>().prop_map(|(node, raw)| ClusterRow::Replaced(NodeId(node), Incarnation(raw))),
        entry_id().prop_map(ClusterRow::Applied),
        (epoch(), voters()).prop_map(|(epoch, all)| ClusterRow::Voters(Voters { epoch, all })),
    ]
}

pub(crate) fn config_log(
    config: impl Strategy<Value = PartitionConfig> + 'static,
) -> impl Strategy<Value = ConfigLogMessage> {
    use ConfigLogMessage as Say;
    prop_oneof![
        (term(), entry_id(), any::<[bool; 2]>()).prop_map(|(term, last, [is_pre_vote, is_called])| Say::RequestVote {
            term,
            last,
            pre_vote: is_pre_vote,
            is_called
        }),
        (term(), term(), any::<[bool; 2]>()).prop_map(|(term, asked, [is_pre_vote, is_given])| Say::Vote {
            term,
            asked,
            pre_vote: is_pre_vote,
            is_given
        }),
        (term(), entry_id(), entries(), epoch()).prop_map(|(term, before, entries, committed)| Say::Append {
            term,
            before,
            entries,
            committed
        }),
        (term(), any::<bool>(), epoch()).prop_map(|(term, is_fitting, up_to)| Say::Appended {
            term,
            is_fitting,
            up_to
        }),
        (term(), epoch(), instant()).prop_map(|(term, committed, sent)| Say::Heartbeat { term, committed, sent }),
        (term(), perhaps(instant())).prop_map(|(term, sent_at)| match sent_at {
            Some(sent) => Say::Heard { term, sent },
            None => Say::TimeoutNow { term },
        }),
        (any::<u64>(), perhaps(epoch())).prop_map(|(name, since)| match since {
            Some(since) => Say::Lease { name, since },
            None => Say::AskLease { name },
        }),
        (epoch(), change(), any::<bool>()).prop_map(|(known, change, is_passed_on)| Say::Propose {
            known,
            change,
            is_passed_on
        }),
        epoch().prop_map(|after| Say::Fetch { after }),
        (epoch(), entries()).prop_map(|(after, entries)| Say::Entries { after, entries }),
        (entry_id(), vec(row(config), 0..5)).prop_map(|(read, rows)| Say::State { read, rows }),
    ]
}

pub(crate) fn membership() -> impl Strategy<Value = MembershipMessage> {
    let rank = || {
        (epoch(), any::<u64>(), any::<u32>()).prop_map(|(incarnation, boot, denials)| Rank {
            admitted: incarnation,
            boot: Boot(boot),
            denials,
        })
    };
    let presence = || prop_oneof![Just(MemberState::Alive), Just(MemberState::Suspect), Just(MemberState::Down)];
    let rumour = |(of, rank, presence, by)| Rumour { of, rank, presence, by };
    let rumours = || vec((node(), rank(), presence(), node()).prop_map(rumour), 0..9);
    prop_oneof![
        (any::<u64>(), rumours()).prop_map(|(number, rumours)| MembershipMessage::Ping { number, rumours }),
        (any::<u64>(), rumours()).prop_map(|(number, rumours)| MembershipMessage::Ack { number, rumours }),
        (any::<u64>(), node()).prop_map(|(number, node)| MembershipMessage::PingFor { number, node }),
        any::<u64>().prop_map(|number| MembershipMessage::Asking { number }),
    ]
}

/// Returns one message of every kind.
pub(crate) fn examples(config: PartitionConfig) -> Vec<Body> {
    use ConfigLogMessage as Say;
    let (term, known, before) = (Term(4), Epoch(8), EntryId { term: Term(3), epoch: Epoch(8) });
    let voter = |node, incarnation| Voter { node: NodeId(node), admitted: Epoch(incarnation) };
    let voters = vec![voter(1, 1), voter(300, 6)];
    let member = Member { id: NodeId(300), region: "eu".into(), zone: "a".into(), rack: "r1".into() };
    let incarnation = AdmittedIncarnation { admitted: Epoch(6), incarnation: Incarnation(0x2222) };
    let address = "10.0.0.3:7400".to_owned();
    let admit =
        Change::Admit { member: member.clone(), address: address.clone(), incarnation: incarnation.incarnation };
    let steps = [Step::UseNew, Step::Abort, Step::WriteBoth { replicas: vec![NodeId(1), NodeId(300)] }];
    let steps = steps.into_iter().chain([Step::Count { node: NodeId(300), generation: Epoch(6) }]);
    let steps = steps.map(|step| PartitionChange { group: GroupId(1), partition: PartitionId(12), step });
    let remove = Change::Remove { node: NodeId(2) };
    let changes = [Change::Nothing, admit.clone(), remove, Change::Partitions(steps.collect())];
    let changes = changes.into_iter().chain([Change::Voters(voters.clone())]);
    let entries: Vec<Entry> = changes.map(|change| Entry { term, known, change }).collect();
    let rows = vec![
        ClusterRow::Partition(config),
        ClusterRow::Member(MemberRow { member, address, admission: incarnation, stage: MemberStage::Here }),
        ClusterRow::Applied(before),
        ClusterRow::Voters(Voters { epoch: Epoch(7), all: voters }),
    ];
    let rank = Rank { admitted: Epoch(6), boot: Boot(3), denials: 2 };
    let rumours = vec![Rumour { of: NodeId(300), rank, presence: MemberState::Suspect, by: NodeId(1) }];
    let sent = Instant::ZERO + Duration::from_millis(70);
    let config_log = [
        Say::RequestVote { term, last: before, pre_vote: true, is_called: false },
        Say::Vote { term, asked: term, pre_vote: true, is_given: false },
        Say::Append { term, before, entries: entries.clone(), committed: Epoch(7) },
        Say::Appended { term, is_fitting: true, up_to: Epoch(9) },
        Say::Heartbeat { term, committed: Epoch(9), sent },
        Say::Heard { term, sent },
        Say::Propose { known, change: admit, is_passed_on: true },
        Say::Fetch { after: Epoch(7) },
        Say::Entries { after: Epoch(7), entries: entries[..1].to_vec() },
        Say::State { read: before, rows },
        Say::TimeoutNow { term },
        Say::AskLease { name: 7 },
        Say::Lease { name: 7, since: Epoch(9) },
    ];
    let membership = [
        MembershipMessage::Ping { number: 5, rumours: rumours.clone() },
        MembershipMessage::Ack { number: 5, rumours },
        MembershipMessage::PingFor { number: 6, node: NodeId(300) },
        MembershipMessage::Asking { number: 6 },
    ];
    config_log.into_iter().map(Body::ConfigLog).chain(membership.into_iter().map(Body::Membership)).collect()
}
