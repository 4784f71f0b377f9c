//! Merges the nodes' `/v1/status` reports and renders the status screen.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_console::format::{grouped, lasted, show, size};
use quorate_storage::alarms::TroubleKind;
use serde_json::Value;

use super::replica_status::{Kept, compared, kept, number, some, word};
use super::settings;
use crate::cli::console::Console;

const SCHEMA: &str = "quorate.status/1";

/// One node's status report, or the merge of several.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Report {
    pub(super) value: Value,
}

impl Report {
    pub(super) fn read(body: &[u8]) -> Option<Self> {
        let value: Value = serde_json::from_slice(body).ok()?;
        (value["schema"] == SCHEMA && value["members"].is_array()).then_some(Self { value })
    }

    pub(super) fn text(&self, key: &str) -> &str {
        self.value[key].as_str().unwrap_or_default()
    }

    pub(super) fn members(&self) -> &[Value] {
        self.value["members"].as_array().map_or(&[], Vec::as_slice)
    }

    /// Returns the name and admin address of each member.
    pub(super) fn admins(&self) -> impl Iterator<Item = (String, String)> + '_ {
        self.members().iter().map(|member| (word(member, "name").to_owned(), word(member, "admin").to_owned()))
    }

    /// Returns whether the reporting node is permanently fenced with its current data.
    pub(super) fn is_refused(&self) -> bool {
        self.own()["refused"] == true
    }

    /// Returns the reporting node's details about itself.
    fn own(&self) -> &Value {
        self.members().iter().map(|member| &member["node"]).find(|node| node.is_object()).unwrap_or(&Value::Null)
    }

    /// Ranks how reliable the report is. Prefers, in order: a node that is serving, one that has its data, one that
    /// sees more partitions available, and one with a longer uptime.
    fn rank(&self) -> (bool, bool, std::cmp::Reverse<u64>, u64) {
        let node = self.own();
        let lost = self.value["partitions"]["lost"].as_u64().unwrap_or(u64::MAX);
        (node["state"] == "ready", node["state"] != "blank", std::cmp::Reverse(lost), number(node, "uptime_us"))
    }
}

/// Takes the highest-ranked report and fills in each node's details from that node's own report.
pub(super) fn merge(reports: Vec<Report>) -> Report {
    let best = reports.iter().max_by_key(|report| report.rank()).expect("there is at least one report");
    let mut merged = best.clone();
    let nodes: BTreeMap<&str, &Value> = reports
        .iter()
        .flat_map(|report| report.members())
        .filter(|member| member["node"].is_object())
        .map(|member| (word(member, "name"), &member["node"]))
        .collect();
    let (mut has_trouble, mut harmed, mut starting, mut blank) = (false, Vec::new(), Vec::new(), Vec::new());
    for member in merged.value["members"].as_array_mut().into_iter().flatten() {
        let node = nodes.get(word(member, "name")).copied().cloned().unwrap_or(Value::Null);
        let mut troubles = node["troubles"].as_array().into_iter().flatten().filter_map(Value::as_str).peekable();
        has_trouble |= troubles.peek().is_some();
        let is_harmed = troubles.any(|trouble| trouble.starts_with(TroubleKind::Damaged.label()));
        let name = word(member, "name").to_owned();
        match word(&node, "state") {
            // A member that is not up is already counted as unavailable.
            _ if member["state"] != "up" => {}
            // The other members can reach a node before it serves, and before it has told them that it does not.
            "starting" => starting.push(name),
            "blank" if name != best.text("seen_by") => blank.push(name),
            _ if is_harmed => harmed.push(name),
            _ => {}
        }
        member["node"] = node;
    }
    if (has_trouble || !starting.is_empty() || !blank.is_empty()) && merged.text("verdict") == "ok" {
        merged.value["verdict"] = "degraded".into();
    }
    if !harmed.is_empty() {
        count_less(&mut merged.value, &harmed, "cannot read some local data");
    }
    if !starting.is_empty() {
        count_less(&mut merged.value, &starting, if starting.len() == 1 { "is starting" } else { "are starting" });
    }
    if !blank.is_empty() {
        count_less(&mut merged.value, &blank, if blank.len() == 1 { "is fenced" } else { "are fenced" });
    }
    merged
}

