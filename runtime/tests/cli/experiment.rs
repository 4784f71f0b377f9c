//! End-to-end tests of `sim experiment`, `sim --config` and `--history`. The shipped experiments run with fewer requests.

use std::path::Path;

use serde_json::Value;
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

fn shipped(name: &str, settings: &[&str]) -> Value {
    experiment(TempDir::new().unwrap().path(), &[name], settings)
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
fn staleness_follows_the_pbs_model_once_the_value_arrives_first() {
    let results = shipped("pbs", &["seeds=1", "workload.time=20s"]);
    let at = |case, age, metric| mean(&results, "freshness", &[case, age], metric);
    for (case, paper) in [("SSD", 97.4), ("DISK", 43.9), ("YMMR", 89.3), ("WAN", 33.0)] {
        assert!((at(case, "0ms", "model") - paper).abs() < 2.0, "{case}");
        assert!(at(case, "0ms", "fresh") > paper - 4.0, "{case}");
    }
    assert!(at("DISK", "0ms", "fresh") < at("DISK", "10ms", "fresh") && at("DISK", "45.5ms", "fresh") > 99.0);
    let excess = |case| at(case, "0ms", "fresh") - at(case, "0ms", "model");
    assert!(excess("DISK") > 8.0 && excess("DISK, value first").abs() < 4.0);
}

#[test]
#[ignore = "slow"]
fn chain_reads_scale_with_the_length_of_the_chain() {
    let results = shipped("craq", &["seeds=1", "workload.time=30ms"]);
    let ratio = |case| {
        mean(&results, "requests", &[case], "throughput") / mean(&results, "requests", &["3, tail only"], "throughput")
    };
    for (case, length) in [("3", 3.0), ("5", 5.0), ("7", 7.0)] {
        assert!((ratio(case) / length - 1.0).abs() < 0.1, "{case}: {}", ratio(case));
    }
    assert!(ratio("7, no leases") < 3.5);
}

#[test]
#[ignore = "slow"]
fn versions_diverge_on_hot_keys_and_balance_improves_with_load() {
    let results = shipped("dynamo", &["seeds=1", "workload.time=1s"]);
    let single = |case| mean(&results, "requests", &[case], "one_version");
    assert!(single("high load") > 99.5 && single("hot keys") < 99.0);
    let balance = |case| mean(&results, "cluster", &[case], "balance");
    assert!(balance("high load") > balance("low load") && balance("high load") > balance("hot keys"));
}

#[test]
#[ignore = "slow"]
fn isolated_region_serves_only_sloppy_and_local_requests() {
    let results = shipped("region-loss", &["seeds=1", "workload.rate=10"]);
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
        experiment(folder.path(), &arguments, &["seeds=3", "workload.time=12s"])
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
    for (scenario, seed) in ["unsafe-quorum", "one-clock"].into_iter().flat_map(|it| (0..6).map(move |seed| (it, seed)))
    {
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
