//! Tests `record.node`: a recording of a real node's inputs can be replayed.

use std::fs;
use std::time::{Duration, Instant};

use crate::harness::{Machines, quorate};

#[test]
fn a_node_that_was_recorded_is_lived_again_and_a_difference_is_named() {
    let mut machines = Machines::start_with(&["n1", "n2"], |file| {
        let is_first = file.contains("\nid = \"n1\"");
        if is_first { format!("{file}\n[record]\nnode = \"n1.node.jsonl\"\n") } else { file }
    });
    let folder = machines.folder.path().to_owned();
    for key in ["k", "lin:k", "sib:k"] {
        assert_eq!(quorate(&folder, &["put", key, "v", "--addr", &machines.clients[0]]).0, 0);
    }
    // The recording is written asynchronously, so wait for it.
    let is_written =
        || fs::read_to_string(folder.join("n1.node.jsonl")).is_ok_and(|life| life.contains("\"outcome\":\"Stored\""));
    let until = Instant::now() + Duration::from_secs(20);
    while !is_written() && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(20));
    }
    machines.kill(0);
    let (code, said) = quorate(&folder, &["replay", "n1.node.jsonl"]);
    assert!(code == 0 && said.starts_with("OK  ") && said.ends_with("each answered as it was recorded\n"), "{said}");

    // Change one recorded output, and append a partial line as a crash would leave it.
    let life = fs::read_to_string(folder.join("n1.node.jsonl")).unwrap();
    let log = fs::read_to_string(folder.join("n1.log")).unwrap();
    assert!(life.contains("\"outcome\":\"Stored\""), "no write reply was recorded:\n{log}");
    let other = life.replacen("\"outcome\":\"Stored\"", "\"outcome\":\"Missing\"", 1) + "{\"now\":[1";
    fs::write(folder.join("other.node.jsonl"), other).unwrap();
    let (code, said) = quorate(&folder, &["replay", "other.node.jsonl"]);
    assert!(code != 0 && said.contains("is answered otherwise"), "{said}");
}
