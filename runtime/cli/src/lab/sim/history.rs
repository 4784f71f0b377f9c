//! `--history FILE`: writes the client operations of a run in the format that `quorate check` reads.

use std::path::Path;

use quorate_sim::internal::export_history;
use quorate_sim::{Plan, Report};

use crate::shared::console::{Console, create};
use crate::shared::escape::escape;
use crate::shared::exit::{Exit, Failure, OrExit};

/// The number of omitted keys that the warning names.
const NAMES_MAX: usize = 3;

pub(crate) fn write(file: &Path, plan: &Plan, report: &Report, console: &Console) -> Result<(), Failure> {
    if plan.frontend.is_some() {
        return Err(Failure::usage("--history cannot express a run through the request path; nothing was written"));
    }
    let (history, left_out) = export_history(plan, report);
    let mut out = create(file)?;
    quorate_checker::write_jsonl(&history, &mut out).and_then(|()| out.flush()).or_exit(Exit::Io)?;
    console.note(format_args!("{}: {} operations", file.display(), history.len()));
    if !left_out.is_empty() {
        let names: Vec<String> = left_out.iter().take(NAMES_MAX).map(|name| escape(name)).collect();
        let more = if left_out.len() > NAMES_MAX {
            format!(" and {} more", left_out.len() - NAMES_MAX)
        } else {
            String::new()
        };
        let text =
            format!("the history leaves out keys with siblings, TTLs or transactions: {}{more}", names.join(", "));
        console.print_diagnostic("warning", text);
    }
    Ok(())
}
