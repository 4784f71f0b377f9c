//! Rejection of transactions, which are not supported: everything from `MULTI` to `EXEC` is rejected as a whole.
//!
//! Client libraries pipeline `MULTI`, the commands and `EXEC` without waiting for replies. If only `MULTI` were
//! rejected, the following commands would execute one by one, while the caller would see an error and assume that none
//! had.
//!
//! State: one flag per connection, set from the rejected `MULTI` until its `EXEC` or `DISCARD`.

use super::exchange::Exchange;

const EXPLANATION: &str = "there are no transactions, so no command up to EXEC is executed. Send the commands without MULTI; each \
     executes independently (redis-py: pipeline(transaction=False); ioredis: pipeline())";

/// Handles a request that starts, ends or is part of a transaction. Returns false for any other request.
pub(super) fn refuse(exchange: &mut Exchange, name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    match (&name[..], exchange.client.is_in_refused_transaction) {
        (b"multi", _) => {
            exchange.client.is_in_refused_transaction = true;
            exchange.error(format_args!("ERR 'multi' is not supported: {EXPLANATION}"));
        }
        (_, false) => return false,
        // These close or reset the connection, so let them through.
        (b"quit" | b"reset", true) => return false,
        (b"exec", true) => {
            exchange.client.is_in_refused_transaction = false;
            exchange.error(format_args!("EXECABORT Transaction discarded: {EXPLANATION}"));
        }
        (b"discard", true) => {
            exchange.client.is_in_refused_transaction = false;
            exchange.reply(|writer| writer.ok());
        }
        (_, true) => exchange.error("ERR not executed: this command follows a rejected MULTI"),
    }
    true
}
