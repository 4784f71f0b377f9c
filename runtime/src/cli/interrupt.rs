//! Somebody has had enough, and wants to know what there is so far.

use crate::cli::exit::Exit;

/// Waits for SIGINT or SIGTERM, which end nothing by themselves from now on.
pub(crate) async fn interrupted() -> Exit {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminated) = signal(SignalKind::terminate()) else { return std::future::pending().await };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => Exit::Interrupted,
        _ = terminated.recv() => Exit::Terminated,
    }
}
