//! Maps a node's error replies to exit codes.

use std::time::Duration;

use quorate_server::client::Connection;

use crate::cli::exit::{Exit, Failure, OrExit};

/// Returns the exit code for an error reply, based on its prefix. Errors other than usage and authentication errors
/// count as temporary.
pub(crate) fn error_reply_exit(error_reply: &str) -> Exit {
    match error_reply.split(' ').next() {
        Some("NOAUTH" | "WRONGPASS") => Exit::Permission,
        Some("ERR" | "LEVEL") => Exit::Usage,
        Some(_) | None => Exit::Temporary,
    }
}

/// Authenticates the connection, failing with `Exit::Permission` if the password is rejected.
pub(crate) async fn authenticate(
    connection: &mut Connection,
    password: &[u8],
    timeout: Duration,
) -> Result<(), Failure> {
    match connection.authenticate(password, timeout).await.or_exit(Exit::Unreachable)? {
        None => Ok(()),
        Some(message) => Err(Failure { exit: Exit::Permission, error: anyhow::anyhow!(message) }),
    }
}
