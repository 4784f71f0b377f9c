//! Tests that stored facts are either refused or start a node, even if their checksum was valid.

use quorate_core::Node;
use quorate_core::io::storage_op::{Fact, IdentityRecord, IdentityStage, Step, StoreError, StoreOp};
use quorate_core::storage::store::{MapTree, facts};
use quorate_core::types::config::{BootstrapConfig, Config, Member};
use quorate_core::types::id::{ClusterId, Incarnation, LogPosition, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};

#[test]
fn identity_with_any_wrong_byte_is_refused_or_starts_a_node() {
    let members = (1..=3).map(|id| Member::new(NodeId(id), "z", "r")).collect();
    let keyspaces = vec![Keyspace::new("".into(), Mode::Lww, [3, 2, 2])];
    let bootstrap = BootstrapConfig::checked(ClusterId(1), members, 4, 3, keyspaces).unwrap();
    let identity =
        IdentityRecord { me: NodeId(1), incarnation: Incarnation(7), bootstrap, stage: IdentityStage::Bootstrapping };
    let intact = Fact::Identity(identity).encode();

    let (mut started, mut refused) = (0, 0);
    for (at, byte) in (0..intact.len()).flat_map(|at| [0, 1, 4, 16, 127].map(|byte| (at, byte))) {
        let mut bytes = intact.to_vec();
        bytes[at] = byte;
        let Some(fact @ Fact::Identity(_)) = Fact::decode(&bytes) else { continue };
        let mut tree = MapTree::default();
        tree.execute(StoreOp::step(Step::Fact(Box::new(fact))));

        match facts(&tree) {
            Ok(durable) => {
                Node::recover(Config::default(), 1, &durable, LogPosition::ZERO);
                started += 1;
            }
            Err(error) => {
                assert_eq!(error, StoreError::Corrupt);
                refused += 1;
            }
        }
    }
    assert!(started > 0 && refused > 0, "{started} started, {refused} refused");
}
