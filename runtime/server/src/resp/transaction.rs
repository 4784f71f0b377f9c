//! Transactions, which this build does not have: one that is refused is refused as a whole.
//!
//! Client libraries send `MULTI`, the commands and `EXEC` in one go, without waiting. Were `MULTI` alone refused, the
//! commands behind it would be carried out one by one, and the caller, who sees an error, would believe that nothing was.
//!
//! State: one flag of the connection, from the refused `MULTI` to its `EXEC` or `DISCARD`.

use super::exchange::Exchange;

const REFUSED: &str = "there are no transactions in this build, so nothing up to EXEC is done. Send the commands without \
     MULTI, each stands alone (redis-py: pipeline(transaction=False); ioredis: pipeline())";

/// Deals with a request that begins, ends or stands in a transaction. False when it is none of these.
pub(super) fn refuse(exchange: &mut Exchange, name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    match (&name[..], exchange.client.is_in_refused_transaction) {
        (b"multi", _) => {
            exchange.client.is_in_refused_transaction = true;
            exchange.error(format_args!("ERR 'multi' is not supported: {REFUSED}"));
        }
        (_, false) => return false,
        // They end the connection, or make it as new.
        (b"quit" | b"reset", true) => return false,
        (b"exec", true) => {
            exchange.client.is_in_refused_transaction = false;
            exchange.error(format_args!("EXECABORT Transaction discarded: {REFUSED}"));
        }
        (b"discard", true) => {
            exchange.client.is_in_refused_transaction = false;
            exchange.reply(|writer| writer.ok());
        }
        (_, true) => exchange.error("ERR not done: it stands behind a MULTI that was refused"),
    }
    true
}
