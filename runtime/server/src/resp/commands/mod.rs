//! The commands there are: one table that dispatch, `COMMAND` and the checks before execution all read.
//!
//! A new command is a row here and the function that the row names, in the file of its kind. Names are matched by their
//! bytes in lower case.

mod cluster;
mod conditional;
mod connection;
mod data;
mod explain;
mod overview;
mod server;
mod single_key;
mod ttl;

use super::command::Action::{Answer, Connection, Greeting, Read, ReadThenWrite, Write};
use super::command::{Action, Command};
use super::decode::Request;
use super::exchange::{Exchange, Turn};
use super::reply::Writer;

const NO_KEY: [i32; 3] = [0, 0, 0];
const ONE_KEY: [i32; 3] = [1, 1, 1];
const ALL_KEYS: [i32; 3] = [1, -1, 1];
const KEY_VALUE_PAIRS: [i32; 3] = [1, -1, 2];

const fn row(
    name: &'static str,
    arity: i32,
    action: Action,
    keys: [i32; 3],
    group: &'static str,
    summary: &'static str,
) -> Command {
    Command { name, arity, action, keys, group, summary }
}

/// All commands; the two that make up a busy pipeline come first.
pub(super) static COMMANDS: &[Command] = &[
    row("get", 2, Read(data::get), ONE_KEY, "string", "Returns the value of a key, at the keyspace's level."),
    row(
        "set",
        -3,
        Write(data::set),
        ONE_KEY,
        "string",
        "Stores a value, at the keyspace's level: [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]; in chains [NX | XX | IFEQ v] [GET].",
    ),
    row(
        "del",
        -2,
        ReadThenWrite(data::del),
        ALL_KEYS,
        "generic",
        "Deletes keys one by one; counts those that a read found just before.",
    ),
    row("unlink", -2, ReadThenWrite(data::del), ALL_KEYS, "generic", "The same as DEL."),
    row("exists", -2, Read(data::exists), ALL_KEYS, "generic", "Counts the keys that have a value."),
    row("mget", -2, Read(data::mget), ALL_KEYS, "string", "Returns the values of keys, each read on its own."),
    row("mset", -3, Write(data::mset), KEY_VALUE_PAIRS, "string", "Stores values, each on its own: not atomic."),
    row("strlen", 2, Read(data::strlen), ONE_KEY, "string", "Returns the length of a value."),
    row("type", 2, Read(data::kind), ONE_KEY, "generic", "Returns 'string', or 'none' for a missing key."),
    row("setnx", 3, Write(conditional::setnx), ONE_KEY, "string", "Stores a value where there is none; chains only."),
    row(
        "getset",
        3,
        Write(conditional::getset),
        ONE_KEY,
        "string",
        "Stores a value and returns the one before; chains only.",
    ),
    row("getdel", 2, Write(conditional::getdel), ONE_KEY, "string", "Deletes a value and returns it; chains only."),
    row(
        "delex",
        -2,
        Write(conditional::delex),
        ONE_KEY,
        "string",
        "Deletes a value, if it is this one or was left by this version: [IFEQ v | VERSION v]. 1 if so, else 0; chains only.",
    ),
    row("append", 3, Write(conditional::append), ONE_KEY, "string", "Puts bytes behind a value; chains only."),
    row("incr", 2, Write(conditional::incr), ONE_KEY, "string", "Adds 1 to a number; chains only."),
    row("decr", 2, Write(conditional::decr), ONE_KEY, "string", "Takes 1 from a number; chains only."),
    row("incrby", 3, Write(conditional::incrby), ONE_KEY, "string", "Adds to a number; chains only."),
    row("decrby", 3, Write(conditional::decrby), ONE_KEY, "string", "Takes from a number; chains only."),
    row("setex", 4, Write(ttl::setex), ONE_KEY, "string", "Stores a value that lasts so many seconds."),
    row("psetex", 4, Write(ttl::setex), ONE_KEY, "string", "Stores a value that lasts so many milliseconds."),
    row(
        "expire",
        -3,
        ReadThenWrite(ttl::expire),
        ONE_KEY,
        "generic",
        "Says anew how many seconds a value lasts; deletes it if none. Refused while a key has several values (siblings).",
    ),
    row("pexpire", -3, ReadThenWrite(ttl::pexpire), ONE_KEY, "generic", "As EXPIRE, in milliseconds."),
    row("expireat", -3, ReadThenWrite(ttl::expireat), ONE_KEY, "generic", "As EXPIRE, in seconds since 1970."),
    row("pexpireat", -3, ReadThenWrite(ttl::pexpireat), ONE_KEY, "generic", "As EXPIRE, in milliseconds since 1970."),
    row(
        "persist",
        2,
        ReadThenWrite(ttl::persist),
        ONE_KEY,
        "generic",
        "Lets a value last for ever after all. Refused while a key has several values (siblings), unless the newest has no end.",
    ),
    row("ttl", 2, Read(ttl::ttl), ONE_KEY, "generic", "How many seconds a value lasts: -1 for ever, -2 if none."),
    row("pttl", 2, Read(ttl::pttl), ONE_KEY, "generic", "As TTL, in milliseconds."),
    row(
        "q.get",
        -2,
        Read(data::q_get),
        ONE_KEY,
        "quorate",
        "Reads a key: [CTX c] [LEVEL l | R n] [TIMEOUT ms] [META].",
    ),
    row(
        "q.put",
        -3,
        Write(data::q_put),
        ONE_KEY,
        "quorate",
        "Writes a key: [CTX c] [LEVEL l | W n] [TTL ms] [ID client seq] [VERSION v] [TIMEOUT ms] [META].",
    ),
    row(
        "q.del",
        -2,
        Write(data::q_del),
        ONE_KEY,
        "quorate",
        "Deletes a key: [CTX c] [LEVEL l | W n] [ID client seq] [VERSION v] [TIMEOUT ms] [META].",
    ),
    row(
        "q.cas",
        -4,
        Write(conditional::cas),
        ONE_KEY,
        "quorate",
        "Stores a value where the key holds nothing, this value, or what this version left: NIL|value|VALUE v|VERSION v new [ID client seq]. 1 if so, else 0; chains only.",
    ),
    row(
        "q.register",
        1,
        Answer(server::register),
        NO_KEY,
        "quorate",
        "Returns a client's name: with ID name sequence chains carry a write out once, however often and wherever it is sent.",
    ),
    row(
        "q.siblings",
        -2,
        Read(data::q_siblings),
        ONE_KEY,
        "quorate",
        "Returns every value of a key that nobody has merged; options as for Q.GET.",
    ),
    row(
        "q.version",
        -2,
        Read(data::q_version),
        ONE_KEY,
        "quorate",
        "Returns the version of what a key holds, or of its deletion; options as for Q.GET.",
    ),
    row(
        "q.held",
        2,
        Read(data::q_held),
        ONE_KEY,
        "quorate",
        "Tells what this node's own copy holds of a key, without its values: for `quorate key explain`.",
    ),
    row(
        "q.missed",
        2,
        Read(data::q_missed),
        ONE_KEY,
        "quorate",
        "Names the homes that have missed something of a key and will be brought it by this node: for `quorate key explain`.",
    ),
    row(
        "q.waitsync",
        3,
        Read(data::q_waitsync),
        ONE_KEY,
        "quorate",
        "Returns the version of what a key holds once every home has it, or an error after so many milliseconds.",
    ),
    row(
        "q.explain",
        2,
        Read(explain::explain),
        ONE_KEY,
        "quorate",
        "Tells where a key lives and what is promised of it.",
    ),
    row(
        "q.consistency",
        -1,
        Answer(connection::consistency),
        NO_KEY,
        "quorate",
        "Tells or chooses the levels of this connection's requests that name none; a level, keyspace, or how many copies: [l] | [READ l] [WRITE l].",
    ),
    row(
        "q.session",
        -1,
        Connection(connection::session),
        NO_KEY,
        "quorate",
        "Reads never go back behind what was read and written; returns a token to go on elsewhere: [TOKEN t].",
    ),
    row(
        "q.repair",
        1,
        Answer(server::repair),
        NO_KEY,
        "quorate",
        "Compares this node's copies with every other member's now; `quorate cluster repair` asks all and waits.",
    ),
    row(
        "q.cluster",
        1,
        Answer(overview::overview),
        NO_KEY,
        "quorate",
        "Reports cluster health as this node sees it: verdict, summary, epoch, leader, partitions, members and the smallest write quorum.",
    ),
    row(
        "q.epoch",
        -1,
        Answer(server::epoch),
        NO_KEY,
        "quorate",
        "How many changes of the cluster this node knows; NEXT has the members decide on one that alters nothing: [NEXT].",
    ),
    row(
        "q.admit",
        2,
        Answer(server::admit),
        NO_KEY,
        "quorate",
        "Lets the node of that name in, which asks for a place: `quorate cluster add` and `replace` do, and wait.",
    ),
    row(
        "q.recover",
        2,
        Answer(server::recover),
        NO_KEY,
        "quorate",
        "Goes on after more was lost than any promise covers: ALONE|COPIES. `quorate cluster recover` does both, in their order.",
    ),
    row(
        "q.rejoin",
        2,
        Answer(server::rejoin),
        NO_KEY,
        "quorate",
        "Has this node, which is called so and is refused, set its data aside and ask for its place: `quorate cluster replace` does.",
    ),
    row(
        "q.remove",
        -2,
        Answer(server::remove),
        NO_KEY,
        "quorate",
        "Lets a member go once others keep what it keeps: name [LOST]. LOST is refused for a running member. `quorate cluster remove` does, and waits.",
    ),
    row("ping", -1, Answer(server::ping), NO_KEY, "connection", "Answers PONG, or its argument."),
    row("echo", 2, Answer(server::echo), NO_KEY, "connection", "Returns its argument."),
    row(
        "hello",
        -1,
        Greeting(connection::hello),
        NO_KEY,
        "connection",
        "Chooses the protocol: [2|3 [AUTH name password] [SETNAME name]].",
    ),
    row("auth", -2, Greeting(connection::auth), NO_KEY, "connection", "Authenticates the connection."),
    row("quit", -1, Greeting(connection::quit), NO_KEY, "connection", "Closes the connection."),
    row("reset", 1, Greeting(connection::reset), NO_KEY, "connection", "Makes the connection as new."),
    row("client", -2, Connection(connection::client), NO_KEY, "connection", "Tells of and names this connection."),
    row("select", 2, Answer(server::select), NO_KEY, "connection", "Takes 0, the only database."),
    row("readonly", 1, Answer(server::accept), NO_KEY, "cluster", "Accepted: every node answers for every key."),
    row("readwrite", 1, Answer(server::accept), NO_KEY, "cluster", "Accepted: every node answers for every key."),
    row("asking", 1, Answer(server::accept), NO_KEY, "cluster", "Accepted: every node answers for every key."),
    row("info", -1, Answer(server::info), NO_KEY, "server", "Tells of this node."),
    row("command", -1, Answer(command), NO_KEY, "server", "Tells of the commands: [COUNT | LIST | DOCS | INFO]."),
    row(
        "config",
        -2,
        Answer(server::config),
        NO_KEY,
        "server",
        "GET tells a few settings; the rest is in quorate.toml.",
    ),
    row(
        "scan",
        -2,
        Answer(server::scan),
        NO_KEY,
        "generic",
        "Lists the keys in this node's replicas, a page at a time: cursor [MATCH pattern] [COUNT count] [TYPE type]; OWN: each key at one node of the cluster. TRYAGAIN while a replica is not in sync.",
    ),
    row("dbsize", 1, Answer(server::dbsize), NO_KEY, "server", "How many keys with a value this node holds."),
    row("time", 1, Answer(server::time), NO_KEY, "server", "This node's calendar clock."),
    row("cluster", -2, Answer(cluster::cluster), NO_KEY, "cluster", "Tells where keys live."),
];