/// Lowers the failure tolerance and rewrites the summary for members that appear to be up, although some or all of
/// their replicas do not count toward quorums.
fn count_less(value: &mut Value, names: &[String], why: &str) {
    let tolerated = number(&value["partitions"], "failures_tolerated");
    let said = value["summary"].as_str().unwrap_or_default();
    let left = tolerated.checked_sub(names.len() as u64);
    let holds = |clause: &&str| !clause.ends_with("may fail") && (left.is_some() || !clause.starts_with("every key"));
    let before = said.split("; ").filter(holds).collect::<Vec<_>>().join("; ");
    let what = match left {
        None => "keys with too few remaining replicas cannot be read or written at a quorum",
        Some(0) => "no other member may fail",
        Some(1) => "any one other member may fail",
        Some(_) => "some other members may fail",
    };
    let summary = format!("{before}; {} {why}: {what}", names.join(" and "));
    value["summary"] = summary.into();
    value["partitions"]["failures_tolerated"] = left.unwrap_or_default().into();
    if left.is_none() {
        value["verdict"] = "fail".into();
    }
}

/// Renders the status screen.
pub(super) fn text(report: &Report, console: &Console) -> String {
    let Report { value } = report;
    let verdict = report.text("verdict").to_uppercase();
    let (cluster, epoch) = (report.text("cluster"), number(value, "epoch"));
    let headline = format!("{verdict}  {cluster}, epoch {epoch}: {}", report.text("summary"));
    let mut lines = vec![console.verdict(&headline), String::new()];
    lines.extend(table(report.members()));
    let keyspaces = value["keyspaces"].as_array().into_iter().flatten().map(|keyspace| {
        let (prefix, mode, n) = (word(keyspace, "prefix"), word(keyspace, "mode"), number(keyspace, "n"));
        let counts = format!("n={n} r={} w={}", number(keyspace, "r"), number(keyspace, "w"));
        format!("{prefix:?} {mode} {counts}")
    });
    let partitions = number(&value["partitions"], "all");
    lines.push(String::new());
    lines.extend(copies(report.members()));
    lines.push(format!("keyspaces  {}", keyspaces.collect::<Vec<_>>().join(", ")));
    lines.push(format!("{partitions} partitions, seen by {}", report.text("seen_by")));
    for member in report.members() {
        let troubles = member["node"]["troubles"].as_array().into_iter().flatten().filter_map(Value::as_str);
        lines.extend(troubles.map(|trouble| format!("{}  {trouble}", word(member, "name"))));
    }
    lines.extend(settings::differences(report.members()));
    lines.extend(report.members().iter().filter_map(advice));
    lines.extend(undecided(report.members()));
    lines.extend(value["newcomers"].as_array().into_iter().flatten().map(|card| {
        let (name, peer) = (word(card, "name"), word(card, "peer"));
        format!("{name} at {peer} is waiting to be admitted: quorate cluster add {name}")
    }));
    lines.join("\n") + "\n"
}

/// Returns the lines about pending hints and anti-entropy.
fn copies(members: &[Value]) -> Vec<String> {
    let mut lines: Vec<String> = kept(members).iter().map(Kept::words).collect();
    let (oldest, differ) = compared(members);
    // If no pair was ever found equal, anti-entropy is disabled or has not run yet.
    if let (Some(oldest), true) = (oldest, lines.is_empty()) {
        lines.push(match differ.is_empty() {
            true => format!("all replicas were found equal within the last {}", lasted(oldest)),
            false => format!("not yet found equal: replicas on {}", some(&differ)),
        });
    }
    lines
}

