//! What a node says of itself that wants to be let in: where it listens, and in which failure domains it stands.
//!
//! A visiting card. It travels in the hello of a connection, and what of it others need for ever stands in the change of the
//! cluster that lets the node in.

use std::fmt;

use quorate_core::types::config::Member;
use quorate_core::types::id::NodeId;

/// See the module's page. None of these has a space in it; empty ones are not known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applicant {
    /// Its name.
    pub name: String,
    /// Where other members reach it, as `host:port`.
    pub peer: String,
    /// Where clients do.
    pub client: String,
    /// Where its health can be asked for.
    pub admin: String,
    /// Where in the world it is.
    pub region: String,
    /// Failure domain around racks.
    pub zone: String,
    /// Failure domain.
    pub rack: String,
}

/// What stands for a word that is not known.
const UNKNOWN: &str = "-";

impl Applicant {
    /// The card as it was written; `None` for anything else.
    pub fn read(card: &str) -> Option<Self> {
        let mut words = card.split(' ').map(|word| if word == UNKNOWN { String::new() } else { word.to_owned() });
        let mut next = || words.next();
        let (name, peer, client, admin) = (next()?, next()?, next()?, next()?);
        let (region, zone, rack) = (next()?, next()?, next()?);
        let is_whole = words.next().is_none() && !name.is_empty() && !peer.is_empty() && !client.is_empty();
        is_whole.then_some(Self { name, peer, client, admin, region, zone, rack })
    }

    /// Its address, as changes of the cluster keep it: see [`crate::cluster::MemberView::from_address`].
    pub fn address(&self) -> String {
        [&self.name, &self.peer, &self.client, &self.admin].map(|word| known(word)).join(" ")
    }

    /// The member that it would be under that number.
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
