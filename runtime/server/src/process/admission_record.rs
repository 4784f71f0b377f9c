//! Compares a node's configuration with the failure domains that it was admitted with. The other members use those,
//! whatever the configuration says now.

use quorate_core::cluster::MemberRow;

use crate::join_request::JoinRequest;

/// Describes each difference, with what to do about it.
pub(super) fn differences(configured: &JoinRequest, admitted: &MemberRow) -> Vec<String> {
    let mut notes = Vec::new();
    let (known, now) = (&admitted.member, configured.member(admitted.member.id));
    for (kind, named, known, now) in [
        ("region", &configured.region, &known.region, &now.region),
        ("zone", &configured.zone, &known.zone, &now.zone),
        ("rack", &configured.rack, &known.rack, &now.rack),
    ] {
        // A node that names none has taken it from the cluster.
        if known != now && !named.is_empty() {
            notes.push(format!(
                "this node was admitted with the {kind} {known:?}, so the configured {now:?} has no effect. To \
                 change it, remove the node and add it again with an empty data directory"
            ));
        }
    }
    notes
}
