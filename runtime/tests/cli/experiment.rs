//! End-to-end tests of `sim experiment`, `sim --config` and `--history`. The shipped experiments run with one seed.

use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::binary::capture;

/// Five members in regions of unequal size, with gaps in their IDs. Neither its secret nor its hosts exist.
fn node_file(settings: &str) -> String {
    let member = |(number, region): (u32, &str)| {
        let addresses = format!("peer = 'h{number}.invalid:7400'\nclient = 'h{number}.invalid:6379'");
        format!("[[member]]\nid = {}\nname = 'm{number}'\nregion = '{region}'\n{addresses}\n", 2 * number)
    };
    let members: String = (1..).zip(["eu", "eu", "eu", "us", "ap"]).map(member).collect();
    format!("node.id = 'm1'\nauth.password_file = 'missing'\ncluster.partitions = 16\n{settings}\n{members}")
}

fn experiment(folder: &Path, arguments: &[&str], settings: &[&str]) -> Value {
    let settings = settings.iter().flat_map(|setting| ["--set", setting]);
    let all: Vec<&str> =
        ["sim", "experiment", "--format", "json"].iter().chain(arguments).copied().chain(settings).collect();
    let (code, out, errors) = capture(folder, &all);
    assert_eq!(code, 0, "{errors}");
    serde_json::from_str(&out).unwrap()
}

/// Runs a shipped experiment, at ten times its length if `is_long`.
fn shipped(name: &str, is_long: bool, settings: &[&str]) -> Value {
    let folder = TempDir::new().unwrap();
    let mut text = capture(folder.path(), &["sim", "experiment", name, "--print"]).1;
    for (at, key) in text.clone().rmatch_indices("time = \"").filter(|_| is_long) {
        if !text[..at].ends_with("service_") {
            let number = at + key.len();
            text.insert(number + text[number..].find(char::is_alphabetic).unwrap(), '0');
        }
    }
    std::fs::write(folder.path().join("e.toml"), text).unwrap();

    let results = experiment(folder.path(), &["e.toml", "--set", "seeds=1"], settings);
    assert!(is_long || results["findings"] == json!([]), "{}", results["findings"]);
    results
}

/// Runs one seed on three nodes with one `lww` keyspace, unless `settings` change that.
fn small(arguments: &[&str], settings: &[&str]) -> Value {
    let folder = TempDir::new().unwrap();
    let file = "seeds = 1\ncluster.partitions = 16\nkeyspace.''.mode = 'lww'\nworkload = { time = '4s', rate = 5, keys = 5, mix = '1:1' }";
    std::fs::write(folder.path().join("e.toml"), file).unwrap();
    experiment(folder.path(), &[&["e.toml"], arguments].concat(), settings)
}

/// Returns the mean of a metric over the rows that have all these labels.
fn mean(results: &Value, table: &str, labels: &[&str], metric: &str) -> f64 {
    let has_labels = |row: &&Value| labels.iter().all(|label| row.as_object().unwrap().values().any(|it| it == label));
    let rows = results["tables"][table].as_array().unwrap().iter().filter(has_labels);
    let values: Vec<f64> = rows.filter_map(|row| row[metric]["mean"].as_f64()).collect();
    assert!(!values.is_empty(), "no {metric} in {table} for {labels:?}");
    values.iter().sum::<f64>() / values.len() as f64
}

#[test]
#[ignore = "slow"]
fn staleness_follows_the_pbs_model() {
    check_pbs(false);
}

fn check_pbs(is_long: bool) {
    let results = shipped("pbs", is_long, &[]);
    let at = |case, age, metric| mean(&results, "freshness", &[case, age], metric);
    for (case, paper) in [("SSD", 97.4), ("DISK", 43.9), ("YMMR", 89.3), ("WAN", 33.0)] {
        assert!((at(case, "0ms", "model") - paper).abs() < 2.0, "{case}");
        assert!(at(case, "0ms", "fresh") > paper - 4.0, "{case}");
    }
    assert!(at("DISK", "0ms", "fresh") < at("DISK", "10ms", "fresh") && at("DISK", "45.5ms", "fresh") > 99.0);
    let excess = |case| at(case, "0ms", "fresh") - at(case, "0ms", "model");
    assert!(["SSD", "DISK", "DISK, value first", "YMMR", "WAN"].into_iter().all(|case| excess(case).abs() < 4.0));
    assert_eq!(at("DISK, control: R = W = 2", "0ms", "fresh"), 100.0);
}

#[test]
#[ignore = "slow"]
fn only_chain_reads_scale_without_stale_results() {
    check_craq(false);
}

