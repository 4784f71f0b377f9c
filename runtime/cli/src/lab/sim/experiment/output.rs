//! Formats the results of an experiment as text, CSV and JSON.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::results::{Estimate, Finding, METRICS, Row, Table};
use crate::shared::escape::escape;
use crate::shared::units;

/// The results of all cases.
#[derive(Debug)]
pub(super) struct Results {
    pub(super) title: String,
    pub(super) about: String,
    pub(super) seeds: u64,
    /// The metrics that the text shows.
    pub(super) shown: Vec<&'static str>,
    /// Whether the workload reads at given times after a write.
    pub(super) measures_staleness: bool,
    pub(super) rows: Vec<Row>,
    pub(super) caveats: BTreeSet<String>,
    pub(super) findings: Vec<Finding>,
}

impl Results {
    fn rows(&self, table: Table) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(move |row| row.table == table)
    }

    /// Returns the main tables. With `is_verbose`, all but the timeline.
    pub(super) fn text(&self, is_verbose: bool) -> String {
        let mut text = format!("{}\n", escape(&self.title));
        self.about
            .lines()
            .chain(self.caveats.iter().map(String::as_str))
            .for_each(|line| text += &format!("{}\n", escape(line)));
        let shown = |left_out: &str| self.shown.iter().copied().filter(|name| *name != left_out).collect::<Vec<_>>();
        text += &self.table(Table::Requests, &shown(if self.measures_staleness { "fresh" } else { "" }));
        if is_verbose || self.measures_staleness {
            text += &self.table(Table::Freshness, &["reads", "fresh", "model"]);
        }
        text += &self.table(Table::Cluster, &self.shown);
        if is_verbose {
            text += &self.table(Table::Nodes, &["load"]);
        }
        text += "\n";
        for Finding { case, name, seeds, message } in &self.findings {
            let case = if case.is_empty() { String::new() } else { format!(" of case {case:?}") };
            text += &format!("FINDING  {name} in {}{case}: {}\n", units::seeds(*seeds), escape(message));
        }

        let verdict = if self.findings.is_empty() { "no violation" } else { "no other violation" };
        let has_references = self.rows.iter().flat_map(|row| row.metrics.values()).any(|it| it.reference.is_some());
        let margins = if self.seeds > 1 { "; mean ±95% confidence interval" } else { "" };
        let references = if has_references { "; [reference]" } else { "" };
        text + &format!("OK  {verdict} in {} per case{margins}{references}\n", units::seeds(self.seeds))
    }

    /// Lays out a table. It leaves out the metrics that no row has, and the labels that all rows share.
    fn table(&self, table: Table, metrics: &[&'static str]) -> String {
        let rows: Vec<&Row> = self.rows(table).collect();
        let mut columns: Vec<(bool, Vec<String>)> = Vec::new();
        for (at, name) in table.columns().iter().enumerate() {
            let label =
                |row: &&Row| if row.labels[at].is_empty() { "\"\"".to_owned() } else { escape(&row.labels[at]) };
            if rows.iter().any(|row| row.labels[at] != rows[0].labels[at]) {
                columns.push((false, [(*name).to_owned()].into_iter().chain(rows.iter().map(label)).collect()));
            }
        }
        for name in metrics.iter().filter(|name| rows.iter().any(|row| row.metrics.contains_key(*name))) {
            let head = format!("{name} {}", unit(name)).trim_end().to_owned();
            let cells = rows.iter().map(|row| row.metrics.get(name).map_or("-".to_owned(), Estimate::text));
            columns.push((true, [head].into_iter().chain(cells).collect()));
        }
        if !columns.iter().any(|(is_metric, _)| *is_metric) {
            return String::new();
        }
        let widths: Vec<usize> =
            columns.iter().map(|(_, cells)| cells.iter().map(|it| it.chars().count()).max().unwrap_or(0)).collect();
        let line = |at: usize| {
            let cells = columns.iter().zip(&widths).map(|((_, cells), width)| format!("{:<width$}  ", cells[at]));
            format!("{}\n", cells.collect::<String>().trim_end())
        };
        format!("\n{}", (0..=rows.len()).map(line).collect::<String>())
    }

    /// Returns one line per row and metric.
    pub(super) fn csv(&self) -> String {
        const LABELS: [&str; 7] = ["case", "keyspace", "region", "phase", "since_write", "node", "time"];
        let mut csv = format!("table,{},metric,unit,mean,margin,reference\n", LABELS.join(","));
        let number = |value: Option<f64>| value.map_or_default(|value| rounded(value).to_string());
        for row in Table::ALL.into_iter().flat_map(|table| self.rows(table)) {
            let position = |name| row.table.columns().iter().position(|column| *column == name);
            let labels = LABELS.map(|name| position(name).map_or_default(|at| csv_field(&row.labels[at]))).join(",");
            for (name, it) in &row.metrics {
                let numbers = [Some(it.mean), it.margin, it.reference].map(number).join(",");
                csv += &format!("{},{labels},{name},{},{numbers}\n", row.table.name(), unit(name));
            }
        }
        csv
    }

    pub(super) fn json(&self) -> Value {
        let row = |row: &Row| {
            let labels = row.table.columns().iter().zip(&row.labels).map(|(name, label)| (*name, json!(label)));
            let estimate = |it: &Estimate| json!({"mean": rounded(it.mean), "margin": it.margin.map(rounded), "reference": it.reference});
            let metrics = row.metrics.iter().map(|(name, it)| (*name, estimate(it)));
            labels.chain(metrics).collect::<Value>()
        };
        let table = |table: Table| (table.name().to_owned(), self.rows(table).map(row).collect());
        json!({
            "schema": "quorate.experiment/1", "title": self.title, "about": self.about, "seeds": self.seeds,
            "shown": self.shown, "units": METRICS.into_iter().collect::<Value>(),
            "caveats": self.caveats, "findings": self.findings, "measures_staleness": self.measures_staleness,
            "tables": Table::ALL.into_iter().map(table).collect::<Map<_, _>>(),
        })
    }
}

impl Estimate {
    fn text(&self) -> String {
        let decimals = match self.mean.abs() {
            ..10.0 if self.mean.fract() != 0.0 => 2,
            ..100.0 if self.mean.fract() != 0.0 => 1 + usize::from(self.mean > 99.0),
            _ => 0,
        };
        let mut text = format!("{:.decimals$}", self.mean);
        let margin = self.margin.map(|margin| format!(" ±{margin:.decimals$}"));
        text +=
            &margin.filter(|margin| margin.contains(|digit: char| ('1'..='9').contains(&digit))).unwrap_or_default();
        text + &self.reference.map_or_default(|reference| format!(" [{reference}]"))
    }
}

fn unit(metric: &str) -> &'static str {
    METRICS.iter().find(|(name, _)| *name == metric).map_or("", |(_, unit)| unit)
}

fn rounded(value: f64) -> f64 {
    (value * 1e4).round() / 1e4
}

/// Quotes a label if necessary. A spreadsheet would evaluate one that starts like a formula, so it gets an apostrophe.
fn csv_field(label: &str) -> String {
    let label = format!("{}{}", if label.starts_with(['=', '+', '-', '@']) { "'" } else { "" }, escape(label));
    if label.contains([',', '"']) { format!("\"{}\"", label.replace('"', "\"\"")) } else { label }
}