/// The longest name.
const NAME_BYTES_MAX: usize = 13;

/// The command of that name, in any case.
pub(super) fn lookup(name: &[u8]) -> Option<&'static Command> {
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    for (to, from) in lower.iter_mut().zip(name) {
        *to = from.to_ascii_lowercase();
    }
    COMMANDS.iter().find(|command| command.name.as_bytes() == lower)
}

/// `COMMAND`: the table, told to whoever asks for it.
fn command(exchange: &mut Exchange, _: &mut Turn<'_>, request: &Request<'_>) {
    let named =
        |from: usize| (from..request.len()).map(|at| lookup(request.arg(at))).collect::<Vec<Option<&Command>>>();
    let all = || COMMANDS.iter().map(Some).collect::<Vec<_>>();
    let subcommand = request.arg_if(1).unwrap_or(b"info").to_ascii_lowercase();
    match &subcommand[..] {
        b"count" => exchange.reply(|writer| writer.integer(COMMANDS.len() as i64)),
        b"list" => exchange.reply(|writer| {
            writer.array(COMMANDS.len());
            COMMANDS.iter().for_each(|command| writer.bulk(command.name.as_bytes()));
        }),
        b"info" => {
            let rows = if request.len() > 2 { named(2) } else { all() };
            exchange.reply(|writer| {
                writer.array(rows.len());
                rows.into_iter().for_each(|row| command_row(writer, row));
            });
        }
        b"docs" => {
            let rows = if request.len() > 2 { named(2) } else { all() };
            exchange.reply(|writer| {
                writer.map(rows.iter().flatten().count());
                rows.into_iter().flatten().for_each(|row| command_doc(writer, row));
            });
        }
        other => {
            let shown = other.escape_ascii();
            exchange.error(format_args!("ERR unknown subcommand '{shown}'; there are COUNT, LIST, DOCS, INFO"));
        }
    }
}

