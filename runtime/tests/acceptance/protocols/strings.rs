//! String commands, TTLs and transactions over RESP. `tests/scripts/clients/differential` compares many more with Redis.

use super::in_memory;
use crate::support::{Cluster, Reply, Resp, in_parallel, wait_until};

/// Starts a cluster and waits until it has finalized its version, which TTLs on chains need.
pub(super) fn start(cluster: Cluster) -> (Cluster, Resp) {
    let cluster = cluster.start_warm();
    for node in cluster.iter() {
        let mut client = node.resp();
        wait_until("chains accept a TTL", || run(&mut client, "SET cas:warm 1 EX 900") == "OK");
    }
    let client = cluster[0].resp();
    (cluster, client)
}

pub(super) fn run(client: &mut Resp, line: &str) -> String {
    client.run(line).to_string()
}

/// Runs lines of the form `commands => reply of the last`. `K` stands for `key`, and an error matches by its start.
#[track_caller]
pub(super) fn check(client: &mut Resp, key: &str, script: &str) {
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (commands, expected) = line.split_once(" => ").unwrap();
        let commands = commands.replace(" K ", &format!(" {key} ")).replace(" K;", &format!(" {key};"));
        let replies: Vec<String> = commands.split_terminator(';').map(|command| run(client, command.trim())).collect();
        let reply = replies.last().unwrap();
        assert!(reply == expected || expected.starts_with("-E") && reply.starts_with(expected), "{line}: {replies:?}");
    }
}

#[test]
fn ttl_commands_agree_in_every_mode_that_has_ttls() {
    let (_cluster, mut client) = start(in_memory(3).set("redis.non_atomic_expire", true));
    for key in ["k", "sib:k", "cas:k"] {
        let script = "
            SET K a; EXPIRE K -0; => -ERR value is not an integer
            SET K b EX 0100; => -ERR value is not an integer
            SETEX K +5 b; => -ERR value is not an integer
            SET K b EX 9223372036854775807; => -ERR invalid expire time in 'set'
            GET K; => a
            EXPIREAT K 253402300799; EXPIRETIME K; => 253402300799
            PEXPIREAT K 9223372036854775807; => 1
            GET K; SET K v EXAT 4000000000 EXAT 4000000100; EXPIRETIME K; => 4000000100
            SET K v EX 1 PX 1; => -ERR syntax error
            EXPIREAT K 4000000000 NX; => 0
            EXPIREAT K 4000000000 GT; => 0
            EXPIREAT K 4000000000 XX LT; => 1
            EXPIRE K 1 NX GT; => -ERR NX and XX, GT or LT
            GETEX K PERSIST; => v
            GETEX K PERSIST; TTL K; => -1
            EXPIRE K 900 GT; => 0
            EXPIRE K 900 XX; => 0
            EXPIRE K 900 NX; => 1
            GETEX K EXAT 1; => v
            GETEX K EX 900; => nil
            Q.PUT K w PXAT 4000000000000; EXPIRETIME K; => 4000000000
            EXPIRE K -1 LT; EXISTS K; => 0";
        check(&mut client, key, script);
    }
    check(&mut client, "lin:k", "SET K v EX 5; => -ERR register keyspaces do not support a TTL");
}

#[test]
fn read_modify_write_commands_keep_the_ttl() {
    let (_cluster, mut client) = start(in_memory(3));
    let script = r"
        SET K 1 NX EXAT 4000000000; => OK
        SET K 2 NX PX 5000; => nil
        INCR K; => 2
        INCRBYFLOAT K 0.5e-1; => 2.05
        INCR K; => -ERR value is not an integer
        APPEND K x; => 5
        SETRANGE K 6 yz; GET K; => 2.05x\x00yz
        SETRANGE K 1048576 x; => -ERR the resulting value would exceed
        GETRANGE K -2 99; => yz
        SET K a KEEPTTL; SETBIT K 6 1; => 0
        GET K; => c
        BITCOUNT K 2 6 BIT; => 2
        BITPOS K 1; => 1
        EXPIRETIME K; => 4000000000
        GETSET K 9223372036854775807; TTL K; => -1
        INCR K; => -ERR increment or decrement would overflow
        MSETNX K 1 other 2; => -ERR MSETNX cannot be atomic";
    check(&mut client, "cas:k", script);
    check(&mut client, "k", "SETRANGE K 0 v; => -ERR atomic read-modify-write commands work only in chain keyspaces");
    assert_eq!(run(&mut client, "SET cas:lock me NX PX 50"), "OK");
    wait_until("the lock expires", || run(&mut client, "SET cas:lock you NX PX 50") == "OK");
}

#[test]
fn concurrent_deletes_of_a_chain_key_count_it_once() {
    let (cluster, mut client) = start(in_memory(3));
    for _ in 0..20 {
        run(&mut client, "SET cas:token 1");
        let counts = in_parallel(cluster.iter(), |node| node.resp().call(&["DEL", "cas:token", "cas:none"]).integer());
        assert_eq!(counts.iter().sum::<i64>(), 1);
    }
}

