//! `quorate cluster hints` and `quorate cluster merkle`: shows pending hints and the results of anti-entropy.

use clap::Args;
use quorate_console::format::{grouped, lasted, size};
use serde_json::json;

use super::query::Admins;
use super::replica_status::{Kept, compared, equal_but_for, kept, pairs, repaired, silent, some};
use crate::cli::console::{Console, Format, ResultFile};
use crate::cli::exit::{Ended, Exit};

/// Show which members have missed writes, and which members hold hints for them
///
/// Hints are replayed to a member within seconds of its return.
#[derive(Args, Debug)]
pub(crate) struct Hints {
    #[command(flatten)]
    admins: Admins,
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
    admins: Admins,
    #[command(flatten)]
    file: ResultFile,
}

impl Hints {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        let merged = self.admins.report()?;
        let kept = kept(merged.members());
        let shown = match console.format {
            Format::Text if kept.is_empty() => "no hints are pending\n".to_owned(),
            Format::Text => kept.iter().map(|kept| format!("{}\n", kept.words())).collect(),
            Format::Json | Format::Jsonl => {
                let kept = kept.iter().map(|Kept { lacking, partitions, keepers }| {
                    json!({ "member": lacking, "partitions": partitions, "kept_by": keepers })
                });
                format!("{}\n", json!({ "schema": "quorate.hints/1", "kept": kept.collect::<Vec<_>>() }))
            }
        };
        console.print(&self.file, &shown)?;
        Ok(Exit::Ok)
    }
}

impl Merkle {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        let merged = self.admins.report()?;
        let members = merged.members();
        let (pairs, [bytes, keys]) = (pairs(members), repaired(members));
        let ((oldest, differ), silent) = (compared(members), silent(members));
        // A member with pending hints is behind, even if its last comparison found it equal.
        let behind: Vec<String> = kept(members).iter().map(Kept::words).collect();
        let shown = match console.format {
            Format::Text => {
                let headline = match (oldest, &differ[..], &silent[..]) {
                    (_, [_, ..], _) => format!("NOT YET  replicas on {} were not found equal", some(&differ)),
                    (_, [], [_, ..]) => equal_but_for(&silent),
                    _ if !behind.is_empty() => format!("NOT YET  {}", behind.join("; ")),
                    (None, [], []) => "ALONE  there is no other member to compare with".to_owned(),
                    (Some(oldest), [], []) => {
                        format!("EQUAL  all replicas were found equal within the last {}", lasted(oldest))
                    }
                };
                let spent = format!("{} sent for anti-entropy since the nodes started; ", size(bytes));
                format!("{}\n{spent}{} keys repaired\n", console.verdict(&headline), grouped(keys))
            }
            Format::Json | Format::Jsonl => {
                let pairs = pairs.iter().map(|([one, other], ago)| {
                    json!({ "members": [one, other], "equal_us": ago.map(|ago| ago.as_micros() as u64) })
                });
                let pairs = pairs.collect::<Vec<_>>();
                let document = json!({
                    "schema": "quorate.merkle/1", "pairs": pairs, "silent": silent, "bytes": bytes, "keys": keys,
                });
                format!("{document}\n")
            }
        };
        console.print(&self.file, &shown)?;
        Ok(if differ.is_empty() && silent.is_empty() && behind.is_empty() { Exit::Ok } else { Exit::Violation })
    }
}
