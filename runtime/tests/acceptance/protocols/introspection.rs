//! `INFO`, `CLIENT`, `CONFIG GET` and `SLOWLOG` report true values.

use std::assert_matches;

use super::{in_memory, on_disk};
use crate::support::{Reply, Resp, eventually, stream, wait_until};

fn info(client: &mut Resp, name: &str) -> String {
    let text = client.run("INFO all").text();
    text.lines().find_map(|line| line.strip_prefix(&format!("{name}:"))).unwrap_or_default().to_owned()
}

#[test]
fn info_counts_commands_and_keys_with_a_ttl_across_a_restart() {
    let mut cluster = on_disk(1).start_warm();
    let mut client = cluster[0].resp();
    client.pipeline(["SET a v EX 9000", "SET a v EX 8000", "SET b v EX 9000", "SET b v", "GET a", "GET none"]);
    assert!(info(&mut client, "cmdstat_get").starts_with("calls=2,"));
    assert_eq!(["keyspace_hits", "keyspace_misses"].map(|name| info(&mut client, name)), ["1", "1"]);
    assert!(info(&mut client, "used_memory").parse::<u64>().unwrap() > 1 << 20);
    assert!(info(&mut client, "db0").starts_with("keys=3,expires=1,"));
    drop(client);
    cluster[0].stop();
    cluster[0].start();
    cluster.warm_up();
    let line = info(&mut cluster[0].resp(), "db0");
    let mean_ttl: u64 = line.strip_prefix("keys=3,expires=1,avg_ttl=").expect(&line).parse().unwrap();
    assert!((7_000_000..8_001_000).contains(&mean_ttl), "{line}");
}

#[test]
fn client_list_shows_every_connection_and_kill_closes_one() {
    let cluster = in_memory(1).set("limits.max_clients", 77).start_warm();
    let mut client = cluster[0].resp();
    let mut other = stream::connect(cluster[0].addresses.client);
    std::io::Write::write_all(&mut other, b"CLIENT SETNAME other\r\n").unwrap();
    let line = eventually("the other connection is listed", || {
        client.run("CLIENT LIST").text().lines().find(|line| line.contains(" name=other ")).map(str::to_owned)
    });
    let id = &line.split(' ').next().unwrap()["id=".len()..];
    assert_eq!(client.run(&format!("CLIENT LIST ID {id}")).text().lines().count(), 1);
    assert_eq!(client.run("CLIENT LIST ID 999999").text(), "");
    assert_eq!(client.run(&format!("CLIENT KILL ID {id}")).integer(), 1);
    assert_eq!(stream::read_until_closed(&mut other), b"+OK\r\n");
    wait_until("one connection is left", || client.run("CLIENT LIST TYPE normal").text().lines().count() == 1);
    assert_eq!(client.run("CONFIG GET maxclients").field("maxclients").text(), "77");
}

#[test]
fn slowlog_keeps_the_newest_commands_without_values_or_passwords() {
    let cluster = in_memory(1).set("redis.slowlog_threshold", "0s").set("redis.slowlog_length", 2).start_warm();
    let mut client = cluster[0].resp();
    assert_eq!(client.run("SET k secret").text(), "OK");
    assert_eq!(client.run("AUTH default secret").text(), "OK");
    let log = client.run("SLOWLOG GET -1");
    let words = |entry: &Reply| entry.items()[3].items().iter().map(Reply::text).collect::<Vec<_>>().join(" ");
    let commands: Vec<String> = log.items().iter().map(words).collect();
    assert_eq!(commands, ["AUTH ... (2 more arguments)", "SET k ... (1 more arguments)"]);
    assert_eq!(client.pipeline(["SLOWLOG RESET", "SLOWLOG LEN"])[1].integer(), 1, "only the reset itself is left");
}

#[test]
fn refused_request_leaves_the_connection_open() {
    let cluster = in_memory(1).set("limits.max_batch", 1000).start_warm();
    let mut client = cluster[0].resp();
    for (line, expected) in [
        (format!("MGET{}", " k".repeat(2_048)), "ERR at most 1000 keys"),
        (format!("MGET{}", " k".repeat(50_000)), "ERR at most 1000 keys"),
        ("AUTH anything".to_owned(), "ERR AUTH <password> called without any password"),
        ("AUTH other anything".to_owned(), "WRONGPASS"),
    ] {
        assert_matches!(client.run(&line), Reply::Error(text) if text.starts_with(expected), "{expected}");
        assert_eq!(client.run("PING").text(), "PONG");
    }
    assert_matches!(client.call(&["SET", "", "v"]), Reply::Error(text) if text.contains("1 to 4096 bytes"));
}
