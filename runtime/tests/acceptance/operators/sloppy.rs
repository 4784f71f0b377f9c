//! Checks that a reply served by a sloppy quorum is marked as such over RESP, HTTP and the CLI.

use serde_json::Value;

use super::{configure, start_with};
use crate::support::binary;

/// A keyspace with two replicas among three members, so that the third member can be a fallback replica.
const KEYSPACE: &str = "\n[[keyspace]]\nprefix = \"loose:\"\nn = 2\nr = 2\nw = 2\nsloppy = true\n";

#[test]
fn sloppy_reply_is_never_reported_as_quorum() {
    let mut cluster = start_with(configure(3).edit_tables(|tables| format!("{tables}{KEYSPACE}")));
    let has_replica_on_n3 = |key: &String| {
        let explained = cluster[0].ask(&format!("Q.EXPLAIN {key}"));
        explained.split_once("stand-ins").unwrap().0.contains(" n3,")
    };
    let key = (0..).map(|number| format!("loose:{number}")).find(has_replica_on_n3).unwrap();
    let (folder, path) = (cluster[0].folder().to_owned(), format!("/v1/kv/{key}"));
    let client = cluster[0].addresses.client.to_string();
    let run = |args: &[&str]| binary::run(&folder, &[args, &["--addr", &client]].concat());
    let sloppy_and_hints = |args: &[&str]| {
        let answer: Value = serde_json::from_str(&run(&[args, &["-q", "--format", "json"]].concat()).1).unwrap();
        (answer["sloppy"].as_bool().unwrap(), answer["hints"].as_u64().unwrap())
    };
    // Level `all` never uses a fallback replica, however slow a replica is.
    let output = cluster[0].ask(&format!("Q.PUT {key} v LEVEL all META"));
    assert!(output.contains("level, all") && !output.contains("hints"), "{output}");
    assert_eq!(sloppy_and_hints(&["put", &key, "v", "--level", "all"]), (false, 0));
    assert!(!cluster[0].http(&format!("PUT {path}?level=all")).headers.contains_key("x-quorate-sloppy"));

    cluster[2].kill();
    cluster.wait_for_status("n3 is reported down", |_, output| output.contains("n3 down"));
    for line in [format!("Q.PUT {key} v LEVEL quorum META"), format!("Q.GET {key} LEVEL quorum META")] {
        let output = cluster[0].ask(&line);
        assert!(
            output.contains("level, sloppy") && output.contains("hints, 1") && !output.contains("quorum"),
            "{output}"
        );
    }
    for args in [&["put", &key, "v"][..], &["get", &key]] {
        let (code, output) = run(args);
        assert!(
            code == 0 && output.contains("sloppy quorum: fallback nodes answered in place of 1 replica; "),
            "{output}"
        );
        assert_eq!(sloppy_and_hints(args), (true, 1));
    }
    for method in ["PUT", "GET"] {
        let response = cluster[0].http(&format!("{method} {path}"));
        assert!((200..300).contains(&response.status), "{response:?}");
        assert!(response.headers["x-quorate-sloppy"].starts_with("hints=1"), "{response:?}");
    }
    assert_eq!(cluster[0].ask(&format!("MSET {key} v")), "OK");
    let counted = ["writes", "reads"].map(|kind| cluster[0].metric(&format!("quorate_sloppy_{kind}_total")));
    assert_eq!(counted, [5.0, 4.0]);
}
