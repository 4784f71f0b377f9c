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
    assert_eq!(security.reload_problems().len(), 1);
    assert!(reload(&APP.replace("HASH", &hash_password(b"new").unwrap())).is_none());
    assert!(security.reload_problems().is_empty());
    assert!(reload(APP).is_some() && reload("").is_none());
    assert!(log_in(&security, "default", "shared").is_ok(), "it has the rights that it had");
}

const DEFAULT: &str = "[[user]]\nname = 'default'\nread = ['a:']\n";

#[test]
fn default_gains_no_rights_by_losing_its_entry() {
    for remains in [Some(""), Some("# Users\n"), Some(APP), None] {
        let security = with_users(&format!("{APP}{DEFAULT}"));
        let login = log_in(&security, "default", "shared").unwrap();
        // The second reload starts from users without `default`.
        for comment in ["", "# again\n"] {
            let (sources, _file) = sources(&format!("{}{comment}", remains.unwrap_or_default()));
            let users_file = remains.map_or_default(|_| sources.users_file.clone());
            security.reconfigure(Sources { users_file, ..sources });
            assert!(security.refresh(Some(&login), &Remote::default()).is_none(), "{remains:?}");
            assert_eq!(log_in(&security, "default", "shared").err(), Some(LoginError::Wrong), "{remains:?}");
            assert_eq!(security.reload_problems().len(), 1, "{remains:?}");
        }
        let (sources, _file) = sources(DEFAULT);
        security.reconfigure(sources);
        assert!(log_in(&security, "default", "shared").is_ok() && security.reload_problems().is_empty());
    }
}

#[test]
fn start_warns_of_a_users_file_without_default() {
    let check = |users: &str, has_password: bool| {
        let (sources, _file) = sources(users);
        check_files(Sources { password: sources.password.clone().filter(|_| has_password), ..sources })
    };
    for empty in ["", "\n", "# Users\n", "user = []"] {
        assert!(check(empty, true).unwrap()[0].contains("no entry for the user default"), "{empty:?}");
        assert_eq!(check(empty, false), Ok(Vec::new()), "no client can log in");
    }
    assert!(check(APP, true).unwrap()[0].contains("no entry for the user default"));
    assert_eq!(check(DEFAULT, true), Ok(Vec::new()));
}

#[test]
fn file_that_keeps_changing_delays_no_other() {
    let read = |users: &str, deny: &str| {
        let [users, deny] = [users, deny].map(|text| Ok(Some(Secret::new(text))));
        super::sources::Contents { own: [Ok(None), Ok(None)], ca: Ok(None), deny, users }
    };
    let mut settled = read("old", "old");
    settled.settle(&read("half", "new"), &read("new", "new"));
    assert_eq!(settled, read("old", "new"));
}

#[test]
fn reload_keeps_a_verified_password_unless_its_hash_changes() {
    let security = with_users(APP);
    log_in(&security, "app", "pw").unwrap();
    let is_known_after = |users: &str| {
        let (sources, _file) = sources(users);
        security.reconfigure(sources);
        let login = security.start_login(&Remote::default(), Credentials::new(b"app", b"pw"));
        matches!(login, super::login::LoginProgress::Done(Ok(_)))
    };
    assert!(is_known_after(&format!("{APP}admin = true\n")));
    assert!(!is_known_after(&APP.replace("HASH", &hash_password(b"new").unwrap())));
}
