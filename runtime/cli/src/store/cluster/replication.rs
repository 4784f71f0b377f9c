//! `quorate cluster hints` and `quorate cluster merkle`: shows pending hints and the results of anti-entropy.

use clap::Args;
use quorate_console::format::{format_elapsed, grouped, size};
use serde_json::json;

use super::query::AdminArgs;
use super::replica_status::{
    HintBacklog, abbreviate_list, check_all_responded, comparison_summary, equal_except_unresponsive, hint_backlogs,
    pairs, repair_totals, unresponsive_members,
};
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit};

/// Show which members have missed writes, and which members hold hints for them
///
/// Hints are replayed to a member within seconds of its return. Exits with 75 if a member does not respond, because it
/// may hold hints too.
#[derive(Args, Debug)]
pub(crate) struct Hints {
    #[command(flatten)]
    admins: AdminArgs,
    #[command(flatten)]
    file: ResultFile,
}

/// Show whether the replicas were equal when they were last compared
///
/// Members continuously compare Merkle hashes of the data that they share, one pair at a time (`timeouts.repair`).
/// Exits with 0 if all pairs were found equal, and with 1 if some differed or have not been compared yet.
/// `quorate cluster repair` compares them immediately.
#[derive(Args, Debug)]
pub(crate) struct Merkle {
    #[command(flatten)]
    admins: AdminArgs,
    #[command(flatten)]
    file: ResultFile,
}

impl Hints {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let merged = self.admins.report()?;
        let backlogs = hint_backlogs(merged.members());
        let output = match console.format {
            Format::Text if backlogs.is_empty() => "no hints are pending\n".to_owned(),
            Format::Text => backlogs.iter().map(|backlogs| format!("{}\n", backlogs.describe())).collect(),
            Format::Json | Format::Jsonl => {
                let backlogs = backlogs.iter().map(|HintBacklog { target, partitions, holders }| {
                    json!({ "member": target, "partitions": partitions, "kept_by": holders })
                });
                format!("{}\n", json!({ "schema": "quorate.hints/1", "kept": backlogs.collect::<Vec<_>>() }))
            }
        };
        console.print(&self.file, &output)?;
        Ok(check_all_responded(console, merged.members(), "hints"))
    }
}

impl Merkle {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        let merged = self.admins.report()?;
        let members = merged.members();
        let (pairs, [bytes, keys]) = (pairs(members), repair_totals(members));
        let ((oldest, differ), unresponsive) = (comparison_summary(members), unresponsive_members(members));
        // A member with pending hints is behind, even if its last comparison found it equal.
        let behind: Vec<String> = hint_backlogs(members).iter().map(HintBacklog::describe).collect();
        let output = match console.format {
            Format::Text => {
                let headline = match (oldest, &differ[..], &unresponsive[..]) {
                    (_, [_, ..], _) => {
                        format!("NOT YET  replicas on {} were not found equal", abbreviate_list(&differ))
                    }
                    (_, [], [_, ..]) => equal_except_unresponsive(&unresponsive),
                    _ if !behind.is_empty() => format!("NOT YET  {}", behind.join("; ")),
                    (None, [], []) => "ALONE  there is no other member to compare with".to_owned(),
                    (Some(oldest), [], []) => {
                        format!("EQUAL  all replicas were found equal within the last {}", format_elapsed(oldest))
                    }
                };
                let traffic = format!("{} sent for anti-entropy since the nodes started; ", size(bytes));
                format!("{}\n{traffic}{} keys repaired\n", console.color_verdict(&headline), grouped(keys))
            }
            Format::Json | Format::Jsonl => {
                let pairs = pairs.iter().map(|([one, other], ago)| {
                    json!({ "members": [one, other], "equal_us": ago.map(|ago| ago.as_micros() as u64) })
                });
                let pairs = pairs.collect::<Vec<_>>();
                let document = json!({
                    "schema": "quorate.merkle/1", "pairs": pairs, "silent": unresponsive, "bytes": bytes, "keys": keys,
                });
                format!("{document}\n")
            }
        };
        console.print(&self.file, &output)?;
        Ok(if differ.is_empty() && unresponsive.is_empty() && behind.is_empty() { Exit::Ok } else { Exit::Violation })
    }
}
