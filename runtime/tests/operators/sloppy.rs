//! Checks that a reply served by a sloppy quorum is marked as such over RESP, HTTP and the CLI.

use serde_json::Value;

use crate::harness::{Machines, quorate};

/// A keyspace with two replicas among three members, so that the third member can be a fallback replica.
const KEYSPACE: &str = "\n[[keyspace]]\nprefix = \"loose:\"\nn = 2\nr = 2\nw = 2\nsloppy = true\n";

#[test]
fn a_sloppy_answer_is_never_called_a_quorum() {
    let mut machines = Machines::start_with(&["n1", "n2", "n3"], |file| file + KEYSPACE);
    let is_kept_by_third = |key: &String| {
        let explained = machines.say(0, &format!("Q.EXPLAIN {key}"));
        explained.split_once("stand-ins").unwrap().0.contains(" n3 ")
    };
    let key = (0..).map(|number| format!("loose:{number}")).find(is_kept_by_third).unwrap();
    let (folder, client, path) =
        (machines.folder.path().to_owned(), machines.clients[0].clone(), format!("/v1/kv/{key}"));
    let run = |words: &[&str]| quorate(&folder, &[words, &["--addr", &client]].concat());
    let told = |words: &[&str]| {
        let answer: Value = serde_json::from_str(&run(&[words, &["-q", "--format", "json"]].concat()).1).unwrap();
        (answer["sloppy"].as_bool().unwrap(), answer["hints"].as_u64().unwrap())
    };
    // Level `all` never uses a fallback replica, however slow a replica is.
    let said = machines.say(0, &format!("Q.PUT {key} v LEVEL all META"));
    assert!(said.contains("level $3 all") && !said.contains("hints"), "{said}");
    assert_eq!(told(&["put", &key, "v", "--level", "all"]), (false, 0));
    assert!(!machines.request(0, "PUT", &format!("{path}?level=all")).0.contains("sloppy"));

    machines.kill(2);
    machines.wait_for_status("n3 is reported down", |_, said| said.contains("n3 down"));
    for line in [format!("Q.PUT {key} v LEVEL quorum META"), format!("Q.GET {key} LEVEL quorum META")] {
        let said = machines.say(0, &line);
        assert!(said.contains("level $6 sloppy") && said.contains("hints :1") && !said.contains("quorum"), "{said}");
    }
    for words in [&["put", &key, "v"][..], &["get", &key]] {
        let (code, said) = run(words);
        assert!(code == 0 && said.contains("sloppy, not a quorum: others stood in for 1 home; "), "{said}");
        assert_eq!(told(words), (true, 1));
    }
    for method in ["PUT", "GET"] {
        let (head, _) = machines.request(0, method, &path);
        assert!(head.starts_with("HTTP/1.1 20") && head.contains("x-quorate-sloppy: hints=1"), "{head}");
    }
    assert_eq!(machines.say(0, &format!("MSET {key} v")), "+OK");
    let counted = ["writes", "reads"].map(|kind| machines.metric(0, &format!("quorate_sloppy_{kind}_total")));
    assert_eq!(counted, [5.0, 4.0]);
}
