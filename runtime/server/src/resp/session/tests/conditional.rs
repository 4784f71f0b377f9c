//! Tests of the replies to atomic read-modify-write commands.

use super::TestSession;

#[test]
fn conditional_commands_reply_like_redis() {
    let mut test = TestSession::new();
    for (line, expected) in [
        ("set k 1 nx", "+OK"),
        ("set k 2 nx", "$-1"),
        ("set k 2 nx get", "$1 1"),
        ("set none 2 xx", "$-1"),
        ("set k 2 xx", "+OK"),
        ("set k 3 ifeq 1", "$-1"),
        ("set k 3 ifeq 2 get", "$1 2"),
        ("set k 4 get", "$1 3"),
        ("setnx k 5", ":0"),
        ("setnx new 5", ":1"),
        ("getset k 10", "$1 4"),
        ("incr k", ":11"),
        ("decr k", ":10"),
        ("incrby k -15", ":-5"),
        ("decrby k -15", ":10"),
        ("incrby count 7", ":7"),
        ("incrby k 01", "-ERR value is not an integer or out of range"),
        ("decrby k -9223372036854775808", "-ERR decrement would overflow"),
        ("append k x", ":3"),
        ("incr k", "-ERR value is not an integer or out of range"),
        ("append fresh ab", ":2"),
        ("q.cas k 10x 11", ":1"),
        ("q.cas k 10x 12", ":0"),
        ("q.cas k nil 12", ":0"),
        ("q.cas k version 17.n2.i9.4 12", ":1"),
        ("q.cas k version soon 12", "-ERR invalid VERSION; pass a version returned by Q.VERSION"),
        ("q.cas k a b c d", "-ERR syntax error: Q.CAS key NIL|value|VALUE v|VERSION v new"),
        ("q.cas k value 12 nil", ":1"),
        ("q.cas k nil 13", ":0"),
        ("q.cas k value nil 12 id i1.b1.1 7", ":1"),
        ("q.cas k 12 13 id i1.b1.1 x", "-ERR ID expects a client id"),
        ("delex k ifeq 13", ":0"),
        ("delex k ifeq", "-ERR syntax error: DELEX key [IFEQ value | VERSION v]"),
        ("delex new", ":1"),
        ("delex new", ":0"),
        ("getdel k", "$2 12"),
        ("getdel k", "$-1"),
        ("set k 1 nx xx", "-ERR syntax error"),
    ] {
        let reply = test.run(line);
        assert!(reply == expected || reply.starts_with("-ERR") && reply.starts_with(expected), "{line}: {reply}");
    }
}
