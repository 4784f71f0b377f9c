//! Selects what to run: a scenario with its settings, and a seed or a trace.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::Args;
use quorate_sim::generate::Scenario;
use quorate_sim::internal::Exemption;
use quorate_sim::{GenerateOptions, Plan, Session, generate};
use quorate_traces::{FaultKind, PlanTrace};

use super::own_cluster::{self, OwnCluster};
use super::resp::{self, RespScenario};
use crate::lab::run_file::RunFile;
use crate::shared::console::Console;
use crate::shared::exit::Failure;
use crate::shared::units;

/// The options that control how a run is generated from a seed.
#[derive(Args, Clone, Debug)]
pub(crate) struct Selection {
    /// Scenario to run; see `quorate sim list`
    #[arg(long, default_value = "default", value_parser = scenario, value_name = "NAME")]
    pub(crate) scenario: ScenarioArgument,
    /// Comma-separated kinds of faults: all, none, or names and groups from `quorate sim list`
    #[arg(long, default_value = "all", value_parser = Faults::from_str, value_name = "LIST")]
    pub(crate) faults: Faults,
    /// Override a setting that the seed would otherwise choose: nodes=5, ops=200
    #[arg(long, value_parser = Setting::from_str, value_name = "KEY=VALUE")]
    pub(crate) set: Vec<Setting>,
    /// Simulate the members, regions, keyspaces and timeouts of this node configuration
    #[arg(long = "config", value_parser = own_cluster::parse, conflicts_with = "scenario", value_name = "FILE")]
    pub(crate) own_cluster: Option<OwnCluster>,
    /// Fail where this exemption would excuse the store; see `quorate sim list`
    #[arg(long, value_delimiter = ',', value_parser = Exemption::parse_strict, value_name = "NAME")]
    pub(crate) strict: Vec<String>,
}

/// A value of `--scenario`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScenarioArgument {
    Simulator(Scenario),
    /// The simulator cannot generate or run this one, because it does not depend on the server.
    Resp,
}

impl ScenarioArgument {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        Scenario::ALL.into_iter().map(Self::Simulator).chain([Self::Resp])
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Simulator(scenario) => scenario.name(),
            Self::Resp => resp::NAME,
        }
    }

    pub(super) fn about(self) -> &'static str {
        match self {
            Self::Simulator(scenario) => scenario.about(),
            Self::Resp => resp::ABOUT,
        }
    }

    fn generator(self) -> fn(u64, &GenerateOptions) -> Plan {
        match self {
            Self::Simulator(_) => generate,
            Self::Resp => self.resp().expect("the parser has checked the build").generate,
        }
    }

    pub(super) fn resp(self) -> Option<RespScenario> {
        resp::scenario().ok().filter(|_| self == Self::Resp)
    }
}

/// The enabled kinds of faults, and the `--faults` argument that selected them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Faults {
    pub(crate) kinds: Vec<FaultKind>,
    pub(crate) argument: String,
}

/// Named groups of fault kinds.
pub(crate) const GROUPS: [(&str, &[FaultKind]); 4] = [
    (
        "network",
        &[
            FaultKind::Partition,
            FaultKind::OneWay,
            FaultKind::Ring,
            FaultKind::Flap,
            FaultKind::Filter,
            FaultKind::Loss,
            FaultKind::Duplicate,
            FaultKind::Replay,
            FaultKind::Corrupt,
            FaultKind::SlowLink,
        ],
    ),
    (
        "disk",
        &[
            FaultKind::SyncFails,
            FaultKind::WriteFails,
            FaultKind::DiskFull,
            FaultKind::SlowDisk,
            FaultKind::Rot,
            FaultKind::TreeRot,
            FaultKind::Misdirect,
            FaultKind::Wipe,
            FaultKind::Restore,
            FaultKind::Lying,
        ],
    ),
    (
        "skew",
        &[
            FaultKind::ClockSkew,
            FaultKind::ClockStep,
            FaultKind::ClockFreeze,
            FaultKind::ClockDrift,
            FaultKind::Suspend,
        ],
    ),
    ("client", &[FaultKind::ClientGone, FaultKind::ClientRetry]),
];

impl FromStr for Faults {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let mut kinds = Vec::new();
        for token in text.split(',') {
            let group = GROUPS.iter().find(|(name, _)| *name == token);
            match (token, group, FaultKind::from_name(token)) {
                ("all", ..) => kinds.extend(FaultKind::ALL),
                ("none", ..) => {}
                (_, Some((_, group)), _) => kinds.extend(*group),
                (_, None, Some(kind)) => kinds.push(kind),
                (_, None, None) => return Err(format!("unknown kind of fault '{token}'; see: quorate sim list")),
            }
        }
        kinds.sort_unstable_by_key(|kind| *kind as usize);
        kinds.dedup();
        Ok(Faults { kinds, argument: text.to_string() })
    }
}

/// A value of `--set`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setting {
    Nodes(u32),
    Ops(u32),
    Leases(bool),
}

