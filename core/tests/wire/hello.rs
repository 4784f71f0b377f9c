//! Tests of the connection handshake.

use super::refused::malformed;
use super::*;
use quorate_core::types::config::{BootstrapConfig, Member};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::wire::{Fault, Hello, HelloError, Names};

fn bootstrap(cluster: u64, rf: u8) -> BootstrapConfig {
    let member = |id| Member::new(NodeId(id), "z", "r");
    let keyspace = Keyspace::new(Bytes::new(), Mode::Lww, [rf, 1, 1]);
    BootstrapConfig::checked(ClusterId(cluster), (1..=3).map(member).collect(), 16, rf, vec![keyspace]).unwrap()
}
const ME: NodeId = NodeId(1);

#[test]
fn hello_round_trips_and_leaves_following_bytes() {
    let hello = Hello::new(&bootstrap(7, 3), NodeId(2), ME);
    let mut input = BytesMut::new();
    for byte in hello.encode() {
        assert_eq!(Hello::take(&mut input), Ok(None));
        input.extend_from_slice(&[byte]);
    }
    input.extend_from_slice(b"QRTm");
    assert_eq!(Hello::take(&mut input), Ok(Some(hello)));
    assert_eq!(&input[..], b"QRTm");
}

#[test]
fn hello_encoding_matches_golden_bytes() {
    let hello = Hello { cluster: CLUSTER, from: NodeId(2), to: ME, bootstrap: 0x3333 };
    let golden = concat!(
        "5152546d03010001efcdab8967452301000000000d0000000d000000000000000d000000771e0a5c",
        "08021001193333000000000000",
    );
    assert_eq!(hex(&hello.encode()), golden);
}

#[test]
fn names_round_trip_and_long_ones_are_truncated() {
    let hello = Hello::new(&bootstrap(7, 3), NodeId(2), ME);
    let names =
        |cluster: &str, node: &str| Names { cluster: cluster.to_owned(), node: node.to_owned(), ..Names::default() };
    for (sent, received) in [
        (names("prod", "n2"), names("prod", "n2")),
        (names(&"ä".repeat(100), &"x".repeat(500)), names(&"ä".repeat(32), &"x".repeat(64))),
    ] {
        let mut input = BytesMut::from(&hello.encode_with(&sent)[..]);
        assert_eq!(Hello::take_with_names(&mut input), Ok(Some((hello, received))));
    }
    assert_eq!(names("a\nb", "n2").to_string(), "n2 of cluster \"a\\nb\"");
}

#[test]
fn incompatible_hello_is_rejected_with_specific_error() {
    let ours = bootstrap(7, 3);
    let accept = |hello: Hello, dialed| hello.accept(&ours, ME, |id| ours.has_member(id), dialed);
    let hello = Hello::new(&ours, NodeId(2), ME);
    assert_eq!(accept(hello, None), Ok(NodeId(2)));
    assert_eq!(accept(hello, Some(NodeId(2))), Ok(NodeId(2)));
    let (other, other_cluster) = (bootstrap(7, 2), bootstrap(8, 3));
    let cases = [
        (
            Hello::new(&other_cluster, NodeId(2), ME),
            HelloError::OtherCluster { ours: ClusterId(7), theirs: ClusterId(8) },
        ),
        (
            Hello::new(&other, NodeId(2), ME),
            HelloError::OtherBootstrap { ours: ours.fingerprint(), theirs: other.fingerprint() },
        ),
        (Hello { to: NodeId(3), ..hello }, HelloError::NotForUs { ours: ME, wanted: NodeId(3) }),
        (Hello { from: NodeId(9), ..hello }, HelloError::NotAMember { theirs: NodeId(9) }),
        (Hello { from: ME, ..hello }, HelloError::NotAMember { theirs: ME }),
    ];
    for (hello, expected) in cases {
        assert_eq!(accept(hello, None), Err(expected));
    }
    let wrong = HelloError::WrongNode { called: NodeId(3), answered: NodeId(2) };
    assert_eq!(accept(hello, Some(NodeId(3))), Err(wrong));
    assert_eq!(wrong.to_string(), "dialed node n3, but node n2 answered; check the configured addresses");
}

#[test]
fn invalid_hello_allocates_almost_nothing() {
    let cases = [
        (Raw::of(1, &vec![0; 1_025], &[]).bytes(), FrameError::TooLong { declared: 1_025, max: 1_024 }),
        (Raw::of(1, &[], b"a").bytes(), malformed("value", Fault::Unexpected)),
        (encode_to_bytes(&unknown_peer_message()), FrameError::UnexpectedKind { theirs: 19 }),
        (Bytes::from_static(b"GET / HTTP/1.1\r\n"), FrameError::BadMagic { theirs: *b"GET " }),
    ];
    for (bytes, expected) in cases {
        let mut input = BytesMut::from(&bytes[..]);
        let mut taken = None;
        let allocated = allocation_counter::measure(|| taken = Some(Hello::take(&mut input)));
        assert_eq!(taken, Some(Err(expected)));
        assert!(allocated.bytes_max < 256, "{} bytes allocated", allocated.bytes_max);
    }
}

#[test]
fn extension_round_trips_and_is_optional() {
    let (hello, names) = (Hello::anonymous(quorate_core::types::id::ClusterId(7)), Names::default());
    let extended = hello.encode_with_extension(&names, vec![1, 2, 3]);
    let take = |frame: &[u8]| Hello::take_with_extension(&mut BytesMut::from(frame));
    assert_eq!(take(&extended), Ok(Some((hello, names.clone(), vec![1, 2, 3]))));
    assert_eq!(take(&hello.encode()), Ok(Some((hello, names, Vec::new()))));
    assert_eq!(Hello::take(&mut BytesMut::from(&extended[..])), Ok(Some(hello)));
}

#[test]
fn hello_with_only_default_fields_round_trips() {
    let hello = Hello::anonymous(CLUSTER);
    assert_eq!(Hello::take(&mut BytesMut::from(&hello.encode()[..])), Ok(Some(hello)));
}
