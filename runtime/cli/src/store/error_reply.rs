//! Maps a node's error replies and connection errors to exit codes and advice.

use std::io;

use anyhow::anyhow;

use crate::shared::escape::escape;
use crate::shared::exit::{Exit, Failure};

/// The next step after a refusal, by a part of its message. The first match applies.
const ADVICE: [(&str, &str); 11] = [
    ("requires TLS", "Pass the cluster's CA certificate with --tls-ca FILE"),
    ("does not speak TLS", "If the node has no [tls] section, omit --tls-ca"),
    ("is not signed by a trusted CA", "Check that --tls-ca is the CA certificate of this cluster"),
    ("is not valid for the host name", "Use an address in the node's certificate, or reissue it: quorate cert node"),
    ("this side's certificate", "Check --tls-cert, or issue a new certificate: quorate cert client NAME"),
    ("TLS failed", "Check --tls-ca, and the node's tls.cert_file"),
    ("only its own account and root", "On that machine, you can also run this command with sudo"),
    ("NOAUTH", "Pass the password with --password-file, or a user's certificate with --tls-cert and --tls-key"),
    ("WRONGPASS", "Check --user and --password-file"),
    ("NOPERM user ", "Log in as a user who has this right, or grant it in the nodes' auth.users_file"),
    ("NOPERM", "Check --tls-cert, or issue a new certificate: quorate cert client NAME"),
];

/// Returns the exit code for an error reply, based on its prefix. Errors other than usage and access errors count as
/// temporary.
pub(crate) fn error_reply_exit(error_reply: &str) -> Exit {
    match error_reply.split(' ').next() {
        Some("NOAUTH" | "WRONGPASS" | "NOPERM") => Exit::Permission,
        Some("ERR" | "LEVEL") => Exit::Usage,
        Some(_) | None => Exit::Temporary,
    }
}

/// Converts an error reply into a failure, with advice if access was denied.
pub(crate) fn reply_failure(error_reply: &str) -> Failure {
    failure(error_reply_exit(error_reply), error_reply)
}

/// Converts an error of the client library into a failure.
pub(crate) fn client_failure(error: &quorate_client::Error) -> Failure {
    use quorate_client::{Cause, Error};
    match error {
        Error::NotApplied { cause: Cause::Denied, message, .. } => failure(Exit::Permission, message),
        Error::NotApplied { cause: Cause::Invalid, message, .. } => failure(Exit::Usage, message),
        Error::NotApplied { message, .. } => failure(Exit::Unreachable, message),
        _ => failure(Exit::Temporary, &error.to_string()),
    }
}

/// Converts the error of a connection into a failure, with advice if TLS refused it.
pub(crate) fn connection_failure(error: io::Error) -> Failure {
    failure(if is_tls_refusal(&error) { Exit::Permission } else { Exit::Unreachable }, &error.to_string())
}

/// Returns whether one side did not accept the other's certificate or protocol. A local firewall gives the same kind of
/// error, but with a code from the operating system.
pub(crate) fn is_tls_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied && error.raw_os_error().is_none()
}

/// Returns the next step after a refusal with this message, if one is known.
pub(crate) fn advice(message: &str) -> Option<&'static str> {
    ADVICE.iter().find(|(part, _)| message.contains(part)).map(|(_, advice)| *advice)
}

/// Escapes the control characters in text from a server, which a terminal would otherwise interpret.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { escape(&c.to_string()) } else { c.to_string() }).collect()
}

fn failure(exit: Exit, message: &str) -> Failure {
    let error = match advice(message).filter(|_| exit == Exit::Permission) {
        Some(advice) => anyhow!("{}\n{advice}", printable(message)),
        None => anyhow!(printable(message)),
    };
    Failure { exit, error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_names_the_flag_that_helps() {
        for (reply, expected) in [
            ("NOPERM the client port of n1 requires TLS", "--tls-ca FILE"),
            ("NOPERM user app may not write this key; nothing was done", "auth.users_file"),
            ("NOAUTH Authentication required.", "--password-file"),
            ("WRONGPASS invalid username-password pair", "--user"),
        ] {
            let Failure { exit, error } = reply_failure(reply);
            assert_eq!(exit, Exit::Permission, "{reply}");
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn control_characters_from_a_server_are_escaped() {
        assert_eq!(reply_failure("ERR \x1b[2Jü\n").error.to_string(), "ERR \\u{1b}[2Jü\\n");
    }
}
