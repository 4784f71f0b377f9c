//! Authentication of connections, clients and peers, shared by all ports and threads of a node.
//!
//! `Security` holds the current TLS configuration, users and peer policy. Each can be replaced while the node runs.
//! The owners of connections check them again every second, so a revocation also ends established connections.
//!
//! | file | contents |
//! |---|---|
//! | `sources` | the settings and files from which the state is loaded |
//! | `policy` | the settings in effect, and which changed files replace them |
//! | `state` | `Security` itself, which watches the files |
//! | `connections` | accepts and dials connections, and checks their certificates |
//! | `account` | tells whether a caller runs under the node's own account |
//! | `users` | users and their rights |
//! | `users_file` | parses `auth.users_file` |
//! | `password` | Argon2 password hashes, and the credentials that a client presents |
//! | `login` | verifies credentials |
//! | `hash_queue` | the order in which logins get a password hash |
//! | `throttle` | the rate limit for failed logins |
//! | `metrics` | counters of refusals, and certificate expiry |

mod account;
mod connections;
mod hash_queue;
mod login;
mod metrics;
mod password;
mod policy;
mod sources;
mod state;
mod throttle;
mod users;
mod users_file;

pub(crate) use connections::{CLIENT_KEEPALIVE, Remote};
pub(crate) use login::{LoginError, LoginProgress, PendingLogin};
pub(crate) use metrics::SecurityMetrics;
pub(crate) use password::Credentials;
pub use password::hash_password;
pub(crate) use policy::check_files;
pub(crate) use sources::{Sources, TlsMode, read_private_file};
pub(crate) use state::Security;
pub(crate) use users::{DefaultUser, Login, Right, User};
pub use users_file::check_users_file;

#[cfg(test)]
pub(crate) mod tests;
