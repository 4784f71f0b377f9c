//! Tests that keep two sets of identical replicas apart, when a stale DNS record leads from one to the other.

use quorate_core::wire::Names;

use super::*;
use crate::cluster_identity::ClusterIdentity;
use crate::peer::{DnsNameHash, Invitation};

const LIVE: &str = "1.1.a,1.2.b";
const TEST: &str = "1.1.c,1.2.d";

/// Starts a replica. Without an identity, it asks for admission. Release 0.3.0 announces no DNS name.
async fn replica(id: u32, dns_name: &str, identity: &str) -> Rc<Host> {
    let host = start(id).await;
    host.peers(|peers| {
        peers.set_dns_name(DnsNameHash::of(dns_name));
        peers.set_cluster_identity(ClusterIdentity::parse(identity).unwrap());
        peers.set_member_names([1, 2, 3].map(|id| (NodeId(id), format!("n{id}"))).into());
        peers.set_join_request(if identity.is_empty() { format!("n{id}") } else { String::new() });
    });
    host
}

#[test]
fn replicas_connect_unless_their_dns_names_differ_and_no_identity_unites_them() {
    run(async {
        for ((one, two), is_accepted) in [
            ((("db.test", ""), ("db.live", LIVE)), false),
            ((("db.test", ""), ("db.live", "")), false),
            ((("db.live", ""), ("DB.live.", LIVE)), true),
            ((("db.live", ""), ("", LIVE)), true),
            ((("", ""), ("db.live", LIVE)), true),
            // The name is being changed in a rolling restart.
            ((("db.new", LIVE), ("db.live", LIVE)), true),
        ] {
            let (one, two) = (replica(1, one.0, one.1).await, replica(2, two.0, two.1).await);
            two.set_members(&[&one, &two]);
            one.set_members(&[&one, &two]);
            let is_refused = || one.has_problem("cluster.dns_name");
            until("the handshake has ended", || is_refused() || one.is_connected(&two)).await;
            assert_eq!(one.is_connected(&two), is_accepted);
        }
    });
}

#[test]
fn empty_replica_accepts_only_members_of_the_cluster_that_it_has_dialed() {
    run(async {
        for dns_name in ["db", ""] {
            let (foreign, empty) = (replica(1, dns_name, LIVE).await, replica(2, "db", "").await);
            // The empty replica's own record for node 1 leads to a listener that never answers.
            let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let silent_address = silent.local_addr().unwrap().to_string();
            let first = (NodeId(1), silent_address.as_str());
            empty.peers(|peers| peers.set_members([first]));
            foreign.set_members(&[&foreign, &empty]);
            until("the foreign member is refused", || foreign.has_problem("has not reached this cluster")).await;

            let own = replica(3, "db", TEST).await;
            own.set_members(&[&empty, &own]);
            empty.peers(|peers| peers.set_members([first, (NodeId(3), own.address.as_str())]));
            until("the own cluster is reached", || empty.is_connected(&own)).await;
            let refusals = || foreign.peers(|peers| peers.counters().refused);
            let before = refusals();
            until("the foreign member is refused again", || refusals() > before + 1).await;
            assert_eq!(foreign.peers(|peers| peers.counters().connected), 0);

            foreign.set_members(&[&foreign]);
            let member = replica(1, dns_name, TEST).await;
            member.set_members(&[&member, &empty]);
            until("a member of the own cluster is accepted", || member.is_connected(&empty)).await;
        }
    });
}

#[test]
fn replica_gets_no_invitation_from_another_set() {
    run(async {
        let seed = replica(1, "db.live", LIVE).await;
        let invitation = Invitation { bootstrap: bootstrap_config(), members: Vec::new(), free: 3 };
        seed.peers(|peers| peers.set_invitation(invitation.encode()));
        let (security, names) = (Security::with_password(None), Names::default());
        for (dns_name, is_invited) in [("db.test", false), ("db.live", true), ("", true)] {
            let asker = (&names, DnsNameHash::of(dns_name));
            let reply = Invitation::ask_with(&security, &seed.address, ClusterId(7), asker).await;
            assert_eq!(reply.is_ok(), is_invited, "{dns_name}: {reply:?}");
        }
    });
}