fn check_craq(is_long: bool) {
    let results = shipped("craq", is_long, &[]);
    let rate = |case: &str| mean(&results, "requests", &[case], "throughput");
    let ratio = |case: &str| rate(case) / rate("reads, 3, tail only");
    for length in [3, 5, 7] {
        assert!((ratio(&format!("reads, {length}")) / f64::from(length) - 1.0).abs() < 0.1, "{length}");
    }
    assert!(ratio("reads, 7, control: no leases") < 3.5);

    let is_fast_and_right = |suffix: &str| {
        let case = format!("with a writer{suffix}");
        (ratio(&case) > 1.8, mean(&results, "requests", &[&case], "stale") == 0.0)
    };
    assert_eq!(is_fast_and_right(""), (true, true));
    assert_eq!(is_fast_and_right(", control: lww, R = 1"), (true, false));
    assert_eq!(is_fast_and_right(", control: register"), (false, true));
    assert_eq!(is_fast_and_right(", tail only"), (false, true));

    for writes in ["writes", "one write at a time"] {
        let [three, five, seven] = [3, 5, 7].map(|length| rate(&format!("{writes}, {length}")));
        assert!(three > five.max(seven), "{writes}");
    }
}

#[test]
#[ignore = "slow"]
fn versions_diverge_through_concurrent_writers_and_partitions_balance_the_load() {
    check_dynamo(false);
}

fn check_dynamo(is_long: bool) {
    let results = shipped("dynamo", is_long, &[]);
    let single = |case| mean(&results, "requests", &[case], "one_version");
    assert!(single("hot keys") < single("200 keys") && single("200 keys") < single("high load"));
    assert_eq!(single("hot keys, control: one client"), 100.0);

    let unbalanced = |case| mean(&results, "cluster", &[case], "unbalanced");
    assert!(unbalanced("high load") < 10.0 && unbalanced("low load") < 10.0);
    assert!(unbalanced("control: 16 partitions") > 30.0 && unbalanced("hot keys") > 30.0);
}

mod by_hand {
    #[test]
    #[ignore = "takes minutes with a release binary"]
    fn trends_of_the_papers_hold_at_ten_times_the_length() {
        super::check_pbs(true);
        super::check_craq(true);
        super::check_dynamo(true);
    }
}

#[test]
#[ignore = "slow"]
fn clients_fail_over_while_a_quorum_survives() {
    for mode in ["lww", "siblings", "register", "chain"] {
        let served = |events: &[&str], phase, failover| {
            // The retry of an `lww` write stays indeterminate once its key has been overwritten.
            let keys = if mode == "lww" { "workload.keys=1000" } else { "workload.keys=5" };
            let results = small(events, &[&format!("keyspace.''.mode={mode}"), "workload.time=40s", keys, failover]);
            assert_eq!(results["caveats"].to_string().contains("no failover"), failover.ends_with("false"));
            mean(&results, "requests", &[phase], "ok_stable")
        };
        assert_eq!(served(&["--lose=node=n1"], "loss", "workload.failover=true"), 100.0, "{mode}");
        assert_eq!(served(&["--isolate=node=n1"], "isolation", "workload.failover=true"), 100.0, "{mode}");
        assert_eq!(served(&["--lose=node=n1", "--lose=node=n2"], "loss", "workload.failover=true"), 0.0, "{mode}");
        assert!((45.0..85.0).contains(&served(&["--lose=node=n1"], "loss", "workload.failover=false")), "{mode}");
    }
}

#[test]
#[ignore = "slow"]
fn chain_serves_more_clients_than_it_remembers() {
    let chains = ["keyspace.'{x}a'.mode=chain", "keyspace.'{x}b'.mode=chain", "workload.mix=0:1", "workload.rate=200"];
    assert_eq!(mean(&small(&[], &chains), "requests", &[], "ok"), 100.0);
}

