//! Merges the nodes' `/v1/status` reports and renders the status screen.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_console::format::{format_duration, format_elapsed, grouped, size};
use quorate_core::operator::{Advice, Survey, advice};
use quorate_core::types::config::Member;
use quorate_server::internal::ClusterIdentity;
use quorate_server::internal::status::{Availability, MemberStatus, NodeDetails, RequestStats, StatusDocument};
use quorate_server::observe::health::Verdict;
use quorate_server::observe::metrics::NodeState;
use quorate_storage::alarms::AlarmKind;
use serde::Deserialize;

use super::received::Received;
use super::replica_status::{HintBacklog, abbreviate_list, comparison_summary, hint_backlogs};
use super::survey::read_status;
use super::table::table_lines;
use super::{layout, settings};
use crate::shared::console::Console;
use crate::store::error_reply::printable;

/// One node's status report, or the merge of several.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Report {
    pub(super) status: StatusDocument,
    pub(super) received: Received,
    /// The parts of `status` that decisions depend on.
    pub(super) survey: Survey,
    /// The admin address that returned the report.
    pub(super) source: String,
}

impl Report {
    pub(super) fn read(source: &str, body: &[u8]) -> Option<Self> {
        let received = Received(serde_json::from_slice(body).ok()?);
        let status = StatusDocument::deserialize(&received.0).ok().filter(|it| it.schema == StatusDocument::SCHEMA)?;
        Some(Self { survey: read_status(&status), status, received, source: source.to_owned() })
    }

    /// Returns the identity of the reporting node's cluster. It is empty if the report has none.
    pub(super) fn identity(&self) -> ClusterIdentity {
        ClusterIdentity::parse(&self.status.identity).unwrap_or_default()
    }

    pub(super) fn members(&self) -> &[MemberStatus] {
        &self.status.members
    }

    pub(super) fn member(&self, name: &str) -> Option<&MemberStatus> {
        self.members().iter().find(|member| member.name == name)
    }

    /// Returns the name and admin address of each member.
    pub(super) fn admin_addresses(&self) -> impl Iterator<Item = (String, String)> + '_ {
        self.members().iter().map(|member| (member.name.clone(), member.admin.clone()))
    }

    /// Returns whether the reporting node is permanently fenced with its current data.
    pub(super) fn is_refused(&self) -> bool {
        self.status.own_details().is_some_and(|node| node.is_refused)
    }

    /// Returns what a member reports about itself, if it has responded.
    fn details(&self, name: &str) -> Option<&NodeDetails> {
        self.member(name)?.node.as_ref()
    }
}

/// Takes the highest-ranked report and fills in each node's details from that node's own report.
pub(super) fn merge(reports: Vec<Report>) -> Report {
    let surveys: Vec<Survey> = reports.iter().map(|report| report.survey.clone()).collect();
    let (best, survey) = Survey::best(&surveys).zip(Survey::merge(&surveys)).expect("there is at least one report");
    let mut merged = Report { survey, ..reports[best].clone() };
    let nodes: BTreeMap<&str, &NodeDetails> = reports
        .iter()
        .flat_map(|report| report.members())
        .filter_map(|member| Some((member.name.as_str(), member.node.as_ref()?)))
        .collect();
    let separate_name = |step| if let Advice::SeparateCluster(name) = step { Some(name) } else { None };
    let separate: Vec<String> = advice(&merged.survey).into_iter().filter_map(separate_name).collect();
    let status = &mut merged.status;
    let (mut has_problems, mut damaged, mut starting, mut fenced) = (false, Vec::new(), Vec::new(), Vec::new());
    for member in &mut status.members {
        member.node = nodes.get(member.name.as_str()).copied().cloned();
        let Some(node) = &member.node else { continue };
        has_problems |= !node.problems.is_empty();
        let is_damaged = node.problems.iter().any(|problem| problem.starts_with(AlarmKind::Damaged.label()));
        let name = member.name.clone();
        match node.node_state() {
            // A member that is not up is already counted as unavailable.
            _ if !member.is_up() => {}
            // The other members can reach a node before it serves, and before it has told them that it does not.
            Some(NodeState::Starting) => starting.push(name),
            Some(NodeState::Blank) if name != status.seen_by => fenced.push(name),
            _ if is_damaged => damaged.push(name),
            _ => {}
        }
    }
    if (has_problems || !starting.is_empty() || !fenced.is_empty()) && status.verdict == Verdict::Ok.label() {
        status.verdict = Verdict::Degraded.label().to_owned();
    }
    if !damaged.is_empty() {
        reduce_tolerance(status, &damaged, "cannot read some local data");
    }
    if !starting.is_empty() {
        reduce_tolerance(status, &starting, if starting.len() == 1 { "is starting" } else { "are starting" });
    }
    if !fenced.is_empty() {
        reduce_tolerance(status, &fenced, if fenced.len() == 1 { "is not serving" } else { "are not serving" });
    }
    if !separate.is_empty() {
        status.verdict = Verdict::Fail.label().to_owned();
        let names = separate.join(" and ");
        status.summary = format!("there are two clusters: a forced recovery has separated {names}");
    }
    merged.received.merge(status, &reports.iter().map(|report| &report.received).collect::<Vec<_>>());
    merged
}

