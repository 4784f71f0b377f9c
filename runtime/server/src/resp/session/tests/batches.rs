//! Tests of scripts that `MULTI` only batches.

use super::TestSession;
use crate::resp::exchange::HostRequest;
use crate::resp::script_request::{ScriptReply, ScriptRequest};

const PIPELINE: &[u8] = b"MULTI\r\nEVAL a 1 cas/k\r\nEVAL b 1 cas/k\r\nEXEC\r\nPING\r\n";

/// Answers the only call, and returns whether it was a transaction.
fn answer(test: &mut TestSession, encoded: &'static str, is_overrun: bool) -> bool {
    assert_eq!(test.in_flight.len(), 1);
    let call = test.in_flight.drain(..).next().unwrap();
    test.session.finish_script(call.sequence, ScriptReply { encoded: encoded.into(), is_overrun });
    test.advance();
    matches!(call.request, HostRequest::Script(ScriptRequest::Transaction(_)))
}

#[test]
fn scripts_run_one_by_one_only_after_an_overrun_and_with_non_atomic_multi() {
    for (is_allowed, is_overrun) in [(true, true), (true, false), (false, true)] {
        let mut test = TestSession::new();
        test.reconnect_with(|endpoint| endpoint.allows_non_atomic_multi = is_allowed);
        test.feed(PIPELINE);
        assert!(answer(&mut test, "-ERR\r\n", is_overrun));

        let is_split = is_allowed && is_overrun;
        if is_split {
            assert!(!answer(&mut test, ":1\r\n", false) && !answer(&mut test, ":2\r\n", false));
        }
        let exec = if is_split { "*2\r\n:1\r\n:2" } else { "-ERR" };
        assert_eq!(test.written(), format!("+OK\r\n+QUEUED\r\n+QUEUED\r\n{exec}\r\n+PONG\r\n"));
    }
}
