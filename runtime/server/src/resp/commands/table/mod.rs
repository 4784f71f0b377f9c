//! The rows of the command table, in sections.

mod extensions;
mod keys;
mod node;
mod transactions;

use crate::resp::command::{Action, Command};

pub(super) const NO_KEY: [i32; 3] = [0, 0, 0];
pub(in crate::resp) const ONE_KEY: [i32; 3] = [1, 1, 1];
const ALL_KEYS: [i32; 3] = [1, -1, 1];
const KEY_VALUE_PAIRS: [i32; 3] = [1, -1, 2];

/// `GET` and `SET` come first because lookup is linear and they dominate busy pipelines.
const SECTIONS: [&[Command]; 4] = [keys::ROWS, transactions::ROWS, extensions::ROWS, node::ROWS];

const ROW_COUNT: usize = {
    let (mut count, mut section) = (0, 0);
    while section < SECTIONS.len() {
        count += SECTIONS[section].len();
        section += 1;
    }
    count
};

/// Returns the rows of all sections in one array, so that a command's address gives its index.
pub(super) const fn rows() -> [Command; ROW_COUNT] {
    let mut rows = [const { copy(&SECTIONS[0][0]) }; ROW_COUNT];
    let mut filled = 0;
    let mut section = 0;
    while section < SECTIONS.len() {
        let mut rest = SECTIONS[section];
        while let [command, others @ ..] = rest {
            rows[filled] = copy(command);
            filled += 1;
            rest = others;
        }
        section += 1;
    }
    rows
}

/// `Command` is not `Copy`, because a copy would have no index in the table.
const fn copy(command: &Command) -> Command {
    Command { ..*command }
}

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
