//! A program that assembles the node and the admin endpoint itself serves keys.

use std::assert_matches;
use std::sync::Arc;

use quorate_server::admin::{self, Status};
use quorate_server::config::Config;
use quorate_server::observe::metrics::Metrics;
use quorate_server::process::{self, Serving, Stopped};
use tokio::sync::oneshot;

use super::SECRET;
use super::wire::{http, try_http};
use crate::support::files::write_private;
use crate::support::{Addresses, Resp, wait_until};

/// Runs a node and its admin endpoint on this thread until `stop` is dropped.
fn serve(addresses: &Addresses, has_password: bool, stop: oneshot::Receiver<()>) {
    let (Addresses { client, peer, admin, .. }, folder) = (addresses, tempfile::tempdir().unwrap());
    write_private(&folder.path().join("secret"), SECRET);
    let password = format!("auth = {{ password_file = {:?} }}", folder.path().join("secret"));
    let file = format!(
        "node = {{ data_dir = {:?} }}\n\
         listen = {{ client = '{client}', peer = '{peer}', admin = '{admin}' }}\n\
         cluster = {{ bootstrap = true, partitions = 16 }}\n\
         storage = {{ engine = 'memory' }}\n\
         timeouts = {{ request = '40s' }}\n\
         {}",
        folder.path().join("data"),
        if has_password { &password } else { "" },
    );
    let settings = Config::load(Some(("embedded.toml", &file)), [], &[]).and_then(|config| config.check()).unwrap();
    let metrics = Arc::new(Metrics::new("test", "none", "0"));
    let status = Arc::new(Status::new(&settings, Arc::clone(&metrics), || 0).unwrap());
    let listener = admin::bind(&settings.sections.listen.admin).unwrap();
    let started = |serving: &Serving| {
        status.follow(serving.host.watch_cluster());
        status.set_storage_open();
        status.open_data(&serving.host);
        admin::spawn(listener, Arc::clone(&status)).unwrap();
    };
    assert_matches!(process::serve(settings, metrics, started, stop).unwrap(), Stopped::Asked(_));
}

#[test]
fn embedded_node_serves_keys_with_and_without_a_password() {
    let bearer = format!("Bearer {SECRET}");
    for has_password in [false, true] {
        let addresses = Addresses::unused();
        std::thread::scope(|scope| {
            let (_stop, stopped) = oneshot::channel();
            scope.spawn(|| serve(&addresses, has_password, stopped));
            let login = has_password.then_some(("Authorization", &bearer[..]));
            wait_until("the node takes a write", || {
                try_http(addresses.admin, "PUT /v1/kv/k", login.as_slice(), b"v").is_ok_and(|reply| reply.status == 204)
            });
            let mut client = Resp::connect(addresses.client);
            if has_password {
                for headers in [&[][..], &[("Authorization", "Bearer wrong")]] {
                    assert_eq!(http(addresses.admin, "GET /v1/kv/k", headers, b"").status, 401);
                    assert_eq!(http(addresses.admin, "PUT /v1/kv/k", headers, b"").status, 401);
                }
                assert_eq!(client.call(&["AUTH", SECRET]).text(), "OK");
            }
            assert_eq!(client.call(&["GET", "k"]).text(), "v");
            assert_eq!(http(addresses.admin, "GET /v1/kv/k", login.as_slice(), b"").text(), "v");
            assert_eq!(http(addresses.admin, "DELETE /v1/kv/k", login.as_slice(), b"").status, 204);
            assert_eq!(http(addresses.admin, "GET /v1/kv/k", login.as_slice(), b"").status, 404);
        });
    }
}