#[test]
#[ignore = "slow"]
fn zone_rack_and_host_can_be_lost() {
    let folder = TempDir::new().unwrap();
    let domains = [("eu", "a", "r1", "h1"), ("eu", "a", "r1", "h1"), ("eu", "a", "r2", "h2"), ("us", "a", "r1", "h3")];
    let member = |(id, (region, zone, rack, host))| {
        let addresses = format!("peer = '{host}.invalid:740{id}'\nclient = '{host}.invalid:637{id}'");
        format!("[[member]]\nid = {id}\nregion = '{region}'\nzone = '{zone}'\nrack = '{rack}'\n{addresses}\n")
    };
    std::fs::write(folder.path().join("n.toml"), (1..).zip(domains).map(member).collect::<String>()).unwrap();

    for (target, lost) in
        [("zone=eu/a", "n1 n2 n3"), ("rack=r2", "n3"), ("rack=us/a/r1", "n4"), ("host=h1.invalid", "n1 n2")]
    {
        let settings = ["seeds=1", "cluster.partitions=16", "workload.time=3s", "workload.prefix=''"];
        let results = experiment(folder.path(), &["--config", "n.toml", "--lose", target], &settings);
        for node in ["n1", "n2", "n3", "n4"] {
            assert_eq!(mean(&results, "nodes", &["loss", node], "load") == 0.0, lost.contains(node), "{target} {node}");
        }
    }
    let (code, _, errors) = capture(folder.path(), &["sim", "experiment", "--config", "n.toml", "--lose", "zone=a"]);
    assert!(code == 2 && errors.contains("choose one of eu/a, us/a"), "{errors}");
}

#[test]
#[ignore = "slow"]
fn busy_link_carries_each_value_once() {
    let link = ["cluster.regions={a=2,b=1,c=1}", "cluster.rf=4", "network.region_bandwidth=250000"];
    // Concurrent writes of one `lww` key would take second versions.
    let load = ["workload.mix=0:1", "workload.size=50000", "workload.rate=10", "workload.keys=1000"];
    for setting in ["workload.level=quorum", "workload.level=one", "keyspace.''.mode=register"] {
        let results = small(&[], &[&link[..], &load, &[setting]].concat());
        assert_eq!(results["findings"], json!([]), "{setting}");
        assert!(mean(&results, "cluster", &[], "wan") < 1_050.0, "{setting}");
    }
}

#[test]
#[ignore = "slow"]
fn slow_hardware_gives_tables_and_findings() {
    let results = small(&[], &["keyspace.''.mode=chain", "machine.sync=700ms", "workload.time=12s"]);
    assert!(results["findings"].to_string().contains("one-copy"), "{}", results["findings"]);
    assert!(mean(&results, "requests", &[], "write_p50") > 700.0);

    let results = small(&[], &["cluster.regions={a=1,b=1,c=1}", "timeouts.request=50ms"]);
    assert_eq!(mean(&results, "requests", &[], "ok"), 0.0);
}

#[test]
fn setting_that_changes_no_case_gets_a_warning() {
    let folder = TempDir::new().unwrap();
    let common = "seeds = 1\ncluster.partitions = 16\nworkload = { time = '1s', rate = 2, prefix = '', mix = '0:1' }";
    for (settings, expected) in [
        ("network.region_round_trip = '9ms'", Some("e.toml:4: network.region_round_trip has no effect")),
        ("reference.ok.los = 100", Some("e.toml:4: reference.ok.los has no effect")),
        (
            "cluster.regions = { a = 1, b = 1 }\nnetwork.between = { a.b = '5ms', b.a = '9ms' }",
            Some("network.between.a.b has no effect"),
        ),
        (
            "network.region_round_trip = '9ms'\ncase.x.reference.ok.all = 1\ncase.y.cluster.regions = { a = 1, b = 1 }",
            None,
        ),
    ] {
        std::fs::write(folder.path().join("e.toml"), format!("{common}\n{settings}")).unwrap();
        let (code, _, errors) = capture(folder.path(), &["sim", "experiment", "e.toml"]);
        assert!(code == 0 && expected.map_or(!errors.contains("warning"), |it| errors.contains(it)), "{errors}");
    }
}