/// Lowers the failure tolerance and rewrites the summary for members that appear to be up, although some or all of
/// their replicas do not count toward quorums.
fn reduce_tolerance(status: &mut StatusDocument, names: &[String], reason: &str) {
    let remaining = status.partitions.failures_tolerated.checked_sub(names.len() as u64);
    let mut exceeded = Vec::new();
    for keyspace in &mut status.keyspaces {
        let Some(Availability { failures_tolerated, .. }) = &mut keyspace.availability else { continue };
        let left = failures_tolerated.checked_sub(names.len() as u64);
        exceeded.extend(left.is_none().then(|| format!("\"{}\"", keyspace.prefix)));
        *failures_tolerated = left.unwrap_or_default();
    }
    let is_available = remaining.is_some() && exceeded.is_empty();
    let still_applies =
        |clause: &&str| !clause.ends_with("may fail") && (is_available || !clause.starts_with("every key"));
    let before = status.summary.split("; ").filter(still_applies).collect::<Vec<_>>().join("; ");
    let consequence = match remaining {
        None => "keys with too few remaining replicas cannot be read or written at a quorum",
        Some(_) if !is_available => &format!("some keys in {} are unavailable at their levels", exceeded.join(", ")),
        Some(0) => "no other member may fail",
        Some(1) => "any one other member may fail",
        Some(_) => "some other members may fail",
    };
    status.summary = format!("{before}; {} {reason}: {consequence}", names.join(" and "));
    status.partitions.failures_tolerated = remaining.unwrap_or_default();
    if !is_available {
        status.verdict = Verdict::Fail.label().to_owned();
    }
}

/// Renders the status screen.
pub(super) fn text(report: &Report, console: &Console) -> String {
    let StatusDocument { cluster, epoch, verdict, summary, seen_by, partitions, .. } = &report.status;
    let headline = format!("{}  {cluster}, epoch {epoch}: {summary}", verdict.to_uppercase());
    let mut lines = vec![String::new()];
    lines.extend(table(report.members()));
    lines.push(String::new());
    lines.extend(replication_lines(report.members()));
    let tombstones: u64 = report.members().iter().flat_map(|member| &member.node).map(|node| node.gc.tombstones).sum();
    lines.extend(
        (tombstones > 0)
            .then(|| format!("tombstones on all replicas, to be purged after gc.delay: {}", grouped(tombstones))),
    );
    lines.extend(layout::lines(&report.status));
    lines.push(format!("{} partitions, seen by {seen_by}", partitions.all));
    for member in report.members() {
        let problems = member.node.iter().flat_map(|node| node.problems.iter().chain(&node.notes));
        lines.extend(problems.chain(&member.note).map(|problem| format!("{}  {problem}", member.name)));
    }
    for newcomer in &report.status.newcomers {
        lines.extend(newcomer.warnings.iter().map(|warning| format!("{}  {warning}", newcomer.name)));
    }
    lines.extend(settings::differences(report.members()));
    lines.extend(settings::single_disk_risk(&report.status, report.survey.state.as_ref()));
    lines.extend(report.members().iter().filter_map(member_note));
    lines.extend(advice_lines(report));
    let body: String = lines.iter().map(|line| printable(line) + "\n").collect();
    format!("{}\n{body}", console.color_verdict(&printable(&headline)))
}

