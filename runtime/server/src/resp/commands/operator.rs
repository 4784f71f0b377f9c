//! Operator commands: each parses an [`Instruction`], which the core then decides on.

use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::options::number;
use quorate_core::cluster::{Amendment, ClusterVersion};
use quorate_core::operator::Instruction;
use quorate_core::types::id::Epoch;

/// Maximum size of an amendment as JSON; enough for a prefix as long as the longest key.
const AMENDMENT_BYTES_MAX: usize = 32 << 10;

/// Handles `Q.ADMIT`.
pub(super) fn admit(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match has_option(request, b"new") {
        Some(false) => carry_out(exchange, &Instruction::Admit(name(request))),
        Some(true) => carry_out(exchange, &Instruction::AdmitNew(name(request))),
        None => exchange.error("ERR syntax error: Q.ADMIT name [NEW]"),
    }
}

/// Handles `Q.REJOIN`.
pub(super) fn rejoin(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    carry_out(exchange, &Instruction::Rejoin(name(request)));
}

/// Handles `Q.REMOVE`.
pub(super) fn remove(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match has_option(request, b"lost") {
        Some(false) => carry_out(exchange, &Instruction::Remove(name(request))),
        Some(true) => carry_out(exchange, &Instruction::RemoveLost(name(request))),
        None => exchange.error("ERR syntax error: Q.REMOVE name [LOST]"),
    }
}

/// Handles `Q.RECOVER`.
pub(super) fn recover(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match &request.arg(1).to_ascii_lowercase()[..] {
        b"alone" => carry_out(exchange, &Instruction::VoteAlone),
        b"copies" => carry_out(exchange, &Instruction::AcceptDataLoss),
        b"keys" => carry_out(exchange, &Instruction::GiveUpLostKeys),
        _ => exchange.error("ERR syntax error: Q.RECOVER ALONE|COPIES|KEYS"),
    }
}

/// Handles `Q.UPGRADE`.
pub(super) fn upgrade(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    let (first, last) = (ClusterVersion::INITIAL, exchange.endpoint.cluster.metrics.supported_version());
    let version = number(request.arg(1)).and_then(|version| u32::try_from(version).ok()).map(ClusterVersion);
    match version.filter(|version| (first..=last).contains(version)) {
        Some(version) => carry_out(exchange, &Instruction::RaiseDiskVersion(version)),
        None => exchange.error(format_args!("ERR the version must be a number from {first} to {last}")),
    }
}

/// Handles `Q.AMEND`.
pub(super) fn amend(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match parse_amendment(request.arg(1), request.arg(2)) {
        Ok(instruction) => carry_out(exchange, &instruction),
        Err(reason) => refuse(exchange, &reason),
    }
}

fn parse_amendment(epoch: &[u8], json: &[u8]) -> Result<Instruction, String> {
    let planned_at = Epoch(number(epoch).ok_or("syntax error: Q.AMEND epoch json")?);
    if json.len() > AMENDMENT_BYTES_MAX {
        return Err(format!("the amendment has {} bytes; the limit is {AMENDMENT_BYTES_MAX}", json.len()));
    }
    match serde_json::from_slice(json).map_err(|error| format!("invalid amendment: {error}"))? {
        // A wrong address would cut the member off.
        Amendment::SetAddress { .. } => Err("a member announces its own address; edit its file and restart it".into()),
        amendment => Ok(Instruction::Amend(amendment, planned_at)),
    }
}

fn name(request: &Request<'_>) -> String {
    String::from_utf8_lossy(request.arg(1)).into_owned()
}

/// Returns whether `option` follows the name, or `None` if anything else does.
fn has_option(request: &Request<'_>, option: &[u8]) -> Option<bool> {
    match request.arg_if(2) {
        None => Some(false),
        Some(word) => (request.len() == 3 && word.eq_ignore_ascii_case(option)).then_some(true),
    }
}

/// `OK` only means that the instruction was accepted; the outcome shows in the cluster's status.
fn carry_out(exchange: &mut Exchange, instruction: &Instruction) {
    match exchange.endpoint.cluster.carry_out(instruction) {
        Ok(input) => {
            exchange.endpoint.inputs.borrow_mut().extend(input);
            exchange.reply(|writer| writer.ok());
        }
        Err(refusal) => refuse(exchange, &refusal.to_string()),
    }
}

/// The reason may quote the request or a join request, so its control characters are replaced.
fn refuse(exchange: &mut Exchange, reason: &str) {
    exchange.error(format_args!("ERR {}", reason.replace(char::is_control, " ")));
}
