//! Tests the failure detector's bounds on detection time and traffic. Uses the network of `benches/membership` with a
//! few seeds, and runs in seconds.

#[path = "../../benches/membership/host.rs"]
mod host;
#[path = "../../benches/membership/member.rs"]
mod member;
#[path = "../../benches/membership/runs.rs"]
mod runs;

use host::Conditions;
use member::{Detector, bootstrapped, config};

const SEEDS: std::ops::Range<u64> = 0..4;

fn members(count: usize) -> Vec<Detector> {
    bootstrapped(count, &config(true), 7)
}

#[test]
#[ignore = "slow"]
fn no_false_positives_on_healthy_network() {
    for count in [3, 20] {
        let members = members(count);
        for seed in SEEDS {
            assert_eq!(
                runs::count_false_positives(members.clone(), Conditions::default(), 3, seed),
                0,
                "{count} members, seed {seed}"
            );
        }
    }
}

/// The bound is in seconds, since each node probes one member per second. In 999 of 1,000 cases, a crashed member is
/// probed within 7 s. It is suspected 0.67 s later and then has 4 s to refute. Another 2 s allow for confirmations from
/// other members and for dissemination.
#[test]
fn crashed_member_is_declared_down_by_all_within_bound() {
    let bound = 7.0 + 0.67 + 4.0 + 2.0;
    for count in [5, 20] {
        let members = members(count);
        let [_, _, down] = runs::measure_detection_times(|| members.clone(), 10, 0);
        let slowest = runs::percentile(&down, 100);
        assert!(slowest <= bound, "{count} members took {slowest} s");
    }
}

#[test]
fn idle_traffic_per_member_is_independent_of_cluster_size() {
    let traffic = [5, 40].map(|count| runs::measure_idle_traffic(members(count), 60, 7));
    for (messages, bytes) in traffic {
        assert!(messages <= 2.0, "expected one ping and one ack per second, got {messages} messages");
        assert!(bytes <= 130.0, "{bytes} bytes per second");
    }
}
