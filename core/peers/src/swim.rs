//! Compares Quorate's failure detector with foca in its recommended LAN configuration.
//!
//! Both run under the same network conditions, crashes and durations, on the network of `core/examples/membership`.
//! Both probe one member per second. foca waits half a second before it probes indirectly, uses a fixed suspicion
//! timeout of `4 log10(N)` seconds, and gossips updates to three members five times per second.

#[path = "../../examples/membership/host.rs"]
mod host;
#[path = "../../examples/membership/member.rs"]
mod member;
#[path = "../../examples/membership/runs.rs"]
mod runs;

use foca::{AccumulatingRuntime, Config, Foca, Identity, OwnedNotification, PostcardCodec, Timer};
use host::{Found, Member, Said, Weather};
use rand::SeedableRng;
use rand::rngs::StdRng;
use runs::{crash, live, percentile, rest};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::time::Duration;

const MEMBERS: usize = 100;
const SEED: u64 = 7;
/// Member-hours to run under each network condition.
const HOURS: u64 = 20;

pub(crate) fn compare(mut arguments: impl Iterator<Item = String>) {
    let times = arguments.next().map_or(1, |text| text.parse().expect("TIMES must be a number"));
    let settled = member::settled(MEMBERS, &member::config(true), SEED);
    println!("{MEMBERS} members; crash detection time in s (p50, p99); false positives per 1,000 member-hours");
    println!("{:<8} messages  bytes  suspected      down by all    lost 1 %    5 %   10 %   20 %  one slow", "");
    line("quorate", || settled.clone(), times);
    line("foca", || (0..MEMBERS).map(FocaPeer::new).collect(), times);
}

fn line<M: Member>(name: &str, members: impl Fn() -> Vec<M>, times: u64) {
    let (words, bytes) = rest(members(), 60, SEED);
    let [suspected, _, down] = crash(&members, 100 * times, SEED);
    print!("{name:<8} {words:>8.2}  {bytes:>5.0}");
    for sorted in [suspected, down] {
        print!("  {:>5.2}  {:>5.2}", percentile(&sorted, 50), percentile(&sorted, 99));
    }
    let lost = |lost| Weather { lost, slow: 0 };
    for weather in [lost(1), lost(5), lost(10), lost(20), Weather { lost: 0, slow: 1 }] {
        let wronged = live(members(), weather, HOURS * times, SEED);
        print!("  {:>6.1}", wronged as f64 * 1_000.0 / (HOURS * times) as f64);
    }
    println!();
}

/// A foca identity. A member that was declared down rejoins with a higher incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PeerIdentity {
    number: u16,
    life: u16,
}

impl Identity for PeerIdentity {
    type Addr = u16;

    fn renew(&self) -> Option<Self> {
        Some(Self { number: self.number, life: self.life.wrapping_add(1) })
    }
    fn addr(&self) -> u16 {
        self.number
    }
    fn win_addr_conflict(&self, adversary: &Self) -> bool {
        self.life > adversary.life
    }
}

struct FocaPeer {
    foca: Foca<PeerIdentity, PostcardCodec, StdRng, foca::NoCustomBroadcast>,
    runtime: AccumulatingRuntime<PeerIdentity>,
    timers: Vec<(u64, Timer<PeerIdentity>)>,
    has_begun: bool,
}

impl FocaPeer {
    fn new(number: usize) -> Self {
        let config = Config::new_lan(NonZeroU32::new(MEMBERS as u32).expect("MEMBERS is not zero"));
        let name = PeerIdentity { number: number as u16, life: 0 };
        let foca = Foca::new(name, config, StdRng::seed_from_u64(SEED ^ number as u64), PostcardCodec);
        Self { foca, runtime: AccumulatingRuntime::new(), timers: Vec::new(), has_begun: false }
    }

    fn begin(&mut self) {
        let me = self.foca.identity().number;
        let others = (0..MEMBERS as u16).filter(|&number| number != me);
        let others = others.map(|number| foca::Member::alive(PeerIdentity { number, life: 0 }));
        self.foca.apply_many(others, false, &mut self.runtime).expect("member identities are unique");
    }
}

impl Member for FocaPeer {
    type Message = bytes::Bytes;

    fn handle(&mut self, now: u64, heard: Option<(usize, bytes::Bytes)>, said: &mut Said<bytes::Bytes>) {
        if !std::mem::replace(&mut self.has_begun, true) {
            self.begin();
        }
        // foca reports late replies and messages for old identities as errors. They are safe to ignore.
        if let Some((_, word)) = heard {
            let _ = self.foca.handle_data(&word, &mut self.runtime);
        }
        self.timers.sort_unstable();
        let due = self.timers.partition_point(|&(at, _)| at <= now);
        for (_, timer) in self.timers.drain(..due) {
            let _ = self.foca.handle_timer(timer, &mut self.runtime);
        }
        while let Some((to, word)) = self.runtime.to_send() {
            said.words.push((usize::from(to.number), word));
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.timers.push((now + Duration::as_micros(&after) as u64, timer));
        }
        while let Some(notification) = self.runtime.to_notify() {
            let (of, found) = match notification {
                OwnedNotification::MemberUp(of) => (of, Found::Alive),
                OwnedNotification::MemberDown(of) => (of, Found::Down),
                // A probe may still be outstanding for a member that has since been declared down.
                OwnedNotification::ProbeFailed(_, of) if self.foca.iter_members().any(|member| *member.id() == of) => {
                    (of, Found::Suspect)
                }
                _ => continue,
            };
            said.found.push((usize::from(of.number), found));
        }
    }

    fn next_deadline(&self) -> u64 {
        self.timers.iter().map(|&(at, _)| at).min().unwrap_or(u64::MAX)
    }

    fn bytes(word: &bytes::Bytes) -> usize {
        word.len()
    }
}
