//! Maps a node's error replies to exit codes.

use std::time::Duration;

use quorate_server::client::Connection;

use crate::cli::exit::{Exit, Failure, OrExit};

/// Returns the exit code for an error reply, based on its prefix. Errors other than usage and authentication errors
/// count as temporary.
pub(crate) fn exit_of(refusal: &str) -> Exit {
    match refusal.split(' ').next() {
        Some("NOAUTH" | "WRONGPASS") => Exit::Permission,
        Some("ERR" | "LEVEL") => Exit::Usage,
        Some(_) | None => Exit::Temporary,
    }
}

/// Authenticates the connection, failing with `Exit::Permission` if the password is rejected.
pub(crate) async fn authenticate(
    connection: &mut Connection,
    password: &[u8],
    patience: Duration,
) -> Result<(), Failure> {
    match connection.authenticate(password, patience).await.or_exit(Exit::Unreachable)? {
        None => Ok(()),
        Some(words) => Err(Failure { exit: Exit::Permission, error: anyhow::anyhow!(words) }),
    }
}
