use std::assert_matches;

use super::*;
use proptest::prelude::*;

const AUTHENTICATED: Bounds =
    Bounds { frame_bytes_max: (1 << 20) + (64 << 10), args_max: 2_048, skip_bytes_max: 2 << 20 };
const UNAUTHENTICATED: Bounds = Bounds { frame_bytes_max: 16 << 10, args_max: 8, skip_bytes_max: 0 };

/// Decodes a stream that arrives in chunks of at most `step` bytes. Returns all requests and the final state.
fn decode(stream: &[u8], step: usize, bounds: Bounds) -> (Vec<Vec<Vec<u8>>>, Result<Progress, Malformed>) {
    let mut decoder = Decoder::default();
    let (mut requests, mut begin, mut received) = (Vec::new(), 0, 0);
    loop {
        match decoder.step(&stream[begin..received], bounds) {
            Ok(Progress::Complete { frame_bytes }) => {
                let request = decoder.request(&stream[begin..begin + frame_bytes]);
                requests.push((0..request.len()).map(|index| request.arg(index).to_vec()).collect());
                decoder.take();
                begin += frame_bytes;
            }
            Ok(Progress::Skip { bytes }) => begin += bytes,
            Ok(Progress::Skipped { bytes }) => {
                requests.push(vec![b"(too long)".to_vec()]);
                decoder.take();
                begin += bytes;
            }
            Ok(progress) if received == stream.len() => return (requests, Ok(progress)),
            Ok(Progress::Incomplete { bytes_needed }) => {
                assert!(bytes_needed > received - begin, "the decoder asks for bytes that have already arrived");
                assert!(
                    bytes_needed <= bounds.frame_bytes_max.max(INLINE_BYTES_MAX),
                    "the decoder asks for more bytes than its limit allows"
                );
                received = stream.len().min(received + step);
            }
            Err(malformed) => return (requests, Err(malformed)),
        }
    }
}

fn describe_decoded(stream: &str) -> String {
    let (requests, end) = decode(stream.as_bytes(), usize::MAX, AUTHENTICATED);
    let requests: Vec<_> = requests
        .iter()
        .map(|args| args.iter().map(|arg| arg.escape_ascii().to_string()).collect::<Vec<_>>().join("|"))
        .collect();
    match end {
        Ok(_) => requests.join("; "),
        Err(malformed) => format!("{}! {malformed}", requests.join("; ")),
    }
}

#[test]
fn requests_are_split_into_their_arguments() {
    for (stream, expected) in [
        ("*1\r\n$4\r\nPING\r\n", "PING"),
        ("*2\r\n$3\r\nGET\r\n$0\r\n\r\n", "GET|"),
        ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4\r\na\r\nb\r\n*1\r\n$4\r\nPING\r\n", r"SET|k|a\r\nb; PING"),
        ("PING\r\n", "PING"),
        ("PING\n", "PING"),
        ("  set  k   v \r\n", "set|k|v"),
        ("set k \"a b\\n\\x41\\q\" 'c d\\'' \r\n", r"set|k|a b\nAq|c d\'"),
        ("set k \"\"\r\n", "set|k|"),
        ("\r\n\r\nPING\r\n", "; ; PING"),
        ("*0\r\n*-1\r\nPING\r\n", "; ; PING"),
        // A value that looks like a command is still a value.
        ("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$14\r\n\r\nFLUSHALL\r\n\r\n\r\n", r"SET|k|\r\nFLUSHALL\r\n\r\n"),
        ("GET /index.html\r\n", "GET|/index.html"),
        ("*1\r\n$4\r\nPI", ""),
    ] {
        assert_eq!(describe_decoded(stream), expected, "{stream:?}");
    }
}

#[test]
fn oversized_request_is_skipped_for_any_chunking() {
    let value = "v".repeat(1_200_000);
    let long = format!("*4\r\n$3\r\nSET\r\n$1\r\nk\r\n$1200000\r\n{value}\r\n$4\r\nKEEP\r\n");
    let stream = format!("PING\r\n{long}*1\r\n$4\r\nPING\r\n{long}");
    for step in [977, 65_536, 1_200_007, usize::MAX] {
        let (requests, end) = decode(stream.as_bytes(), step, AUTHENTICATED);
        let names: Vec<_> = requests.iter().map(|args| String::from_utf8_lossy(&args[0])).collect();
        assert_eq!(names, ["PING", "(too long)", "PING", "(too long)"], "{step}");
        assert_eq!(end, Ok(Progress::Incomplete { bytes_needed: 1 }));
    }
    let unterminated = format!("*1\r\n$1200000\r\n{value}SET a 1\r\n");
    assert_eq!(decode(unterminated.as_bytes(), 4_096, AUTHENTICATED).1, Err(Malformed::BulkEnd));
    let twice = format!("*2\r\n$1200000\r\n{value}\r\n$1200000\r\n");
    assert_matches!(decode(twice.as_bytes(), 4_096, AUTHENTICATED).1, Err(Malformed::FrameTooLong { .. }));
}