/// Returns the lines about pending hints and anti-entropy.
fn replication_lines(members: &[MemberStatus]) -> Vec<String> {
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
fn member_note(member: &MemberStatus) -> Option<String> {
    let name = &member.name;
    match member.admin.as_str() {
        _ if member.is_lost => Some(format!("{name} is being removed as lost")),
        _ if !member.is_up() || member.node.is_some() => None,
        "" => Some(format!("{name} is up; to see its details, pass its admin address with --admin")),
        admin => Some(format!("{name} is up, but its admin address {admin} does not respond")),
    }
}

fn advice_lines(report: &Report) -> Vec<String> {
    // A fenced node's own report gives this advice together with the reason.
    let is_shown = |step: &Advice| matches!(step, Advice::Replace(name) if report.details(name).is_some());
    advice(&report.survey).iter().filter(|step| !is_shown(step)).map(Advice::to_string).collect()
}

/// Formats the member table, with each column as wide as its content.
fn table(members: &[MemberStatus]) -> Vec<String> {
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

    let has_regions = members.iter().any(|member| !["", Member::REGION].contains(&member.region.as_str()));
    if has_regions {
        let cells = ["REGION"].into_iter().chain(members.iter().map(|member| member.region.as_str()));
        rows.iter_mut().zip(cells).for_each(|(row, cell)| row.insert(2, cell.to_owned()));
    }
    table_lines(&rows, 3 + usize::from(has_regions))
}

fn row(member: &MemberStatus) -> Vec<String> {
    let elapsed = member.for_us.map(|micros| format_elapsed(Duration::from_micros(micros)));
    let state = match (&member.node, elapsed) {
        _ if member.is_leaving => "leaving".to_owned(),
        (Some(node), _) if node.is_refused => "refused".to_owned(),
        (Some(node), _) if member.is_up() && node.node_state() != Some(NodeState::Ready) => node.state.clone(),
        (_, Some(elapsed)) if !member.is_up() => format!("{} {elapsed}", member.state),
        _ => member.state.clone(),
    };
    let mut row = vec![member.name.clone(), state, member.client.clone()];
    let Some(node) = &member.node else {
        row.extend(std::iter::repeat_n("-".to_owned(), 8));
        return row;
    };
    row.push(grouped(node.keys));
    row.push(size(node.data_bytes));
    let (free, total) = (node.disk_free_bytes, node.disk_total_bytes);
    row.push(match (free * 100).checked_div(total) {
        Some(percent) => format!("{} ({percent}%)", size(free)),
        None => "-".to_owned(),
    });
    for &RequestStats { count, p99_us, .. } in [&node.load.reads, &node.load.writes] {
        row.push(grouped(count.div_ceil(node.load.seconds.max(1))));
        row.push(match count {
            0 => "-".to_owned(),
            _ => format_duration(Duration::from_micros(p99_us)),
        });
    }
    row.push(grouped(node.clients));
    row
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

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
            "schema": "quorate.status/1", "cluster": "prod", "epoch": 1, "verdict": if lost > 0 { "fail" } else { "degraded" },
            "summary": format!("as {me} sees it"), "seen_by": me, "newcomers": [], "log": [], "cluster_version": 4,
            "partitions": { "all": 16, "ok": 0, "quorum": 16 - lost, "lost": lost, "failures_tolerated": 0, "weakest": 0 },
            "keyspaces": [{ "prefix": "lin:", "mode": "register", "n": 3, "r": 2, "w": 2 }],
            "members": [member("n1"), member("n2"), member("n3")],
        });
        Report::read("h:2", value.to_string().as_bytes()).unwrap()
    }

    /// Merges reports whose JSON has been edited.
    fn merge(reports: Vec<Report>) -> Report {
        let read_again = |report: &Report| Report::read("h:2", report.received.0.to_string().as_bytes()).unwrap();
        super::merge(reports.iter().map(read_again).collect())
    }

    #[test]
    fn merge_prefers_the_available_side_and_keeps_each_nodes_details() {
        let (cut_off, young, old) = (report("n3", "n1", 16, 900), report("n1", "n3", 0, 5), report("n2", "n3", 0, 800));
        let merged = merge(vec![cut_off, young, old]);
        assert_eq!((merged.status.summary.as_str(), merged.status.verdict.as_str()), ("as n2 sees it", "degraded"));
        assert!(merged.members().iter().all(|member| member.node.is_some()));
        assert_eq!(advice_lines(&merged)[0].split(',').next(), Some("n3 is running"));
        let merged = merge(vec![report("n1", "n3", 0, 5)]);
        assert!(advice_lines(&merged)[0].starts_with("n3 is still a member"));
    }

    #[test]
    fn json_output_has_exactly_the_fields_that_the_nodes_sent() {
        let mut reports = vec![report("n1", "n3", 0, 800), report("n2", "n3", 0, 5)];
        reports[0].received.0["later"] = 1.into();
        reports[1].received.0["members"][1]["node"]["later"] = 2.into();
        let mut expected = reports[0].received.0.clone();
        expected["members"][1]["node"] = reports[1].received.0["members"][1]["node"].clone();
        assert_eq!(merge(reports).received.0, expected);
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
        let member =
            |name: &str, node: Value| MemberStatus::deserialize(json!({ "name": name, "node": node })).unwrap();
        let node = |name: &str, kept: Value, equal: Value| member(name, json!({ "kept_for": kept, "equal_us": equal }));
        let quiet = [node("n1", json!({}), json!({})), node("n2", json!({}), json!({})), member("n3", Value::Null)];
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
            (0..3).for_each(|at| one.received.0["members"][at]["votes"] = true.into());
            one.received.0["members"][0]["node"] = own;
            one.received.0["members"][1]["state"] = second.into();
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
        one.received.0["verdict"] = "ok".into();
        one.received.0["members"][0]["node"]["troubles"] = json!(["disk-full: no space"]);
        assert_eq!(merge(vec![one]).status.verdict, "degraded");
        assert_eq!(Report::read("h:2", b"{\"schema\":\"other\"}"), None);
    }

    #[test]
    fn damaged_member_reduces_failure_tolerance() {
        for (tolerated, verdict, end) in [(1, "degraded", "no other member may fail"), (0, "fail", "at a quorum")] {
            let mut one = report("n1", "", 0, 5);
            one.received.0["summary"] = "all 3 members are up; any one member may fail".into();
            one.received.0["partitions"]["failures_tolerated"] = tolerated.into();
            one.received.0["members"][0]["node"]["troubles"] = json!(["damaged: a table cannot be read"]);
            let merged = merge(vec![one]);
            let output = merged.status.summary.as_str();
            assert!(output.starts_with("all 3 members are up; n1 cannot read") && output.ends_with(end), "{output}");
            assert_eq!(merged.status.verdict.as_str(), verdict);
        }
    }

    #[test]
    fn fenced_member_reduces_failure_tolerance_although_reachable() {
        let mut reports = vec![report("n1", "n2", 0, 5), report("n3", "n2", 0, 5)];
        reports[0].received.0["summary"] =
            "n2 down; every key can be read and written; no other member may fail".into();
        reports[1].received.0["members"][2]["node"]["state"] = "blank".into();
        let merged = merge(reports);
        let expected =
            "n2 down; n3 is not serving: keys with too few remaining replicas cannot be read or written at a quorum";
        assert_eq!((merged.status.verdict.as_str(), merged.status.summary.as_str()), ("fail", expected));
    }

    #[test]
    fn starting_member_reduces_failure_tolerance() {
        let mut reports = vec![report("n1", "", 0, 5), report("n2", "", 0, 5)];
        for one in &mut reports {
            one.received.0["summary"] = "all 3 members are up; any one member may fail".into();
            one.received.0["verdict"] = "ok".into();
            one.received.0["partitions"]["failures_tolerated"] = 1.into();
        }
        assert_eq!(merge(reports.clone()).status.verdict, "ok");
        reports[1].received.0["members"][1]["node"]["state"] = "starting".into();
        let merged = merge(reports);
        assert_eq!(merged.status.summary.as_str(), "all 3 members are up; n2 is starting: no other member may fail");
        assert_eq!(merged.status.verdict.as_str(), "degraded");
    }

    #[test]
    fn starting_member_fails_a_keyspace_that_needs_every_replica() {
        let mut reports = vec![report("n1", "", 0, 5), report("n2", "", 0, 5)];
        for one in &mut reports {
            one.received.0["summary"] = "all 3 members are up; any one member may fail".into();
            one.received.0["partitions"]["failures_tolerated"] = 1.into();
            one.received.0["keyspaces"][0]["availability"] = json!({ "failures_tolerated": 0 });
        }
        reports[1].received.0["members"][1]["node"]["state"] = "starting".into();
        let StatusDocument { verdict, summary, .. } = merge(reports).status;
        let expected = "all 3 members are up; n2 is starting: some keys in \"lin:\" are unavailable at their levels";
        assert_eq!((verdict.as_str(), summary.as_str()), ("fail", expected));
    }
}
