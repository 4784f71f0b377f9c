//! Signal handling for commands that print partial results when they are interrupted.

use crate::shared::exit::Exit;

/// Waits for SIGINT or SIGTERM and returns the matching exit code. Once this is polled, those signals no longer
/// terminate the process.
pub(crate) async fn interrupted() -> Exit {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminated) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => Exit::Interrupted,
        _ = terminated.recv() => Exit::Terminated,
    }
}