/// Returns advice for a member that needs attention.
fn advice(member: &Value) -> Option<String> {
    let name = word(member, "name");
    match (word(member, "state"), member["node"].is_object()) {
        ("up", true) => None,
        // It has disconnected from its peers, and its own report gives the reason.
        _ if member["node"]["refused"] == true => None,
        ("up", false) => Some(match word(member, "admin") {
            "" => format!("{name} is up; to see its details, pass its admin address with --admin"),
            admin => format!("{name} is up, but its admin address {admin} does not respond"),
        }),
        // Its own report already explains this.
        ("blank", true) => None,
        ("blank", false) => Some(format!("{name} has lost its data; to readmit it: quorate cluster replace {name}")),
        (_, true) => {
            Some(format!("{name} is running, but the other members cannot reach it: check the network between them"))
        }
        (_, false) => Some(format!("{name} is still a member: restart it with the same data directory")),
    }
}

/// Returns a warning if no majority of the voters is available, so that the membership cannot be changed.
fn undecided(members: &[Value]) -> Option<String> {
    let voters = || members.iter().filter(|member| member["votes"] == true);
    let is_there = |voter: &Value| voter["state"] == "up" && voter["node"]["state"] != "blank";
    let (there, away): (Vec<&Value>, Vec<&Value>) = voters().partition(|voter| is_there(voter));
    let names = |voters: &[&Value]| voters.iter().map(|voter| word(voter, "name")).collect::<Vec<_>>().join(", ");
    let is_bootstrapping = members.iter().any(|member| member["node"]["bootstrapping"] == true);
    let survivor = there.iter().copied().chain(members).find(|member| can_recover(member));
    (2 * there.len() <= voters().count() && !away.is_empty() && (survivor.is_some() || !is_bootstrapping)).then(|| {
        let (away, advice) = (names(&away), "if they are permanently lost: quorate cluster recover");
        let by = survivor.map_or("NAME", |voter| word(voter, "name"));
        format!("members cannot be added, replaced or removed: too many voters are unavailable ({away}); {advice} {by}")
    })
}

/// Returns whether `quorate cluster recover` accepts a member: it is running with its own data, possibly still waiting
/// for a majority after a restart.
pub(super) fn can_recover(member: &Value) -> bool {
    let node = &member["node"];
    node["state"] == "ready" || node["state"] == "starting" && node["bootstrapping"] != true
}

