//! Entries of the users file.

use std::sync::LazyLock;

use quorate_server::security::hash_password;

use crate::support::{Node, wait_until};

/// The password of every user that [`password_user`] defines.
pub(crate) const PASSWORD: &str = "canary-user-password";
pub(crate) static PASSWORD_HASH: LazyLock<String> = LazyLock::new(|| hash_password(PASSWORD.as_bytes()).unwrap());
/// The rights to read and write every key.
pub(crate) const ALL_KEYS: &str = "read = ['']\nwrite = ['']";

/// Returns the entry of a user who logs in with [`PASSWORD`].
pub(crate) fn password_user(name: &str, rights: &str) -> String {
    format!("[[user]]\nname = '{name}'\npassword_hash = '{}'\n{rights}\n", *PASSWORD_HASH)
}

/// Returns the entry of a user who logs in with a certificate.
pub(crate) fn certificate_user(name: &str, rights: &str) -> String {
    format!("[[user]]\nname = '{name}'\ncertificate = true\n{rights}\n")
}

/// Replaces the users file, and waits until the node has loaded it.
#[track_caller]
pub(crate) fn change_users(node: &mut Node, users: &str) {
    let reloads = |node: &Node| node.log().matches("loaded the users").count();
    let before = reloads(node);
    node.set_file("auth.users_file", users);
    wait_until("the users are reloaded", || reloads(node) > before);
}
