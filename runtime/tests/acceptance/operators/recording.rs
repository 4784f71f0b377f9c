//! Tests `record.node`: a recording of a real node's inputs can be replayed.

use std::fs;

use super::{configure, start_with};
use crate::support::{binary, wait_until};

#[test]
fn node_recording_replays_and_divergence_is_reported() {
    let mut cluster = configure(2);
    cluster[0].set("record.node", "n1.node.jsonl");
    let mut cluster = start_with(cluster);
    let folder = cluster[0].folder().to_owned();
    for key in ["k", "lin:k", "sib:k"] {
        assert_eq!(cluster[0].client_command(&format!("put {key} v")).0, 0);
    }
    // The recording is written asynchronously, so wait for it.
    let is_written = || {
        fs::read_to_string(folder.join("n1.node.jsonl"))
            .is_ok_and(|recording| recording.contains("\"outcome\":\"Stored\""))
    };
    wait_until("the reply to a write is recorded", is_written);
    cluster[0].kill();
    let (code, output) = binary::run(&folder, &["replay", "n1.node.jsonl"]);
    assert!(
        code == 0 && output.starts_with("OK  ") && output.ends_with("all identical to the recording\n"),
        "{output}"
    );

    // Change one recorded output, and append a partial line as a crash would leave it.
    let recording = fs::read_to_string(folder.join("n1.node.jsonl")).unwrap();
    let modified = recording.replacen("\"outcome\":\"Stored\"", "\"outcome\":\"Missing\"", 1) + "{\"now\":[1";
    fs::write(folder.join("other.node.jsonl"), modified).unwrap();
    let (code, output) = binary::run(&folder, &["replay", "other.node.jsonl"]);
    assert!(code != 0 && output.contains("differs from the recording"), "{output}");
}
