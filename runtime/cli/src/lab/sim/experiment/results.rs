//! Combines the metrics of all runs into tables of means, with confidence intervals and reference values.

use std::collections::BTreeMap;

use serde::Serialize;

use super::file::Settings;

/// Each metric with its unit.
pub(super) const METRICS: [(&str, &str); 25] = [
    ("requests", ""),
    ("reads", ""),
    ("throughput", "1/s"),
    ("ok", "%"),
    ("ok_stable", "%"),
    ("failed", "%"),
    ("unknown", "%"),
    ("outage", "ms"),
    ("read_mean", "ms"),
    ("read_p50", "ms"),
    ("read_p99", "ms"),
    ("read_p999", "ms"),
    ("write_mean", "ms"),
    ("write_p50", "ms"),
    ("write_p99", "ms"),
    ("write_p999", "ms"),
    ("fresh", "%"),
    ("stale", ""),
    ("model", "%"),
    ("siblings", ""),
    ("one_version", "%"),
    ("load", "1/s"),
    ("balance", ""),
    ("unbalanced", "%"),
    ("wan", "kB/s"),
];

/// The 97.5% quantiles of Student's t distribution for 1 to 10 degrees of freedom.
const STUDENT: [f64; 10] = [12.706, 4.303, 3.182, 2.776, 2.571, 2.447, 2.365, 2.306, 2.262, 2.228];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Table {
    Requests,
    Freshness,
    Cluster,
    Nodes,
    Timeline,
}

/// The metrics of one row in one run. A metric has no value if nothing was there to measure.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) table: Table,
    /// One for each of the table's columns after `case`.
    pub(super) labels: Vec<String>,
    pub(super) metrics: Vec<(&'static str, Option<f64>)>,
}

#[derive(Debug)]
pub(super) struct Row {
    pub(super) table: Table,
    pub(super) labels: Vec<String>,
    pub(super) metrics: BTreeMap<&'static str, Estimate>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Estimate {
    pub(super) mean: f64,
    /// Half of the 95% confidence interval, if at least two seeds have a value.
    pub(super) margin: Option<f64>,
    pub(super) reference: Option<f64>,
}

/// A bound on performance that the runs of a case have exceeded.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) case: String,
    pub(super) name: String,
    /// The number of seeds that have exceeded it, and the message of the first.
    pub(super) seeds: u64,
    pub(super) message: String,
}

/// The results of one seed.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) samples: Vec<Sample>,
    pub(super) findings: BTreeMap<String, String>,
}

/// An expected value of a metric, in the rows that have all of these labels.
#[derive(Debug)]
pub(super) struct Reference {
    metric: &'static str,
    labels: Vec<String>,
    value: f64,
}

impl Table {
    pub(super) const ALL: [Self; 5] = [Self::Requests, Self::Freshness, Self::Cluster, Self::Nodes, Self::Timeline];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Freshness => "freshness",
            Self::Cluster => "cluster",
            Self::Nodes => "nodes",
            Self::Timeline => "timeline",
        }
    }

    pub(super) fn columns(self) -> &'static [&'static str] {
        match self {
            Self::Requests => &["case", "keyspace", "region", "phase"],
            Self::Freshness => &["case", "keyspace", "region", "phase", "since_write"],
            Self::Cluster => &["case", "phase"],
            Self::Nodes => &["case", "phase", "node"],
            Self::Timeline => &["case", "keyspace", "region", "time"],
        }
    }
}

pub(super) fn metric(text: &str) -> Result<&'static str, String> {
    super::values::one_of(&METRICS.map(|(name, _)| (name, name)), text)
}

/// Reads the entries of the form `reference.METRIC.LABEL... = VALUE`.
pub(super) fn references(settings: &Settings) -> Result<Vec<Reference>, String> {
    let number = |text: &str| {
        text.replace('_', "").parse().ok().filter(|it: &f64| it.is_finite()).ok_or(format!("'{text}' is not a number"))
    };
    let mut references = Vec::new();
    for entry in settings.under(&["reference"]) {
        let metric = metric(&entry.path[1]).map_err(|problem| entry.problem(format!("is invalid: {problem}")))?;
        let path: Vec<&str> = entry.path.iter().map(String::as_str).collect();
        references.extend(settings.get(&path, number)?.map(|value| Reference {
            metric,
            labels: entry.path[2..].to_vec(),
            value,
        }));
    }
    Ok(references)
}

