//! Single-key commands, each of which becomes one request to the node.

use crate::observe::metrics::Op;
use crate::resp::decode::Request;
use crate::resp::errors::Asked;
use crate::resp::exchange::{Exchange, Turn};
use crate::resp::options::Options;
use crate::resp::pipeline::{JoinKind, Shape};
use bytes::Bytes;
use quorate_core::io::input::{ClientRequest, Command};
use quorate_core::types::id::{Key, KeyLength};
use quorate_core::types::keyspace::Consistency;

/// A command on one key.
pub(super) struct Single {
    pub(super) op: Op,
    pub(super) shape: Shape,
    pub(super) key: Key,
    pub(super) command: Command,
}

impl Single {
    pub(super) fn send(self, exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>, options: Options) {
        let Self { op, shape, key, mut command } = self;
        let Options { consistency, id, timeout, .. } = options;
        let consistency = exchange.level(&key, consistency, op == Op::Get);
        let asked = {
            let view = exchange.endpoint.cluster.view();
            Asked::new(view.keyspace(key.bytes()), consistency, op == Op::Get)
        };
        let has_siblings = asked.has_siblings();
        if let (Command::Put { context, .. } | Command::Delete { context, .. }, Shape::Ok, true) =
            (&mut command, shape, has_siblings)
        {
            *context = exchange.contexts.get(&key);
        }
        let tells = matches!(shape, Shape::Context | Shape::WriteMeta | Shape::ReadMeta);
        let mut reply = exchange.pending(op, shape, asked, request);
        let writes = matches!(command, Command::Put { .. } | Command::Delete { .. });
        reply.key = (tells || has_siblings || writes || exchange.contexts.is_session).then(|| key.clone());
        if let Command::Put { value, .. } = &command {
            // If the outcome is indeterminate, the retry token is computed from this value.
            reply.value = Some(value.clone());
        }
        exchange.send(turn, reply, ClientRequest { id, key, timeout, consistency, command });
    }
}

/// Reads one key and replies in the given shape.
pub(super) fn read(
    exchange: &mut Exchange,
    turn: &mut Turn<'_>,
    shape: Shape,
    request: &Request<'_>,
) -> Result<(), String> {
    let newest_only = !exchange.endpoint.buries_siblings;
    let single =
        Single { op: Op::Get, shape, key: key(request.own(1))?, command: Command::Get { context: None, newest_only } };
    single.send(exchange, turn, request, Options::default());
    Ok(())
}

/// Deletes one key and replies whether it existed.
pub(super) fn delete(exchange: &mut Exchange, turn: &mut Turn<'_>, request: &Request<'_>) -> Result<(), String> {
    let reads = vec![(key(request.own(1))?, Command::Get { context: None, newest_only: false })];
    let reply = exchange.pending(Op::Get, Shape::Joined, Asked::new(None, Consistency::Keyspace, true), request);
    exchange.send_joined(turn, JoinKind::Delete, reply, reads);
    Ok(())
}

pub(super) fn key(bytes: Bytes) -> Result<Key, String> {
    Key::new(bytes).map_err(|problem: KeyLength| format!("ERR {problem}"))
}
