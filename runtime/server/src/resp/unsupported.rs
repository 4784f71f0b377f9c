//! Unsupported Redis commands and their alternatives, so that a client that depends on one learns why from its first
//! error.

/// Returns the explanation and alternative for a Redis command that is not supported.
pub(super) fn alternative_to(name: &[u8]) -> Option<&'static str> {
    let name = name.to_ascii_lowercase();
    let groups: [(&[&str], &str); _] = [
        (
            &["rename", "renamenx", "copy", "bitop", "lcs"],
            "no command is atomic across keys; read with GET and write with SET",
        ),
        (&["bitfield", "bitfield_ro"], "use GETBIT, SETBIT, GETRANGE and SETRANGE"),
        (&["randomkey"], "use SCAN to list keys a page at a time"),
        (
            &["dump", "restore", "migrate", "object"],
            "read and write values with GET and SET; data moves between members automatically",
        ),
        (
            &["eval", "evalsha", "eval_ro", "evalsha_ro", "script", "fcall", "fcall_ro", "function"],
            "there are no scripts; on a chain key, use SET NX or IFEQ, DELEX, or WATCH and MULTI",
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
            "there is no publish/subscribe",
        ),
        (&["swapdb", "move"], "only database 0 exists"),
        (
            &["wait", "waitaof", "save", "bgsave", "bgrewriteaof", "lastsave"],
            "each write specifies how many replicas must store it durably before the reply; see Q.PUT LEVEL",
        ),
        (
            &["psync", "sync", "replconf"],
            "there are no RDB dumps or Redis replication streams; to export data, list it with 'quorate keys' and read each key",
        ),
        (
            &["replicaof", "slaveof", "failover"],
            "replication and failover are automatic; change the members with 'quorate cluster add' and 'remove'",
        ),
        (&["shutdown"], "stop the node with SIGTERM"),
        (
            &[
                "lpush", "rpush", "lpop", "rpop", "lrange", "llen", "sadd", "srem", "smembers", "scard", "hset",
                "hget", "hgetall", "hdel", "hmset", "hmget", "hincrby", "zadd", "zrange", "zrem", "xadd", "xread",
                "pfadd", "geoadd", "spop", "zpopmin",
            ],
            "only string values are supported; encode the structure as a single value",
        ),
    ];
    groups.iter().find(|(names, _)| names.iter().any(|known| known.as_bytes() == name)).map(|(_, hint)| *hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_command_suggests_alternative() {
        assert!(alternative_to(b"EVALSHA").unwrap().contains("WATCH"));
        assert!(alternative_to(b"SYNC").unwrap().contains("no RDB dumps"));
        assert!(alternative_to(b"no-such").is_none());
    }
}
