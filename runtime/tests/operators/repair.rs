//! End-to-end tests of `quorate cluster hints`, `repair` and `merkle`: replicas converge after a member was down.

use crate::harness::{Machines, PATIENCE, quorate};
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

#[test]
fn what_a_member_has_missed_is_kept_and_brought_and_all_know_that_they_are_equal() {
    // Disable periodic anti-entropy, so that only the explicit repair commands compare replicas.
    let mut machines =
        Machines::start_with(&["n1", "n2", "n3"], |file| format!("{file}\n[timeouts]\nrepair = \"0ms\"\n"));
    let folder = machines.folder.path().to_owned();
    let admin = machines.admins[0].clone();
    let cluster = |words: &[&str]| quorate(&folder, &[&["cluster"], words, &["--admin", &admin]].concat());
    assert_eq!(cluster(&["hints"]), (0, "no hints are pending\n".to_owned()));
    let (code, said) = cluster(&["merkle"]);
    assert!(
        code == 1 && said.starts_with("NOT YET  copies of n1 and n2, n1 and n3, n2 and n3 were not found"),
        "{said}"
    );

    machines.kill(2);
    machines.wait_for_status("n3 is reported down", |_, said| said.contains("n3 down"));
    for number in 0..20 {
        let put = ["put", &format!("k{number}"), "v", "--addr", &machines.clients[0]];
        assert_eq!(quorate(&folder, &put).0, 0);
    }
    let put = ["put", "lin:k", "value", "--addr", &machines.clients[0]];
    assert_eq!(quorate(&folder, &put).0, 0);
    let (code, said) = quorate(&folder, &["key", "explain", "lin:k", "--addr", &machines.clients[0]]);
    let homes: Vec<&str> = said.lines().skip(1).collect();
    assert!(code == 0 && homes.len() == 3 && said.contains("keyspace \"lin:\""), "{said}");
    for home in &homes {
        let expected = if home.starts_with("n3 ") { "away" } else { "1 value, 5 bytes, written " };
        assert!(home.contains(expected), "{said}");
    }
    let tags = homes.iter().filter(|home| !home.starts_with("n3 ")).map(|home| home.rsplit(' ').next());
    assert_eq!(tags.collect::<BTreeSet<_>>().len(), 1, "both reachable replicas must report the same tag\n{said}");
    machines.wait_for_status("hints are stored for n3", |_, said| said.contains("n3 has missed writes in "));
    let (_, said) = quorate(&folder, &["key", "explain", "k7", "--addr", &machines.clients[0]]);
    let lacking = said.lines().find(|home| home.starts_with("n3 ")).unwrap_or_default();
    assert!(lacking.contains("away  what it has missed: n"), "{said}");
    let (_, said) = cluster(&["hints"]);
    assert!(said.starts_with("n3 has missed writes in ") && said.contains("; kept by n1"), "{said}");
    let (code, said) = cluster(&["repair"]);
    assert!(code == 75 && said.starts_with("EQUAL BUT FOR n3  which did not answer"), "{said}");
    let (code, said) = cluster(&["merkle"]);
    assert!(code == 1 && said.starts_with("EQUAL BUT FOR n3  which did not answer"), "{said}");

    machines.serve(2, "n3");
    machines.wait_for_status("n3 is up again", |code, _| code == 0);
    let (code, said) = cluster(&["repair"]);
    assert!(code == 0 && said.starts_with("EQUAL  all copies are the same\n"), "{said}");
    // Hints are deleted shortly after their writes have been delivered.
    machines.wait_for_status("no hints remain for n3", |_, said| !said.contains("has missed writes"));
    let (code, said) = cluster(&["merkle"]);
    assert!(code == 0 && said.starts_with("EQUAL  all copies were found the same within the last "), "{said}");
    let held = |at: usize| quorate(&folder, &["get", "k7", "--level", "one", "--addr", &machines.clients[at]]);
    assert_eq!(held(2), (0, "v".to_owned()));
    let (_, said) = cluster(&["merkle", "--format", "json"]);
    let told: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert_eq!(told["pairs"].as_array().unwrap().len(), 3);
    assert!(told["bytes"].as_u64().unwrap() > 3 * 100, "{said}");
}

/// Writes more data than a two-segment WAL retains, so that a deleted table cannot be recovered from the WAL.
fn write_much(address: &str) {
    let mut stream = TcpStream::connect(address).unwrap();
    let mut answers = BufReader::new(stream.try_clone().unwrap()).lines();
    for number in 0..150 {
        let value = format!("{number:04}").repeat(1 << 18);
        let words = ["SET", &format!("large{}", number % 8), &value];
        let words: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        stream.write_all(format!("*3\r\n{words}").as_bytes()).unwrap();
        assert_eq!(answers.next().unwrap().unwrap(), "+OK");
    }
}

#[test]
fn a_member_that_has_lost_some_of_its_copies_is_brought_the_rest_and_asks_nobody() {
    let edit = |file: String| {
        file.replace("partitions = 256", "partitions = 16")
            + "\n[storage]\nmemtable = \"1MiB\"\n[timeouts]\nrepair = \"0ms\"\n"
    };
    let mut machines = Machines::start_with(&["n1", "n2", "n3"], edit);
    let folder = machines.folder.path().to_owned();
    let keys = ["", "lin:", "sib:", "cas:"].map(|space| format!("{space}k"));
    for key in &keys {
        assert_eq!(quorate(&folder, &["put", key, "v", "--addr", &machines.clients[0]]).0, 0);
    }
    write_much(&machines.clients[0]);
    machines.kill(2);
    let tables = fs::read_dir(folder.join("n3.data/tree/tables")).unwrap().map(|entry| entry.unwrap().path());
    assert!(tables.map(|table| fs::remove_file(table).unwrap()).count() > 0);
    machines.serve(2, "n3");
    let log = || fs::read_to_string(folder.join("n3.log")).unwrap();
    let until = Instant::now() + PATIENCE;
    while !log().contains("it has passed") {
        assert!(Instant::now() < until, "the node must discard the lost data and recover:\n{}", log());
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(log().contains("is lost"), "{}", log());
    machines.wait_for_status("all replicas are in sync", |code, said| code == 0 && said.starts_with("OK"));
    // Read at level `one`, so that the value comes from the node's own replica.
    let held = quorate(&folder, &["get", "k", "--level", "one", "--addr", &machines.clients[2]]);
    assert_eq!(held, (0, "v".to_owned()));
    let (_, said) = quorate(&folder, &["key", "explain", "sib:k", "--addr", &machines.clients[0]]);
    let held = said.lines().find(|home| home.starts_with("n3 ")).unwrap_or_default();
    assert!(held.contains("1 value, 1 byte"), "{said}");
}
