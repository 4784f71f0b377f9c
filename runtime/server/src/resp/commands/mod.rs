//! The command table, used by dispatch, by `COMMAND` and by the checks that run before a command executes.
//!
//! To add a command, add a row in `table/` and its handler in the file for that kind of command. Names are matched
//! bytewise after conversion to lower case.

mod client_list;
mod cluster;
mod connection;
mod data;
mod describe;
mod explain;
mod info;
mod listing;
mod operator;
mod overview;
mod scripts;
mod server;
mod single_key;
mod slowlog;
mod steps;
mod strings;
mod table;
mod transaction;
mod ttl;

pub(super) use connection::finish_login;
pub(super) use steps::parse as parse_step;
pub(super) use table::ONE_KEY;
pub(super) use transaction::queue;

use super::command::Command;

/// All commands.
pub(super) static COMMANDS: &[Command] = &table::rows();

/// Length of the longest command name.
const NAME_BYTES_MAX: usize = 13;

/// Looks up a command by name, ignoring case.
pub(super) fn lookup(name: &[u8]) -> Option<&'static Command> {
    let mut lower = [0; NAME_BYTES_MAX];
    let lower = lower.get_mut(..name.len())?;
    for (to, from) in lower.iter_mut().zip(name) {
        *to = from.to_ascii_lowercase();
    }
    COMMANDS.iter().find(|command| command.name.as_bytes() == lower)
}

/// Returns the index of a command in the table.
pub(super) fn row_of(command: &'static Command) -> usize {
    (std::ptr::from_ref(command).addr() - COMMANDS.as_ptr().addr()) / size_of::<Command>()
}

#[cfg(test)]
mod tests;
