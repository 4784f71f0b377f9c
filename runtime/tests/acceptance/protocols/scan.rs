//! Listing keys with gRPC `Scan`, `GET /v1/keys` and `quorate keys`.

use quorate_server::grpc::proto::{Level, ScanRequest, ScanResponse};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::wire::{self, http, try_http};
use super::{SECRET, in_memory};
use crate::support::{Addresses, Cluster, Reply, Resp, eventually, wait_until};

/// Starts a cluster and waits until it has finalized the version that scans need.
pub(crate) fn start(cluster: Cluster) -> Cluster {
    let cluster = cluster.start_warm();
    for node in cluster.iter() {
        wait_until("the node lists keys", || {
            http(node.addresses.admin, "GET /v1/keys?limit=1", &[], b"").status == 200
        });
    }
    cluster
}

fn write(client: &mut Resp, command: &[&str]) {
    wait_until("the write is acknowledged", || !matches!(client.call(command), Reply::Error(_)));
}

/// Writes keys of every mode, and returns all keys of the cluster in order.
fn fill(cluster: &Cluster) -> Vec<String> {
    let mut client = cluster[0].resp();
    let mut keys: Vec<String> =
        ["k", "lin:", "sib:", "cas:"].iter().flat_map(|at| (0..12).map(move |n| format!("{at}{n}"))).collect();
    keys.iter().for_each(|key| write(&mut client, &["SET", key, "v"]));
    write(&mut client, &["DEL", "warm"]);
    keys.sort();
    keys
}

fn grpc_page(node: &Addresses, request: ScanRequest) -> Result<ScanResponse, Status> {
    wire::grpc(node.grpc, async |client| Ok(client.scan(request).await?.into_inner()))
}

fn http_page(node: &Addresses, query: &str, headers: &[(&str, &str)]) -> Value {
    let response = http(node.admin, &format!("GET /v1/keys?{query}"), headers, b"");
    assert_eq!(response.status, 200, "{response:?}");
    serde_json::from_slice(&response.body).unwrap()
}

fn keys_of(page: &Value) -> Vec<String> {
    let mut keys: Vec<String> =
        page["keys"].as_array().unwrap().iter().map(|entry| entry["key"].as_str().unwrap().to_owned()).collect();
    keys.sort();
    keys
}

#[test]
fn cursor_continues_on_any_node_and_protocol() {
    let cluster = start(in_memory(4));
    let keys = fill(&cluster);
    let (mut found, mut cursor) = (Vec::new(), String::new());
    for (turn, node) in cluster.iter().map(|node| &node.addresses).cycle().enumerate() {
        let before = found.len();
        if turn % 2 == 0 {
            let page = grpc_page(node, ScanRequest { cursor, limit: 5, ..Default::default() }).unwrap();
            assert!(page.entries.iter().all(|entry| entry.values.is_empty()));
            found.extend(page.entries.iter().map(|entry| entry.key.escape_ascii().to_string()));
            cursor = page.next_cursor;
        } else {
            let page = http_page(node, &format!("limit=5&cursor={cursor}"), &[]);
            found.extend(keys_of(&page));
            cursor = page["next_cursor"].as_str().unwrap_or_default().to_owned();
        }
        assert!(found.len() - before <= 5);
        if cursor.is_empty() {
            break;
        }
    }
    found.sort();
    assert_eq!(found, keys);
}

#[test]
fn filters_and_values_are_applied() {
    let cluster = start(in_memory(1));
    let node = &cluster[0].addresses;
    fill(&cluster);
    assert_eq!(keys_of(&http_page(node, "prefix=cas%3A1", &[])), ["cas:1", "cas:10", "cas:11"]);
    assert_eq!(keys_of(&http_page(node, "pattern=*:%5B7%5D&level=all", &[])), ["cas:7", "lin:7", "sib:7"]);

    http(node.admin, "PUT /v1/kv/sib:7", &[], b"\xff");
    let siblings =
        json!([{ "value": { "b64": "/w==" }, "expires_at_ms": null }, { "value": "v", "expires_at_ms": null }]);
    assert_eq!(http_page(node, "prefix=sib:7&values=true", &[])["keys"][0]["values"], siblings);
    http(node.admin, "PUT /v1/kv/%FF%00", &[], b"");
    assert_eq!(http_page(node, "prefix=%FF", &[])["keys"][0]["key"], json!({ "b64": "/wA=" }));

    write(&mut Resp::connect(node.client), &["SET", "cas:7", "lock", "PXAT", "4000000000000"]);
    let (prefix, pattern) = ("cas:".into(), "*7".into());
    let request = ScanRequest { prefix, pattern, values: true, level: Level::All.into(), ..Default::default() };
    let page = grpc_page(node, request).unwrap();
    let ([entry], "") = (&page.entries[..], &page.next_cursor[..]) else { panic!("{page:?}") };
    assert_eq!((&entry.values[0].value[..], entry.values[0].expires_at_ms), (&b"lock"[..], 4_000_000_000_000));
}

#[test]
fn bad_arguments_are_refused() {
    let cluster = start(in_memory(1));
    for query in ["cursor=x", "cursor=9-0", "cursor=0-16", "limit=0", "limit=-1", "values=1", "level=2", "count=1"] {
        assert_eq!(http(cluster[0].addresses.admin, &format!("GET /v1/keys?{query}"), &[], b"").status, 400, "{query}");
    }
    let status =
        grpc_page(&cluster[0].addresses, ScanRequest { cursor: "9-0".into(), ..Default::default() }).unwrap_err();
    assert!(status.code() == Code::InvalidArgument && status.message().contains("invalid cursor"), "{status}");
}

#[test]
fn neither_page_nor_cursor_shows_an_unreadable_key() {
    let mut cluster = in_memory(1);
    cluster[0].set_file("auth.password_file", SECRET);
    cluster[0].set_file("auth.users_file", "[[user]]\nname = 'default'\nread = ['{p}m']\nwrite = ['']\n");
    cluster[0].bootstrap();
    let (node, bearer) = (&cluster[0].addresses, format!("Bearer {SECRET}"));
    let login = [("Authorization", &bearer[..])];
    wait_until("the node lists keys", || {
        try_http(node.admin, "GET /v1/keys", &login, b"").is_ok_and(|response| response.status == 200)
    });
    for key in ["a", "b", "m", "y", "z"] {
        assert_eq!(http(node.admin, &format!("PUT /v1/kv/%7Bp%7D{key}"), &login, b"v").status, 204);
    }
    let first = http_page(node, "limit=1", &login);
    let cursor = first["next_cursor"].as_str().unwrap();
    assert!(keys_of(&first) == ["{p}m"] && cursor.ends_with("-7b707d6d"), "{first}");
    let last = http_page(node, &format!("limit=1&cursor={cursor}"), &login);
    assert!(keys_of(&last).is_empty() && last["next_cursor"].is_null(), "{last}");
    assert_eq!(grpc_page(node, ScanRequest::default()).unwrap_err().code(), Code::Unauthenticated);
}

#[test]
fn keys_command_needs_a_quorum_and_no_particular_member() {
    let mut cluster = start(in_memory(3).set("timeouts.request", "2s"));
    let keys = fill(&cluster);
    cluster[2].kill();
    let (_, output) =
        eventually("a listing succeeds", || Some(cluster[0].client_command("keys")).filter(|it| it.0 == 0));
    let mut found: Vec<&str> = output.lines().collect();
    found.sort_unstable();
    assert_eq!(found, keys);

    cluster[1].kill();
    let (code, output) = cluster[0].client_command("keys");
    assert!(code == 75 && output.contains("may be incomplete"), "{code}: {output}");
}
