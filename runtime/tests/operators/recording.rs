//! Tests `record.node`: a recording of a real node's inputs can be replayed.

use std::fs;
use std::time::{Duration, Instant};

use super::harness::{ProcessCluster, quorate};

#[test]
fn node_recording_replays_and_divergence_is_reported() {
    let mut machines = ProcessCluster::start_with(&["n1", "n2"], |file| {
        let is_first = file.contains("\nid = \"n1\"");
        if is_first { format!("{file}\n[record]\nnode = \"n1.node.jsonl\"\n") } else { file }
    });
    let folder = machines.folder.path().to_owned();
    for key in ["k", "lin:k", "sib:k"] {
        assert_eq!(quorate(&folder, &["put", key, "v", "--addr", &machines.clients[0]]).0, 0);
    }
    // The recording is written asynchronously, so wait for it.
    let is_written = || {
        fs::read_to_string(folder.join("n1.node.jsonl"))
            .is_ok_and(|recording| recording.contains("\"outcome\":\"Stored\""))
    };
    let deadline = Instant::now() + Duration::from_secs(20);
    while !is_written() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    machines.kill(0);
    let (code, output) = quorate(&folder, &["replay", "n1.node.jsonl"]);
    assert!(
        code == 0 && output.starts_with("OK  ") && output.ends_with("all identical to the recording\n"),
        "{output}"
    );

    // Change one recorded output, and append a partial line as a crash would leave it.
    let recording = fs::read_to_string(folder.join("n1.node.jsonl")).unwrap();
    let log = fs::read_to_string(folder.join("n1.log")).unwrap();
    assert!(recording.contains("\"outcome\":\"Stored\""), "no write reply was recorded:\n{log}");
    let modified = recording.replacen("\"outcome\":\"Stored\"", "\"outcome\":\"Missing\"", 1) + "{\"now\":[1";
    fs::write(folder.join("other.node.jsonl"), modified).unwrap();
    let (code, output) = quorate(&folder, &["replay", "other.node.jsonl"]);
    assert!(code != 0 && output.contains("differs from the recording"), "{output}");
}
