//! Tests of logins and of reloading the users.

use std::io::Write;
use std::sync::{Arc, LazyLock};

use super::*;
use crate::secret::Secret;

/// The hash of the password `pw`.
static HASH: LazyLock<String> = LazyLock::new(|| hash_password(b"pw").unwrap());

/// Writes a users file, in which `HASH` stands for the hash of `pw`. `default` has the password `shared`.
fn sources(users: &str) -> (Sources, tempfile::NamedTempFile) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(users.replace("HASH", &HASH).as_bytes()).unwrap();
    let users_file = file.path().to_str().unwrap().to_owned();
    (Sources { users_file, password: Some(Secret::new("shared")), ..Sources::default() }, file)
}

/// Loads a users file as [`sources`] describes.
pub(crate) fn with_users(users: &str) -> Arc<Security> {
    let (sources, _file) = sources(users);
    Security::load(sources, SecurityMetrics::default()).unwrap()
}

pub(crate) fn log_in(security: &Arc<Security>, user: &str, password: &str) -> Result<Login, LoginError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let credentials = Credentials::new(user.as_bytes(), password.as_bytes());
    runtime.block_on(security.authenticate(&Remote::default(), Some(credentials)))
}

const APP: &str = "[[user]]\nname = 'app'\npassword_hash = 'HASH'\nread = ['a:', 'b:']\nwrite = ['a:']\n";

#[test]
fn only_the_users_own_password_logs_in() {
    let security = with_users(&format!("{APP}[[user]]\nname = 'robot'\ncertificate = true\n"));
    // An unknown user and one without a password are checked against the hash of `app`, which must not let them in.
    for (user, password) in [("app", "no"), ("app", "shared"), ("default", "pw"), ("nobody", "pw"), ("robot", "pw")] {
        assert_eq!(log_in(&security, user, password).err(), Some(LoginError::Wrong), "{user} {password}");
    }
    assert_eq!(security.metrics.failed_logins.get(), 5);
    for (user, password) in [("app", "pw"), ("app", "pw"), ("default", "shared")] {
        assert_eq!(log_in(&security, user, password).unwrap().user.name, user);
    }
    assert_eq!(log_in(&security, "app", "no").err(), Some(LoginError::Wrong), "also once the right one is cached");
}

#[test]
fn rights_are_denied_unless_granted() {
    let security = with_users(APP);
    let rights = [Right::Read(b"b:1"), Right::Write(b"a:1"), Right::Write(b"b:1"), Right::Read(b"a"), Right::Admin];
    let granted = |user: &str, password: &str| {
        let login = log_in(&security, user, password).unwrap();
        rights.map(|right| login.user.has(right))
    };
    assert_eq!(granted("app", "pw"), [true, true, false, false, false]);
    assert_eq!(granted("default", "shared"), [true; 5]);
}

#[test]
fn users_file_can_restrict_default() {
    let login = log_in(&with_users("[[user]]\nname = 'default'\nread = ['']\n"), "default", "shared").unwrap();
    assert!(login.user.has(Right::Read(b"k")) && !login.user.has(Right::Write(b"k")) && !login.user.has(Right::Admin));
}

#[test]
fn reload_updates_rights_and_ends_logins_of_removed_users() {
    let (security, remote) = (with_users(APP), Remote::default());
    let login = log_in(&security, "app", "pw").unwrap();
    let reload = |users: &str| {
        let (sources, _file) = sources(users);
        security.reconfigure(sources);
        security.refresh(Some(&login), &remote)
    };
    assert!(reload(&format!("{APP}admin = true\n")).unwrap().user.has(Right::Admin));
    assert!(reload("[[user]").unwrap().user.has(Right::Admin), "an invalid file changes nothing");
    assert!(security.reload_problem().is_some());
    assert!(reload(&APP.replace("HASH", &hash_password(b"new").unwrap())).is_none());
    assert!(reload("").is_none() && security.reload_problem().is_none());
}
