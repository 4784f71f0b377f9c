//! Tests of peer authentication that need a peer which a stock node cannot play.

use std::io::Write;

use bytes::BytesMut;

use super::*;
use crate::secret::Secret;
use crate::security::{SecurityMetrics, Sources, TlsMode};
use crate::tls::{Authority, Identity, NodeFiles, Role};

fn with_secret(is_peer_auth_optional: bool) -> Arc<Security> {
    let sources = Sources { secret: Some(Secret::new("secret")), is_peer_auth_optional, ..Sources::default() };
    Security::load(sources, SecurityMetrics::default()).unwrap()
}

fn with_certificate(ca: &crate::tls::Issued, node: &str) -> Arc<Security> {
    let authority = Authority::load(ca.certificate.as_bytes(), ca.key.as_bytes()).unwrap();
    let issued = authority.issue(&Identity::new("shop", Role::Node, node), &[], TIMEOUT * 100).unwrap();
    let files = [&issued.certificate, &issued.key, &ca.certificate].map(|text| {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file
    });
    let [certificate, key, ca] = files.each_ref().map(|file| file.path().to_str().unwrap().to_owned());
    let tls_files = NodeFiles { certificate, key, ca, deny: String::new() };
    let (cluster, node, tls_mode) = ("shop".to_owned(), node.to_owned(), TlsMode::Require);
    Security::load(Sources { cluster, node, tls_mode, tls_files, ..Sources::default() }, SecurityMetrics::default())
        .unwrap()
}

fn introduce(hosts: [&Host; 2]) {
    for host in hosts {
        host.peers(|peers| peers.set_member_names([1, 2].map(|id| (NodeId(id), format!("n{id}"))).into()));
        host.set_members(&hosts);
    }
}

#[test]
fn dialer_refuses_the_certificate_of_another_node() {
    run(async {
        let ca = Authority::create("shop", TIMEOUT * 100).unwrap();
        let (one, two) =
            (start_with(1, with_certificate(&ca, "n1")).await, start_with(2, with_certificate(&ca, "n3")).await);
        introduce([&one, &two]);
        until("the name is refused", || one.has_problem("quorate://shop/node/n3 has the wrong name for node n2")).await;
        assert_eq!([&one, &two].map(|host| host.peers(|peers| peers.counters().connected)), [0, 0]);
        let two = start_with(2, with_certificate(&ca, "n2")).await;
        introduce([&one, &two]);
        until("the right certificate is accepted", || one.is_connected(&two) && two.is_connected(&one)).await;
    });
}

#[test]
fn replayed_handshake_is_refused() {
    run(async {
        let (one, two) = (start_with(1, with_secret(false)).await, start_with(2, with_secret(false)).await);
        let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
        introduce([&one, &two]);
        let relay_address = relay.local_addr().unwrap().to_string();
        one.peers(|peers| peers.set_members([(NodeId(2), relay_address.as_str())]));
        let mut dialer = Stream::plain(relay.accept().await.unwrap().0).unwrap();
        let mut acceptor = Stream::plain(TcpStream::connect(&two.address).await.unwrap()).unwrap();
        let mut recorded = Vec::new();
        while !two.is_connected(&one) {
            let (mut request, mut reply) = (BytesMut::with_capacity(4_096), BytesMut::with_capacity(4_096));
            tokio::select! {
                read = dialer.read(&mut request) => assert_ne!(read.unwrap(), 0),
                read = acceptor.read(&mut reply) => assert_ne!(read.unwrap(), 0),
            }
            recorded.extend_from_slice(&request);
            acceptor.write_all(&request).await.unwrap();
            dialer.write_all(&reply).await.unwrap();
        }
        drop((relay, dialer, acceptor));
        until("the relayed connection is closed", || !two.is_connected(&one)).await;
        let replay = Stream::plain(TcpStream::connect(&two.address).await.unwrap()).unwrap();
        replay.write_all(&recorded).await.unwrap();
        until("the replay is refused", || two.has_problem("has a different cluster secret")).await;
        assert_eq!(two.peers(|peers| peers.counters().connected), 1);
    });
}
