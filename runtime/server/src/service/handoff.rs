//! Connects the admin endpoint to a node's service in programs written for release 0.1.0.
//!
//! Such a program links the two only by a channel of sockets (`KeyAccess::door` and `accept_internal`). The endpoint
//! sends one socket through it, and the node recognizes that socket by its inode and answers with its service.

use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use tokio::sync::mpsc::UnboundedSender;

use super::queue::Service;

/// The place for a service that is not available yet.
pub(crate) type ServiceCell = Arc<OnceLock<Arc<Service>>>;

static WAITING: Mutex<BTreeMap<u64, ServiceCell>> = Mutex::new(BTreeMap::new());

/// Asks the node at the other end of `door` to put its service into `cell`.
pub(crate) fn request(door: &UnboundedSender<UnixStream>, cell: &ServiceCell) -> std::io::Result<()> {
    let (socket, _) = UnixStream::pair()?;
    WAITING.lock().unwrap_or_else(PoisonError::into_inner).insert(inode(&socket)?, Arc::clone(cell));
    door.send(socket).map_err(|_| std::io::Error::other("the node has stopped"))
}

/// Answers `socket` if it came from [`request`], and returns whether it did.
pub(crate) fn answer(socket: &UnixStream, service: &Arc<Service>) -> bool {
    let waiting =
        inode(socket).ok().and_then(|inode| WAITING.lock().unwrap_or_else(PoisonError::into_inner).remove(&inode));
    waiting.map(|cell| drop(cell.set(Arc::clone(service)))).is_some()
}

fn inode(socket: &UnixStream) -> std::io::Result<u64> {
    Ok(rustix::fs::fstat(socket)?.st_ino)
}
