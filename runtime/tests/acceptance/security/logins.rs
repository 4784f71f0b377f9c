//! Failed logins are counted, logged and rate-limited, and do not reveal which users exist.

use std::time::{Duration, Instant};

use super::members;
use super::users::{ALL_KEYS, PASSWORD, change_users, password_user};
use crate::support::client::assert_refused;
use crate::support::{Client, Protocol};

#[test]
fn unknown_user_and_wrong_password_give_the_same_error() {
    for protocol in Protocol::ALL {
        let [mut node] = members();
        node.set_file("auth.users_file", &password_user("app", ALL_KEYS));
        node.start();
        let write = |user, password| Client::default().with_login(user, password).write(protocol, &node.addresses);
        let wrong = write("app", "wrong");
        assert_eq!(write("nobody", PASSWORD), wrong, "{protocol:?}");
        assert_refused(wrong, "WRONGPASS");
        write("app", PASSWORD).unwrap();
        assert_eq!(node.metric("quorate_auth_failures_total"), 2.0, "{protocol:?}");
        node.wait_for_log("failed login for user app");
        node.wait_for_log("failed login for an unknown user");
    }
}

#[test]
fn failed_logins_are_rate_limited_across_connections() {
    // An address gets 10 attempts at once, and then one every 100 ms.
    const ATTEMPTS: u32 = 21;
    const DURATION_MIN: Duration = Duration::from_secs(1);
    let [mut node] = members();
    // This password is not hashed, so that only the rate limit delays an attempt.
    node.set_file("auth.password_file", PASSWORD);
    node.start();
    let wrong = Client::default().with_login("default", "wrong");
    for protocol in Protocol::ALL {
        let started = Instant::now();
        (0..ATTEMPTS).for_each(|_| assert_refused(wrong.write(protocol, &node.addresses), "WRONGPASS"));
        assert!(started.elapsed() >= DURATION_MIN, "{protocol:?} is not rate-limited");
    }
    assert_eq!(node.metric("quorate_auth_failures_total"), f64::from(3 * ATTEMPTS));
    Client::default().with_login("default", PASSWORD).assert_served(&node.addresses);
}

#[test]
fn status_pages_admit_a_listed_default_and_answer_alike_for_all_names() {
    for has_token in [false, true] {
        let [mut node] = members();
        let admin = password_user("root", "admin = true");
        node.set_file("auth.users_file", &admin);
        node.set_file("auth.password_file", "shared");
        if has_token {
            node.set_file("auth.admin_token_file", "the-token");
        }
        node.start();
        let addresses = node.addresses;
        let get = |user, password| {
            Client::default().with_login(user, password).http(
                &addresses,
                "GET",
                "/v1/status",
                &["Host: db1.example"],
                "",
            )
        };
        get("root", PASSWORD).unwrap();
        assert_eq!(has_token, get("root", "the-token").is_ok());
        let failures = node.metric("quorate_auth_failures_total");
        assert_eq!(failures, f64::from(u8::from(!has_token)), "a right password or token is no failure");
        let wrong = get("root", "wrong");
        assert_eq!([get("nobody", "wrong"), get("default", "wrong")], [wrong.clone(), wrong.clone()]);
        assert_refused(wrong, "401 WRONGPASS");
        assert_eq!(node.metric("quorate_auth_failures_total"), failures + 3.0);
        assert_refused(get("default", "shared"), "403 NOPERM user default needs an entry");
        change_users(&mut node, &format!("{admin}[[user]]\nname = 'default'\n"));
        assert_refused(get("default", "shared"), "403 NOPERM user default does not have the admin right");
        change_users(&mut node, &format!("{admin}[[user]]\nname = 'default'\nadmin = true\n"));
        get("default", "shared").unwrap();
    }
}
