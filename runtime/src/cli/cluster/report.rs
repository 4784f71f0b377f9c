//! Merges the nodes' `/v1/status` reports and renders the status screen.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_console::format::{format_duration, format_elapsed, grouped, size};
use quorate_node::operator::{Advice, Survey, advice};
use quorate_server::internal::ClusterIdentity;
use quorate_storage::alarms::AlarmKind;
use serde_json::Value;

use super::replica_status::{HintBacklog, abbreviate_list, comparison_summary, hint_backlogs, str_field, u64_field};
use super::survey::read_status;
use super::table::table_lines;
use super::{layout, settings};
use crate::cli::console::Console;
use crate::cli::error_reply::printable;

const SCHEMA: &str = "quorate.status/1";

/// One node's status report, or the merge of several.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Report {
    pub(super) value: Value,
    /// The parts of `value` that decisions depend on.
    pub(super) survey: Survey,
    /// The admin address that returned the report.
    pub(super) source: String,
}

impl Report {
    pub(super) fn read(source: &str, body: &[u8]) -> Option<Self> {
        let value: Value = serde_json::from_slice(body).ok()?;
        (value["schema"] == SCHEMA && value["members"].is_array()).then(|| Self {
            survey: read_status(&value),
            value,
            source: source.to_owned(),
        })
    }

    pub(super) fn text(&self, key: &str) -> &str {
        self.value[key].as_str().unwrap_or_default()
    }

    /// Returns the identity of the reporting node's cluster. It is empty if the report has none.
    pub(super) fn identity(&self) -> ClusterIdentity {
        ClusterIdentity::parse(self.text("identity")).unwrap_or_default()
    }

    pub(super) fn members(&self) -> &[Value] {
        self.value["members"].as_array().map_or(&[], Vec::as_slice)
    }

    /// Returns the entry of the member with this name, or null.
    pub(super) fn member(&self, name: &str) -> &Value {
        self.members().iter().find(|member| member["name"] == name).unwrap_or(&Value::Null)
    }

    /// Returns the name and admin address of each member.
    pub(super) fn admin_addresses(&self) -> impl Iterator<Item = (String, String)> + '_ {
        self.members()
            .iter()
            .map(|member| (str_field(member, "name").to_owned(), str_field(member, "admin").to_owned()))
    }

    /// Returns whether the reporting node is permanently fenced with its current data.
    pub(super) fn is_refused(&self) -> bool {
        self.own_details()["refused"] == true
    }

    /// Returns the reporting node's details about itself.
    fn own_details(&self) -> &Value {
        self.members().iter().map(|member| &member["node"]).find(|node| node.is_object()).unwrap_or(&Value::Null)
    }
}

/// Takes the highest-ranked report and fills in each node's details from that node's own report.
pub(super) fn merge(reports: Vec<Report>) -> Report {
    let surveys: Vec<Survey> = reports.iter().map(|report| report.survey.clone()).collect();
    let (best, survey) = Survey::best(&surveys).zip(Survey::merge(&surveys)).expect("there is at least one report");
    let best = &reports[best];
    let mut merged = Report { survey, ..best.clone() };
    let nodes: BTreeMap<&str, &Value> = reports
        .iter()
        .flat_map(|report| report.members())
        .filter(|member| member["node"].is_object())
        .map(|member| (str_field(member, "name"), &member["node"]))
        .collect();
    let separate_name = |step| if let Advice::SeparateCluster(name) = step { Some(name) } else { None };
    let separate: Vec<String> = advice(&merged.survey).into_iter().filter_map(separate_name).collect();
    let (mut has_problems, mut damaged, mut starting, mut fenced) = (false, Vec::new(), Vec::new(), Vec::new());
    for member in merged.value["members"].as_array_mut().into_iter().flatten() {
        let node = nodes.get(str_field(member, "name")).copied().cloned().unwrap_or(Value::Null);
        let mut problems = node["troubles"].as_array().into_iter().flatten().filter_map(Value::as_str).peekable();
        has_problems |= problems.peek().is_some();
        let is_damaged = problems.any(|problem| problem.starts_with(AlarmKind::Damaged.label()));
        let name = str_field(member, "name").to_owned();
        match str_field(&node, "state") {
            // A member that is not up is already counted as unavailable.
            _ if member["state"] != "up" => {}
            // The other members can reach a node before it serves, and before it has told them that it does not.
            "starting" => starting.push(name),
            "blank" if name != best.text("seen_by") => fenced.push(name),
            _ if is_damaged => damaged.push(name),
            _ => {}
        }
        member["node"] = node;
    }
    if (has_problems || !starting.is_empty() || !fenced.is_empty()) && merged.text("verdict") == "ok" {
        merged.value["verdict"] = "degraded".into();
    }
    if !damaged.is_empty() {
        reduce_tolerance(&mut merged.value, &damaged, "cannot read some local data");
    }
    if !starting.is_empty() {
        reduce_tolerance(
            &mut merged.value,
            &starting,
            if starting.len() == 1 { "is starting" } else { "are starting" },
        );
    }
    if !fenced.is_empty() {
        reduce_tolerance(
            &mut merged.value,
            &fenced,
            if fenced.len() == 1 { "is not serving" } else { "are not serving" },
        );
    }
    if !separate.is_empty() {
        merged.value["verdict"] = "fail".into();
        let names = separate.join(" and ");
        merged.value["summary"] = format!("there are two clusters: a forced recovery has separated {names}").into();
    }
    merged
}

