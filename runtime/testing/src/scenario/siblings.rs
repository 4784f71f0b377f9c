//! A client gives a key two values, and reads it with the commands that can describe only one. Each of them must fail.

use quorate_sim::Property::CommandEffect;

use super::connection::{Command, Connection, command, texts};
use super::context::{CheckResult, Context};

const HAS_SIBLINGS: &str = "unmerged siblings";
const VALUES: [&str; 2] = ["fig", "apple"];
/// `K` stands for the key.
const READS: [&str; 12] = [
    "GET K",
    "MGET K",
    "Q.GET K",
    "GETEX K",
    "GETRANGE K 0 1",
    "STRLEN K",
    "GETBIT K 5",
    "BITCOUNT K",
    "BITPOS K 1",
    "MEMORY USAGE K",
    "TTL K",
    "PEXPIRETIME K",
];

pub(super) async fn run(cx: &Context) -> CheckResult {
    let mut writer = Connection::new(cx);
    let mut reader = Connection::expecting_refusal(cx, HAS_SIBLINGS);
    while cx.next_round().await {
        let key = format!("sib:pair{}", cx.next_number());
        // Neither write has a context, so both values remain.
        let writes = writer.pipeline(VALUES.map(|value| command!("Q.PUT {key} {value}")).into()).await?;
        if writes.iter().any(|write| write.reply().is_none()) {
            continue;
        }

        let reads: Vec<Command> = (0..3).map(|_| command!("{}", cx.pick(&READS).replace('K', &key))).collect();
        for read in reader.pipeline(reads).await? {
            cx.require(CommandEffect, read.reply().is_none(), || format!("the key has two values, but {read}"))?;
        }

        let read = writer.call(command!("Q.SIBLINGS {key}")).await?;
        if let Some(found) = read.parse(texts)? {
            let has_both = VALUES.iter().all(|value| found.iter().any(|found| found == value));
            cx.require(CommandEffect, has_both, || format!("the key has the values {VALUES:?}, but {read}"))?;
        }
    }
    Ok(())
}
