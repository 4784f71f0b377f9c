//! The rule of `identity/regional.rs`: one node restarts up to twice, once on an old copy of its disk.
//!
//! Peers 0 and 1 share its region, and peer 2 stands for a majority elsewhere. Any message may be lost, and peers may
//! crash. A peer has *evidence* of the write once it has been shown a log position that includes it.

use super::{search, with};

/// The peers of the region are alike, so one of them may as well never hear of the write.
const UNINFORMED: usize = 1;
const REMOTE: usize = 2;
const RESTARTS: u8 = 2;

#[derive(Clone, Copy, PartialEq)]
enum Rule {
    WholeRegion,
    /// One peer of the region suffices if it has never crashed.
    MajorityWithWitness,
    ShowsNewLineageToOtherRegions,
    ShowsNewPositionsToOtherRegions,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Disk {
    position: u8,
    has_write: bool,
    /// The position at which the lineage began, and whether a boot has served since.
    since: u8,
    has_served: bool,
    unconfirmed_since: Option<u8>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Knowledge {
    position: u8,
    has_evidence: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Peer {
    memory: Knowledge,
    saved: Knowledge,
    has_crashed: bool,
    has_confirmed: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Status {
    #[default]
    Member,
    Returning,
    ServesRegion,
    Fenced,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    status: Status,
    disk: Disk,
    copy: Option<Disk>,
    peers: [Peer; 3],
    is_written: bool,
    is_restored: bool,
    restarts: u8,
}

fn initial() -> State {
    let disk = Disk { has_served: true, ..Disk::default() };
    State { disk, peers: [Peer { has_confirmed: true, ..Peer::default() }; 3], ..State::default() }
}

fn restart(state: &mut State) {
    if state.disk.has_served {
        (state.disk.since, state.disk.has_served) = (state.disk.position, false);
    }
    // Every boot writes to the log.
    state.disk.position += 1;
    (state.status, state.restarts) = (Status::Returning, state.restarts + 1);
    state.peers.iter_mut().for_each(|peer| peer.has_confirmed = false);
}

fn node_steps(rule: Rule, state: State) -> Vec<State> {
    let mut next = Vec::new();
    let [a, b, remote] = state.peers;
    if state.copy.is_none() && !state.is_restored {
        next.push(with(state, |it| it.copy = Some(it.disk)));
    }
    if state.restarts < RESTARTS {
        next.push(with(state, restart));
        let restored = state.copy.map(|disk| State { disk, copy: None, is_restored: true, ..state });
        next.extend(restored.map(|restored| with(restored, restart)));
    }
    if matches!(state.status, Status::Member | Status::ServesRegion) && !state.is_written {
        let disk = Disk { position: state.disk.position + 1, has_write: true, ..state.disk };
        next.push(State { disk, is_written: true, ..state });
    }
    let is_witness = |peer: Peer| rule == Rule::MajorityWithWitness && peer.has_confirmed && !peer.has_crashed;
    if state.status == Status::Returning && (a.has_confirmed && b.has_confirmed || is_witness(a) || is_witness(b)) {
        let unconfirmed_since = state.disk.unconfirmed_since.or(Some(state.disk.since));
        let disk = Disk { has_served: true, unconfirmed_since, ..state.disk };
        next.push(State { status: Status::ServesRegion, disk, ..state });
    }
    if matches!(state.status, Status::Returning | Status::ServesRegion) && remote.has_confirmed {
        let disk = Disk { has_served: true, unconfirmed_since: None, ..state.disk };
        next.push(State { status: Status::Member, disk, ..state });
    }
    next
}

fn peer_steps(rule: Rule, state: State, at: usize) -> Vec<State> {
    let (peer, disk) = (state.peers[at], state.disk);
    let mut next = Vec::new();
    if at == UNINFORMED {
        return vec![with(state, |it| it.peers[at].has_confirmed = true)];
    }
    if at != REMOTE {
        next.push(with(state, |it| it.peers[at].saved = peer.memory));
        next.push(with(state, |it| it.peers[at] = Peer { memory: peer.saved, has_crashed: true, ..peer }));
    }
    if !peer.has_confirmed {
        let is_hidden = at == REMOTE && rule != Rule::ShowsNewLineageToOtherRegions;
        let shown = disk.unconfirmed_since.filter(|_| is_hidden).unwrap_or(disk.since);
        next.push(match shown < peer.memory.position {
            true => State { status: Status::Fenced, ..state },
            false => with(state, |it| it.peers[at].has_confirmed = true),
        });
    }
    let shows_progress = at != REMOTE || rule == Rule::ShowsNewPositionsToOtherRegions;
    if peer.has_confirmed && (state.status == Status::Member || state.status == Status::ServesRegion && shows_progress)
    {
        next.push(with(state, |it| {
            it.peers[at].memory = Knowledge { position: disk.position, has_evidence: disk.has_write }
        }));
    }
    next
}

fn violation(state: State) -> Option<&'static str> {
    let is_contradicted = |peer: &Peer| peer.memory.has_evidence && !state.disk.has_write;
    match state.status {
        Status::ServesRegion if state.peers[..REMOTE].iter().any(is_contradicted) => {
            Some("an old disk serves its region")
        }
        Status::Member if is_contradicted(&state.peers[REMOTE]) => Some("an old disk passes the majority"),
        Status::Fenced if !state.is_restored => Some("an intact disk is fenced"),
        _ => None,
    }
}

fn check(rule: Rule) -> Result<usize, &'static str> {
    let successors = |state: State| match state.status {
        Status::Fenced => Vec::new(),
        // A majority without evidence accepts an old disk for good, under any regional rule.
        Status::Member if state.is_restored => Vec::new(),
        _ => (0..3).flat_map(|at| peer_steps(rule, state, at)).chain(node_steps(rule, state)).collect(),
    };
    search(initial(), successors, violation)
}

#[test]
fn whole_region_detects_every_old_disk_that_it_has_evidence_of() {
    assert!(check(Rule::WholeRegion).unwrap() > 1_000);
}

#[test]
fn every_condition_of_the_restart_rule_is_needed() {
    assert_eq!(check(Rule::MajorityWithWitness), Err("an old disk serves its region"));
    assert_eq!(check(Rule::ShowsNewLineageToOtherRegions), Err("an old disk passes the majority"));
    assert_eq!(check(Rule::ShowsNewPositionsToOtherRegions), Err("an intact disk is fenced"));
}
