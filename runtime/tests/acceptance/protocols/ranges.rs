//! `Q.RANGE` and `Q.ADD` through RESP, HTTP and gRPC.

use quorate_server::grpc::proto::{AddRequest, RangeRequest, RegisterRequest};
use tonic::Code;

use super::{in_memory, wire};
use crate::support::{Cluster, Reply, Resp, wait_until};

fn start() -> (Cluster, Resp) {
    let cluster = in_memory(3).start_warm();
    let mut client = cluster[0].resp();
    wait_until("the node can scan", || !client.run("Q.SCAN 0").is_error());
    assert_eq!(client.run("Q.OVERLAP").text(), "OK");
    (cluster, client)
}

fn run_all(client: &mut Resp, lines: impl IntoIterator<Item = String>) {
    for batch in Vec::from_iter(lines).chunks(500) {
        assert!(client.pipeline(batch).iter().all(|reply| !reply.is_error()));
    }
}

/// Returns the keys of one reply, and the key to continue after.
fn page(client: &mut Resp, line: &str) -> (Vec<String>, Option<String>) {
    let reply = client.run(line);
    let [next, entries] = reply.items() else { panic!("{line}: {reply:?}") };
    let key = |entry: &Reply| if let Reply::Array(parts) = entry { parts[0].text() } else { entry.text() };
    (entries.items().iter().map(key).collect(), (*next != Reply::Null).then(|| next.text()))
}

#[test]
fn bounds_and_pages_are_the_same_in_every_protocol_and_mode() {
    let (cluster, mut client) = start();
    for mode in ["", "lin:", "sib:", "cas:"] {
        let prefix = format!("{mode}{{ann}}:");
        let key = |name: &str| format!("{prefix}{name}");
        run_all(&mut client, ["d", "b", "a", "e", "c", ""].map(|name| format!("SET {} v", key(name))));
        run_all(&mut client, ["{ann}", "{ann}9", "{ann};", "{bob}:a"].map(|name| format!("SET {mode}{name} v")));

        for (options, names) in [
            (String::new(), &["", "a", "b", "c", "d", "e"][..]),
            (format!(" FROM {} TO {}", key("b"), key("d")), &["b", "c"]),
            (format!(" FROM {} AFTER {}", key("b"), key("c")), &["d", "e"]),
            (format!(" FROM ! AFTER ! TO {}", key("a")), &[""]),
            (format!(" FROM {} TO {}", key("d"), key("b")), &[]),
            (" AFTER ~".to_owned(), &[]),
        ] {
            let expected = (names.iter().map(|name| key(name)).collect(), None);
            assert_eq!(page(&mut client, &format!("Q.RANGE {prefix}{options}")), expected, "{options}");
        }
        let first = page(&mut client, &format!("Q.RANGE {prefix} FROM {} COUNT 2 VALUES", key("b")));
        assert_eq!(first, (vec![key("b"), key("c")], Some(key("c"))));

        let request = RangeRequest {
            prefix: prefix.clone().into(),
            from: key("b").into(),
            limit: 2,
            values: true,
            ..Default::default()
        };
        let reply =
            wire::grpc(cluster[1].addresses.grpc, async |kv| Ok(kv.range(request).await?.into_inner())).unwrap();
        assert!(reply.entries.iter().map(|entry| &entry.key).eq(&first.0) && reply.next_after == key("c"), "{reply:?}");
        assert_eq!(reply.entries[0].values[0].value, "v");

        let path = format!("/v1/range?prefix={mode}%7Bann%7D:&limit=4");
        let first = cluster[2].json(&path);
        let last = cluster[2].json(&format!("{path}&after={}", first["next_after"].as_str().unwrap()));
        assert!(last["keys"][0]["key"] == key("d") && last["next_after"].is_null(), "{last}");
    }
}

