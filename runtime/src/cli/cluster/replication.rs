//! `quorate cluster hints` and `quorate cluster merkle`: who has missed something, and whose copies are the same.

use clap::Args;
use quorate_console::format::{grouped, lasted, size};
use serde_json::json;

use super::query::Admins;
use super::replica_status::{Kept, compared, equal_but_for, kept, pairs, repaired, silent, some};
use crate::cli::console::{Console, Format, ResultFile};
use crate::cli::exit::{Ended, Exit};

/// Show which members have missed writes, and who keeps them until they are back
///
/// What is kept for a member is brought to it within seconds of its return.
#[derive(Args, Debug)]
pub(crate) struct Hints {
    #[command(flatten)]
    admins: Admins,
    #[command(flatten)]
    file: ResultFile,
}

/// Show whose copies were found the same when they were last compared
///
/// Members compare what both hold by sums of it, one pair after the other, again and again (`timeouts.repair`). Ends with 0 if
/// all were found the same, and with 1 if some were not, or not yet; `quorate cluster repair` compares them at once.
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
            Format::Text if kept.is_empty() => "nobody has missed anything that is kept\n".to_owned(),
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
        // They may have been the same when they were compared last.
        let behind: Vec<String> = kept(members).iter().map(Kept::words).collect();
        let shown = match console.format {
            Format::Text => {
                let headline = match (oldest, &differ[..], &silent[..]) {
                    (_, [_, ..], _) => format!("NOT YET  copies of {} were not found the same", some(&differ)),
                    (_, [], [_, ..]) => equal_but_for(&silent),
                    _ if !behind.is_empty() => format!("NOT YET  {}", behind.join("; ")),
                    (None, [], []) => "ALONE  there is nobody to compare with".to_owned(),
                    (Some(oldest), [], []) => {
                        format!("EQUAL  all copies were found the same within the last {}", lasted(oldest))
                    }
                };
                let spent = format!("{} sent to compare them since the nodes started; ", size(bytes));
                format!("{}\n{spent}{} keys were lacking somewhere\n", console.verdict(&headline), grouped(keys))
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
