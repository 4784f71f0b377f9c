//! Scripts, the order of pipelines, and refused commands. `tests/scripts/clients/differential` compares scripts with Redis.

use super::in_memory;
use super::strings::{check, run, start};
use super::wire;
use crate::support::{Reply, in_parallel, wait_until};

const INCREMENT: &str = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n";

#[test]
fn script_replies_as_in_redis_and_uses_one_chain_key() {
    let (_cluster, mut client) = start(in_memory(3));
    for (script, words, expected) in [
        ("return redis.call('incrby',KEYS[1],ARGV[1])", "1 cas:n 5", "5"),
        ("return {1,2.9,'x',false,true,nil,7}", "0", "[1, 2, x, nil, 1]"),
        ("redis.call('set',KEYS[1],'x') return redis.call('incr',KEYS[1])", "1 cas:n", "-ERR value is not an integer"),
        ("return cjson.encode({10/2,unpack(ARGV)})", "0 a", r#"[5,\"a\"]"#),
        ("return redis.call('del',KEYS[1])", "2 cas:n cas:m", "-ERR a script may use only one key"),
        ("redis.call('del',KEYS[1]) redis.call('get','cas:m')", "1 cas:n", "-ERR 'get' was refused"),
        ("return 1", "1 n", "-ERR the key of a script must be in a keyspace with mode"),
        ("return redis.call('get',KEYS[1])", "1 cas:n", "x"),
        ("redis.call('expire',KEYS[1],900) return redis.call('append',KEYS[1],'y')", "1 cas:n", "2"),
        ("redis.call('append',KEYS[1],'z') return redis.call('ttl',KEYS[1]) > 0", "1 cas:n", "1"),
        ("return redis.call('persist',KEYS[1])", "1 cas:n", "1"),
    ] {
        let reply = client.call(&["EVAL", script].into_iter().chain(words.split(' ')).collect::<Vec<_>>()).to_string();
        assert!(reply == expected || reply.starts_with('-') && reply.starts_with(expected), "{script}: {reply}");
    }
    let hash = client.call(&["SCRIPT", "LOAD", INCREMENT]).text();
    let replies =
        client.pipeline([&format!("EVALSHA {hash} 1 cas:p"), "INCR cas:p", &format!("EVALSHA_RO {hash} 1 cas:p")]);
    assert!(Reply::Array(replies).to_string().starts_with("[1, 2, -ERR Write commands are not allowed"));
    run(&mut client, "SCRIPT FLUSH");
    assert!(run(&mut client, &format!("EVALSHA {hash} 0")).starts_with("-NOSCRIPT"));
}

#[test]
fn scripts_of_all_nodes_on_one_key_apply_once_each() {
    let (cluster, _) = start(in_memory(3));
    let replies = in_parallel(0..12, |number| {
        let mut client = cluster[number % 3].resp();
        (0..50).map(|_| client.call(&["EVAL", INCREMENT, "1", "cas:hot"]).integer()).collect::<Vec<_>>()
    });
    let mut numbers = replies.concat();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=600));
}

#[test]
fn shebang_is_checked_and_its_flags_apply() {
    let (_cluster, mut client) = start(in_memory(1));
    for (command, shebang, body, expected) in [
        ("EVAL", "#!lua\n", INCREMENT, "1"),
        ("EVAL", "#!lua  flags= flags=allow-oom,allow-stale,no-cluster,allow-cross-slot-keys\r\n", INCREMENT, "2"),
        ("EVAL_RO", "#!lua flags=no-writes\n", "return redis.call('get', KEYS[1])", "2"),
        ("EVAL", "#!lua flags=no-writes\n", INCREMENT, "-ERR Write commands are not allowed"),
        ("EVAL_RO", "#!lua\n", "return 1", "-ERR Can not execute a script with write flag"),
        ("EVAL", "#!lua\n", "error('x')", "-ERR user_script:2: x"),
        ("EVAL", "#!lua", "", "-ERR Invalid script shebang"),
        ("EVAL", "#!js\n", "", "-ERR Unexpected engine in script shebang: #!js"),
        ("EVAL", "#!lua name=a\n", "", "-ERR Unknown lua shebang option: name=a"),
        ("EVAL", "#!lua flags=fast\n", "", "-ERR Unexpected flag in script shebang: fast"),
    ] {
        let reply = client.call(&[command, &format!("{shebang}{body}"), "1", "cas:k"]).to_string();
        assert!(reply.starts_with(expected), "{shebang}{body}: {reply}");
    }
    let hash = client.call(&["SCRIPT", "LOAD", &format!("#!lua flags=no-writes\n{INCREMENT}")]).text();
    assert!(run(&mut client, &format!("EVALSHA {hash} 1 cas:k")).starts_with("-ERR Write commands"));
    assert!(client.call(&["SCRIPT", "LOAD", "#!js\n"]).to_string().starts_with("-ERR Unexpected engine"));
}

