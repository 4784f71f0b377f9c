//! How a process ends that a node has refused something.

use std::time::Duration;

use quorate_server::client::Connection;

use crate::cli::exit::{Exit, Failure, OrExit};

/// How the process ends after these words of a refusal: some pass by themselves.
pub(crate) fn exit_of(refusal: &str) -> Exit {
    match refusal.split(' ').next() {
        Some("NOAUTH" | "WRONGPASS") => Exit::Permission,
        Some("ERR" | "LEVEL") => Exit::Usage,
        Some(_) | None => Exit::Temporary,
    }
}

/// Says the password.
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