impl FromStr for Setting {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let number = |value: &str, range: Range<u32>| {
            let number = units::count(value)
                .ok()
                .and_then(|count| count.try_into().ok())
                .filter(|number| range.contains(number));
            number.ok_or_else(|| format!("'{value}' must be a number from {} to {}", range.start, range.end - 1))
        };
        match text.split_once('=') {
            Some(("nodes", value)) => number(value, 1..101).map(Setting::Nodes),
            Some(("ops", value)) => number(value, 1..100_001).map(Setting::Ops),
            Some(("leases", "on")) => Ok(Setting::Leases(true)),
            Some(("leases", "off")) => Ok(Setting::Leases(false)),
            Some(_) | None => Err(format!("unknown setting '{text}'; expected nodes=N, ops=N or leases=on|off")),
        }
    }
}

impl std::fmt::Display for Setting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Setting::Nodes(nodes) => write!(f, "nodes={nodes}"),
            Setting::Ops(ops) => write!(f, "ops={ops}"),
            Setting::Leases(true) => write!(f, "leases=on"),
            Setting::Leases(false) => write!(f, "leases=off"),
        }
    }
}

/// Parses a scenario name.
pub(super) fn scenario(name: &str) -> Result<ScenarioArgument, String> {
    if name == resp::NAME {
        resp::scenario()?;
    }
    let known = || ScenarioArgument::all().map(ScenarioArgument::name).collect::<Vec<_>>().join(", ");
    ScenarioArgument::all()
        .find(|scenario| scenario.name() == name)
        .ok_or_else(|| format!("unknown scenario '{name}'; the scenarios are {}", known()))
}

impl Selection {
    pub(crate) fn options(&self) -> GenerateOptions {
        let mut options = GenerateOptions { faults: self.faults.kinds.clone(), ..GenerateOptions::default() };
        if let ScenarioArgument::Simulator(scenario) = self.scenario {
            options.scenario = scenario;
        }
        for setting in &self.set {
            match setting {
                Setting::Nodes(nodes) => options.nodes = Some(*nodes),
                Setting::Ops(ops) => options.ops = Some(*ops),
                Setting::Leases(leases) => options.leases = *leases,
            }
        }
        options
    }

    /// Returns the plan that replays a seed. For the scenario `resp`, that takes a run of its clients.
    pub(super) fn generate(&self, seed: u64) -> Plan {
        let plan = self.initial_plan(seed);
        self.scenario.resp().map(|resp| (resp.run)(&plan).0.to_plan()).unwrap_or(plan)
    }

    pub(super) fn initial_plan(&self, seed: u64) -> Plan {
        let mut plan = match &self.own_cluster {
            Some(cluster) => cluster.deployment.generate(seed, &self.options()),
            None => self.scenario.generator()(seed, &self.options()),
        };
        plan.strict.clone_from(&self.strict);
        plan
    }

    /// Refuses a setting that would have no effect.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.scenario == ScenarioArgument::Resp && self.options().ops.is_some() {
            return Err(Failure::usage(
                "--set ops cannot be used with the scenario resp, whose clients choose their commands",
            ));
        }
        match self.own_cluster.is_some() && self.options().nodes.is_some() {
            true => Err(Failure::usage("--set nodes cannot be used with --config, which lists the members")),
            false => Ok(()),
        }
    }

    pub(crate) fn config_file(&self) -> Option<&Path> {
        self.own_cluster.as_ref().map(|cluster| cluster.file.as_path())
    }

    /// Returns the command-line arguments that reproduce this selection.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let is_default = self.scenario == ScenarioArgument::Simulator(Scenario::default());
        let flags = [
            ("--scenario", (!is_default).then(|| self.scenario.name().to_owned())),
            ("--config", self.config_file().map(|file| file.display().to_string())),
            ("--faults", (self.faults.argument != "all").then(|| self.faults.argument.clone())),
        ];
        let flags = flags.into_iter().chain(self.set.iter().map(|setting| ("--set", Some(setting.to_string()))));
        let flags = flags.chain(self.strict.iter().map(|name| ("--strict", Some(name.clone()))));
        flags.filter_map(|(flag, value)| Some([flag.to_owned(), value?])).flatten().collect()
    }

    /// Returns those arguments for a shell, each after a space.
    pub(crate) fn flags(&self) -> String {
        let quote = |word: &String| match word.chars().all(|it| it.is_ascii_alphanumeric() || "-_=,./".contains(it)) {
            true => format!(" {word}"),
            false => format!(" '{}'", word.replace('\'', "'\\''")),
        };
        self.arguments().iter().map(quote).collect()
    }

    /// Warns if flags that apply only to a seed are given although all `subjects` are files.
    pub(crate) fn warn_if_unused(&self, subjects: &[&Subject], console: &Console) {
        let flags = self.flags();
        if !flags.is_empty() && subjects.iter().all(|subject| subject.file().is_some()) {
            console.print_diagnostic(
                "warning",
                format!("{} has no effect: a file already contains its plan", flags.trim_start()),
            );
        }
    }

    /// Loads the plan from a trace or a snapshot, or generates it from a seed. For a file, also returns its trace.
    pub(crate) fn plan(&self, subject: &Subject, console: &Console) -> Result<(Plan, Option<PlanTrace>), Failure> {
        self.check()?;
        self.warn_if_unused(&[subject], console);
        match subject {
            Subject::Seed(seed) => Ok((self.generate(*seed), None)),
            Subject::File(file) => {
                let trace = RunFile::open(file, console)?.into_trace(file)?;
                Ok((trace.plan.clone(), Some(trace)))
            }
        }
    }

    /// Returns a session at the start of the run, or at the saved event for a snapshot. Also returns the trace, if
    /// there is one.
    pub(crate) fn open_session(
        &self,
        subject: &Subject,
        console: &Console,
    ) -> Result<(Session, Option<PlanTrace>), Failure> {
        self.check()?;
        match subject {
            Subject::Seed(seed) => Ok((Session::new(&self.generate(*seed)).map_err(Failure::usage)?, None)),
            Subject::File(file) => RunFile::open(file, console)?.into_session(file),
        }
    }
}

