//! `/v1/kv/KEY` follows RFC 9110.

use std::io::Write;
use std::net::Shutdown;

use super::in_memory;
use super::wire::{self, http};
use crate::support::{eventually, http, in_parallel, stream};

/// The tag of the key's current value replaces this word in a header.
const TAG: &str = "TAG";

#[test]
fn preconditions_follow_rfc_9110() {
    let cluster = in_memory(1).start_warm();
    let port = cluster[0].addresses.admin;
    let (if_match, if_none_match) = ("If-Match", "If-None-Match");
    // The statuses of GET, PUT and DELETE for a key with a value, and then for a deleted key.
    for (headers, with_value, without_value) in [
        (&[(if_match, TAG)][..], [200, 204, 204], [404, 412, 412]),
        (&[(if_match, "*")], [200, 204, 204], [404, 412, 412]),
        (&[(if_match, "\"x\", TAG")], [200, 204, 204], [404, 412, 412]),
        (&[(if_match, "\"x\""), (if_match, TAG)], [200, 204, 204], [404, 412, 412]),
        (&[(if_match, "\"x\"")], [412, 412, 412], [404, 412, 412]),
        (&[(if_match, "W/TAG")], [412, 412, 412], [404, 412, 412]),
        (&[(if_none_match, TAG)], [304, 412, 412], [404, 201, 204]),
        (&[(if_none_match, "*")], [304, 412, 412], [404, 201, 204]),
        (&[(if_none_match, "W/TAG")], [304, 412, 412], [404, 201, 204]),
        (&[(if_none_match, "\"x\", TAG")], [304, 412, 412], [404, 201, 204]),
        (&[(if_none_match, "\"x\"")], [200, 204, 204], [404, 201, 204]),
        (&[(if_match, TAG), (if_none_match, TAG)], [304, 412, 412], [404, 412, 412]),
        (&[(if_match, "\"x\""), (if_none_match, TAG)], [412, 412, 412], [404, 412, 412]),
        (&[(if_match, "unquoted")], [400, 400, 400], [400, 400, 400]),
        (&[(if_none_match, "unquoted")], [400, 400, 400], [400, 400, 400]),
    ] {
        for (setup, statuses) in [("PUT", with_value), ("DELETE", without_value)] {
            for (method, status) in ["GET", "PUT", "DELETE"].into_iter().zip(statuses) {
                let label = format!("{method} after {setup} with {headers:?}");
                assert_eq!(http(port, &format!("{setup} /v1/kv/cas:k"), &[], b"").status, 204);
                let current_tag = || http(port, "GET /v1/kv/cas:k", &[], b"").headers["etag"].clone();
                let before = current_tag();
                let values: Vec<String> = headers.iter().map(|(_, value)| value.replace(TAG, &before)).collect();
                let headers: Vec<_> =
                    headers.iter().zip(&values).map(|((name, _), value)| (*name, &value[..])).collect();
                let response = http(port, &format!("{method} /v1/kv/cas:k"), &headers, b"");
                assert_eq!(response.status, status, "{label}");
                match (method, status) {
                    ("PUT", 201 | 204) => {
                        assert!(response.headers["etag"] == current_tag() && current_tag() != before, "{label}");
                    }
                    ("DELETE", 204) => assert_eq!(http(port, "GET /v1/kv/cas:k", &[], b"").status, 404, "{label}"),
                    _ => assert_eq!(current_tag(), before, "{label} must not change the key"),
                }
            }
        }
    }
}

#[test]
fn racing_conditional_writes_have_exactly_one_winner() {
    let cluster = in_memory(3).start_warm();
    let line = "PUT /v1/kv/cas:race";
    let (mut name, mut value, mut success) = ("If-None-Match", "*".to_owned(), 201);
    for _ in 0..5 {
        let responses = in_parallel(0..12, |racer| {
            eventually("the node takes the write", || {
                let port = cluster[racer % 3].addresses.admin;
                Some(http(port, line, &[(name, &value)], &[racer as u8])).filter(|response| response.status != 503)
            })
        });
        let statuses: Vec<u16> = responses.iter().map(|response| response.status).collect();
        let winner = statuses.iter().position(|status| *status == success).unwrap_or_else(|| panic!("{statuses:?}"));
        assert_eq!(statuses.iter().filter(|status| **status == 412).count(), 11, "{statuses:?}");
        assert_eq!(http(cluster[0].addresses.admin, "GET /v1/kv/cas:race", &[], b"").body, [winner as u8]);
        (name, value, success) = ("If-Match", responses[winner].headers["etag"].clone(), 204);
    }
}

#[test]
fn partial_values_are_not_stored() {
    let cluster = in_memory(1).start_warm();
    let (port, line) = (cluster[0].addresses.admin, "PUT /v1/kv/k");
    assert_eq!(http(port, line, &[], b"0123456789").status, 204);
    assert_eq!(http(port, line, &[("Content-Range", "bytes 2-3/10")], b"XX").status, 400);

    let mut stream = stream::connect(port);
    stream.write_all(format!("{}XX", http::head(line, &[], 10)).as_bytes()).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    // The node may also close the connection without a response.
    assert!(wire::read_response(&mut stream, line).ok().is_none_or(|response| response.status == 400));
    assert_eq!(http(port, "GET /v1/kv/k", &[], b"").text(), "0123456789");
}

#[test]
fn keys_and_siblings_need_not_be_utf_8() {
    let cluster = in_memory(1).start_warm();
    let mut client = cluster[0].resp();
    let get = |target: &str| http(cluster[0].addresses.admin, &format!("GET /v1/kv/{target}"), &[], b"");
    client.call(&[&b"SET"[..], b"\xff\x00k", b"v"]);
    assert_eq!([get("%FF%00k").text(), get("%ff%00%6b").text()], ["v", "v"]);
    client.call(&["Q.PUT", "sib:k", "text"]);
    client.call(&[&b"Q.PUT"[..], b"sib:k", b"\xff"]);
    assert_eq!(get("sib:k").text(), "{\"values\":[{\"b64\":\"/w==\"},\"text\"]}\n");
}
