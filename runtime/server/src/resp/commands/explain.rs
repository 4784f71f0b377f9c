//! `Q.EXPLAIN`: reports a key's placement and consistency guarantees from this node's local state, without contacting
//! other nodes.

use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::service::checks;
use crate::view::{ClusterView, KeyPlacement};
use std::rc::Rc;

/// Handles `Q.EXPLAIN`.
pub(super) fn explain(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) -> Result<(), String> {
    let cluster = Rc::clone(&exchange.endpoint.cluster);
    let view = cluster.view();
    let key = checks::key(request.own(1))?;
    let placement = view.place(&key).ok_or("ERR no keyspace matches this key")?;
    let KeyPlacement { keyspace, slot, partition, epoch, ref replicas, ref fallbacks, .. } = placement;
    exchange.reply(|writer| {
        writer.map(6);
        writer.bulk(b"keyspace");
        writer.bulk(ClusterView::describe_keyspace(keyspace).as_bytes());
        for (name, number) in [("slot", u64::from(slot)), ("partition", u64::from(partition.0)), ("epoch", epoch.0)] {
            writer.bulk(name.as_bytes());
            writer.integer(i64::try_from(number).unwrap_or(i64::MAX));
        }
        for (name, nodes) in [("homes", replicas), ("stand-ins", fallbacks)] {
            writer.bulk(name.as_bytes());
            writer.array(nodes.len());
            for &node in nodes {
                let member = view.member(node);
                let address = member.map_or_default(|member| format!("{}:{}", member.host, member.port));
                let state = if cluster.is_reachable(node) { "up" } else { "away" };
                let role = placement.role(node).map(|role| ("role", role));
                writer.map(4 + usize::from(role.is_some()));
                for (field, value) in [
                    ("name", &view.name_of(node)[..]),
                    ("address", &address),
                    ("region", view.region_of(node)),
                    ("state", state),
                ]
                .into_iter()
                .chain(role)
                {
                    writer.bulk(field.as_bytes());
                    writer.bulk(value.as_bytes());
                }
            }
        }
    });
    Ok(())
}
