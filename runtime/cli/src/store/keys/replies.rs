//! The calls and replies of a listing.

use anyhow::anyhow;

use crate::shared::exit::{Exit, Failure};
use crate::store::error_reply::reply_failure;
use crate::store::kv::NodeArgs;
use crate::store::same_cluster::identity_in;
use quorate_server::client::{Reply, reply_text};
use quorate_server::internal::ClusterIdentity;

/// The parts of `Q.CLUSTER` that a listing needs.
pub(super) struct Overview {
    pub(super) identity: ClusterIdentity,
    /// The client addresses of the members.
    pub(super) addresses: Vec<String>,
    /// The level at which a scan finds every acknowledged write, unless the keyspaces' own levels do.
    pub(super) scan_level: Option<String>,
}

impl Overview {
    pub(super) fn fetch(node: &NodeArgs) -> Result<Self, Failure> {
        let overview = call(node, &["Q.CLUSTER"])?;
        let Some(Reply::Array(members)) = field(&overview, "members") else { return Err(unexpected("Q.CLUSTER")) };
        let addresses = members.iter().filter_map(|member| field(member, "address").and_then(reply_text)).collect();
        let scan_level = field(&overview, "scan_level").and_then(reply_text).filter(|level| level != "keyspace");
        Ok(Self { identity: identity_in(overview), addresses, scan_level })
    }
}

pub(super) fn call(node: &NodeArgs, words: &[&str]) -> Result<Reply, Failure> {
    match node.call(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>())? {
        Reply::Error(words) => Err(reply_failure(&words)),
        reply => Ok(reply),
    }
}

/// Splits the reply to `Q.SCAN` into the next cursor and the keys.
pub(super) fn page(reply: Reply) -> Result<(String, Vec<Vec<u8>>), Failure> {
    let Reply::Array(page) = reply else { return Err(unexpected("Q.SCAN")) };
    let Ok([next, Reply::Array(keys)]) = <[Reply; 2]>::try_from(page) else { return Err(unexpected("Q.SCAN")) };
    let bytes = |key| if let Reply::BulkString(key) = key { Ok(key) } else { Err(unexpected("Q.SCAN")) };
    Ok((reply_text(&next).ok_or_else(|| unexpected("Q.SCAN"))?, keys.into_iter().map(bytes).collect::<Result<_, _>>()?))
}

/// Returns a field of a RESP2 map, which is an array of alternating names and values.
fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    let Reply::Array(items) = map else { return None };
    items
        .as_chunks()
        .0
        .iter()
        .find(|[key, _]| reply_text(key).is_some_and(|found| found == name))
        .map(|[_, value]| value)
}

pub(super) fn incomplete(reason: &str) -> Failure {
    let error =
        anyhow!("the listing may be incomplete: {reason}\nRun it again when `quorate cluster status` reports OK");
    Failure { exit: Exit::Temporary, error }
}

fn unexpected(command: &str) -> Failure {
    Failure {
        exit: Exit::Unreachable,
        error: anyhow!("unexpected reply to {command}; check that the address is a Quorate node"),
    }
}
