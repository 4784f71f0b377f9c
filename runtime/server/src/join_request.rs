//! Join request: the addresses and failure domains that a node announces when it asks to be admitted.
//!
//! The request is sent in the connection handshake. The fields that other nodes need permanently are stored in the
//! configuration change that admits the node.

use std::fmt;

use quorate_core::types::config::Member;
use quorate_core::types::id::NodeId;

/// The identity of a node that asks to join. No field contains a space, and an empty field means unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applicant {
    /// The node's name.
    pub name: String,
    /// The address for connections from other members, as `host:port`.
    pub peer: String,
    /// The address for client connections.
    pub client: String,
    /// The address of the admin endpoint, which reports the node's health.
    pub admin: String,
    /// The node's region.
    pub region: String,
    /// The node's zone: a failure domain that contains racks.
    pub zone: String,
    /// The node's rack: the smallest failure domain.
    pub rack: String,
}

/// Placeholder for an unknown field in the text encoding.
const UNKNOWN: &str = "-";

impl Applicant {
    /// Parses the `Display` encoding. Returns `None` if the text is malformed.
    pub fn read(card: &str) -> Option<Self> {
        let mut words = card.split(' ').map(|word| if word == UNKNOWN { String::new() } else { word.to_owned() });
        let mut next = || words.next();
        let (name, peer, client, admin) = (next()?, next()?, next()?, next()?);
        let (region, zone, rack) = (next()?, next()?, next()?);
        let is_whole = words.next().is_none() && !name.is_empty() && !peer.is_empty() && !client.is_empty();
        is_whole.then_some(Self { name, peer, client, admin, region, zone, rack })
    }

    /// Returns the address string that is stored in configuration changes and parsed by `MemberView::from_address`.
    pub fn address(&self) -> String {
        [&self.name, &self.peer, &self.client, &self.admin].map(|word| known(word)).join(" ")
    }

    /// Returns the cluster member that this node would become with the given `id`.
    pub fn member(&self, id: NodeId) -> Member {
        let or = |word: &str, other: &str| if word.is_empty() { other.to_owned() } else { word.to_owned() };
        let member = Member::new(id, or(&self.zone, "default"), or(&self.rack, &format!("rack of {}", self.name)));
        Member { region: or(&self.region, Member::REGION), ..member }
    }
}

fn known(word: &str) -> &str {
    if word.is_empty() { UNKNOWN } else { word }
}

impl fmt::Display for Applicant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { region, zone, rack, .. } = self;
        write!(f, "{} {} {} {}", self.address(), known(region), known(zone), known(rack))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_card_is_read_as_it_was_written_or_not_at_all() {
        let card = Applicant {
            name: "n4".to_owned(),
            peer: "10.0.0.4:7400".to_owned(),
            client: "10.0.0.4:6379".to_owned(),
            zone: "z".to_owned(),
            ..Applicant::default()
        };
        assert_eq!(card.to_string(), "n4 10.0.0.4:7400 10.0.0.4:6379 - - z -");
        assert_eq!(Applicant::read(&card.to_string()), Some(card.clone()));
        let member = card.member(NodeId(4));
        assert_eq!((&*member.region, &*member.zone, &*member.rack), (Member::REGION, "z", "rack of n4"));
        for wrong in ["", "n4", "n4 a:1 b:2 - - z", "n4 a:1 b:2 - - z - more", "- a:1 b:2 - - z -", "n4 - b:2 - - z -"]
        {
            assert_eq!(Applicant::read(wrong), None, "{wrong}");
        }
    }
}