/// Lowers the failure tolerance and rewrites the summary for members that appear to be up, although some or all of
/// their replicas do not count toward quorums.
fn reduce_tolerance(value: &mut Value, names: &[String], reason: &str) {
    let tolerated = u64_field(&value["partitions"], "failures_tolerated");
    let old_summary = value["summary"].as_str().unwrap_or_default();
    let remaining = tolerated.checked_sub(names.len() as u64);
    let still_applies =
        |clause: &&str| !clause.ends_with("may fail") && (remaining.is_some() || !clause.starts_with("every key"));
    let before = old_summary.split("; ").filter(still_applies).collect::<Vec<_>>().join("; ");
    let consequence = match remaining {
        None => "keys with too few remaining replicas cannot be read or written at a quorum",
        Some(0) => "no other member may fail",
        Some(1) => "any one other member may fail",
        Some(_) => "some other members may fail",
    };
    let summary = format!("{before}; {} {reason}: {consequence}", names.join(" and "));
    value["summary"] = summary.into();
    value["partitions"]["failures_tolerated"] = remaining.unwrap_or_default().into();
    if remaining.is_none() {
        value["verdict"] = "fail".into();
    }
}

/// Renders the status screen.
pub(super) fn text(report: &Report, console: &Console) -> String {
    let Report { value, .. } = report;
    let verdict = report.text("verdict").to_uppercase();
    let (cluster, epoch) = (report.text("cluster"), u64_field(value, "epoch"));
    let headline = format!("{verdict}  {cluster}, epoch {epoch}: {}", report.text("summary"));
    let mut lines = vec![String::new()];
    lines.extend(table(report.members()));
    let partitions = u64_field(&value["partitions"], "all");
    lines.push(String::new());
    lines.extend(replication_lines(report.members()));
    let tombstones: u64 = report.members().iter().map(|member| u64_field(&member["node"]["gc"], "tombstones")).sum();
    lines.extend(
        (tombstones > 0)
            .then(|| format!("tombstones on all replicas, to be purged after gc.delay: {}", grouped(tombstones))),
    );
    lines.extend(layout::lines(value, report.members()));
    lines.push(format!("{partitions} partitions, seen by {}", report.text("seen_by")));
    for member in report.members() {
        let lists = ["troubles", "notes"].map(|field| member["node"][field].as_array());
        let problems = lists.into_iter().flatten().flatten().filter_map(Value::as_str);
        let problems = problems.chain(member["note"].as_str());
        lines.extend(problems.map(|problem| format!("{}  {problem}", str_field(member, "name"))));
    }
    lines.extend(settings::differences(report.members()));
    lines.extend(report.members().iter().filter_map(member_note));
    lines.extend(advice_lines(report));
    let body: String = lines.iter().map(|line| printable(line) + "\n").collect();
    format!("{}\n{body}", console.color_verdict(&printable(&headline)))
}

/// Returns the lines about pending hints and anti-entropy.
fn replication_lines(members: &[Value]) -> Vec<String> {
    let mut lines: Vec<String> = hint_backlogs(members).iter().map(HintBacklog::describe).collect();
    let (oldest, differ) = comparison_summary(members);
    // If no pair was ever found equal, anti-entropy is disabled or has not run yet.
    if let (Some(oldest), true) = (oldest, lines.is_empty()) {
        lines.push(match differ.is_empty() {
            true => format!("all replicas were found equal within the last {}", format_elapsed(oldest)),
            false => format!("not yet found equal: replicas on {}", abbreviate_list(&differ)),
        });
    }
    lines
}

