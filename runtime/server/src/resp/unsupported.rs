//! Unsupported Redis commands and their alternatives, so that a client that depends on one learns why from its first
//! error.

/// The names of each group of commands, separated by spaces, and their explanation.
const GROUPS: &[(&str, &str)] = &[
    ("rename renamenx copy bitop lcs", "no command is atomic across keys; read with GET and write with SET"),
    ("bitfield bitfield_ro", "use GETBIT, SETBIT, GETRANGE and SETRANGE"),
    ("randomkey", "use SCAN to list keys a page at a time"),
    (
        "dump restore restore-asking migrate object",
        "read and write values with GET and SET; to copy keys from Redis, use 'quorate import'",
    ),
    ("fcall fcall_ro function", "there are no functions; use EVAL on one chain key"),
    (
        "subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe publish spublish pubsub monitor",
        "there is no publish/subscribe",
    ),
    ("swapdb move", "only database 0 exists"),
    (
        "wait waitaof save bgsave bgrewriteaof lastsave",
        "each write specifies how many replicas must store it durably before the reply; see Q.PUT LEVEL",
    ),
    (
        "psync sync replconf",
        "there are no RDB dumps or Redis replication streams; to export data, use 'quorate backup'",
    ),
    (
        "replicaof slaveof failover",
        "replication and failover are automatic; change the members with 'quorate cluster add' and 'remove', and copy \
         keys from Redis with 'quorate import'",
    ),
    ("shutdown", "stop the node with SIGTERM"),
    (
        "lpush lpushx rpush rpushx lpop rpop lmpop blpop brpop blmpop lrange llen lindex linsert lset lrem ltrim lpos \
         lmove blmove rpoplpush brpoplpush sort sadd srem smembers sismember smismember scard spop srandmember smove \
         sscan sunion sunionstore sinter sinterstore sdiff sdiffstore hset hsetnx hget hgetall hdel hmset hmget \
         hincrby hincrbyfloat hexists hkeys hvals hlen hscan hexpire zadd zrem zcard zcount zscore zincrby zrank \
         zrevrank zrange zrevrange zrangebyscore zrevrangebyscore zrangebylex zremrangebyscore zremrangebyrank zpopmin \
         zpopmax bzpopmin bzpopmax zscan zunionstore zinterstore xadd xread xreadgroup xrange xrevrange xlen xdel \
         xtrim xack xgroup xinfo pfadd pfcount pfmerge geoadd geosearch",
        "only string values are supported; encode the structure as a single value",
    ),
];

/// A command that is not in the command table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Unsupported {
    /// Its name if Redis has it, otherwise `unknown`. Any other text could be a password that was typed in its place.
    pub(super) name: &'static str,
    pub(super) reason: &'static str,
    /// The error reply.
    pub(super) error: String,
}

impl Unsupported {
    pub(super) fn new(name: &[u8]) -> Self {
        let shown = name[..name.len().min(64)].escape_ascii();
        let mut known = GROUPS.iter().flat_map(|(names, reason)| names.split(' ').map(move |known| (known, *reason)));
        match known.find(|(known, _)| known.as_bytes().eq_ignore_ascii_case(name)) {
            Some((name, reason)) => Self { name, reason, error: format!("ERR '{shown}' is not supported: {reason}") },
            None => Self {
                name: "unknown",
                reason: "there is no command of that name",
                error: format!("ERR unknown command '{shown}'"),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsupported_command_suggests_alternative() {
        assert!(Unsupported::new(b"FCALL").error.contains("EVAL"));
        assert!(Unsupported::new(b"SYNC").error.contains("quorate backup"));
        assert_eq!([b"HSET", b"pass"].map(|name| Unsupported::new(name).name), ["hset", "unknown"]);
    }
}
