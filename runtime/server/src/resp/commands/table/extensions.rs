//! The `Q.` commands for applications and operators.

use super::{NO_KEY, ONE_KEY, row};
use crate::resp::command::Action::{Admin, Connection, Immediate, Read, Write};
use crate::resp::command::Command;
use crate::resp::commands::{connection, data, explain, listing, operator, overview, server, strings};

pub(super) const ROWS: &[Command] = &[
    row(
        "q.get",
        -2,
        Read(data::q_get),
        ONE_KEY,
        "quorate",
        "Reads a key: [CTX c] [LEVEL l | R n] [TIMEOUT ms] [META] [CLUSTER id].",
    ),
    row(
        "q.put",
        -3,
        Write(data::q_put),
        ONE_KEY,
        "quorate",
        "Writes a key: [CTX c] [LEVEL l | W n] [TTL ms | PXAT ms] [ID client seq] [VERSION v] [TIMEOUT ms] [META] \
         [CLUSTER id] [RESTORE].",
    ),
    row(
        "q.del",
        -2,
        Write(data::q_del),
        ONE_KEY,
        "quorate",
        "Deletes a key: [CTX c] [LEVEL l | W n] [ID client seq] [VERSION v] [TIMEOUT ms] [META] [CLUSTER id].",
    ),
    row(
        "q.cas",
        -4,
        Write(strings::cas),
        ONE_KEY,
        "quorate",
        "Compare-and-set. Sets a value if the key is missing, or has the given value or version: NIL|value|VALUE \
         v|VERSION v new [TTL ms] [ID client seq]. Returns 1 if set, otherwise 0. Chain keyspaces only.",
    ),
    row(
        "q.add",
        6,
        Write(strings::add),
        ONE_KEY,
        "quorate",
        "Adds to an integer exactly once, however often the request is retried: delta ID client seq. Chain keyspaces \
         only.",
    ),
    row(
        "q.range",
        -2,
        Read(listing::q_range),
        ONE_KEY,
        "quorate",
        "Lists the keys with a prefix that contains a hash tag, in byte order: [FROM key] [AFTER key] [TO key] \
         [COUNT n] [VALUES] [LEVEL l] [TIMEOUT ms] [CLUSTER id].",
    ),
    row(
        "q.register",
        1,
        Immediate(server::register),
        NO_KEY,
        "quorate",
        "Returns a new client id. In chain keyspaces, a write with ID client seq is applied at most once, even if \
         it is retried on other nodes.",
    ),
    row(
        "q.siblings",
        -2,
        Read(data::q_siblings),
        ONE_KEY,
        "quorate",
        "Returns all concurrent values (siblings) of a key. Takes the options of Q.GET.",
    ),
    row(
        "q.version",
        -2,
        Read(data::q_version),
        ONE_KEY,
        "quorate",
        "Returns the version of a key's value or deletion. Takes the options of Q.GET.",
    ),
    row(
        "q.held",
        2,
        Read(data::q_held),
        ONE_KEY,
        "quorate",
        "Describes this node's own replica of a key, without the values. Used by `quorate key explain`.",
    ),
    row(
        "q.missed",
        2,
        Read(data::q_missed),
        ONE_KEY,
        "quorate",
        "Lists the replicas for which this node holds a hint for the key. Used by `quorate key explain`.",
    ),
    row(
        "q.waitsync",
        3,
        Read(data::q_waitsync),
        ONE_KEY,
        "quorate",
        "Waits until every replica has a key's current version and returns it, or fails after the given number of \
         milliseconds.",
    ),
    row(
        "q.explain",
        2,
        Read(explain::explain),
        ONE_KEY,
        "quorate",
        "Returns a key's placement and consistency guarantees.",
    ),
    row(
        "q.consistency",
        -1,
        Connection(connection::consistency),
        NO_KEY,
        "quorate",
        "Returns or sets this connection's default consistency levels, each a level name, 'keyspace' or a number of \
         replicas: [l] | [READ l] [WRITE l].",
    ),
    row(
        "q.session",
        -1,
        Connection(connection::session),
        NO_KEY,
        "quorate",
        "Enables monotonic reads and read-your-writes on this connection. Returns a token with which another \
         connection can resume the session: [TOKEN t].",
    ),
    row(
        "q.overlap",
        1,
        Connection(connection::overlap),
        NO_KEY,
        "quorate",
        "Lets this connection's pipelined commands run at the same time. Only those on one key then keep their order.",
    ),
    row(
        "q.goaway",
        1,
        Connection(connection::goaway),
        NO_KEY,
        "quorate",
        "Asks for a last TRYAGAIN error when the node stops. Requests that have no reply before it were not executed.",
    ),
    row(
        "q.repair",
        1,
        Admin(server::repair),
        NO_KEY,
        "quorate",
        "Starts anti-entropy between this node and every other member. `quorate cluster repair` runs this on all \
         nodes and waits.",
    ),
    row(
        "q.cluster",
        1,
        Immediate(overview::overview),
        NO_KEY,
        "quorate",
        "Reports cluster health as this node sees it: verdict, summary, epoch, leader, partitions, members and the smallest write quorum.",
    ),
    row(
        "q.epoch",
        -1,
        Immediate(server::epoch),
        NO_KEY,
        "quorate",
        "Returns the latest configuration epoch known to this node. NEXT also proposes a no-op configuration \
         change: [NEXT].",
    ),
    row(
        "q.admit",
        -2,
        Admin(operator::admit),
        NO_KEY,
        "quorate",
        "Admits the named node, which must have sent a join request: name [NEW]. NEW never replaces a member. \
         `quorate cluster add` and `replace` run this and wait.",
    ),
    row(
        "q.recover",
        2,
        Admin(operator::recover),
        NO_KEY,
        "quorate",
        "Forces recovery after a loss beyond the cluster's fault tolerance: ALONE|COPIES|KEYS. `quorate cluster recover` \
         runs the steps that are needed.",
    ),
    row(
        "q.rejoin",
        2,
        Admin(operator::rejoin),
        NO_KEY,
        "quorate",
        "Makes this node, which must have the given name and be fenced, set its data aside and request readmission. \
         Used by `quorate cluster replace`.",
    ),
    row(
        "q.remove",
        -2,
        Admin(operator::remove),
        NO_KEY,
        "quorate",
        "Removes a member once its data has moved to other members: name [LOST]. LOST is refused for a running \
         member. `quorate cluster remove` runs this and waits.",
    ),
    row(
        "q.upgrade",
        2,
        Admin(operator::upgrade),
        NO_KEY,
        "quorate",
        "Raises this node's disk format to the given cluster version, which rules out a rollback. `quorate cluster \
         upgrade` runs this on all members.",
    ),
    row(
        "q.amend",
        3,
        Admin(operator::amend),
        NO_KEY,
        "quorate",
        "Proposes an online change, unless the layout has changed since the given epoch: epoch json. Used by `quorate \
         cluster keyspace`, `weight`, `drain`, `rebalance` and `upgrade`.",
    ),
];
