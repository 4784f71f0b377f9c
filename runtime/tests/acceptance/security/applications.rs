//! The rights of scripts, and the logins of the client library.

use std::assert_matches;
use std::time::Duration;

use quorate_client::{Builder, Cause, Error, Tls};
use quorate_server::tls::Role;

use super::members;
use super::users::{ALL_KEYS, PASSWORD, certificate_user, password_user};
use crate::support::client::assert_refused;
use crate::support::pki::Ca;
use crate::support::{Client, eventually, wait_until};

#[test]
fn script_needs_the_rights_to_its_key() {
    let [mut node] = members();
    node.set_file("auth.users_file", &password_user("app", "scripts = true\nread = ['cas:a']\nwrite = ['cas:ab']"));
    node.start();
    let mut app = Client::default().with_login("app", PASSWORD).resp(&node.addresses).unwrap();
    let [read, write] = ["return(redis.call('exists',KEYS[1]))", "return(redis.call('incr',KEYS[1]))"];
    wait_until("a script can write", || app.try_run(&format!("EVAL {write} 1 cas:ab")).is_ok());
    assert!(app.try_run(&format!("EVAL_RO {read} 1 cas:a")).is_ok());
    assert_refused(app.try_run(&format!("EVAL {write} 1 cas:a")), "may not write");
    assert_refused(app.try_run(&format!("EVAL_RO {write} 1 cas:a")), "read-only scripts");
    assert_refused(app.try_run(&format!("EVAL_RO {read} 1 cas:b")), "may not read");
    assert_refused(app.try_run("EVAL return(redis.call('get','cas:b')) 1 cas:ab"), "only the one key");
}

#[test]
fn client_library_logs_in_over_tls_with_a_password_or_a_certificate() {
    let (ca, [mut node]) = (Ca::new(), members());
    ca.secure(&mut node);
    node.set_file("auth.users_file", &(password_user("app", "write = ['']") + &certificate_user("job", ALL_KEYS)));
    node.start();
    let tls = |ca: &Ca, own| Tls::from_pem(ca.certificate.as_bytes(), own).unwrap();
    let plain = quorate_client::Client::builder([node.addresses.client.to_string()]).timeout(Duration::from_secs(50));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // On a busy machine, a login can take longer than the library waits for a connection.
    let write = |builder: Builder| {
        eventually("the node answers", || {
            let result = runtime.block_on(async { builder.clone().connect().await?.put("cas:k", "v").await });
            Some(result).filter(|result| !matches!(result, Err(Error::NotApplied { cause: Cause::Unavailable, .. })))
        })
    };
    let (secure, job) = (plain.clone().tls(tls(&ca, None)), ca.issue(Role::User, "job"));
    write(secure.clone().login("app", PASSWORD)).unwrap();
    write(plain.clone().tls(tls(&ca, Some((job.certificate.as_bytes(), job.key.as_bytes()))))).unwrap();
    for refused in [secure.clone(), secure.login("app", "wrong"), plain.clone().tls(tls(&Ca::new(), None)), plain] {
        let result = write(refused);
        assert_matches!(result, Err(Error::NotApplied { cause: Cause::Denied, .. }));
    }
}
