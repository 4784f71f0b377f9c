//! Chain minimum oracle: a head tells no coordinator that a value is stored while its chain has too few members.

use super::topics::{CHAIN, Topics};
use super::{Check, Subscriber};
use crate::oracle::property::Property::ChainMinimum;
use quorate_core::cluster::ClusterVersion;
use quorate_core::io::message::{Body, ChainAnswer, ChainId, ChainMessage};
use quorate_core::types::chain_update::Edit;
use quorate_core::types::id::RequestId;
use quorate_core::types::transaction::ChainWrite;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Follows one process.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ChainMinimumOracle {
    /// The chain of each unanswered request that stores a value if it succeeds.
    writes: BTreeMap<RequestId, ChainId>,
}

impl Subscriber for ChainMinimumOracle {
    const TOPICS: Topics = CHAIN;
}

impl ChainMinimumOracle {
    pub(super) fn on_step(&mut self, check: &Check<'_>) {
        if let Some((_, Body::Chain(ChainMessage::Order { of, request_id, write, .. }))) = check.received()
            && let ChainWrite::Attempt(attempt) = &**write
            && attempt.then != Edit::Delete
        {
            self.writes.insert(*request_id, *of);
        }

        // A relay passes on what another head has decided.
        let is_relayed = matches!(check.received(), Some((_, Body::Chain(ChainMessage::Answer { .. }))));
        for (_, body) in check.sent().filter(|_| !is_relayed) {
            let Body::Chain(ChainMessage::Answer { request, answer }) = body else { continue };
            let (Some(chain), ChainAnswer::Done { .. }) = (self.writes.remove(request), answer) else { continue };
            let replicas = check.cluster.replicas(chain.group, chain.partition);
            let (serving, setting) = (replicas.chain().serving.len(), required_members(check));
            // While the number of replicas changes, the smaller one counts.
            let sizes = [replicas.old_replicas().count(), replicas.new_replicas().count(), setting.into()];
            if let Some(minimum @ 2..) = sizes.into_iter().filter(|size| *size > 0).min() {
                check.require(ChainMinimum, None, serving >= minimum, || {
                    format!("acknowledges a write with {serving} members, although the minimum is {minimum}")
                });
            }
        }
    }
}

/// Returns the node's own setting. From cluster version 4 on, it is below two only if that of every member is.
fn required_members(check: &Check<'_>) -> u8 {
    let settings = check.view.chain_minimums;
    let members = check.cluster.members().filter(|_| check.cluster.version() >= ClusterVersion(4));
    members.map(|member| settings[member.id.0 as usize - 1].min(2)).fold(settings[check.view.index], u8::max)
}
