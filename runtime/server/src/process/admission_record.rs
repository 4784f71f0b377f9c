//! Compares a node's configuration with the addresses and failure domains that it was admitted with. The other members
//! use those, whatever the configuration says now.

use quorate_core::cluster::MemberRow;

use crate::join_request::JoinRequest;
use crate::view::MemberView;

/// Describes each difference, with what to do about it.
pub(super) fn differences(configured: &JoinRequest, admitted: &MemberRow) -> Vec<String> {
    let (id, name) = (admitted.member.id, &configured.name);
    let mut notes = Vec::new();
    // The row of an initial member has no address: the configuration files supply it.
    if let Some(known) = MemberView::from_address(id, &admitted.address) {
        let client = format!("{}:{}", known.host, known.port);
        for (kind, known, now) in [("peer", &known.peer, &configured.peer), ("client", &client, &configured.client)] {
            if known != now {
                notes.push(format!(
                    "the cluster knows this node at the {kind} address {known}, but it is configured with {now}. \
                     Restore the old address, or start it with an empty data directory and run quorate cluster \
                     replace {name}"
                ));
            }
        }
    }
    let (known, now) = (&admitted.member, configured.member(id));
    for (kind, known, now) in
        [("region", &known.region, &now.region), ("zone", &known.zone, &now.zone), ("rack", &known.rack, &now.rack)]
    {
        if known != now {
            notes.push(format!(
                "this node was admitted with the {kind} {known:?}, so the configured {now:?} has no effect. To \
                 change it, remove the node and add it again with an empty data directory"
            ));
        }
    }
    notes
}
