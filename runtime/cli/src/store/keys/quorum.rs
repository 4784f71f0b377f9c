//! The listing over `Q.SCAN`. A cursor is valid on any member, so a failed page is retried on the next one, and no key
//! is repeated or skipped.

use std::time::{Duration, Instant};

use super::replies::{Overview, call, incomplete, page};
use crate::shared::exit::{Exit, Failure};
use crate::store::kv::NodeArgs;
use quorate_server::client::Reply;

/// A page is given up once it has failed for this long, and on [`ATTEMPTS_MIN`] members. That outlasts an election and
/// the removal of a dead member from its chains.
const RETRY_TIME: Duration = Duration::from_secs(10);
const ATTEMPTS_MIN: usize = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Calls `emit` once for each key.
pub(super) fn list(
    given: &NodeArgs,
    overview: &Overview,
    pattern: &str,
    emit: &mut impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let members = overview.addresses.iter().map(|address| given.at(address));
    let mut nodes: Vec<NodeArgs> = [given.clone()].into_iter().chain(members).collect();
    let mut cursor = "0".to_owned();
    loop {
        let mut command = vec!["Q.SCAN", &cursor, "MATCH", pattern];
        command.extend(overview.scan_level.iter().flat_map(|level| ["LEVEL", level]));
        let (next, keys) = page(call_any(&mut nodes, &command)?)?;
        keys.iter().try_for_each(|key| emit(key))?;
        if next == "0" {
            return Ok(());
        }
        cursor = next;
    }
}

/// Sends a command to each node in turn until one succeeds, and leaves that node first.
fn call_any(nodes: &mut [NodeArgs], command: &[&str]) -> Result<Reply, Failure> {
    let (started, mut attempts) = (Instant::now(), 0);
    // A member's refusal says more than another member's closed port.
    let mut refusal = None;
    loop {
        let failure = match call(&nodes[0], command) {
            Ok(reply) => return Ok(reply),
            Err(failure) => failure,
        };
        if !matches!(failure.exit, Exit::Temporary | Exit::Unreachable) {
            return Err(failure);
        }
        attempts += 1;
        if failure.exit != Exit::Unreachable {
            refusal = Some(failure.error.to_string());
        }
        if attempts >= ATTEMPTS_MIN && started.elapsed() >= RETRY_TIME {
            return Err(incomplete(&refusal.unwrap_or_else(|| failure.error.to_string())));
        }
        nodes.rotate_left(1);
        std::thread::sleep(RETRY_PAUSE);
    }
}
