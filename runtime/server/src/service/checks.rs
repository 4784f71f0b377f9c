//! The checks that every request passes before it reaches the node, and the parsing of its typed arguments.

use bytes::Bytes;
use quorate_core::types::chain_update::parse_integer;
use quorate_core::types::id::Key;
use quorate_core::types::version::Version;

use super::error::{ErrorKind, ServiceError};
use crate::cluster_identity::ClusterIdentity;
use crate::security::{Right, Security, User};
use crate::view::Cluster;

/// The error of an addition with a request ID. The chain records only that it was not applied, and not why.
pub(crate) const NOT_ADDED: &str = "the value is not an integer, or the sum would overflow; nothing was written";

/// Fails unless `user` has `right`. A refusal is counted and logged.
pub(crate) fn authorize(security: &Security, user: &User, right: Right<'_>) -> Result<(), ServiceError> {
    if user.has(right) {
        return Ok(());
    }
    security.report_denied(user, right);
    let what = match right {
        Right::Read(_) => "may not read this key",
        Right::Write(_) => "may not write this key",
        Right::Admin => "does not have the admin right",
        Right::Scripts => "does not have the scripts right",
    };
    Err(ServiceError::new(ErrorKind::Denied, "NOPERM", format!("user {} {what}; nothing was done", user.name)))
}

pub(crate) fn key(bytes: Bytes) -> Result<Key, ServiceError> {
    Key::new(bytes).map_err(|problem| ServiceError::invalid(problem.to_string()))
}

pub(crate) fn version(text: &[u8]) -> Result<Version, ServiceError> {
    let version = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    version.ok_or_else(|| ServiceError::invalid("invalid VERSION; pass a version returned by Q.VERSION"))
}

pub(crate) fn cluster_identity(text: &[u8]) -> Result<ClusterIdentity, ServiceError> {
    let identity = str::from_utf8(text).ok().and_then(ClusterIdentity::parse).filter(|identity| !identity.is_empty());
    identity.ok_or_else(|| ServiceError::invalid("invalid CLUSTER; pass the identity returned by Q.CLUSTER"))
}

/// Fails unless this node is known to belong to the cluster that a request is meant for.
pub(crate) fn same_cluster(cluster: &Cluster, wanted: &ClusterIdentity) -> Result<(), ServiceError> {
    if cluster.view().identity().is_same_cluster(wanted) {
        return Ok(());
    }
    let message = format!("this node is not a member of the cluster {wanted}; nothing was done; use another node");
    Err(ServiceError::new(ErrorKind::Unavailable, "WRONGCLUSTER", message))
}

pub(crate) fn batch_size(keys: usize, batch_max: usize) -> Result<(), ServiceError> {
    if keys > batch_max {
        return Err(ServiceError::invalid(format!("at most {batch_max} keys per command (limits.max_batch)")));
    }
    Ok(())
}

/// Limits a glob pattern. The part from its first `*` is tried at every position of every key.
pub(crate) fn pattern(pattern: &[u8]) -> Result<&[u8], ServiceError> {
    const BYTES_MAX: usize = 16 << 10;
    const REPEATED_BYTES_MAX: usize = 1 << 10;
    let repeated = pattern.iter().skip_while(|byte| **byte != b'*').count();
    if pattern.len() > BYTES_MAX || repeated > REPEATED_BYTES_MAX {
        return Err(ServiceError::invalid(format!(
            "a pattern has at most {BYTES_MAX} bytes, and {REPEATED_BYTES_MAX} from its first *"
        )));
    }
    Ok(pattern)
}

/// Limits the values in the reply to a batch.
pub(crate) fn batch_reply_size(bytes: usize, bytes_max: usize) -> Result<(), ServiceError> {
    if bytes > bytes_max {
        let message =
            format!("the values total {bytes} bytes, but one reply can hold at most {bytes_max}; request fewer keys");
        return Err(ServiceError::invalid(message));
    }
    Ok(())
}

/// Returns the result of an increment, given whether it was applied and the value that it found.
pub(crate) fn sum(is_applied: bool, previous: Option<&[u8]>, increment: i64) -> Result<i64, ServiceError> {
    let before = previous.map_or(Some(0), parse_integer);
    if !is_applied {
        let message = match before.map(|before| before.checked_add(increment)) {
            Some(None) => "increment or decrement would overflow",
            Some(Some(_)) | None => "value is not an integer or out of range",
        };
        return Err(ServiceError::new(ErrorKind::Unsupported, "ERR", message));
    }
    Ok(before.expect("the increment succeeded, so the previous value was an integer") + increment)
}
