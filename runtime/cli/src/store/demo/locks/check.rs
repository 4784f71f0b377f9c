//! Checks the acquisitions of one lock for mutual exclusion and increasing fencing tokens.
//!
//! All times come from the demo's monotonic clock, and each is a bound that no delay can invalidate: a lock was granted
//! before its reply arrived, and its TTL started after its request was sent.

use std::time::Duration;

use quorate_core::types::version::Version;

/// One acknowledged acquisition. Times are relative to the start of the workload.
#[derive(Clone, Debug)]
pub(super) struct Hold {
    /// The value that the holder stored, which is unique.
    pub(super) owner: String,
    pub(super) sent: Duration,
    pub(super) acknowledged: Duration,
    /// The time until which the lock is certainly held: the end of its TTL, or the sending of its release.
    pub(super) until: Duration,
    /// The time of a reply which showed that the holder no longer had the lock, although its TTL had not ended.
    pub(super) lost: Option<Duration>,
    /// The key's version, if the holder could read it.
    pub(super) fencing_token: Option<Version>,
}

/// Describes the first violation of a TTL that shows in replies received before `checked_until`.
pub(super) fn find_overlap(holds: &[Hold], checked_until: Duration) -> Option<String> {
    let mut holds: Vec<&Hold> = holds.iter().filter(|hold| hold.acknowledged < checked_until).collect();
    holds.sort_by_key(|hold| hold.acknowledged);
    let mut longest: Option<&Hold> = None;
    for hold in holds {
        // Neither can have been granted after the other ended.
        if let Some(other) = longest.filter(|other| hold.acknowledged < other.until && other.acknowledged < hold.until)
        {
            return Some(format!("two clients held the lock: {}, and {}", describe(other), describe(hold)));
        }
        if let Some(lost) = hold.lost.filter(|lost| *lost < checked_until) {
            return Some(format!("{} had lost the lock at {lost:.3?}, within its TTL", hold.owner));
        }
        longest = longest.filter(|longest| longest.until > hold.until).or(Some(hold));
    }
    None
}

/// Describes the first acquisition whose fencing token is not above that of one which completed before it began.
pub(super) fn find_stale_token(holds: &[Hold]) -> Option<String> {
    let mut by_start: Vec<(Version, &Hold)> =
        holds.iter().filter_map(|hold| Some((hold.fencing_token?, hold))).collect();
    let mut by_end = by_start.clone();
    by_start.sort_by_key(|(_, hold)| hold.sent);
    by_end.sort_by_key(|(_, hold)| hold.acknowledged);
    let mut completed = by_end.into_iter().peekable();
    let mut highest: Option<(Version, &Hold)> = None;
    for (token, hold) in by_start {
        while let Some(earlier) = completed.next_if(|(_, earlier)| earlier.acknowledged < hold.sent) {
            highest = highest.filter(|(highest, _)| *highest > earlier.0).or(Some(earlier));
        }
        if let Some((highest, earlier)) = highest.filter(|(highest, _)| *highest >= token) {
            return Some(format!("{} got the fencing token {token} after {} got {highest}", hold.owner, earlier.owner));
        }
    }
    None
}

fn describe(hold: &Hold) -> String {
    format!("{} from {:.3?} to {:.3?}", hold.owner, hold.acknowledged, hold.until)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hold(owner: &str, times_ms: [u64; 3], token: u64) -> Hold {
        let [sent, acknowledged, until] = times_ms.map(Duration::from_millis);
        let fencing_token = Some(format!("{token}.n1.i1.1").parse().unwrap());
        Hold { owner: owner.to_owned(), sent, acknowledged, until, lost: None, fencing_token }
    }

    #[test]
    fn acquisition_within_another_ttl_is_an_overlap() {
        let holds = [hold("b", [700, 790, 1_500], 2), hold("a", [0, 10, 800], 1)];
        let finding = find_overlap(&holds, Duration::MAX).unwrap();
        assert!(finding.contains("a from 10.000ms to 800.000ms, and b from 790.000ms"), "{finding}");
        assert_eq!(find_overlap(&holds, Duration::from_millis(750)), None, "a clock was stepped before b's reply");
    }

    #[test]
    fn slow_requests_and_replies_are_not_violations() {
        // The request of b waited for a's lock to expire. The reply to c arrived after its own lock had expired.
        let holds = [hold("a", [900, 910, 1_700], 2), hold("b", [1_000, 1_750, 1_800], 3), hold("c", [0, 950, 800], 1)];
        assert_eq!(find_overlap(&holds, Duration::MAX), None);
        assert_eq!(find_stale_token(&holds), None);
    }

    #[test]
    fn lock_lost_within_its_ttl_is_reported() {
        let holds = [Hold { lost: Some(Duration::from_millis(300)), ..hold("a", [0, 10, 800], 1) }];
        assert!(find_overlap(&holds, Duration::MAX).unwrap().starts_with("a had lost the lock"));
    }

    #[test]
    fn fencing_token_must_increase() {
        for token in [4, 5] {
            let holds = [hold("a", [0, 10, 20], 5), hold("b", [30, 40, 50], token)];
            assert!(find_stale_token(&holds).unwrap().starts_with("b got the fencing token"));
        }
    }
}
