//! What Redis has and this build does not, and what to use instead: a client that depends on it should learn so from its
//! first error.

/// What to do instead of a Redis command that this build does not have.
pub(super) fn instead_of(name: &[u8]) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    let groups: [(&[&str], &str); 11] = [
        (
            &["getex", "incrbyfloat", "setrange", "msetnx", "setbit", "rename", "renamenx", "copy"],
            "chains have INCRBY, APPEND, SETNX, GETSET, GETDEL and Q.CAS; read with GET, and write with Q.CAS what follows",
        ),
        (&["expiretime", "pexpiretime"], "nodes tell spans; ask PTTL, and add it to TIME"),
        (&["touch"], "nothing is evicted for not being used; ask EXISTS"),
        (&["keys", "randomkey"], "SCAN tells the keys, some at a time"),
        (
            &["dump", "restore", "migrate", "object"],
            "values are read and written with GET and SET; a member's data move by themselves",
        ),
        (
            &[
                "exec",
                "discard",
                "watch",
                "unwatch",
                "eval",
                "evalsha",
                "eval_ro",
                "evalsha_ro",
                "script",
                "fcall",
                "fcall_ro",
                "function",
            ],
            "there are no transactions over keys; each command stands alone",
        ),
        (
            &[
                "subscribe",
                "psubscribe",
                "ssubscribe",
                "unsubscribe",
                "punsubscribe",
                "sunsubscribe",
                "publish",
                "spublish",
                "pubsub",
                "monitor",
            ],
            "there is no publish and subscribe",
        ),
        (
            &["flushall", "flushdb", "swapdb", "move"],
            "a whole store is not emptied by one command; stop the nodes and remove their data directories",
        ),
        (
            &["wait", "waitaof", "save", "bgsave", "bgrewriteaof", "lastsave"],
            "every write says itself how many copies are durable before it is answered; see Q.PUT LEVEL",
        ),
        (
            &["replicaof", "slaveof", "failover", "psync", "sync", "replconf", "shutdown"],
            "a node is led by its configuration and by signals; see 'quorate serve'",
        ),
        (
            &[
                "lpush", "rpush", "lpop", "rpop", "lrange", "llen", "sadd", "srem", "smembers", "scard", "hset",
                "hget", "hgetall", "hdel", "hmset", "hmget", "hincrby", "zadd", "zrange", "zrem", "xadd", "xread",
                "pfadd", "geoadd", "spop", "zpopmin",
            ],
            "values are strings; keep a structure as one encoded value",
        ),
    ];
    groups.iter().find(|(names, _)| names.iter().any(|known| known.as_bytes() == name)).map(|(_, hint)| *hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_command_names_another_way() {
        assert!(instead_of(b"SETRANGE").unwrap().contains("Q.CAS"));
        assert!(instead_of(b"expiretime").unwrap().contains("PTTL"));
        assert!(instead_of(b"no-such").is_none());
    }
}