#[test]
fn malformed_input_is_rejected_with_a_reason() {
    let too_long = "Protocol error: request too long, at most 1114112 bytes are allowed";
    for (stream, expected) in [
        ("*x\r\n", "Protocol error: invalid multibulk length"),
        ("*\r\n", "Protocol error: invalid multibulk length"),
        ("*-\r\n", "Protocol error: invalid multibulk length"),
        ("*1\n", "Protocol error: invalid multibulk length"),
        ("*1\r$", "Protocol error: invalid multibulk length"),
        ("*+1\r\n", "Protocol error: invalid multibulk length"),
        ("*99999999999999999999\r\n", "Protocol error: invalid multibulk length"),
        ("*00000000000000000000000000000000001\r\n", "Protocol error: invalid multibulk length"),
        ("*1048576\r\n", "Protocol error: invalid multibulk length, at most 2048 arguments are allowed"),
        ("*9223372036854775807\r\n", "Protocol error: invalid multibulk length, at most 2048 arguments are allowed"),
        ("*1\r\n*1\r\n*1\r\n", "Protocol error: expected '$', got '*'"),
        ("*1\r\n:4\r\n", "Protocol error: expected '$', got ':'"),
        ("*1\r\n\r\n", r"Protocol error: expected '$', got '\r'"),
        ("*1\r\n$-1\r\n", "Protocol error: invalid bulk length"),
        ("*1\r\n$-2147483648\r\n", "Protocol error: invalid bulk length"),
        ("*1\r\n$abc\r\n", "Protocol error: invalid bulk length"),
        ("*1\r\n$18446744073709551615\r\n", "Protocol error: invalid bulk length"),
        ("*1\r\n$9223372036854775807\r\n", too_long),
        ("*1\r\n$2147483648\r\n", too_long),
        ("*1\r\n$2097152\r\n", too_long),
        ("*1\r\n$4\r\nPINGxx", "Protocol error: an argument does not end with CR LF"),
        ("*1\r\n$4\r\nPING\n\r", "Protocol error: an argument does not end with CR LF"),
        ("set k \"a\r\n", "Protocol error: unbalanced quotes in request"),
        ("set k 'a\r\n", "Protocol error: unbalanced quotes in request"),
        ("set k \"a\"b\r\n", "Protocol error: unbalanced quotes in request"),
        ("\u{1}\u{2}", "Protocol error: a request cannot start with byte 0x01"),
        ("\u{7f}ELF", "Protocol error: a request cannot start with byte 0x7f"),
        ("\u{16}\u{3}\u{1}", "TLS is not enabled on this node; nothing was executed"),
        ("POST / HTTP/1.1\r\n", "this port speaks the Redis protocol, not HTTP; nothing was executed"),
        ("post /x\r\n", "this port speaks the Redis protocol, not HTTP; nothing was executed"),
        ("GET / HTTP/1.1\r\n", "this port speaks the Redis protocol, not HTTP; nothing was executed"),
        ("Host: localhost\r\n", "this port speaks the Redis protocol, not HTTP; nothing was executed"),
        ("PRI * HTTP/2.0\r\n", "this port speaks the Redis protocol, not HTTP; nothing was executed"),
    ] {
        assert_eq!(describe_decoded(stream), format!("! {expected}"), "{stream:?}");
    }
}

#[test]
fn nothing_after_a_foreign_protocol_is_read_as_a_command() {
    let (requests, end) = decode(b"POST / HTTP/1.1\r\nHost: x\r\n\r\nSET k v\r\n", usize::MAX, AUTHENTICATED);
    assert_eq!((requests.len(), end), (0, Err(Malformed::Http)));
    let (requests, end) = decode(b"PING\r\nHost: x\r\nSET k v\r\n", usize::MAX, AUTHENTICATED);
    assert_eq!((requests.len(), end), (1, Err(Malformed::Http)));
}

#[test]
fn unauthenticated_client_has_lower_limits() {
    for (stream, is_ok) in [
        ("*8\r\n".to_owned(), true),
        ("*9\r\n".to_owned(), false),
        ("*1\r\n$16000\r\n".to_owned(), true),
        ("*1\r\n$16384\r\n".to_owned(), false),
        // The limit applies to the whole request, not to each argument.
        (format!("*8\r\n{}", "$4096\r\n".to_owned() + &"x".repeat(4_096) + "\r\n").repeat(1), true),
        (format!("*8\r\n{}", ("$4096\r\n".to_owned() + &"x".repeat(4_096) + "\r\n").repeat(4)), false),
        ("x".repeat(16_383), true),
        ("x".repeat(16_384), false),
        ("x ".repeat(9) + "\r\n", false),
    ] {
        assert_eq!(decode(stream.as_bytes(), usize::MAX, UNAUTHENTICATED).1.is_ok(), is_ok, "{:.20} ...", stream);
    }
    assert!(
        decode("x".repeat(65_536).as_bytes(), 1_000, AUTHENTICATED).1.is_err(),
        "inline commands are limited to 64 KiB"
    );
}

