//! Compares Quorate's failure detector with foca in its recommended LAN configuration.
//!
//! Both run under the same network conditions, crashes and durations, on the network of `core/benches/membership`.
//! Both probe one member per second. foca waits half a second before it probes indirectly, uses a fixed suspicion
//! timeout of `4 log10(N)` seconds, and gossips updates to three members five times per second.

#[path = "../../benches/membership/host.rs"]
mod host;
#[path = "../../benches/membership/member.rs"]
mod member;
#[path = "../../benches/membership/runs.rs"]
mod runs;

use foca::{AccumulatingRuntime, Config, Foca, Identity, OwnedNotification, PostcardCodec, Timer};
use host::{Conditions, Member, Output, PeerState};
use rand::SeedableRng;
use rand::rngs::StdRng;
use runs::{count_false_positives, measure_detection_times, measure_idle_traffic, percentile};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::time::Duration;

const MEMBERS: usize = 100;
const SEED: u64 = 7;
/// Member-hours to run under each network condition.
const HOURS: u64 = 20;

pub(crate) fn compare(mut arguments: impl Iterator<Item = String>) {
    let times = arguments.next().map_or(1, |text| text.parse().expect("TIMES must be a number"));
    let bootstrapped = member::bootstrapped(MEMBERS, &member::config(true), SEED);
    println!("{MEMBERS} members; crash detection time in s (p50, p99); false positives per 1,000 member-hours");
    println!("{:<8} messages  bytes  suspected      down by all    lost 1 %    5 %   10 %   20 %  one slow", "");
    print_row("quorate", || bootstrapped.clone(), times);
    print_row("foca", || (0..MEMBERS).map(FocaPeer::new).collect(), times);
}

fn print_row<M: Member>(name: &str, members: impl Fn() -> Vec<M>, times: u64) {
    let (messages, bytes) = measure_idle_traffic(members(), 60, SEED);
    let [suspected, _, down] = measure_detection_times(&members, 100 * times, SEED);
    print!("{name:<8} {messages:>8.2}  {bytes:>5.0}");
    for sorted in [suspected, down] {
        print!("  {:>5.2}  {:>5.2}", percentile(&sorted, 50), percentile(&sorted, 99));
    }
    let lossy = |percent| Conditions { loss_percent: percent, slow: 0 };
    for conditions in [lossy(1), lossy(5), lossy(10), lossy(20), Conditions { loss_percent: 0, slow: 1 }] {
        let false_positives = count_false_positives(members(), conditions, HOURS * times, SEED);
        print!("  {:>6.1}", false_positives as f64 * 1_000.0 / (HOURS * times) as f64);
    }
    println!();
}

/// A foca identity. A member that was declared down rejoins with a higher incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PeerIdentity {
    number: u16,
    incarnation: u16,
}

impl Identity for PeerIdentity {
    type Addr = u16;

    fn renew(&self) -> Option<Self> {
        Some(Self { number: self.number, incarnation: self.incarnation.wrapping_add(1) })
    }
    fn addr(&self) -> u16 {
        self.number
    }
    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.incarnation > adversary.incarnation
    }
}

struct FocaPeer {
    foca: Foca<PeerIdentity, PostcardCodec, StdRng, foca::NoCustomBroadcast>,
    runtime: AccumulatingRuntime<PeerIdentity>,
    timers: Vec<(u64, Timer<PeerIdentity>)>,
    is_started: bool,
}

impl FocaPeer {
    fn new(number: usize) -> Self {
        let config = Config::new_lan(NonZeroU32::new(MEMBERS as u32).expect("MEMBERS is not zero"));
        let name = PeerIdentity { number: number as u16, incarnation: 0 };
        let foca = Foca::new(name, config, StdRng::seed_from_u64(SEED ^ number as u64), PostcardCodec);
        Self { foca, runtime: AccumulatingRuntime::new(), timers: Vec::new(), is_started: false }
    }

    fn start(&mut self) {
        let me = self.foca.identity().number;
        let others = (0..MEMBERS as u16).filter(|&number| number != me);
        let others = others.map(|number| foca::Member::alive(PeerIdentity { number, incarnation: 0 }));
        self.foca.apply_many(others, false, &mut self.runtime).expect("member identities are unique");
    }
}

impl Member for FocaPeer {
    type Message = bytes::Bytes;

    fn handle(&mut self, now: u64, received: Option<(usize, bytes::Bytes)>, output: &mut Output<bytes::Bytes>) {
        if !std::mem::replace(&mut self.is_started, true) {
            self.start();
        }
        // foca reports late replies and messages for old identities as errors. They are safe to ignore.
        if let Some((_, message)) = received {
            let _ = self.foca.handle_data(&message, &mut self.runtime);
        }
        self.timers.sort_unstable();
        let due = self.timers.partition_point(|&(at, _)| at <= now);
        for (_, timer) in self.timers.drain(..due) {
            let _ = self.foca.handle_timer(timer, &mut self.runtime);
        }
        while let Some((to, message)) = self.runtime.to_send() {
            output.messages.push((usize::from(to.number), message));
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.timers.push((now + Duration::as_micros(&after) as u64, timer));
        }
        while let Some(notification) = self.runtime.to_notify() {
            let (peer, state) = match notification {
                OwnedNotification::MemberUp(peer) => (peer, PeerState::Alive),
                OwnedNotification::MemberDown(peer) => (peer, PeerState::Down),
                // A probe may still be outstanding for a member that has since been declared down.
                OwnedNotification::ProbeFailed(_, peer)
                    if self.foca.iter_members().any(|member| *member.id() == peer) =>
                {
                    (peer, PeerState::Suspect)
                }
                _ => continue,
            };
            output.state_changes.push((usize::from(peer.number), state));
        }
    }

    fn next_deadline(&self) -> u64 {
        self.timers.iter().map(|&(at, _)| at).min().unwrap_or(u64::MAX)
    }

    fn bytes(message: &bytes::Bytes) -> usize {
        message.len()
    }
}
