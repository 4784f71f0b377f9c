//! End-to-end tests of `quorate cluster hints`, `repair` and `merkle`: replicas converge after a member was down.

use super::harness::{ProcessCluster, TIMEOUT, quorate};
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

#[test]
fn missed_writes_are_hinted_and_replayed_until_replicas_are_equal() {
    // Disable periodic anti-entropy, so that only the explicit repair commands compare replicas.
    let mut machines =
        ProcessCluster::start_with(&["n1", "n2", "n3"], |file| format!("{file}\n[timeouts]\nrepair = \"0ms\"\n"));
    let folder = machines.folder.path().to_owned();
    let admin = machines.admins[0].clone();
    let cluster = |args: &[&str]| quorate(&folder, &[&["cluster"], args, &["--admin", &admin]].concat());
    assert_eq!(cluster(&["hints"]), (0, "no hints are pending\n".to_owned()));
    let (code, output) = cluster(&["merkle"]);
    assert!(
        code == 1 && output.starts_with("NOT YET  replicas on n1 and n2, n1 and n3, n2 and n3 were not found"),
        "{output}"
    );

    machines.kill(2);
    machines.wait_for_status("n3 is reported down", |_, output| output.contains("n3 down"));
    for number in 0..20 {
        let put = ["put", &format!("k{number}"), "v", "--addr", &machines.clients[0]];
        assert_eq!(quorate(&folder, &put).0, 0);
    }
    let put = ["put", "lin:k", "value", "--addr", &machines.clients[0]];
    assert_eq!(quorate(&folder, &put).0, 0);
    let (code, output) = quorate(&folder, &["key", "explain", "lin:k", "--addr", &machines.clients[0]]);
    let replicas: Vec<&str> = output.lines().skip(1).collect();
    assert!(code == 0 && replicas.len() == 3 && output.contains("keyspace \"lin:\""), "{output}");
    for replica in &replicas {
        let expected = if replica.starts_with("n3 ") { "unreachable" } else { "1 value, 5 bytes, written " };
        assert!(replica.contains(expected), "{output}");
    }
    let tags = replicas.iter().filter(|replica| !replica.starts_with("n3 ")).map(|replica| replica.rsplit(' ').next());
    assert_eq!(tags.collect::<BTreeSet<_>>().len(), 1, "both reachable replicas must report the same tag\n{output}");
    machines.wait_for_status("hints are stored for n3", |_, output| output.contains("n3 has missed writes in "));
    let (_, output) = quorate(&folder, &["key", "explain", "k7", "--addr", &machines.clients[0]]);
    let n3_line = output.lines().find(|replica| replica.starts_with("n3 ")).unwrap_or_default();
    assert!(n3_line.contains("unreachable  hints held by: n"), "{output}");
    let (_, output) = cluster(&["hints"]);
    assert!(output.starts_with("n3 has missed writes in ") && output.contains("; hints held by n1"), "{output}");
    let (code, output) = cluster(&["repair"]);
    assert!(code == 75 && output.starts_with("EQUAL BUT FOR n3  which did not respond"), "{output}");
    let (code, output) = cluster(&["merkle"]);
    assert!(code == 1 && output.starts_with("EQUAL BUT FOR n3  which did not respond"), "{output}");

    machines.serve(2, "n3");
    machines.wait_for_status("n3 is up again", |code, _| code == 0);
    let (code, output) = cluster(&["repair"]);
    assert!(code == 0 && output.starts_with("EQUAL  all replicas are identical\n"), "{output}");
    // Hints are deleted shortly after their writes have been delivered.
    machines.wait_for_status("no hints remain for n3", |_, output| !output.contains("has missed writes"));
    let (code, output) = cluster(&["merkle"]);
    assert!(code == 0 && output.starts_with("EQUAL  all replicas were found equal within the last "), "{output}");
    let held = |at: usize| quorate(&folder, &["get", "k7", "--level", "one", "--addr", &machines.clients[at]]);
    assert_eq!(held(2), (0, "v".to_owned()));
    let (_, output) = cluster(&["merkle", "--format", "json"]);
    let report: serde_json::Value = serde_json::from_str(&output).unwrap();
    assert_eq!(report["pairs"].as_array().unwrap().len(), 3);
    assert!(report["bytes"].as_u64().unwrap() > 3 * 100, "{output}");
}

/// Writes more data than a two-segment WAL retains, so that a deleted table cannot be recovered from the WAL.
fn overflow_wal(address: &str) {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut answers = BufReader::new(stream.try_clone().unwrap()).lines();
    for number in 0..150 {
        let value = format!("{number:04}").repeat(1 << 18);
        let args = ["SET", &format!("large{}", number % 8), &value];
        let args: String = args.iter().map(|arg| format!("${}\r\n{arg}\r\n", arg.len())).collect();
        stream.write_all(format!("*3\r\n{args}").as_bytes()).unwrap();
        assert_eq!(answers.next().unwrap().unwrap(), "+OK");
    }
}

#[test]
fn member_that_lost_tables_is_rebuilt_without_an_operator() {
    let edit = |file: String| {
        file.replace("partitions = 256", "partitions = 16")
            + "\n[storage]\nmemtable = \"1MiB\"\n[timeouts]\nrepair = \"0ms\"\n"
    };
    let mut machines = ProcessCluster::start_with(&["n1", "n2", "n3"], edit);
    let folder = machines.folder.path().to_owned();
    let keys = ["", "lin:", "sib:", "cas:"].map(|prefix| format!("{prefix}k"));
    for key in &keys {
        assert_eq!(quorate(&folder, &["put", key, "v", "--addr", &machines.clients[0]]).0, 0);
    }
    overflow_wal(&machines.clients[0]);
    machines.kill(2);
    let tables = fs::read_dir(folder.join("n3.data/tree/tables")).unwrap().map(|entry| entry.unwrap().path());
    assert!(tables.map(|table| fs::remove_file(table).unwrap()).count() > 0);
    machines.serve(2, "n3");
    let log = || fs::read_to_string(folder.join("n3.log")).unwrap();
    let deadline = Instant::now() + TIMEOUT;
    while !log().contains("disk alarm cleared") {
        assert!(Instant::now() < deadline, "the node must discard the lost data and recover:\n{}", log());
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(log().contains("is lost"), "{}", log());
    machines.wait_for_status("all replicas are in sync", |code, output| code == 0 && output.starts_with("OK"));
    // Read at level `one`, so that the value comes from the node's own replica.
    let held = quorate(&folder, &["get", "k", "--level", "one", "--addr", &machines.clients[2]]);
    assert_eq!(held, (0, "v".to_owned()));
    let (_, output) = quorate(&folder, &["key", "explain", "sib:k", "--addr", &machines.clients[0]]);
    let held = output.lines().find(|replica| replica.starts_with("n3 ")).unwrap_or_default();
    assert!(held.contains("1 value, 1 byte"), "{output}");
}
