//! Single-key commands, each of which becomes one request to the node.

use crate::observe::metrics::Op;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::options::Options;
use crate::resp::pipeline::ReplyShape;
use crate::resp::projection::Projection;
use crate::service::checks::key;
use crate::service::outcome::RequestContext;
use crate::service::{ServiceError, client_ids};
use quorate_core::io::input::{Command, KeyRequest};
use quorate_core::types::id::{Key, OperationId};

/// A command on one key.
pub(super) struct SingleKeyCommand {
    pub(super) op: Op,
    pub(super) shape: ReplyShape,
    pub(super) key: Key,
    pub(super) command: Command,
}

impl SingleKeyCommand {
    pub(super) fn send(
        self,
        exchange: &mut Exchange,
        turn: &mut CallContext<'_>,
        request: &Request<'_>,
        options: Options,
    ) {
        let Self { op, shape, key, mut command } = self;
        let Options { consistency, id, timeout, .. } = options;
        let id = match id.map(|id| bind_to_user(exchange, &key, id)).transpose() {
            Ok(id) => id,
            Err(error) => return exchange.error(error),
        };
        let consistency = exchange.level(&key, consistency, op == Op::Get);
        let request_context = {
            let view = exchange.endpoint.cluster.view();
            RequestContext::new(view.keyspace(key.bytes()), consistency, op == Op::Get)
        };
        let has_siblings = request_context.has_siblings();
        if let (Command::Put { context, .. } | Command::Delete { context, .. }, ReplyShape::Ok, true) =
            (&mut command, &shape, has_siblings)
        {
            *context = exchange.contexts.get(&key);
        }
        let returns_context = matches!(shape, ReplyShape::Context | ReplyShape::WriteMeta | ReplyShape::ReadMeta);
        let mut reply = exchange.pending(op, shape, request_context, request);
        let writes = matches!(command, Command::Put { .. } | Command::Delete { .. });
        reply.key = (returns_context || has_siblings || writes || exchange.contexts.is_session).then(|| key.clone());
        if let Command::Put { value, .. } = &command {
            // If the outcome is indeterminate, the retry token is computed from this value.
            reply.value = Some(value.clone());
        }
        exchange.send(turn, reply, KeyRequest { id, key, timeout, consistency, command });
    }
}

/// Returns the id under which the node runs this user's write of `key`.
fn bind_to_user(exchange: &Exchange, key: &Key, id: OperationId) -> Result<OperationId, ServiceError> {
    let user = &exchange.auth.user().ok_or_else(|| exchange.auth.missing_login())?.name;
    match exchange.is_chain(key.bytes()) {
        true => client_ids::verify(&exchange.endpoint.tokens, user, &id).map(|()| id),
        false => Ok(client_ids::in_namespace(user, &id)),
    }
}

/// Reads one key and replies in the given shape.
pub(super) fn read(
    exchange: &mut Exchange,
    turn: &mut CallContext<'_>,
    shape: ReplyShape,
    request: &Request<'_>,
) -> Result<(), String> {
    let newest_only = !exchange.endpoint.buries_siblings;
    let command = match shape {
        ReplyShape::Read(Projection::Count(_) | Projection::Type | Projection::Ttl { .. }) => {
            Command::GetMetadata { context: None, newest_only }
        }
        _ => Command::Get { context: None, newest_only },
    };
    let single = SingleKeyCommand { op: Op::Get, shape, key: key(request.own(1))?, command };
    single.send(exchange, turn, request, Options::default());
    Ok(())
}
