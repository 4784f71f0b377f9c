//! Tests the failure detector's bounds on detection time and traffic. Uses the network of `examples/membership` with a
//! few seeds, and runs in seconds.

#[path = "../../examples/membership/host.rs"]
mod host;
#[path = "../../examples/membership/member.rs"]
mod member;
#[path = "../../examples/membership/runs.rs"]
mod runs;

use host::Weather;
use member::{Detector, config, settled};

const SEEDS: std::ops::Range<u64> = 0..4;

fn members(count: usize) -> Vec<Detector> {
    settled(count, &config(true), 7)
}

#[test]
fn nobody_who_is_there_is_called_down_while_the_network_is_quiet() {
    for count in [3, 20] {
        let members = members(count);
        for seed in SEEDS {
            assert_eq!(runs::live(members.clone(), Weather::default(), 3, seed), 0, "{count} members, seed {seed}");
        }
    }
}

/// The bound is in seconds, since each node probes one member per second. In 999 of 1,000 cases, a crashed member is
/// probed within 7 s. It is suspected 0.67 s later and then has 4 s to refute. Another 2 s allow for confirmations from
/// other members and for dissemination.
#[test]
fn who_has_crashed_is_called_down_by_everybody_in_time() {
    let bound = 7.0 + 0.67 + 4.0 + 2.0;
    for count in [5, 20] {
        let members = members(count);
        let [_, _, down] = runs::crash(|| members.clone(), 10, 0);
        let slowest = runs::percentile(&down, 100);
        assert!(slowest <= bound, "{count} members took {slowest} s");
    }
}

#[test]
fn a_member_at_rest_says_as_much_however_many_there_are() {
    let said = [5, 40].map(|count| runs::rest(members(count), 60, 7));
    for (messages, bytes) in said {
        assert!(messages <= 2.0, "expected one ping and one ack per second, got {messages} messages");
        assert!(bytes <= 130.0, "{bytes} bytes per second");
    }
}