#[test]
#[ignore = "slow"]
fn keys_that_are_not_simulated_are_named() {
    let folder = TempDir::new().unwrap();
    let settings = "storage.engine = 'memory'\ncluster.version_max = 2\nlimits.refill = '50%'\nlimits.hints = '1MiB'";
    std::fs::write(folder.path().join("n.toml"), node_file(settings)).unwrap();

    for command in
        ["--seed=1", "--seed=1 -q", "--seed=1 --format=json", "experiment --set=workload.time=1s --set=seeds=1"]
    {
        let command = format!("sim {command} --config=n.toml");
        let (code, out, errors) = capture(folder.path(), &command.split(' ').collect::<Vec<_>>());
        let output = out + &errors;
        assert!(code == 0 && output.contains("loses its data in a crash"), "{output}");
        assert!(
            output.contains("simulated: cluster.version_max, storage.engine, limits.refill, auth.password_file\n"),
            "{output}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn unusual_configurations_raise_no_false_alarm() {
    let folder = TempDir::new().unwrap();
    let chain = "[[keyspace]]\nprefix = ''\nmode = 'chain'\nregions = { eu = 3 }";
    for settings in ["limits.hints = '0B'", "limits.hints_age = '1s'", "cluster.rf = 1", chain] {
        std::fs::write(folder.path().join("n.toml"), node_file(settings)).unwrap();
        let (code, out, errors) = capture(folder.path(), &["sim", "--config=n.toml", "--seeds=0..40", "--shrink=0s"]);
        assert_eq!(code, 0, "{settings}\n{out}{errors}");
    }
}

#[test]
#[ignore = "slow"]
fn isolated_region_serves_only_sloppy_and_local_requests() {
    let results = shipped("region-loss", false, &["workload.rate=10"]);
    for (keyspace, inside) in
        [("quorum:", 0.0), ("register:", 0.0), ("chain:", 0.0), ("sloppy:", 100.0), ("local:", 100.0)]
    {
        let served =
            ["eu", "us", "ap"].map(|region| mean(&results, "requests", &[keyspace, region, "cut"], "ok_stable"));
        assert_eq!(served, [inside, 100.0, 100.0], "{keyspace}");
    }
    assert!(mean(&results, "requests", &["quorum:", "eu", "cut"], "outage") > 25_000.0);
    assert!(mean(&results, "cluster", &["cut"], "wan") < mean(&results, "cluster", &["after cut"], "wan"));
}

#[test]
#[ignore = "slow"]
fn own_cluster_loses_a_region_and_gives_the_same_metrics_on_any_number_of_threads() {
    let folder = TempDir::new().unwrap();
    let keyspace = "[[keyspace]]\nprefix = '=a,<b>'\nmode = 'lww'\nregions = { eu = 3 }\nlevel = 'local_quorum'";
    std::fs::write(folder.path().join("n1.toml"), node_file(keyspace)).unwrap();
    let run = |jobs| {
        let arguments =
            ["--config", "n1.toml", "--lose", "region=us", "--report", "csv,html", "--out", "out", "-j", jobs];
        experiment(folder.path(), &arguments, &["seeds=3", "workload.time=12s", "workload.failover=false"])
    };
    let results = run("1");
    assert_eq!(results, run("3"));
    let ok = |region, phase| mean(&results, "requests", &[region, phase], "ok");
    assert_eq!([ok("eu", "loss"), ok("ap", "before")], [100.0, 0.0], "only eu has local replicas");
    assert!(mean(&results, "requests", &["eu", "loss"], "write_p50") < 3.0);
    assert_eq!(mean(&results, "nodes", &["loss", "m4"], "load"), 0.0);
    let csv = std::fs::read_to_string(folder.path().join("out/results.csv")).unwrap();
    assert!(csv.contains("\nrequests,,\"'=a,<b>\",eu,loss,,,,ok,%,100,0,\n"), "{csv}");
    assert!(!std::fs::read_to_string(folder.path().join("out/report.html")).unwrap().contains("<b>"));
}

#[test]
fn sweep_applies_the_round_trip_of_each_pair_of_regions() {
    let folder = TempDir::new().unwrap();
    let file = "\u{feff}seeds = 1\r\ncluster = { partitions = 16, regions = { a = 1, b = 1, c = 1 } }\r\n\
        network = { region_round_trip = '200ms', between.b.a = '20ms' }\r\n\
        workload = { prefix = '', time = '2s', mix = '0:1' }\r\n[sweep]\r\nworkload.level = ['quorum', 'all']\r\n";
    std::fs::write(folder.path().join("e.toml"), file).unwrap();
    let results = experiment(folder.path(), &["e.toml"], &[]);
    for (case, region, millis) in [("level=quorum", "a", 21.0), ("level=quorum", "c", 201.0), ("level=all", "a", 201.0)]
    {
        assert!((mean(&results, "requests", &[case, region], "write_p50") - millis).abs() < 1.0, "{case} {region}");
    }
}

#[test]
fn wrong_experiment_gets_its_line_and_cause() {
    let folder = TempDir::new().unwrap();
    let long_list = format!("{:?}", (1..=20).collect::<Vec<_>>());
    for (file, expected) in [
        ("[workload]\nrtae = 5", "e.toml:2: unknown key workload.rtae; did you mean workload.rate?"),
        ("\n[workload\n", "e.toml:2: "),
        ("workload.rate = [1, 2]", "e.toml:1: workload.rate takes one value"),
        ("workload.time = 5", "e.toml:1: workload.time is invalid: '5' is not a duration"),
        ("[[event]]\nlose = 'node=n1'", "e.toml:1: event is a list of tables"),
        (
            "[event.x]\nlose = 'region=eu'",
            "e.toml:2: event.x.lose is invalid: no region is named 'eu'; there are default",
        ),
        ("[event.x]\nat = '1s'", "e.toml:2: [event.x] needs either lose or isolate"),
        ("[keyspace.a]\nr = 5\nw = 1", "e.toml:2: keyspace.\"a\": r is 5"),
        ("\ntimeouts.request = 'soon'", "e.toml:2: timeouts.request"),
        ("[case.a]\ndelay.write = '60% 1ms'", "e.toml:2: delay.write is invalid: the shares add up to 60.00%"),
        ("[case.a]\nseeds = 2", "e.toml:2: unknown key seeds"),
        ("workload.coordinator = 'non-replica'", "e.toml:1: workload.coordinator is invalid: every node is a replica"),
        ("\nworkload.rate = 1e6", "e.toml:2: a run has 240000000 requests"),
        (
            &format!("[sweep]\nworkload.keys = {long_list}\nworkload.rate = {long_list}"),
            "e.toml:3: sweep.workload.rate makes 400 cases",
        ),
        ("seeds = 2000", "the experiment has 2,000 runs with 24,000,000 requests"),
        ("# nothing", "e.toml sets no key"),
    ] {
        std::fs::write(folder.path().join("e.toml"), file).unwrap();
        let (code, out, errors) = capture(folder.path(), &["sim", "experiment", "e.toml"]);
        assert!(code == 2 && out.is_empty() && errors.contains(expected), "{file}\n{errors}");
    }
}

#[test]
#[ignore = "slow"]
fn seeds_run_on_the_members_and_timeouts_of_a_configuration() {
    let folder = TempDir::new().unwrap();
    std::fs::write(folder.path().join("my node.toml"), node_file("")).unwrap();
    std::fs::write(folder.path().join("slow.toml"), node_file("timeouts.request = '7s'")).unwrap();
    std::fs::write(folder.path().join("joins.toml"), "node.id = 'x'\ncluster.seeds = 'h1.invalid:7400'").unwrap();
    let run = |arguments: &[&str]| capture(folder.path(), arguments);
    let (code, out, errors) = run(&["sim", "--config", "my node.toml", "--seeds", "0..12"]);
    assert!(code == 0 && out.contains("n3 (m3, eu), n4 (m4, us)") && !out.contains("deadlines"), "{out}{errors}");
    assert!(run(&["sim", "--config", "slow.toml", "--seed", "1"]).1.contains("deadlines are not checked"));
    let (_, by_seed, _) = run(&["replay", "3", "--config", "slow.toml"]);
    assert_eq!(run(&["replay", "3", "--config", "slow.toml", "--until", "9s", "--save-snapshot", "s.snap"]).0, 0);
    assert_eq!(run(&["replay", "s.snap"]).1.lines().last(), by_seed.lines().last());
    assert!(std::fs::read(folder.path().join("s.snap")).unwrap().windows(17).any(|it| it == b"\"request\":7000000"));
    for (arguments, expected) in [
        (&["sim", "--config", "joins.toml"][..], "does not describe the cluster"),
        (&["sim", "--config", "slow.toml", "--set", "nodes=3"], "lists the members"),
        (&["sim", "--config", "slow.toml", "--seed", "1", "--history", "slow.toml"], "is the same file"),
    ] {
        let (code, _, errors) = run(arguments);
        assert!(code == 2 && errors.contains(expected), "{errors}");
    }
}

#[test]
#[ignore = "slow"]
fn checker_reaches_the_verdict_of_the_simulator_from_its_history() {
    let folder = TempDir::new().unwrap();
    let run = |arguments: &[&str]| capture(folder.path(), arguments);
    let mut verdicts = Vec::new();
    for (scenario, seed) in ["unsafe-quorum", "disk"].into_iter().flat_map(|it| (0..6).map(move |seed| (it, seed))) {
        let seed = seed.to_string();
        let simulated =
            run(&["sim", "--scenario", scenario, "--seed", &seed, "--shrink", "0s", "--history", "a.jsonl"]).0;
        assert_eq!(run(&["check", "a.jsonl"]).0, simulated, "{scenario} {seed}");
        assert_eq!(run(&["replay", &seed, "--scenario", scenario, "--history", "b.jsonl"]).0, simulated);
        assert_eq!(
            std::fs::read(folder.path().join("a.jsonl")).unwrap(),
            std::fs::read(folder.path().join("b.jsonl")).unwrap()
        );
        verdicts.push(simulated);
    }
    assert!(verdicts.contains(&0) && verdicts.contains(&1));
    let (_, _, errors) = run(&["replay", "1", "--scenario", "siblings", "--history", "c.jsonl"]);
    assert!(errors.contains("leaves out keys with siblings"), "{errors}");
}
