//! The report that the command line saves. It has the counts that [`Tally`], a released struct, has no fields for.

use super::runner::Summary;
use super::summary::Tally;
use crate::audit::exemption_counts;
use crate::oracle::Property;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A [`Tally`], and what its seeds have checked. Its JSON also reads as a `Tally`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SweepReport {
    /// The results.
    #[serde(flatten)]
    pub tally: Tally,
    /// The number of seeds that checked each property where it could have failed. A report of release 0.2.0 has none.
    #[serde(default)]
    pub checked: BTreeMap<String, u64>,
    /// For each activity, how often each kind of event happened during it.
    #[serde(default)]
    pub pairs: BTreeMap<String, BTreeMap<String, u64>>,
    /// The number of seeds that used each exemption.
    #[serde(default)]
    pub exemptions: BTreeMap<String, u64>,
    /// Whether the sweep was interrupted by its own time limit, which is no failure. A merge needs all seeds.
    #[serde(skip)]
    pub is_out_of_time: bool,
}

/// The JSON form of a report.
#[derive(Serialize, Deserialize)]
struct StoredReport {
    #[serde(flatten)]
    report: SweepReport,
    /// The same as `checked`. In a report of an earlier release, each has only some of the properties.
    #[serde(default)]
    guarantees: BTreeMap<String, u64>,
}

impl SweepReport {
    /// Adds the counts of `summary` to its tally.
    pub fn new(tally: Tally, summary: &Summary) -> Self {
        let checked = Property::ALL.iter().map(|it| (it.name().to_owned(), summary.audit.runs_that_checked(*it)));
        let mut pairs = BTreeMap::<String, BTreeMap<String, u64>>::new();
        for (activity, event, count) in summary.audit.pairs.cells() {
            pairs.entry(activity.to_owned()).or_default().insert(event.to_owned(), count);
        }
        let exemptions = exemption_counts(&summary.audit).map(|(it, runs)| (it.name().to_owned(), runs)).collect();
        Self { tally, checked: checked.collect(), pairs, exemptions, is_out_of_time: false }
    }

    /// See [`Tally::read`].
    ///
    /// # Errors
    /// Returns a message if `text` is not a sweep report, or has an unsupported format version.
    pub fn read(text: &str) -> Result<Self, String> {
        Tally::read(text)?;
        let stored: StoredReport =
            serde_json::from_str(text).map_err(|error| format!("not a sweep report: {error}"))?;
        let mut report = stored.report;
        report.checked.extend(stored.guarantees);
        Ok(report)
    }

    /// See [`Tally::write`].
    pub fn write(&self) -> String {
        let stored = StoredReport { report: self.clone(), guarantees: self.checked.clone() };
        serde_json::to_string_pretty(&stored).expect("a report is serializable") + "\n"
    }

    /// See [`Tally::add`].
    ///
    /// # Errors
    /// Returns a message if the reports cannot be merged. This report is then unchanged.
    pub fn add(&mut self, other: &Self) -> Result<(), String> {
        let is_new = !other.tally.parts.is_subset(&self.tally.parts);
        self.tally.add(&other.tally)?;
        if is_new {
            add_counts(&mut self.checked, &other.checked);
            add_counts(&mut self.exemptions, &other.exemptions);
            for (activity, events) in &other.pairs {
                add_counts(self.pairs.entry(activity.clone()).or_default(), events);
            }
        }
        Ok(())
    }

    /// Returns the number of seeds that checked a property, if the report says so.
    pub fn seeds_that_checked(&self, property: Property) -> Option<u64> {
        self.checked.get(property.name()).copied()
    }

    /// Like [`Tally::junit_with_coverage`], but a property that is not known to have been checked is skipped.
    pub fn junit(&self, uncovered: &[&str]) -> String {
        self.tally.render_junit(uncovered, self.is_out_of_time, |property| match self.seeds_that_checked(property) {
            None => Some("the report does not say whether any seed checked this property"),
            Some(0) => Some("no seed checked this property"),
            Some(_) => None,
        })
    }
}

fn add_counts(totals: &mut BTreeMap<String, u64>, added: &BTreeMap<String, u64>) {
    for (name, count) in added {
        let total = totals.entry(name.clone()).or_default();
        *total = total.saturating_add(*count);
    }
}