/// The run to operate on: a seed such as `0x1b2c` or `42`, or a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    Seed(u64),
    File(PathBuf),
}

impl Subject {
    pub(crate) fn file(&self) -> Option<&Path> {
        match self {
            Subject::Seed(_) => None,
            Subject::File(file) => Some(file),
        }
    }
}

impl FromStr for Subject {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        if number(text).is_ok() { seed(text).map(Subject::Seed) } else { Ok(Subject::File(PathBuf::from(text))) }
    }
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Subject::Seed(seed) => write!(f, "{seed:#x}"),
            Subject::File(file) => write!(f, "{}", file.display()),
        }
    }
}

/// Parses a decimal or hexadecimal seed.
pub(crate) fn seed(text: &str) -> Result<u64, String> {
    // Seed ranges exclude their end, so `u64::MAX` cannot be part of one.
    match number(text)? {
        u64::MAX => Err(format!("'{text}' is out of range: the largest seed is {:#x}", u64::MAX - 1)),
        seed => Ok(seed),
    }
}

fn number(text: &str) -> Result<u64, String> {
    let parsed = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    parsed.map_err(|_| format!("'{text}' is not a seed; expected a number such as 42 or 0x1b2c"))
}

/// Parses a range of seeds such as `0..200` or `10k..1e5`. The end is exclusive.
pub(crate) fn seeds(text: &str) -> Result<Range<u64>, String> {
    let (start, end) = text
        .split_once("..")
        .ok_or_else(|| format!("'{text}' is not a range of seeds; expected a range such as 0..200"))?;
    // Only a range takes counts: a single seed such as `1e5` is more likely hexadecimal without its prefix.
    let count = |text: &str, error| units::count(text).ok().filter(|count| *count < u64::MAX).ok_or(error);
    Ok(seed(start).or_else(|error| count(start, error))?..number(end).or_else(|error| count(end, error))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_ranges_and_subjects_parse() {
        assert_eq!("0x1b2c".parse(), Ok(Subject::Seed(0x1b2c)));
        assert_eq!("42".parse(), Ok(Subject::Seed(42)));
        assert_eq!("a.trace.jsonl".parse(), Ok(Subject::File("a.trace.jsonl".into())));
        assert_eq!(seeds("10k..1e5"), Ok(10_000..100_000));
        assert_eq!(seeds("10..0x20"), Ok(10..32));
        assert_eq!(seeds("1..0xffffffffffffffff"), Ok(1..u64::MAX));
        assert!(seed("0xffffffffffffffff").unwrap_err().ends_with("the largest seed is 0xfffffffffffffffe"));
        for text in ["", "10", "a..b", "1..-2"] {
            assert!(seeds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn faults_are_selected_by_name_and_group() {
        let kinds = |text: &str| text.parse::<Faults>().map(|faults| faults.kinds);
        assert_eq!(kinds("all").unwrap(), FaultKind::ALL);
        assert_eq!(kinds("none").unwrap(), []);
        assert_eq!(kinds("crash,partition,crash").unwrap(), [FaultKind::Partition, FaultKind::Crash]);
        assert_eq!(kinds("skew").unwrap().len(), 5);
        assert!(kinds("crash,gremlins").is_err());
    }

    #[test]
    fn selection_formats_flags_that_reproduce_it() {
        let selection = Selection {
            strict: Vec::new(),
            scenario: ScenarioArgument::Simulator(Scenario::Disk),
            faults: "crash,network".parse().unwrap(),
            set: vec![Setting::Nodes(5), Setting::Ops(7)],
            own_cluster: None,
        };
        assert_eq!(selection.flags(), " --scenario disk --faults crash,network --set nodes=5 --set ops=7");
        assert_eq!(selection.options().nodes, Some(5));
        assert!("nodes=0".parse::<Setting>().is_err());
        assert!("color=red".parse::<Setting>().is_err());
    }
}
