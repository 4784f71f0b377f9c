//! `quorate sim list`: lists the available scenarios and faults, and the properties that are checked.

use std::fmt::Write;

use clap::Args;
use quorate_sim::Property;
use quorate_sim::internal::Exemption;
use quorate_traces::{FaultKind, Level};
use serde_json::json;

use super::select::{GROUPS, ScenarioArgument};
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit};

/// List scenarios, properties, exemptions and kinds of faults
#[derive(Args, Debug)]
pub(crate) struct List {
    #[command(flatten)]
    file: ResultFile,
}

impl List {
    pub(super) fn run(&self, console: &Console) -> CommandResult {
        let text = if console.format == Format::Text { text() } else { object() };
        console.print(&self.file, &text)?;
        Ok(Exit::Ok)
    }
}

fn text() -> String {
    let mut text = String::new();
    let mut line = |content: String| writeln!(text, "{content}").expect("writing to a String cannot fail");
    line("scenarios".to_string());
    for scenario in ScenarioArgument::all() {
        line(format!("  {:<14} {}", scenario.name(), scenario.about()));
    }
    line("\nproperties".to_string());
    for row in Property::ALL.chunks(6) {
        line(format!("  {}", row.iter().map(|property| property.name()).collect::<Vec<_>>().join(", ")));
    }
    line("\nexemptions (--strict turns off those with a *)".to_string());
    for exemption in Exemption::ALL {
        let name = format!("{}{}", exemption.name(), if exemption.is_counted() { "*" } else { "" });
        line(format!("  {name:<21} {}: {}", exemption.class().name(), exemption.reason()));
    }
    line(format!("\nconsistency levels used by requests\n  {}", levels().join(", ")));
    line("\nkinds of faults (--faults)".to_string());
    for row in FaultKind::ALL.chunks(10) {
        line(format!("  {}", row.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", ")));
    }
    line("\ngroups of faults".to_string());
    for (name, kinds) in GROUPS {
        line(format!("  {name:<8} {}", kinds.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", ")));
    }
    text
}

fn object() -> String {
    let scenarios: Vec<_> =
        ScenarioArgument::all().map(|scenario| json!({"name": scenario.name(), "about": scenario.about()})).collect();
    let properties: Vec<_> = Property::ALL.iter().map(|property| property.name()).collect();
    let faults: Vec<_> = FaultKind::ALL.iter().map(|kind| kind.name()).collect();
    let describe = |it: &Exemption| json!({"name": it.name(), "class": it.class().name(), "counted": it.is_counted(), "reason": it.reason()});
    let exemptions: Vec<_> = Exemption::ALL.iter().map(describe).collect();
    let object = json!({
        "schema": "quorate.sim-list/1", "scenarios": scenarios, "properties": properties, "levels": levels(), "faults": faults,
        "exemptions": exemptions,
    });
    format!("{object}\n")
}

/// Returns the consistency levels under the names that traces use.
fn levels() -> Vec<String> {
    let name = |level| json!(level).as_str().map(str::to_owned);
    Level::ALL.iter().map(|level| name(*level).unwrap_or_else(|| "homes".to_owned())).collect()
}
