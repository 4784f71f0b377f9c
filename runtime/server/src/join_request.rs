//! Join request: the addresses and failure domains that a node announces when it asks to be admitted.
//!
//! The request is sent in the connection handshake. The fields that other nodes need permanently are stored in the
//! configuration change that admits the node.

use std::fmt;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use quorate_core::types::config::Member;
use quorate_core::types::id::NodeId;

/// The identity of a node that asks to join. The name and the addresses contain no space, and an empty field
/// means unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinRequest {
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
/// An additional last field, which says that the failure domains are percent-encoded. It is sent only if one contains
/// a space.
const ENCODED: &str = "%";
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

impl JoinRequest {
    /// Parses the `Display` encoding. Returns `None` if the text is malformed.
    pub fn read(text: &str) -> Option<Self> {
        let mut fields = text.split(' ').map(|field| if field == UNKNOWN { String::new() } else { field.to_owned() });
        let mut next = || fields.next();
        let (name, peer, client, admin) = (next()?, next()?, next()?, next()?);
        let domains = [next()?, next()?, next()?];
        let [region, zone, rack] = match next().as_deref() {
            None => domains,
            Some(ENCODED) => domains.map(|domain| percent_decode_str(&domain).decode_utf8_lossy().into_owned()),
            Some(_) => return None,
        };
        let is_complete = fields.next().is_none() && !name.is_empty() && !peer.is_empty() && !client.is_empty();
        is_complete.then_some(Self { name, peer, client, admin, region, zone, rack })
    }

    /// Returns the address string that is stored in configuration changes and parsed by `MemberView::from_address`.
    pub fn address(&self) -> String {
        [&self.name, &self.peer, &self.client, &self.admin].map(|field| or_placeholder(field)).join(" ")
    }

    /// Returns the cluster member that this node would become with the given `id`.
    pub fn member(&self, id: NodeId) -> Member {
        let or_default =
            |field: &str, default: &str| if field.is_empty() { default.to_owned() } else { field.to_owned() };
        let member =
            Member::new(id, or_default(&self.zone, "default"), or_default(&self.rack, &default_rack(&self.name)));
        Member { region: or_default(&self.region, Member::REGION), ..member }
    }
}

fn or_placeholder(field: &str) -> &str {
    if field.is_empty() { UNKNOWN } else { field }
}

impl fmt::Display for JoinRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (address, domains) = (self.address(), [&self.region, &self.zone, &self.rack]);
        if domains.iter().all(|domain| !domain.contains(' ')) {
            return write!(f, "{address} {}", domains.map(|domain| or_placeholder(domain)).join(" "));
        }
        let encoded = domains.map(|domain| utf8_percent_encode(domain, ESCAPED).to_string());
        write!(f, "{address} {} {ENCODED}", encoded.each_ref().map(|domain| or_placeholder(domain)).join(" "))
    }
}

/// Returns the rack of a member that names none: one of its own.
pub(crate) fn default_rack(name: &str) -> String {
    format!("rack of {name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn join_request_round_trips_and_rejects_malformed_text() {
        let request = JoinRequest {
            name: "n4".to_owned(),
            peer: "10.0.0.4:7400".to_owned(),
            client: "10.0.0.4:6379".to_owned(),
            zone: "z".to_owned(),
            ..JoinRequest::default()
        };
        assert_eq!(request.to_string(), "n4 10.0.0.4:7400 10.0.0.4:6379 - - z -");
        assert_eq!(JoinRequest::read(&request.to_string()), Some(request.clone()));
        let member = request.member(NodeId(4));
        assert_eq!((&*member.region, &*member.zone, &*member.rack), (Member::REGION, "z", "rack of n4"));
        for malformed in
            ["", "n4", "n4 a:1 b:2 - - z", "n4 a:1 b:2 - - z - more", "- a:1 b:2 - - z -", "n4 - b:2 - - z -"]
        {
            assert_eq!(JoinRequest::read(malformed), None, "{malformed}");
        }
    }

    #[test]
    fn failure_domains_may_contain_spaces() {
        let plain = JoinRequest::read("n4 a:1 b:2 - 50%25 - r").unwrap();
        assert_eq!(plain.region, "50%25");
        for request in [
            JoinRequest { region: "us east".to_owned(), ..plain.clone() },
            JoinRequest { zone: " ".to_owned(), ..plain.clone() },
            JoinRequest { rack: "row 1, rack %20".to_owned(), ..plain },
        ] {
            assert_eq!(JoinRequest::read(&request.to_string()), Some(request));
        }
    }
}