/// Returns the rows of a case, from the samples of each of its seeds.
pub(super) fn combine<'a>(case: &str, runs: &'a [Run], references: &[Reference]) -> Vec<Row> {
    let mut values: BTreeMap<_, BTreeMap<&'static str, Vec<f64>>> = BTreeMap::new();
    for sample in runs.iter().flat_map(|run| &run.samples) {
        let row = values.entry((sample.table, &sample.labels)).or_default();
        for &(name, value) in &sample.metrics {
            value.into_iter().for_each(|value| row.entry(name).or_default().push(value));
        }
    }
    let row = |sample: &'a Sample| {
        let estimate = |(name, values): (&'static str, Vec<f64>)| {
            let applies = |it: &&Reference| it.metric == name && it.applies_to(sample.table, &sample.labels);
            let reference = references.iter().filter(applies).max_by_key(|it| it.labels.len());
            (name, Estimate { reference: reference.map(|it| it.value), ..Estimate::of(&values) })
        };
        let metrics = values.remove(&(sample.table, &sample.labels))?.into_iter().map(estimate).collect();
        Some(Row { table: sample.table, labels: [&[case.to_owned()], &sample.labels[..]].concat(), metrics })
    };
    runs.iter().flat_map(|run| &run.samples).filter_map(row).filter(|row| !row.metrics.is_empty()).collect()
}

pub(super) fn findings(case: &str, runs: &[Run]) -> Vec<Finding> {
    let mut findings: BTreeMap<&str, Finding> = BTreeMap::new();
    for (name, message) in runs.iter().flat_map(|run| &run.findings) {
        let first = || Finding { case: case.to_owned(), name: name.clone(), seeds: 0, message: message.clone() };
        findings.entry(name).or_insert_with(first).seeds += 1;
    }
    findings.into_values().collect()
}

/// Marks the references of a case that none of its rows shows.
pub(super) fn ignore_unmatched(settings: &Settings, references: &[Reference], rows: &[Row]) {
    for reference in references {
        let shows =
            |row: &Row| row.metrics.contains_key(reference.metric) && reference.applies_to(row.table, &row.labels[1..]);
        if !rows.iter().any(shows) {
            let labels = reference.labels.iter().map(String::as_str);
            let path: Vec<&str> = ["reference", reference.metric].into_iter().chain(labels).collect();
            settings.ignore(&path, "no row has this metric and these labels");
        }
    }
}

impl Reference {
    fn applies_to(&self, table: Table, labels: &[String]) -> bool {
        table != Table::Timeline && self.labels.iter().all(|label| labels.contains(label))
    }
}

impl Estimate {
    fn of(values: &[f64]) -> Self {
        let count = values.len() as f64;
        let mean = values.iter().sum::<f64>() / count;
        let margin = values.len().checked_sub(2).map(|index| {
            // Beyond the table, this approximation is within 0.5%.
            let student = STUDENT.get(index).copied().unwrap_or(1.96 + 2.6 / (count - 1.0));
            student
                * (values.iter().map(|value| (value - mean) * (value - mean)).sum::<f64>() / (count - 1.0) / count)
                    .sqrt()
        });
        Self { mean, margin, reference: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn margin_follows_students_distribution() {
        assert_eq!(Estimate::of(&[4.0]).margin, None);
        let Estimate { mean, margin, .. } = Estimate::of(&[1.0, 2.0, 3.0]);
        assert!(mean == 2.0 && (margin.unwrap() - 2.484).abs() < 0.001);
        let alternating: Vec<f64> = (0..30).map(|number| f64::from(number % 2)).collect();
        assert!((Estimate::of(&alternating).margin.unwrap() - 0.1899).abs() < 0.001);
    }
}