#[test]
fn scripts_run_beside_other_commands_in_a_transaction() {
    let (_cluster, mut client) = start(in_memory(3));
    let add = format!("EVALSHA {} 1", client.call(&["SCRIPT", "LOAD", INCREMENT]).text());
    let script = format!(
        "
        MULTI; {add} K; PEXPIRE K 900000; EXEC; => [1, 1]
        PERSIST K; => 1
        MULTI; SET K 5; {add} K; EVAL return(9) 0; {add} K; GET K; EXEC; => [OK, 6, 9, 7, 7]
        MULTI; EVALSHA 0 1 K; INCR K; EXEC; => [-NOSCRIPT No matching script. Please use EVAL., 8]
        MULTI; EVAL error() 1 K; EVAL ( 0; EVAL return -1; INCR K; EXEC; GET K; => 9
        MULTI; INCR K; EVAL redis.call('flushdb') 1 K; EXEC; => -ERR 'flushdb' was refused
        MULTI; {add} K; INCR cas:other; EXEC; => -EXECABORT
        MULTI; {add} lww; GET lww; EXEC; => -EXECABORT
        MULTI; EVAL return(1) 0; GET lww; EXEC; => [1, nil]
        WATCH K; MULTI; {add} K; EXEC; => [10]
        WATCH K; MULTI; EVAL_RO return(1) 1 K; GET K; EXEC; => [1, 10]
        WATCH K; SET K 10; MULTI; {add} K; EXEC; => nil
        WATCH K; INCR K; MULTI; EVAL return(1) 0; EXEC; => nil
        GETDEL K; => 11
        WATCH K; SET K 1; DEL K; MULTI; {add} K; EXEC; => nil
        WATCH K; MULTI; {add} K; EXEC; => [1]"
    );
    check(&mut client, "cas:k", &script);
    let replies = client.pipeline(["MULTI", &format!("{add} cas:k"), "INCR cas:k", "EXEC", "GET cas:k"]);
    assert_eq!(replies[4].text(), "3");
}

#[test]
fn concurrent_transactions_with_scripts_are_atomic() {
    let (cluster, _) = start(in_memory(3));
    let sums = in_parallel(0..6, |number| {
        let mut client = cluster[number % 3].resp();
        let first = if number < 2 { "WATCH cas:k" } else { "PING" };
        let commands = [first, "MULTI", "EVAL return(redis.call('incr',KEYS[1])) 1 cas:k", "INCR cas:k", "EXEC"];
        let replies = std::iter::repeat_with(|| client.pipeline(commands).remove(4));
        let committed = replies.filter(|reply| *reply != Reply::Null).take(10);
        committed.map(|reply| (reply.items()[0].integer(), reply.items()[1].integer())).collect::<Vec<_>>()
    });
    let mut sums = sums.concat();
    sums.sort_unstable();
    assert_eq!(sums, Vec::from_iter((1..=60).map(|count| (2 * count - 1, 2 * count))));
}

#[test]
fn pipelines_of_two_connections_never_both_miss_the_other_write() {
    let (cluster, _) = start(in_memory(3));
    let barrier = std::sync::Barrier::new(2);
    let reads = in_parallel([("x", "y"), ("y", "x")], |(own, other)| {
        let mut client = cluster[0].resp();
        let round = |round| {
            barrier.wait();
            client.pipeline([format!("SET cas:{own}{round} 1"), format!("GET cas:{other}{round}")]).remove(1)
        };
        (0..100).map(round).collect::<Vec<_>>()
    });
    assert!(reads[0].iter().zip(&reads[1]).all(|pair| pair != (&Reply::Null, &Reply::Null)));
}

#[test]
fn refused_commands_are_counted_by_bounded_names_and_logged_once() {
    let (cluster, mut client) = start(in_memory(1));
    client.pipeline(["HSET h f v", "hset h f v", "INCR lww", "SELECT 1", "hunter2", "hunter3", "EVAL return 1 lww"]);
    client.call(&["EVAL", "redis.pcall('lpush', KEYS[1], 1)", "1", "cas:k"]);
    let (info, status) =
        (client.run("INFO").text(), wire::http(cluster[0].addresses.admin, "GET /v1/status", &[], b"").text());
    for (name, count) in [("hset", 2), ("incr", 1), ("select", 1), ("unknown", 2), ("eval", 1), ("lpush", 1)] {
        assert_eq!(
            cluster[0].metric(&format!("quorate_refused_commands_total{{command=\"{name}\"}}")),
            f64::from(count)
        );
        assert!(info.contains(&format!("refused_{name}:{count}")) && status.contains(&format!("\"{name}\":{count}")));
    }
    wait_until("the last refusal is logged", || cluster[0].log().contains("refused lpush"));
    assert_eq!(cluster[0].log().matches("command.refused").count(), 6);
    assert!(!cluster[0].log().contains("hunter"));
}

#[test]
fn commands_that_libraries_probe_are_answered_and_obey_their_options() {
    let (_cluster, mut client) = start(in_memory(1));
    let script = "
        INCRBYFLOAT K 0.024390243902439025; INCRBYFLOAT K -0.024390243902439025; => 0
        MULTI; SELECT 0; GET K; EXEC; => [OK, 0]
        MULTI; SELECT 0; GET lww; EXEC; => [OK, nil]
        MEMORY USAGE K; => 6
        MEMORY USAGE missing SAMPLES 0; => nil
        MEMORY USAGE K FAST; => -ERR syntax error
        COMMAND GETKEYS MSET a 1 b 2; => [a, b]
        COMMAND GETKEYS PING; => -ERR The command has no key arguments
        COMMAND LIST FILTERBY PATTERN EVAL*_ro; => [eval_ro, evalsha_ro]
        COMMAND LIST FILTERBY ACLCAT read; => -ERR syntax error
        COMMAND COUNT x; => -ERR unknown subcommand
        CLIENT NO-EVICT maybe; => -ERR syntax error
        ROLE; => [master, 0, []]
        Q.CAS K 0 1 TTL 900000; PERSIST K; => 1";
    check(&mut client, "cas:k", script);
    let replies = client.pipeline(["MULTI", "TIME", "INCR cas:k", "EXEC"]);
    let [time, sum] = replies[3].items() else { panic!("{replies:?}") };
    assert_eq!((time.items().len(), sum.integer()), (2, 2));
}