#[test]
fn one_reply_passes_thousands_of_tombstones_and_ends_at_about_a_megabyte() {
    let (_cluster, mut client) = start();
    run_all(&mut client, (0..5_000).map(|number| format!("Q.DEL {{t}}{number:04}")).chain(["SET {t}z v".to_owned()]));
    assert_eq!(page(&mut client, "Q.RANGE {t} COUNT 1"), (vec!["{t}z".to_owned()], None));

    let keys: Vec<String> = (0..30).map(|number| format!("{{v}}{number:02}")).collect();
    keys.iter().for_each(|key| assert_eq!(client.call(&["SET", key, &"v".repeat(100_000)]), Reply::ok()));
    let (mut listed, mut next) = page(&mut client, "Q.RANGE {v} VALUES");
    assert_eq!(listed.len(), 11);
    while let Some(after) = next {
        let more;
        (more, next) = page(&mut client, &format!("Q.RANGE {{v}} VALUES AFTER {after}"));
        listed.extend(more);
    }
    assert_eq!(listed, keys);
}

#[test]
fn invalid_requests_name_their_cause() {
    let (_cluster, mut client) = start();
    let id = client.run("Q.REGISTER").text();
    run_all(&mut client, ["SET cas:text a".to_owned(), format!("SET cas:full {}", i64::MAX)]);
    for (line, cause) in [
        ("Q.RANGE order:".to_owned(), "hash tag"),
        ("Q.RANGE {}{a}".to_owned(), "hash tag"),
        (format!("Q.RANGE {{a}} FROM {}", "k".repeat(5_000)), "4096"),
        ("Q.RANGE {a} COUNT 0".to_owned(), "syntax error"),
        ("Q.RANGE {a} TO".to_owned(), "syntax error"),
        ("Q.RANGE {a} LEVEL linearizable".to_owned(), "LEVEL"),
        ("Q.ADD cas:n 1".to_owned(), "wrong number"),
        (format!("Q.ADD cas:n 1 TTL {id} 1"), "syntax error"),
        (format!("Q.ADD cas:n 1.5 ID {id} 1"), "not an integer"),
        ("Q.ADD cas:n 1 ID me 1".to_owned(), "Q.REGISTER"),
        (format!("Q.ADD plain 1 ID {id} 1"), "chain"),
        (format!("Q.ADD cas:text 1 ID {id} 2"), "not an integer"),
        (format!("Q.ADD cas:full 1 ID {id} 3"), "overflow"),
    ] {
        let error = client.try_run(&line).unwrap_err();
        assert!(error.contains(cause), "{line:.40}: {error}");
    }
}

#[test]
fn addition_counts_once_across_nodes_and_protocols_and_keeps_the_ttl() {
    let (cluster, mut client) = start();
    let register = async |kv: &mut _| {
        Ok(quorate_server::grpc::proto::kv_client::KvClient::register(kv, RegisterRequest {}).await?.into_inner())
    };
    let id = wire::grpc(cluster[1].addresses.grpc, register).unwrap().client_id;
    let add = |node: usize, key: &'static str, delta, sequence| {
        let request = AddRequest { key: key.into(), delta, client_id: id.clone(), sequence };
        wire::grpc(cluster[node].addresses.grpc, async |kv| Ok(kv.add(request).await?.into_inner().version))
    };

    client.run("SET cas:n 10 EX 1000");
    let version = add(1, "cas:n", 5, 1).unwrap();
    assert_eq!(add(2, "cas:n", 5, 1).unwrap(), version);
    for node in cluster.iter() {
        assert_eq!(node.resp().run(&format!("Q.ADD cas:n 5 ID {id} 1")), Reply::ok());
        assert_eq!(node.resp().run(&format!("Q.ADD cas:n -2 ID {id} 2")), Reply::ok());
    }
    assert_eq!(client.run("GET cas:n").text(), "13");
    assert!(client.run("TTL cas:n").integer() > 0);

    assert_eq!(add(0, "cas:n", 7, 1).unwrap_err().code(), Code::InvalidArgument, "another amount");
    assert_eq!(add(0, "cas:other", 1, 0).unwrap_err().code(), Code::InvalidArgument, "no sequence number");
    assert_eq!(add(0, "cas:n", i64::MAX, 3).unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(add(0, "plain", 1, 4).unwrap_err().code(), Code::FailedPrecondition);
}
