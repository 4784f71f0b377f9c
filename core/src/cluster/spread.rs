//! The measure of how well replicas or voters are spread over failure domains.
//!
//! The best set has the fewest pairs of members that share a region, then a zone, then a rack. Domains are nested, so a
//! greedy choice finds such a set, and any other set can be improved by replacing one member.

use super::DomainKind;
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

/// Returns the widest domain that would gain the majority of a set of `size`, if `to` joined `rest` in place of `from`.
/// The loss of that domain would then stop the set, even once `from` is back.
pub(super) fn gained_majority<'a>(
    rest: impl Iterator<Item = &'a Member>,
    size: usize,
    from: &Member,
    to: &Member,
) -> Option<DomainKind> {
    let (company, shared) = (domain_conflicts(to, rest), domain_conflicts(to, [from].into_iter()));
    let level = (0..3).find(|&level| size > 1 && shared[level] == 0 && company[level] == size / 2)?;
    Some([DomainKind::Region, DomainKind::Zone, DomainKind::Rack][level])
}

#[cfg(test)]
mod tests;
