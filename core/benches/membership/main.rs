//! Failure detector benchmark: traffic, detection time and false positives.
//!
//! ```text
//! cargo bench -p quorate-core --bench membership -- [TIMES [MEMBERS…]]
//! cargo bench -p quorate-core --bench membership -- live MEMBERS LOST HOURS
//! ```
//!
//! The first form takes about a minute, and TIMES multiplies the length of every run. The second is a long run that
//! counts how often a live member is declared down when LOST percent of messages are lost.
//!
//! The nodes run only their failure detectors, on a seeded network: each message takes 0.2 to 2 ms, some are lost, and
//! every action of a slow member is delayed by up to 2 s. `core/peers` runs another detector under the same conditions.

mod host;
mod member;
mod runs;

use host::Conditions;
use member::{Detector, bootstrapped, config};
use runs::{count_false_positives, measure_detection_times, measure_idle_traffic, percentile};

const SEED: u64 = 7;
/// The largest cluster that is also run without local health awareness. Larger ones take too long to bootstrap twice.
const COMPARED_MAX: usize = 200;

fn main() {
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench").peekable();
    let is_long = arguments.next_if(|argument| argument == "live").is_some();
    let numbers: Vec<u64> = arguments.map(|text| text.parse().expect("the arguments must be numbers")).collect();
    if is_long {
        let [members, lost, hours] = numbers[..] else { panic!("usage: membership live MEMBERS LOST HOURS") };
        return run_long_false_positive_test(members as usize, lost, hours);
    }
    let times = numbers.first().copied().unwrap_or(1);
    let sizes = numbers.get(1..).filter(|given| !given.is_empty()).unwrap_or(&[5, 100, 1_000]);
    let sizes: Vec<_> = sizes.iter().map(|&members| bootstrapped(members as usize, &config(true), SEED)).collect();
    println!("{:>7} {:>10} {:>8}   idle traffic per member and second", "members", "messages", "bytes");
    for members in &sizes {
        let (arguments, bytes) = measure_idle_traffic(members.clone(), 60, SEED);
        println!("{:>7} {arguments:>10.2} {bytes:>8.0}", members.len());
    }
    println!(
        "\n{:>7} {:>10} {:>15} {:>15} {:>15}   after a crash: p50 and p99 in s",
        "members", "crashes", "suspected", "all suspect", "all see down"
    );
    sizes.iter().for_each(|members| crashes(members, times));
    println!(
        "\n{:>7} {:>6} {:>6} {:>8} {:>8} {:>8}   false positives, without and with local health awareness",
        "members", "lost", "slow", "hours", "without", "with"
    );
    sizes.iter().for_each(|members| print_false_positives(members, times));
}

/// Counts false positives in 100 runs, printing the progress after each.
fn run_long_false_positive_test(members: usize, lost: u64, hours: u64) {
    let settled = bootstrapped(members, &config(true), SEED);
    let (mut hours_done, mut false_positives) = (0, 0);
    for run in 1..=100 {
        let run_hours = hours * run / 100 - hours_done;
        false_positives +=
            count_false_positives(settled.clone(), Conditions { loss_percent: lost, slow: 0 }, run_hours, SEED + run);
        hours_done += run_hours;
        println!("{members} members, {lost} % loss: {hours_done} member-hours, {false_positives} false positives");
    }
}

fn crashes(members: &[Detector], times: u64) {
    let crashes = times * (10_000 / members.len() as u64).clamp(10, 200);
    print!("{:>7} {crashes:>10}", members.len());
    for sorted in measure_detection_times(|| members.to_vec(), crashes, SEED) {
        print!(" {:>7.2} {:>7.2}", percentile(&sorted, 50), percentile(&sorted, 99));
    }
    println!();
}

fn print_false_positives(members: &[Detector], times: u64) {
    let slow = members.len().div_ceil(100);
    let without = (members.len() <= COMPARED_MAX).then(|| bootstrapped(members.len(), &config(false), SEED));
    for (lost, slow) in [(0, 0), (1, 0), (5, 0), (10, 0), (20, 0), (0, slow)] {
        let conditions = Conditions { loss_percent: lost, slow };
        let hours = 10 * times;
        let with = count_false_positives(members.to_vec(), conditions, hours, SEED);
        let without = without
            .clone()
            .map_or("-".into(), |members| count_false_positives(members, conditions, hours, SEED).to_string());
        println!("{:>7} {lost:>4} % {slow:>6} {hours:>8} {without:>8} {with:>8}", members.len());
    }
}