/// Formats the member table, with each column as wide as its content.
fn table(members: &[Value]) -> Vec<String> {
    let heads = [
        "NODE",
        "STATE",
        "CLIENT ADDRESS",
        "KEYS",
        "DATA",
        "DISK FREE",
        "READS/S",
        "P99",
        "WRITES/S",
        "P99",
        "CLIENTS",
    ];
    let mut rows: Vec<Vec<String>> = vec![heads.map(str::to_owned).to_vec()];
    rows.extend(members.iter().map(row));
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..heads.len()).map(width).collect();
    let aligned = rows.iter().map(|row| {
        let cells = row.iter().zip(&widths).enumerate().map(|(column, (cell, width))| match column {
            // Left-align text and right-align numbers.
            0..3 => format!("{cell:<width$}"),
            _ => format!("{cell:>width$}"),
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    });
    aligned.collect()
}

fn row(member: &Value) -> Vec<String> {
    let node = &member["node"];
    let lasted = member["for_us"].as_u64().map(|micros| lasted(Duration::from_micros(micros)));
    let state = match (word(member, "state"), word(node, "state"), lasted) {
        _ if member["leaving"] == true => "leaving".to_owned(),
        _ if node["refused"] == true => "refused".to_owned(),
        ("up", "" | "ready", _) => "up".to_owned(),
        ("up", other, _) => other.to_owned(),
        (state, _, Some(lasted)) => format!("{state} {lasted}"),
        (state, _, None) => state.to_owned(),
    };
    let mut row = vec![word(member, "name").to_owned(), state, word(member, "client").to_owned()];
    if !node.is_object() {
        row.extend(std::iter::repeat_n("-".to_owned(), 8));
        return row;
    }
    row.push(grouped(number(node, "keys")));
    row.push(size(number(node, "data_bytes")));
    let (free, total) = (number(node, "disk_free_bytes"), number(node, "disk_total_bytes"));
    row.push(match (free * 100).checked_div(total) {
        Some(percent) => format!("{} ({percent}%)", size(free)),
        None => "-".to_owned(),
    });
    let load = &node["load"];
    for kind in ["reads", "writes"] {
        let (count, seconds) = (number(&load[kind], "count"), number(load, "seconds").max(1));
        row.push(grouped(count.div_ceil(seconds)));
        row.push(match count {
            0 => "-".to_owned(),
            _ => show(Duration::from_micros(number(&load[kind], "p99_us"))),
        });
    }
    row.push(grouped(number(node, "clients")));
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn report(me: &str, down: &str, lost: u64, uptime: u64) -> Report {
        let member = |name: &str| {
            let node = json!({
                "state": "ready", "uptime_us": uptime, "keys": 1_234, "data_bytes": 5 << 20, "disk_free_bytes": 3,
                "disk_total_bytes": 4, "clients": 2, "troubles": [],
                "load": { "seconds": 10, "reads": { "count": 25, "p99_us": 900 }, "writes": { "count": 0 } },
            });
            let state = if name == down { "down" } else { "up" };
            let node = if name == me { node } else { Value::Null };
            json!({ "name": name, "state": state, "for_us": 41_000_000, "client": "h:1", "admin": "h:2", "node": node })
        };
        let value = json!({
            "schema": SCHEMA, "cluster": "prod", "epoch": 1, "verdict": if lost > 0 { "fail" } else { "degraded" },
            "summary": format!("as {me} sees it"), "seen_by": me, "partitions": { "all": 16, "lost": lost },
            "keyspaces": [{ "prefix": "lin:", "mode": "register", "n": 3, "r": 2, "w": 2 }],
            "members": [member("n1"), member("n2"), member("n3")],
        });
        Report { value }
    }

    #[test]
    fn the_side_that_works_speaks_and_each_node_for_itself() {
        let (cut_off, young, old) = (report("n3", "n1", 16, 900), report("n1", "n3", 0, 5), report("n2", "n3", 0, 800));
        let merged = merge(vec![cut_off, young, old]);
        assert_eq!((merged.text("summary"), merged.text("verdict")), ("as n2 sees it", "degraded"));
        assert!(merged.members().iter().all(|member| member["node"].is_object()));
        assert_eq!(advice(&merged.members()[2]).unwrap().split(',').next(), Some("n3 is running"));
        let merged = merge(vec![report("n1", "n3", 0, 5)]);
        assert!(advice(&merged.members()[2]).unwrap().starts_with("n3 is still a member"));
    }

    #[test]
    fn a_row_says_what_is_known_and_no_more() {
        let merged = merge(vec![report("n1", "n3", 0, 5)]);
        let rows = table(merged.members());
        let cells =
            |row: usize| rows[row].split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect::<Vec<_>>();
        assert_eq!(cells(1), ["n1", "up", "h:1", "1,234", "5.0 MiB", "3 B (75%)", "3", "900 us", "0", "-", "2"]);
        assert_eq!(cells(3)[..4], ["n3", "down 41 s", "h:1", "-"]);
    }

    #[test]
    fn copies_are_spoken_of_once_somebody_has_compared_them() {
        let node = |name: &str, kept: Value, equal: Value| json!({ "name": name, "node": { "kept_for": kept, "equal_us": equal } });
        let quiet =
            [node("n1", json!({}), json!({})), node("n2", json!({}), json!({})), json!({ "name": "n3", "node": null })];
        assert_eq!(copies(&quiet), Vec::<String>::new());
        let kept = json!({ "n3": 7 });
        let away = [node("n1", kept.clone(), json!({ "n2": 4_000_000 })), node("n2", kept, json!({ "n1": 9_000_000 }))];
        assert_eq!(copies(&away), ["n3 has missed writes in 7 partitions; hints held by n1, n2"]);
        let one = node("n1", json!({}), json!({ "n2": 4_000_000 }));
        let two = node("n2", json!({}), json!({ "n1": 9_000_000 }));
        assert_eq!(copies(&[one.clone(), two.clone()]), ["all replicas were found equal within the last 4 s"]);
        let back = [one, two, node("n3", json!({}), json!({}))];
        assert_eq!(copies(&back), ["not yet found equal: replicas on n1 and n3, n2 and n3"]);
    }

    #[test]
    fn it_is_said_when_nothing_can_be_changed_and_what_helps() {
        let member = |name: &str, state: &str, votes: bool| json!({ "name": name, "state": state, "votes": votes });
        let all = |second: &str| [member("n1", "up", true), member("n2", second, true), member("n3", "down", true)];
        assert_eq!(undecided(&all("up")), None);
        let advice = |first: Value| {
            let mut members = all("blank");
            members[0]["node"] = first;
            undecided(&members)
        };
        for state in ["ready", "starting"] {
            let said = advice(json!({ "state": state })).unwrap();
            assert!(said.contains("(n2, n3)") && said.ends_with("quorate cluster recover n1"), "{said}");
        }
        // Recovery would reject a node that does not respond, or that is still bootstrapping.
        assert!(advice(Value::Null).unwrap().ends_with("quorate cluster recover NAME"));
        assert_eq!(advice(json!({ "state": "starting", "bootstrapping": true })), None);
        assert_eq!(undecided(&[member("n1", "up", true), member("n2", "down", false)]), None);
    }

    #[test]
    fn a_node_in_trouble_is_no_good_news() {
        let mut one = report("n1", "", 0, 5);
        one.value["verdict"] = "ok".into();
        one.value["members"][0]["node"]["troubles"] = json!(["disk-full: no space"]);
        assert_eq!(merge(vec![one]).text("verdict"), "degraded");
        assert_eq!(Report::read(b"{\"schema\":\"other\"}"), None);
    }

    #[test]
    fn who_cannot_read_some_copies_is_one_less_for_these() {
        for (tolerated, verdict, end) in [(1, "degraded", "no other member may fail"), (0, "fail", "at a quorum")] {
            let mut one = report("n1", "", 0, 5);
            one.value["summary"] = "all 3 members are up; any one member may fail".into();
            one.value["partitions"]["failures_tolerated"] = tolerated.into();
            one.value["members"][0]["node"]["troubles"] = json!(["damaged: a table cannot be read"]);
            let merged = merge(vec![one]);
            let said = merged.text("summary");
            assert!(said.starts_with("all 3 members are up; n1 cannot read") && said.ends_with(end), "{said}");
            assert_eq!(merged.text("verdict"), verdict);
        }
    }

    #[test]
    fn who_stays_out_is_one_less_although_the_others_reach_it() {
        let mut reports = vec![report("n1", "n2", 0, 5), report("n3", "n2", 0, 5)];
        reports[0].value["summary"] = "n2 down; every key can be read and written; no other member may fail".into();
        reports[1].value["members"][2]["node"]["state"] = "blank".into();
        let merged = merge(reports);
        let expected =
            "n2 down; n3 is fenced: keys with too few remaining replicas cannot be read or written at a quorum";
        assert_eq!((merged.text("verdict"), merged.text("summary")), ("fail", expected));
    }

    #[test]
    fn who_is_still_starting_does_not_count_yet() {
        let mut reports = vec![report("n1", "", 0, 5), report("n2", "", 0, 5)];
        for one in &mut reports {
            one.value["summary"] = "all 3 members are up; any one member may fail".into();
            one.value["verdict"] = "ok".into();
            one.value["partitions"]["failures_tolerated"] = 1.into();
        }
        assert_eq!(merge(reports.clone()).text("verdict"), "ok");
        reports[1].value["members"][1]["node"]["state"] = "starting".into();
        let merged = merge(reports);
        assert_eq!(merged.text("summary"), "all 3 members are up; n2 is starting: no other member may fail");
        assert_eq!(merged.text("verdict"), "degraded");
    }
}
