//! End-to-end tests of `quorate cluster status` while nodes are killed and restarted.

use crate::harness::{Machines, quorate};

/// Splits the first line of the output into the verdict and the summary that follows the epoch.
fn headline(said: &str) -> (&str, &str) {
    let (verdict, rest) = said.lines().next().unwrap().split_once("  quorate, epoch ").expect(said);
    let (epoch, summary) = rest.split_once(": ").expect(said);
    assert!(epoch.parse::<u64>().is_ok_and(|epoch| epoch > 0), "{said}");
    (verdict, summary)
}

#[test]
fn the_first_line_says_who_is_down_and_what_still_works() {
    let mut machines = Machines::start(&["n1", "n2", "n3"]);
    let said = machines.status().1;
    assert_eq!(headline(&said), ("OK", "all 3 members are up; in all 256 partitions any one member may fail"));
    machines.kill(2);
    let said = machines.wait_for_status("n3 is reported down", |_, said| said.contains("n3 down"));
    let (verdict, summary) = headline(&said);
    assert!(verdict == "DEGRADED" && summary.starts_with("n3 down for "), "{said}");
    assert!(summary.ends_with("; every key can be read and written; in all 256 partitions no other member may fail"));
    assert!(said.contains("\nn3 keeps its place: start it again on the same data directory\n"), "{said}");
    let overview = machines.say(0, "Q.CLUSTER");
    for told in
        ["verdict $8 degraded", " n3 down for ", "failures_tolerated :0 $7 weakest :256", "state $4 down $5 votes :1"]
    {
        assert!(overview.contains(told), "{told}\n{overview}");
    }
    machines.kill(1);
    let said = machines.wait_for_status("there is no quorum", |code, _| code == 75);
    let (verdict, summary) = headline(&said);
    assert!(verdict == "FAIL" && summary.starts_with("n2 down for "), "{said}");
    machines.serve(1, "n2");
    machines.serve(2, "n3");
    machines.wait_for_status("both nodes are up again", |code, said| code == 0 && said.starts_with("OK"));
    let json = ["cluster", "status", "--admin", &machines.admins[1], "--format", "json"];
    let (_, said) = quorate(machines.folder.path(), &json);
    let report: serde_json::Value = serde_json::from_str(&said).unwrap();
    assert_eq!(report["schema"], "quorate.status/1");
    let members = report["members"].as_array().unwrap();
    assert!(
        members.iter().all(|member| member["node"]["state"] == "ready"),
        "one reachable node must be enough to find the others: {said}"
    );
}

#[test]
fn silence_is_explained() {
    let folder = tempfile::tempdir().unwrap();
    let (code, said) = quorate(folder.path(), &["cluster", "status", "--admin", "127.0.0.1:1"]);
    assert_eq!(code, 69);
    assert!(said.contains("127.0.0.1:1: Connection refused") && said.contains("quorate serve --config"), "{said}");
}
