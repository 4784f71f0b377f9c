//! The measure of how well replicas or voters are spread over failure domains.
//!
//! The best set has the fewest pairs of members that share a region, then a zone, then a rack. Domains are nested, so a
//! greedy choice finds such a set, and any other set can be improved by replacing one member.

use crate::types::config::Member;

/// A count for each of region, zone and rack. Lower is better, and the widest domain decides.
pub(super) type Conflicts = [usize; 3];

/// Returns how many of `others`, apart from the member itself, share its region, zone and rack.
pub(super) fn domain_conflicts<'a>(member: &Member, others: impl Iterator<Item = &'a Member>) -> Conflicts {
    let mut shared = [0; 3];
    for other in others.filter(|other| other.id != member.id && other.region == member.region) {
        let is_in_zone = other.zone == member.zone;
        shared[0] += 1;
        shared[1] += usize::from(is_in_zone);
        shared[2] += usize::from(is_in_zone && other.rack == member.rack);
    }
    shared
}

/// Returns how many pairs of a set share a region, a zone and a rack.
pub(super) fn shared_pairs<'a>(mut set: impl Iterator<Item = &'a Member> + Clone) -> Conflicts {
    let mut pairs = [0; 3];
    while let Some(member) = set.next() {
        let conflicts = domain_conflicts(member, set.clone());
        pairs.iter_mut().zip(conflicts).for_each(|(sum, count)| *sum += count);
    }
    pairs
}

#[cfg(test)]
mod tests;
