//! Experiments that can be run on any failure detector.

use super::host::{Host, Member, SECOND, Views, Weather};

/// Maximum time to wait for each stage of detection.
const VERDICT_WITHIN: u64 = 600 * SECOND;

/// Runs for `member_hours` without crashes, and returns the number of false positives.
pub(crate) fn live<M: Member>(members: Vec<M>, weather: Weather, member_hours: u64, seed: u64) -> u64 {
    let span = member_hours * 3_600 * SECOND / members.len() as u64;
    let mut host = Host::new(members, weather, seed);
    host.run(span, |_| false);
    host.views.wronged
}

/// Crashes one member of a healthy cluster, in each of `times` runs. Returns three sorted lists of durations: from the
/// crash to the first suspicion, from then until all members suspect it, and from the crash until all declare it down.
pub(crate) fn crash<M: Member>(members: impl Fn() -> Vec<M>, times: u64, seed: u64) -> [Vec<u64>; 3] {
    let mut took = [const { Vec::new() }; 3];
    for time in 0..times {
        let members = members();
        let (all, others) = (members.len() as u64, members.len() - 1);
        let mut host = Host::new(members, Weather::default(), seed.wrapping_add(time));
        let (settles, victim) = (2 * SECOND + host.draw(SECOND), host.draw(all) as usize);
        host.run(settles, |_| false);
        host.kill(victim);
        let crashed = host.now;
        let mut until = |is_over: &dyn Fn(&Views) -> bool| {
            host.run(VERDICT_WITHIN, is_over);
            host.now
        };
        let suspected = until(&|views| views.suspected_by[victim] > 0);
        let heard = until(&|views| views.suspected_by[victim] == others);
        let down = until(&|views| views.down_by[victim] == others);
        for (took, time) in took.iter_mut().zip([suspected - crashed, heard - suspected, down - crashed]) {
            took.push(time);
        }
    }
    took.iter_mut().for_each(|times| times.sort_unstable());
    took
}

/// Returns the given percentile of sorted durations, in seconds.
pub(crate) fn percentile(sorted: &[u64], percent: usize) -> f64 {
    let at = (sorted.len() * percent).div_ceil(100).max(1) - 1;
    sorted[at] as f64 / SECOND as f64
}

/// Returns the messages and bytes that each member sends per second in an idle cluster.
pub(crate) fn rest<M: Member>(members: Vec<M>, seconds: u64, seed: u64) -> (f64, f64) {
    let member_seconds = members.len() as f64 * seconds as f64;
    let mut host = Host::new(members, Weather::default(), seed);
    host.bytes = Some(0);
    host.run(seconds * SECOND, |_| false);
    (host.words as f64 / member_seconds, host.bytes.unwrap_or(0) as f64 / member_seconds)
}
