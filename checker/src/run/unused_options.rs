//! Warns about options that cannot affect the check of a history. The parsers warn about their own options.
//!
//! These options only say how to interpret a history. One that asks for a check must not pass without it: see
//! [`crate::tally`].

use super::RunOptions;
use crate::Value;
use crate::format::read::{Recorded, no_effect};
use crate::history::{History, KeyId, Kind, MicroOpKind, parse_micro_op};
use crate::model::ModelKind;
use crate::txn::RegisterOrder;

/// Returns a warning for each option without effect.
pub(super) fn warnings(recorded: &Recorded, options: &RunOptions) -> Vec<String> {
    let (history, model) = (&recorded.history, options.options.model);
    let is_transactional = options.checks_isolation(history);
    let mut warnings = Vec::new();
    let mut warn = |flag, reason| warnings.push(no_effect(flag, reason));
    if options.failed_cas.is_some() && !history.contains_kind(Kind::Cas) {
        warn("--failed-cas", "the history has no compare-and-set");
    }
    let assumes_order = !matches!(options.registers, RegisterOrder::Free);
    if assumes_order && !(is_transactional && has_registers(history)) {
        warn("--registers", "no transaction on registers is checked for isolation");
    }
    if options.reading.nil.is_some() && is_transactional {
        warn("--nil", "in a transaction, nil is the initial value");
    } else if options.reading.nil.is_some() && recorded.nil_reads() == 0 {
        warn("--nil", "no read returned nil");
    }
    if is_transactional && model == ModelKind::MultiRegister {
        warn("--model", "the history is checked for transaction isolation");
    }
    if is_transactional && options.minimize && !has_registers(history) {
        warn("--minimize", "transactions on lists need no search");
    }
    if options.init.as_ref().is_some_and(|init| !can_start_with(history, model, init)) {
        warn("--init", "no object in the history can start with this value");
    }
    warnings
}

/// Returns whether some transaction writes a register or reads a value from one.
fn has_registers(history: &History) -> bool {
    let steps = history.operations().iter().filter_map(|txn| txn.value.items()).flatten();
    steps.filter_map(parse_micro_op).any(|(kind, _, value)| match kind {
        MicroOpKind::Write => true,
        MicroOpKind::Read => !value.is_absent() && value.items().is_none(),
        MicroOpKind::Append => false,
    })
}

fn can_start_with(history: &History, model: ModelKind, init: &Value) -> bool {
    if history.contains_kind(Kind::Txn) {
        return has_registers(history);
    }
    let by_key = history.by_key();
    (0..by_key.keys() as u32).any(|key| match model.resolved(history, by_key.of(KeyId(key))) {
        ModelKind::Auto | ModelKind::Register | ModelKind::Kv | ModelKind::MultiRegister => true,
        ModelKind::Counter => init.as_integer().is_some(),
        ModelKind::Queue => matches!(init, Value::List(_)),
        ModelKind::Set | ModelKind::SetFull | ModelKind::Broadcast => init.items().is_some(),
        ModelKind::UnorderedQueue | ModelKind::TotalQueue => init.items().is_some(),
        ModelKind::Mutex | ModelKind::FencedLock | ModelKind::UniqueIds | ModelKind::Kafka => false,
    })
}