/// Explains why a member's row has no details, if that calls for no change to the cluster.
fn member_note(member: &Value) -> Option<String> {
    let name = str_field(member, "name");
    match str_field(member, "admin") {
        _ if member["lost"] == true => Some(format!("{name} is being removed as lost")),
        _ if member["state"] != "up" || member["node"].is_object() => None,
        "" => Some(format!("{name} is up; to see its details, pass its admin address with --admin")),
        admin => Some(format!("{name} is up, but its admin address {admin} does not respond")),
    }
}

fn advice_lines(report: &Report) -> Vec<String> {
    // A fenced node's own report gives this advice together with the reason.
    let is_shown = |step: &Advice| matches!(step, Advice::Replace(name) if report.member(name)["node"].is_object());
    advice(&report.survey).iter().filter(|step| !is_shown(step)).map(Advice::to_string).collect()
}

/// Formats the member table, with each column as wide as its content.
fn table(members: &[Value]) -> Vec<String> {
    let headers = [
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
    let mut rows: Vec<Vec<String>> = vec![headers.map(str::to_owned).to_vec()];
    rows.extend(members.iter().map(row));
    table_lines(&rows, 3)
}

fn row(member: &Value) -> Vec<String> {
    let node = &member["node"];
    let elapsed = member["for_us"].as_u64().map(|micros| format_elapsed(Duration::from_micros(micros)));
    let state = match (str_field(member, "state"), str_field(node, "state"), elapsed) {
        _ if member["leaving"] == true => "leaving".to_owned(),
        _ if node["refused"] == true => "refused".to_owned(),
        ("up", "" | "ready", _) => "up".to_owned(),
        ("up", other, _) => other.to_owned(),
        (state, _, Some(elapsed)) => format!("{state} {elapsed}"),
        (state, _, None) => state.to_owned(),
    };
    let mut row = vec![str_field(member, "name").to_owned(), state, str_field(member, "client").to_owned()];
    if !node.is_object() {
        row.extend(std::iter::repeat_n("-".to_owned(), 8));
        return row;
    }
    row.push(grouped(u64_field(node, "keys")));
    row.push(size(u64_field(node, "data_bytes")));
    let (free, total) = (u64_field(node, "disk_free_bytes"), u64_field(node, "disk_total_bytes"));
    row.push(match (free * 100).checked_div(total) {
        Some(percent) => format!("{} ({percent}%)", size(free)),
        None => "-".to_owned(),
    });
    let load = &node["load"];
    for kind in ["reads", "writes"] {
        let (count, seconds) = (u64_field(&load[kind], "count"), u64_field(load, "seconds").max(1));
        row.push(grouped(count.div_ceil(seconds)));
        row.push(match count {
            0 => "-".to_owned(),
            _ => format_duration(Duration::from_micros(u64_field(&load[kind], "p99_us"))),
        });
    }
    row.push(grouped(u64_field(node, "clients")));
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
        Report::read("h:2", value.to_string().as_bytes()).unwrap()
    }

    /// Merges reports whose JSON has been edited.
    fn merge(reports: Vec<Report>) -> Report {
        super::merge(
            reports.into_iter().map(|report| Report { survey: read_status(&report.value), ..report }).collect(),
        )
    }

    #[test]
    fn merge_prefers_the_available_side_and_keeps_each_nodes_details() {
        let (cut_off, young, old) = (report("n3", "n1", 16, 900), report("n1", "n3", 0, 5), report("n2", "n3", 0, 800));
        let merged = merge(vec![cut_off, young, old]);
        assert_eq!((merged.text("summary"), merged.text("verdict")), ("as n2 sees it", "degraded"));
        assert!(merged.members().iter().all(|member| member["node"].is_object()));
        assert_eq!(advice_lines(&merged)[0].split(',').next(), Some("n3 is running"));
        let merged = merge(vec![report("n1", "n3", 0, 5)]);
        assert!(advice_lines(&merged)[0].starts_with("n3 is still a member"));
    }

    #[test]
    fn row_shows_dashes_for_unknown_values() {
        let merged = merge(vec![report("n1", "n3", 0, 5)]);
        let rows = table(merged.members());
        let cells =
            |row: usize| rows[row].split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect::<Vec<_>>();
        assert_eq!(cells(1), ["n1", "up", "h:1", "1,234", "5.0 MiB", "3 B (75%)", "3", "900 us", "0", "-", "2"]);
        assert_eq!(cells(3)[..4], ["n3", "down 41 s", "h:1", "-"]);
    }

    #[test]
    fn replication_state_is_shown_only_after_a_comparison() {
        let node = |name: &str, kept: Value, equal: Value| json!({ "name": name, "node": { "kept_for": kept, "equal_us": equal } });
        let quiet =
            [node("n1", json!({}), json!({})), node("n2", json!({}), json!({})), json!({ "name": "n3", "node": null })];
        assert_eq!(replication_lines(&quiet), Vec::<String>::new());
        let kept = json!({ "n3": 7 });
        let away = [node("n1", kept.clone(), json!({ "n2": 4_000_000 })), node("n2", kept, json!({ "n1": 9_000_000 }))];
        assert_eq!(replication_lines(&away), ["n3 has missed writes in 7 partitions; hints held by n1, n2"]);
        let one = node("n1", json!({}), json!({ "n2": 4_000_000 }));
        let two = node("n2", json!({}), json!({ "n1": 9_000_000 }));
        assert_eq!(
            replication_lines(&[one.clone(), two.clone()]),
            ["all replicas were found equal within the last 4 s"]
        );
        let back = [one, two, node("n3", json!({}), json!({}))];
        assert_eq!(replication_lines(&back), ["not yet found equal: replicas on n1 and n3, n2 and n3"]);
    }

    #[test]
    fn lost_voter_majority_is_reported_with_recovery_advice() {
        let advice = |second: &str, own: Value| {
            let mut one = report("n1", "n3", 0, 5);
            (0..3).for_each(|at| one.value["members"][at]["votes"] = true.into());
            one.value["members"][0]["node"] = own;
            one.value["members"][1]["state"] = second.into();
            advice_lines(&merge(vec![one])).into_iter().find(|line| line.contains("cluster recover"))
        };
        assert_eq!(advice("up", json!({ "state": "ready" })), None);
        for state in ["ready", "starting"] {
            let output = advice("blank", json!({ "state": state })).unwrap();
            assert!(output.contains("(n2, n3)") && output.ends_with("quorate cluster recover n1"), "{output}");
        }
        // Recovery would reject a node that does not respond, or that is still bootstrapping.
        assert!(advice("blank", Value::Null).unwrap().ends_with("quorate cluster recover NAME"));
        assert_eq!(advice("blank", json!({ "state": "starting", "bootstrapping": true })), None);
    }

    #[test]
    fn node_problem_degrades_the_verdict() {
        let mut one = report("n1", "", 0, 5);
        one.value["verdict"] = "ok".into();
        one.value["members"][0]["node"]["troubles"] = json!(["disk-full: no space"]);
        assert_eq!(merge(vec![one]).text("verdict"), "degraded");
        assert_eq!(Report::read("h:2", b"{\"schema\":\"other\"}"), None);
    }

    #[test]
    fn damaged_member_reduces_failure_tolerance() {
        for (tolerated, verdict, end) in [(1, "degraded", "no other member may fail"), (0, "fail", "at a quorum")] {
            let mut one = report("n1", "", 0, 5);
            one.value["summary"] = "all 3 members are up; any one member may fail".into();
            one.value["partitions"]["failures_tolerated"] = tolerated.into();
            one.value["members"][0]["node"]["troubles"] = json!(["damaged: a table cannot be read"]);
            let merged = merge(vec![one]);
            let output = merged.text("summary");
            assert!(output.starts_with("all 3 members are up; n1 cannot read") && output.ends_with(end), "{output}");
            assert_eq!(merged.text("verdict"), verdict);
        }
    }

    #[test]
    fn fenced_member_reduces_failure_tolerance_although_reachable() {
        let mut reports = vec![report("n1", "n2", 0, 5), report("n3", "n2", 0, 5)];
        reports[0].value["summary"] = "n2 down; every key can be read and written; no other member may fail".into();
        reports[1].value["members"][2]["node"]["state"] = "blank".into();
        let merged = merge(reports);
        let expected =
            "n2 down; n3 is not serving: keys with too few remaining replicas cannot be read or written at a quorum";
        assert_eq!((merged.text("verdict"), merged.text("summary")), ("fail", expected));
    }

    #[test]
    fn starting_member_reduces_failure_tolerance() {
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