#[test]
fn declared_lengths_allocate_nothing() {
    let mut decoder = Decoder::default();
    let progress = decoder.step(b"*2048\r\n$1000000\r\n", AUTHENTICATED).unwrap();
    assert_eq!(progress, Progress::Incomplete { bytes_needed: 17 + 1_000_002 });
    assert_eq!(decoder.args.capacity(), 0);
    assert_eq!(decoder.inline.capacity(), 0);
}

#[test]
fn owned_argument_is_copied_unless_it_is_a_quarter_of_its_buffer() {
    let frame = Bytes::from_static(b"*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n$8\r\nthevalue\r\n");
    let mut decoder = Decoder::default();
    decoder.step(&frame, AUTHENTICATED).unwrap();
    let expected = (Bytes::from_static(b"key"), Bytes::from_static(b"thevalue"));
    let is_slice = |owned: &Bytes| frame.as_ptr_range().contains(&owned.as_ptr());
    for (request, key_shared, value_shared) in [
        (decoder.request(&frame), false, false),
        (decoder.shared_request(&frame, 33), false, false),
        (decoder.shared_request(&frame, 32), false, true),
        (decoder.shared_request(&frame, 12), true, true),
    ] {
        let (key, value) = request.own_two(1);
        assert_eq!((is_slice(&key), is_slice(&value)), (key_shared, value_shared));
        assert_eq!((key, value), expected);
        assert_eq!(is_slice(&request.own(2)), value_shared);
    }
}

#[test]
fn only_a_small_key_and_value_share_an_allocation() {
    for (value_bytes, is_joint) in [(0, true), (100, true), (1_000, false)] {
        let value = "v".repeat(value_bytes);
        let frame = Bytes::from(format!("*3\r\n$3\r\nSET\r\n$3\r\nkey\r\n${value_bytes}\r\n{value}\r\n"));
        let mut decoder = Decoder::default();
        decoder.step(&frame, AUTHENTICATED).unwrap();

        let (owned_key, owned_value) = decoder.shared_request(&frame, 1 << 16).own_two(1);
        assert_eq!((&owned_key[..], &owned_value[..]), (&b"key"[..], value.as_bytes()));
        assert_eq!(owned_key.is_unique(), !is_joint, "{value_bytes} bytes");
    }
}

/// Generates streams that mix valid requests with fragments and random bytes.
fn almost_valid_streams() -> impl Strategy<Value = Vec<u8>> {
    let part = prop_oneof![
        4 => prop::collection::vec(prop::collection::vec(any::<u8>(), 0..20), 0..5).prop_map(|args| {
            let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
            for arg in args {
                bytes.extend(format!("${}\r\n", arg.len()).bytes());
                bytes.extend(arg);
                bytes.extend(b"\r\n");
            }
            bytes
        }),
        2 => "[ -~]{0,30}\r\n".prop_map(String::into_bytes),
        1 => "[*$][-0-9]{0,25}\r\n".prop_map(String::into_bytes),
        1 => prop::collection::vec(any::<u8>(), 0..10),
    ];
    prop::collection::vec(part, 0..8).prop_map(|parts| parts.concat())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn chunked_input_decodes_like_contiguous_input(stream in almost_valid_streams(), step in 1usize..9) {
        let (whole, chunked) = (decode(&stream, usize::MAX, AUTHENTICATED), decode(&stream, step, AUTHENTICATED));
        prop_assert_eq!(&whole.0, &chunked.0);
        prop_assert_eq!(whole.1.as_ref().err(), chunked.1.as_ref().err());
    }

    #[test]
    fn arbitrary_bytes_yield_requests_or_an_error(stream in prop::collection::vec(any::<u8>(), 0..300), step in 1usize..50) {
        let _ended = decode(&stream, step, UNAUTHENTICATED);
    }

    #[test]
    fn encoded_requests_round_trip(requests in prop::collection::vec(
        prop::collection::vec(prop::collection::vec(any::<u8>(), 0..40), 1..6), 0..6), step in 1usize..30) {
        let mut stream = Vec::new();
        for args in &requests {
            stream.extend(format!("*{}\r\n", args.len()).bytes());
            for arg in args {
                stream.extend(format!("${}\r\n", arg.len()).bytes());
                stream.extend(arg);
                stream.extend(b"\r\n");
            }
        }
        let (decoded, end) = decode(&stream, step, AUTHENTICATED);
        prop_assert_eq!(decoded, requests);
        prop_assert!(end.is_ok());
    }
}
