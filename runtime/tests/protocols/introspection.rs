//! `INFO`, `CLIENT`, `CONFIG GET` and `SLOWLOG` report true values.

use super::nodes::Setup;
use super::wire::{self, Reply, RespClient};
use super::{eventually, wait_until};

fn info(client: &mut RespClient, name: &str) -> String {
    let text = client.run("INFO all").text();
    text.lines().find_map(|line| line.strip_prefix(&format!("{name}:"))).unwrap_or_default().to_owned()
}

#[test]
fn info_counts_commands_and_keys_with_a_ttl_across_a_restart() {
    let mut cluster = Setup { engine: "lsm", ..Setup::ONE }.start();
    let mut client = RespClient::connect(cluster.first().client);
    client.pipeline(["SET a v EX 9000", "SET a v EX 8000", "SET b v EX 9000", "SET b v", "GET a", "GET none"]);
    assert!(info(&mut client, "cmdstat_get").starts_with("calls=2,"));
    assert_eq!(["keyspace_hits", "keyspace_misses"].map(|name| info(&mut client, name)), ["1", "1"]);
    assert!(info(&mut client, "used_memory").parse::<u64>().unwrap() > 1 << 20);
    assert!(info(&mut client, "db0").starts_with("keys=3,expires=1,"));
    drop(client);
    cluster.signal(0, "TERM");
    cluster.wait_for_exit(0);
    cluster.spawn(0);
    cluster.wait_until_serving();
    let line = info(&mut RespClient::connect(cluster.first().client), "db0");
    let mean_ttl: u64 = line.strip_prefix("keys=3,expires=1,avg_ttl=").expect(&line).parse().unwrap();
    assert!((7_000_000..8_001_000).contains(&mean_ttl), "{line}");
}

#[test]
fn client_list_shows_every_connection_and_kill_closes_one() {
    let cluster = Setup { settings: &["limits.max_clients=77"], ..Setup::ONE }.start();
    let mut client = RespClient::connect(cluster.first().client);
    let mut other = wire::connect(cluster.first().client);
    std::io::Write::write_all(&mut other, b"CLIENT SETNAME other\r\n").unwrap();
    let line = eventually("the other connection is listed", || {
        client.run("CLIENT LIST").text().lines().find(|line| line.contains(" name=other ")).map(str::to_owned)
    });
    let id = &line.split(' ').next().unwrap()["id=".len()..];
    assert_eq!(client.run(&format!("CLIENT LIST ID {id}")).text().lines().count(), 1);
    assert_eq!(client.run("CLIENT LIST ID 999999").text(), "");
    assert_eq!(client.run(&format!("CLIENT KILL ID {id}")).integer(), 1);
    assert_eq!(wire::read_until_closed(&mut other), b"+OK\r\n");
    wait_until("one connection is left", || client.run("CLIENT LIST TYPE normal").text().lines().count() == 1);
    assert_eq!(client.run("CONFIG GET maxclients").field("maxclients").unwrap().text(), "77");
}

#[test]
fn slowlog_keeps_the_newest_commands_without_values_or_passwords() {
    let cluster = Setup { settings: &["redis.slowlog_threshold=0s", "redis.slowlog_length=2"], ..Setup::ONE }.start();
    let mut client = RespClient::connect(cluster.first().client);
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
    let cluster = Setup { settings: &["limits.max_batch=1000"], ..Setup::ONE }.start();
    let mut client = RespClient::connect(cluster.first().client);
    for (line, expected) in [
        (format!("MGET{}", " k".repeat(2_048)), "ERR at most 1000 keys"),
        (format!("MGET{}", " k".repeat(50_000)), "ERR at most 1000 keys"),
        ("AUTH anything".to_owned(), "ERR AUTH <password> called without any password"),
        ("AUTH other anything".to_owned(), "WRONGPASS"),
    ] {
        assert!(matches!(client.run(&line), Reply::Error(text) if text.starts_with(expected)), "{expected}");
        assert_eq!(client.run("PING").text(), "PONG");
    }
    assert!(matches!(client.call(&["SET", "", "v"]), Reply::Error(text) if text.contains("1 to 4096 bytes")));
}
