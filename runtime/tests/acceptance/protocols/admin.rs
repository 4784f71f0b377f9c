//! The admin port against its OpenAPI document. `wire::http` checks each response, so these tests provoke them.

use super::openapi::{DOCUMENT, HOST_PATH, KEY_PATH};
use super::wire::{http, try_http};
use super::{SECRET, in_memory, scan};
use crate::support::{eventually, wait_until};

const METHODS: [&str; 8] = ["PUT", "GET", "HEAD", "DELETE", "POST", "PATCH", "OPTIONS", "TRACE"];

/// Returns each method and path of the document as a request line, with its operation if there is one.
fn requests() -> impl Iterator<Item = (String, Option<&'static serde_json::Value>)> {
    DOCUMENT["paths"].as_object().unwrap().iter().flat_map(|(path, item)| {
        let target = match path.as_str() {
            KEY_PATH => "/v1/kv/k",
            HOST_PATH => "/stopz/127.0.0.1",
            "/v1/range" => "/v1/range?prefix=%7Bk%7D",
            path => path,
        };
        METHODS.map(|method| (format!("{method} {target}"), item.get(method.to_ascii_lowercase())))
    })
}

#[test]
fn documented_operations_succeed_and_other_methods_get_405() {
    let cluster = scan::start(in_memory(3));
    let port = cluster[0].addresses.admin;
    wait_until("the node is safe to stop", || http(port, "GET /stopz", &[], b"").status == 200);
    for (line, operation) in requests() {
        let response = http(port, &line, &[], b"");
        if operation.is_some() && line.contains("/stopz/") {
            assert_eq!(response.status, 503, "the only host is never safe to stop");
        } else if operation.is_some() {
            assert!(response.status < 400, "{line}: {response:?}");
        } else {
            assert!(response.status == 405 && response.headers["allow"].contains("GET"), "{line}: {response:?}");
        }
    }
    let served: serde_json::Value = serde_json::from_slice(&http(port, "GET /openapi.json", &[], b"").body).unwrap();
    assert_eq!(served, *DOCUMENT);
    for (line, status) in [
        ("GET /readyz?verbose&quorum&synced", 200),
        ("GET /v1/events?of=node.", 200),
        ("GET /v1/events?since=1", 400),
        ("GET /v1/kv/", 404),
        ("GET /stopz/unknown", 404),
    ] {
        assert_eq!(http(port, line, &[], b"").status, status, "{line}");
    }
    // The 404 text lists the paths that the server has.
    for path in
        http(port, "GET /invented", &[], b"").text().split([' ', ',', '\n']).filter(|word| word.starts_with('/'))
    {
        assert!(DOCUMENT["paths"].get(path.replace("KEY", "{key}")).is_some(), "{path} is not documented");
    }
    // A configuration change puts an entry into `/v1/epochs`, so that its schema is checked too.
    wait_until("a change is listed", || {
        cluster[0].resp().call(&["Q.EPOCH", "NEXT"]);
        http(port, "GET /v1/epochs", &[], b"").text().contains("\"summary\"")
    });
}

#[test]
fn documented_security_is_enforced() {
    let with_token = scan::start(in_memory(1).each(|node| node.set_file("auth.admin_token_file", SECRET)));
    let without_token = in_memory(1).start_warm();
    // A request for a host name is not treated as local.
    let (host, bearer) = (("Host", "db.example"), format!("Bearer {SECRET}"));
    for (line, operation) in requests() {
        let Some(operation) = operation else { continue };
        let statuses = [
            http(without_token[0].addresses.admin, &line, &[host], b"").status,
            http(with_token[0].addresses.admin, &line, &[host], b"").status,
        ];
        let is_public = operation["security"].as_array().is_some_and(Vec::is_empty);
        // The only node of a cluster is never safe to stop.
        let public = if line.contains("/stopz") { 503 } else { 200 };
        assert_eq!(statuses, if is_public { [public, public] } else { [403, 401] }, "{line}");
        let status = http(with_token[0].addresses.admin, &line, &[host, ("Authorization", &bearer)], b"").status;
        assert!(status < 400 || status == public, "{line}");
    }
}

#[test]
fn responses_are_as_documented_before_the_cluster_has_formed() {
    let mut cluster = in_memory(3);
    cluster[0].bootstrap();
    let port = cluster[0].addresses.admin;
    eventually("the admin port answers", || try_http(port, "GET /livez", &[], b"").ok());
    for (line, _) in requests().filter(|(_, operation)| operation.is_some()) {
        let needs_cluster =
            ["/readyz", "/stopz/", "/v1/kv/", "/v1/keys", "/v1/range"].iter().any(|path| line.contains(path));
        assert_eq!(http(port, &line, &[], b"").status == 503, needs_cluster, "{line}");
    }
}

#[test]
fn metrics_format_follows_the_accept_header() {
    let cluster = in_memory(1).start_warm();
    let prometheus_server = "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;\
                             q=0.75,text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
    for (accept, is_open_metrics) in [
        (None, true),
        (Some("*/*"), true),
        (Some("text/plain"), false),
        (Some("text/plain;version=0.0.4;q=1,*/*;q=0.1"), false),
        (Some("application/openmetrics-text;q=0.3, text/plain;q=0.9"), false),
        (Some("application/openmetrics-text"), true),
        (Some(prometheus_server), true),
    ] {
        let response =
            http(cluster[0].addresses.admin, "GET /metrics", accept.map(|value| ("Accept", value)).as_slice(), b"");
        let (content_type, text) = (&response.headers["content-type"], response.text());
        assert_eq!(content_type.starts_with("application/openmetrics-text"), is_open_metrics, "{accept:?}");
        assert_eq!(text.contains("# TYPE quorate_build info\n"), is_open_metrics, "{accept:?}");
        assert!(text.contains("\nquorate_build_info{") && text.contains("\nquorate_requests_total{"), "{text}");
        if is_open_metrics {
            continue;
        }
        // The Prometheus format has fewer types, and a family has the name of its samples.
        assert!(text.contains("# TYPE quorate_requests_total counter\n"), "{text}");
        for family in text.lines().filter(|line| line.starts_with("# TYPE ")) {
            assert!([" counter", " gauge", " histogram"].iter().any(|kind| family.ends_with(kind)), "{family}");
        }
    }
}