/// A row of `COMMAND`, in the ten columns of Redis 7.
fn command_row(writer: &mut Writer<'_>, row: Option<&Command>) {
    let Some(command) = row else { return writer.null() };
    writer.array(10);
    writer.bulk(command.name.as_bytes());
    writer.integer(i64::from(command.arity));
    writer.set(command.flags().len());
    command.flags().iter().for_each(|flag| writer.simple(flag));
    command.keys.iter().for_each(|&place| writer.integer(i64::from(place)));
    // Categories, tips, key specifications and subcommands.
    writer.set(0);
    writer.array(0);
    writer.array(0);
    writer.array(0);
}

fn command_doc(writer: &mut Writer<'_>, command: &Command) {
    writer.bulk(command.name.as_bytes());
    writer.map(3);
    for (field, value) in [("summary", command.summary), ("since", "7.0.0"), ("group", command.group)] {
        writer.bulk(field.as_bytes());
        writer.bulk(value.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::super::unsupported::instead_of;
    use super::*;

    #[test]
    fn each_name_finds_its_own_row() {
        for command in COMMANDS {
            assert!(command.name.len() <= NAME_BYTES_MAX);
            let found = lookup(command.name.to_ascii_uppercase().as_bytes()).unwrap();
            assert!(std::ptr::eq(found, command), "{} stands twice", command.name);
            assert!(instead_of(command.name.as_bytes()).is_none(), "{} is both there and not", command.name);
            assert_eq!(command.action.access().is_some(), command.keys != NO_KEY, "{}", command.name);
        }
        for unknown in [&b""[..], b"ge", b"gett", b"get\0", b"q.case", b"a very long name indeed", b"\xff"] {
            assert!(lookup(unknown).is_none());
        }
    }

    /// `QUORATE_WRITE_DOCS=1 cargo test -p quorate-runtime --lib commands` writes the page anew.
    #[test]
    fn the_page_of_commands_says_what_the_table_says() {
        let mut page = String::from(
            "# Commands\n\nWhat a node answers on its client port, in the protocol of Redis. `COMMAND DOCS` says the same. What the levels mean, \
             and\nsessions, regions and siblings: [the runtime](../README.md).\n",
        );
        for group in ["string", "generic", "quorate", "connection", "cluster", "server"] {
            page.push_str(&format!("\n## {group}\n\n| | |\n|---|---|\n"));
            let rows = COMMANDS.iter().filter(|command| command.group == group);
            rows.for_each(|command| {
                let summary = command.summary.replace('|', "\\|");
                page.push_str(&format!("| `{}` | {summary} |\n", command.name.to_uppercase()));
            });
        }
        assert!(COMMANDS.iter().all(|command| page.contains(&format!("`{}`", command.name.to_uppercase()))));
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/commands.md");
        if std::env::var_os("QUORATE_WRITE_DOCS").is_some() {
            std::fs::write(&path, &page).expect("the page can be written");
        }
        let stands = std::fs::read_to_string(&path).expect("the page is there");
        assert!(stands == page, "commands.md says something else: QUORATE_WRITE_DOCS=1 writes it anew");
    }

    #[test]
    fn keys_are_found_where_the_table_says() {
        for (line, expected) in [
            (&["get", "k"][..], &[1][..]),
            (&["mget", "a", "b", "c"], &[1, 2, 3]),
            (&["mset", "a", "1", "b", "2"], &[1, 3]),
            (&["q.put", "k", "v", "level", "one"], &[1]),
            (&["ping"], &[]),
            (&["echo", "x"], &[]),
        ] {
            let command = lookup(line[0].as_bytes()).unwrap();
            assert_eq!(command.key_places(line.len()).collect::<Vec<_>>(), expected, "{line:?}");
        }
    }
}
