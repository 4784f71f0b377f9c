//! Experiments that can be run on any failure detector.

use super::host::{Conditions, Host, Member, SECOND, Views};

/// Maximum time to wait for each stage of detection.
const DETECTION_TIMEOUT: u64 = 600 * SECOND;

/// Runs for `member_hours` without crashes, and returns the number of false positives.
pub(crate) fn count_false_positives<M: Member>(
    members: Vec<M>,
    conditions: Conditions,
    member_hours: u64,
    seed: u64,
) -> u64 {
    let span = member_hours * 3_600 * SECOND / members.len() as u64;
    let mut host = Host::new(members, conditions, seed);
    host.run(span, |_| false);
    host.views.false_positives
}

/// Crashes one member of a healthy cluster, in each of `times` runs. Returns three sorted lists of durations: from the
/// crash to the first suspicion, from then until all members suspect it, and from the crash until all declare it down.
pub(crate) fn measure_detection_times<M: Member>(members: impl Fn() -> Vec<M>, times: u64, seed: u64) -> [Vec<u64>; 3] {
    let mut durations = [const { Vec::new() }; 3];
    for time in 0..times {
        let members = members();
        let (all, others) = (members.len() as u64, members.len() - 1);
        let mut host = Host::new(members, Conditions::default(), seed.wrapping_add(time));
        let (warm_up, victim) = (2 * SECOND + host.random_below(SECOND), host.random_below(all) as usize);
        host.run(warm_up, |_| false);
        host.kill(victim);
        let crashed = host.now;
        let mut until = |is_over: &dyn Fn(&Views) -> bool| {
            host.run(DETECTION_TIMEOUT, is_over);
            host.now
        };
        let suspected = until(&|views| views.suspected_by[victim] > 0);
        let disseminated = until(&|views| views.suspected_by[victim] == others);
        let down = until(&|views| views.down_by[victim] == others);
        for (durations, time) in
            durations.iter_mut().zip([suspected - crashed, disseminated - suspected, down - crashed])
        {
            durations.push(time);
        }
    }
    durations.iter_mut().for_each(|times| times.sort_unstable());
    durations
}

/// Returns the given percentile of sorted durations, in seconds.
pub(crate) fn percentile(sorted: &[u64], percent: usize) -> f64 {
    let at = (sorted.len() * percent).div_ceil(100).max(1) - 1;
    sorted[at] as f64 / SECOND as f64
}

/// Returns the messages and bytes that each member sends per second in an idle cluster.
pub(crate) fn measure_idle_traffic<M: Member>(members: Vec<M>, seconds: u64, seed: u64) -> (f64, f64) {
    let member_seconds = members.len() as f64 * seconds as f64;
    let mut host = Host::new(members, Conditions::default(), seed);
    host.bytes = Some(0);
    host.run(seconds * SECOND, |_| false);
    (host.messages as f64 / member_seconds, host.bytes.unwrap_or(0) as f64 / member_seconds)
}