#[test]
fn transaction_on_one_chain_key_is_atomic() {
    let (cluster, mut client) = start(in_memory(3));
    let script = "
        MULTI; SET K 1; INCRBY K x; INCR K; PING; EXPIRE K 900; TTL K; EXEC; => [OK, -ERR value is not an integer or out of range, 2, PONG, 1, 900]
        MULTI; INCR K; INVENTED; EXEC; => -EXECABORT Transaction discarded because of previous errors
        MULTI; INCR K; DISCARD; GET K; => 2
        WATCH K; INCR K; MULTI; INCR K; EXEC; => nil
        WATCH K; MULTI; INCR K; EXEC; => [4]
        WATCH K; INCR K; UNWATCH; MULTI; GET K; EXEC; => [5]
        MULTI; INCR K; INCR cas:other; EXEC; => -EXECABORT Transaction discarded: MULTI is atomic only
        MULTI; SET lww 1; GET lww; EXEC; => -EXECABORT Transaction discarded: MULTI is atomic only
        WATCH lww; MULTI; INCR K; EXEC; => -EXECABORT Transaction discarded: after WATCH
        MULTI; EXEC; => []
        MULTI; INCR K; RESET; EXEC; => -ERR EXEC without MULTI
        MGET K lww; => [5, nil]";
    check(&mut client, "cas:k", script);
    in_parallel(cluster.iter(), |node| {
        let mut client = node.resp();
        (0..30).for_each(|_| check(&mut client, "cas:k", "MULTI; INCR K; DECR K; EXEC; => [6, 5]"));
    });
}

#[test]
fn transaction_across_keys_runs_in_order_when_allowed() {
    let (_cluster, mut client) = start(in_memory(1).set("redis.non_atomic_multi", true));
    let script = "
        MULTI; MSET a 1 b 2; INCR K; INCR a; MGET a b; SELECT 0; EXEC; => [OK, 1, -ERR atomic read-modify-write commands work only in chain keyspaces; nothing was written: use a key in a keyspace with mode \"chain\" (by default, keys that start with cas:; see also config new --default-mode), [1, 2], OK]
        MULTI; DEL a; DEL a b; EXEC; => [1, 1]
        WATCH K; MULTI; SET a 1; EXEC; => -EXECABORT Transaction discarded: after WATCH
        GET a; => nil";
    check(&mut client, "cas:k", script);
}

#[test]
fn watch_of_a_missing_key_notices_only_later_writes_across_a_purge() {
    let (cluster, mut other) = start(in_memory(3).set("gc.delay", "1s"));
    // Each key has a partition of its own, so that no other key's purge can fail its watch.
    let cases = [
        ("cas:{a}k", "", "SET K 1; DEL K;", "nil"),
        ("cas:{b}k", "", "SET K 1 PX 1;", "nil"),
        ("cas:{c}k", "SET K 1; DEL K;", "", "[OK]"),
    ];
    let mut write = |key: &str, commands: &str| {
        commands.split_terminator(';').for_each(|command| drop(run(&mut other, &command.trim().replace('K', key))));
    };
    let mut watchers = Vec::new();
    for (node, (key, before, after, _)) in cluster.iter().zip(cases) {
        let mut watcher = node.resp();
        write(key, before);
        assert_eq!(run(&mut watcher, &format!("WATCH {key}")), "OK");
        write(key, after);
        watchers.push(watcher);
    }
    for (mut watcher, (key, _, _, reply)) in watchers.into_iter().zip(cases) {
        wait_until("the tombstone is purged", || run(&mut watcher, &format!("Q.VERSION {key}")) == "nil");
        check(&mut watcher, key, &format!("MULTI; SET K 2; EXEC; => {reply}\nWATCH K; MULTI; SET K 3; EXEC; => [OK]"));
    }
}

#[test]
fn pipelined_writes_of_one_chain_key_reply_as_if_sent_one_by_one() {
    let (_cluster, mut client) = start(in_memory(3));
    let script = "SET K 1; SET K 9223372036854775806; INCR K; INCR K; DECRBY K 9223372036854775807; APPEND K x; INCR K; \
                  SET K 5 EX 900; INCRBYFLOAT K 0.5; INCR K; INCRBYFLOAT K 0.5; APPEND K 0; PERSIST K; SET K 7; SET K 0";
    let commands = |key: &str| {
        let commands = script.split("; ").chain(["INCR K"; 300]).chain(["GET K"]);
        commands.map(|command| command.replace(" K", &format!(" {key}"))).collect::<Vec<_>>()
    };
    let expected: Vec<String> = commands("cas:alone").iter().map(|command| run(&mut client, command)).collect();
    assert_eq!(expected.last().unwrap(), "300");
    for _ in 0..2 {
        assert_eq!(
            client.pipeline(commands("cas:pipelined")).iter().map(Reply::to_string).collect::<Vec<_>>(),
            expected
        );
    }
}
