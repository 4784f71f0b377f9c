//! Tests of the command table, and of the manual's page that is generated from it.

use super::table::NO_KEY;
use super::{COMMANDS, NAME_BYTES_MAX, lookup};
use crate::resp::command::Action::Script;
use crate::resp::decode::{Bounds, Decoder};
use crate::resp::unsupported::Unsupported;

#[test]
fn every_command_is_found_by_its_name() {
    for command in COMMANDS {
        assert!(command.name.len() <= NAME_BYTES_MAX);
        let found = lookup(command.name.to_ascii_uppercase().as_bytes()).unwrap();
        assert!(std::ptr::eq(found, command), "{} is listed twice", command.name);
        assert!(
            Unsupported::new(command.name.as_bytes()).name == "unknown",
            "{} is listed as both supported and unsupported",
            command.name
        );
        let has_keys = command.keys != NO_KEY || matches!(command.action, Script(..));
        assert_eq!(command.action.access().is_some(), has_keys, "{}", command.name);
    }
    for unknown in [&b""[..], b"ge", b"gett", b"get\0", b"q.case", b"a very long name indeed", b"\xff"] {
        assert!(lookup(unknown).is_none());
    }
}

/// To regenerate the page, run `QUORATE_WRITE_DOCS=1 cargo test -p quorate-server --lib page_matches_table`.
#[test]
fn commands_page_matches_table() {
    let mut page = String::from(
        "# Commands\n\n\
         The commands that a node accepts on its client port, using the Redis protocol. `COMMAND DOCS` returns \
         the same descriptions.\n\
         For consistency levels, sessions, regions and siblings, see [Consistency](consistency.md).\n\
         [The `Q.` commands](q-commands.md) has replies and examples.\n\
         For the rights that they need, see [Security](../operations/security.md#users).\n\
         [Listing keys](listing.md) and [Redis tools](redis.md#tools) have details. A key has 1 to 4,096 bytes: \
         unlike in Redis, it cannot be empty.\n",
    );
    for group in ["string", "generic", "transactions", "scripting", "quorate", "connection", "cluster", "server"] {
        page.push_str(&format!("\n## {group}\n\n| command | description |\n|---|---|\n"));
        let rows = COMMANDS.iter().filter(|command| command.group == group);
        rows.for_each(|command| {
            let summary = command.summary.replace('|', "\\|");
            page.push_str(&format!("| `{}` | {summary} |\n", command.name.to_uppercase()));
        });
    }
    assert!(COMMANDS.iter().all(|command| page.contains(&format!("`{}`", command.name.to_uppercase()))));
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/applications/commands.md");
    if std::env::var_os("QUORATE_WRITE_DOCS").is_some() {
        std::fs::write(&path, &page).expect("commands.md is writable");
    }
    let on_disk = std::fs::read_to_string(&path).expect("commands.md exists");
    assert!(on_disk == page, "commands.md is out of date; regenerate it with QUORATE_WRITE_DOCS=1");
}

#[test]
fn key_positions_follow_table() {
    for (line, expected) in [
        (&["get", "k"][..], &[1][..]),
        (&["mget", "a", "b", "c"], &[1, 2, 3]),
        (&["mset", "a", "1", "b", "2"], &[1, 3]),
        (&["q.put", "k", "v", "level", "one"], &[1]),
        (&["ping"], &[]),
        (&["eval", "s", "2", "a", "b", "c"], &[3, 4]),
        (&["eval", "s", "9223372036854775807"], &[]),
        (&["memory", "doctor"], &[]),
        (&["echo", "x"], &[]),
    ] {
        let command = lookup(line[0].as_bytes()).unwrap();
        let (line, mut decoder) = (line.join(" ") + "\r\n", Decoder::default());
        decoder.step(line.as_bytes(), Bounds { frame_bytes_max: 99, args_max: 9, skip_bytes_max: 0 }).unwrap();
        assert_eq!(command.key_positions(&decoder.request(line.as_bytes())).collect::<Vec<_>>(), expected, "{line:?}");
    }
}
