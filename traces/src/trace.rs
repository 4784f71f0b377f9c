//! Plan traces (`NAME.trace.jsonl`): a reproducible run and its expected result.
//!
//! ```text
//! {"quorate_trace":1,"name":..,"scenario":..,"core":..,"expect":{..},"origin":{..}}    first line
//! {"cfg":{..}}                                                                          second line
//! {"at":0,"op":1,"c":"c1","do":"put","key":"reg/k3","val":"v7","via":"n2"}              client operations
//! {"at":1201000,"fault":"partition","a":["n1"],"b":["n3"],"until":1699000}              faults
//! {"m":"n4>n3/Query#7","act":"drop"}                                                    message directives
//! {"at":900000,"operator":{"remove":"n3"}}                                              operator steps
//! {"scan":{"at":950000,"via":["n1","n2"],"limit":2}}                                    workload steps
//! {"step":800,"digest":"q:…"}                                                           checkpoint digests
//! {"end":1311,"digest":"q:…"}                                                           optional last line
//! ```
//!
//! Each line holds one record, with keys in a fixed order and times in whole microseconds, so that `git diff`, `grep`
//! and `jq` work well. Unknown fields and kinds of line are errors, except that kinds starting with `x-` are skipped
//! and not preserved.
//!
//! [`PlanTrace::save`] adds one such line, `{"x-plan":"…"}`. It is a checksum of the plan, which tells an edited file
//! from a nondeterministic run.
//!
//! Digests are compared only by a binary built from the same sources (`core`). Verdicts are always compared.

use crate::lines::{Line, LineError, TraceError, lines, push_line, read_file};
use crate::op::Op;
use crate::plan::{Plan, PlanStep, StepLine};
use crate::shape::Shape;
use crate::workload::WorkloadStep;
use crate::{FaultRecord, names};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::Path;

/// The version of the file format.
const VERSION: u32 = 1;
/// Maximum number of operations, faults or steps in one trace, for each kind.
const RECORDS_MAX: usize = 1 << 20;

/// The field that holds the checksum of the plan.
const CHECKSUM_FIELD: &str = "x-plan";

/// A recorded run of a whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanTrace {
    /// The trace's name, which matches its file name.
    pub name: String,
    /// The source hash of the build that produced the digests, or empty if unknown.
    pub core: String,
    /// The expected result of running the plan with the current code.
    pub expect: Expect,
    /// The trace's provenance.
    pub origin: Origin,
    /// The plan to run.
    pub plan: Plan,
    /// The digests at intermediate steps.
    pub checkpoints: Vec<Checkpoint>,
    /// The final digest.
    pub end: Option<End>,
}

/// The verdict of a run, without details.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum VerdictWord {
    /// All properties hold.
    Ok,
    /// A property is violated.
    Violation,
    /// A budget was exhausted before a verdict was reached.
    Unknown,
}

/// The expected result of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Expect {
    /// The verdict.
    pub verdict: VerdictWord,
    /// The violated property, if the verdict is a violation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub property: Option<String>,
    /// The affected key, if the violation concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// The provenance of a trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Origin {
    /// The seed that generated the plan at `commit`.
    #[serde(with = "names::seed")]
    pub seed: u64,
    /// The commit at which it was found.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The property that it originally violated, if the bug has since been fixed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub violated: Option<String>,
    /// The number of events in the run before shrinking.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shrunk_from_events: Option<u64>,
    /// A short description of why the trace is kept.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub story: String,
}

/// The digest of a run after a number of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Checkpoint {
    /// The number of events.
    pub step: u64,
    /// The digest of those events.
    #[serde(with = "names::digest")]
    pub digest: u64,
}

/// The digest of the whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct End {
    /// The number of events.
    pub end: u64,
    /// The digest of those events.
    #[serde(with = "names::digest")]
    pub digest: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    quorate_trace: u32,
    name: String,
    scenario: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    core: String,
    expect: Expect,
    origin: Origin,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Cfg {
    cfg: Shape,
}

impl PlanTrace {
    /// Serializes the trace.
    pub fn write(&self) -> String {
        let Self { name, core, expect, origin, plan, checkpoints, end } = self;
        let mut text = String::new();
        let header = Header {
            quorate_trace: VERSION,
            name: name.clone(),
            scenario: plan.scenario.clone(),
            core: core.clone(),
            expect: expect.clone(),
            origin: origin.clone(),
        };
        push_line(&mut text, &header);
        push_line(&mut text, &Cfg { cfg: plan.shape.clone() });
        plan.ops.iter().for_each(|op| push_line(&mut text, op));
        plan.faults.iter().for_each(|fault| push_line(&mut text, fault));
        plan.steps().iter().for_each(|step| push_line(&mut text, step));
        checkpoints.iter().for_each(|checkpoint| push_line(&mut text, checkpoint));
        if let Some(end) = end {
            push_line(&mut text, end);
        }
        text
    }

    /// Parses a trace.
    ///
    /// # Errors
    /// Returns the first invalid line.
    pub fn read(text: &str) -> Result<Self, LineError> {
        let mut lines = lines(text);
        let first = lines.next().unwrap_or_else(|| Err(error_after_line(0, "the file is empty")))?;
        let Some(version) = first.fields.get("quorate_trace") else {
            return Err(first.error("a trace must begin with {\"quorate_trace\":1,…}"));
        };
        if version.as_u64() != Some(u64::from(VERSION)) {
            return Err(first.error(format!("unsupported trace format {version}; this build reads format {VERSION}")));
        }
        let header: Header = first.parse()?;
        let second = lines.next().unwrap_or_else(|| Err(error_after_line(1, "the cfg line is missing")))?;
        if !second.fields.contains_key("cfg") {
            return Err(second.error("the second line of a trace must be {\"cfg\":{…}}"));
        }
        let Cfg { cfg: shape } = second.parse()?;
        check_shape(&second, &shape)?;
        let plan = Plan::new(header.scenario, shape);
        let Header { name, core, expect, origin, .. } = header;
        let mut trace = Self { name, core, expect, origin, plan, checkpoints: Vec::new(), end: None };
        let mut op_numbers = BTreeSet::new();
        let mut steps = Vec::new();
        for line in lines {
            trace.add(&line?, &mut op_numbers, &mut steps)?;
        }
        trace.plan.add_steps(steps);
        Ok(trace)
    }

    fn add(
        &mut self,
        line: &Line<'_>,
        op_numbers: &mut BTreeSet<u32>,
        steps: &mut Vec<PlanStep>,
    ) -> Result<(), LineError> {
        if self.end.is_some() {
            return Err(line.error("unexpected line after the end line"));
        }
        let has = |field: &str| line.fields.contains_key(field);
        let plan = &mut self.plan;
        if has("op") {
            let op: Op = line.parse()?;
            check_node(line, plan, op.via.0)?;
            if !op_numbers.insert(op.op) {
                return Err(line.error(format!("operation {} occurs twice", op.op)));
            }
            check_record_limit(line, plan.ops.len())?;
            plan.ops.push(op);
        } else if has("fault") {
            let fault: FaultRecord = line.parse()?;
            for node in fault.fault.nodes() {
                check_node(line, plan, node.0)?;
            }
            check_record_limit(line, plan.faults.len())?;
            plan.faults.push(fault);
        } else if let Some(step) = parse_step(line) {
            let step = step?;
            check_step(line, plan, &step)?;
            check_record_limit(line, steps.len())?;
            steps.push(step);
        } else if has("step") {
            check_record_limit(line, self.checkpoints.len())?;
            self.checkpoints.push(line.parse()?);
        } else if has("end") {
            self.end = Some(line.parse()?);
        } else if !line.fields.keys().any(|field| field.starts_with("x-")) {
            return Err(line.error("unknown kind of line; expected op, fault, m, step or end"));
        }
        Ok(())
    }

    /// Loads a trace from a file.
    ///
    /// # Errors
    /// Fails if the file cannot be read, is too large, or has an invalid line.
    pub fn load(file: &Path) -> Result<Self, TraceError> {
        let text = read_file(file)?;
        Self::read(&text).map_err(|error| TraceError::Line { file: file.to_owned(), error })
    }

    /// Returns whether `text`, from which this trace was read, was edited after [`Self::save`] wrote it. The recorded
    /// digests then belong to another run.
    pub fn is_plan_changed(&self, text: &str) -> bool {
        let saved = lines(text).flatten().find_map(|mut line| line.fields.remove(CHECKSUM_FIELD));
        // The checksum covers the steps in the order of the file, which a plan does not keep.
        let steps = || lines(text).flatten().filter_map(|line| parse_step(&line)?.ok()).collect::<Vec<_>>();
        // An earlier release has written the inputs of a front end in another form, which only the file still has.
        let starts = ["step", CHECKSUM_FIELD, "end"].map(|field| format!("{{\"{field}\":"));
        let is_of_plan = |line: &&str| !starts.iter().any(|start| line.starts_with(start));
        let as_written = || checksum(text.lines().skip(1).filter(is_of_plan));
        saved.is_some_and(|saved| saved != as_written() && saved != self.plan_checksum(&steps()))
    }

    /// Returns the checksum of the plan's lines in canonical form, so that formatting does not affect it.
    fn plan_checksum(&self, steps: &[PlanStep]) -> String {
        let mut text = String::new();
        push_line(&mut text, &Cfg { cfg: self.plan.shape.clone() });
        self.plan.ops.iter().for_each(|op| push_line(&mut text, op));
        self.plan.faults.iter().for_each(|fault| push_line(&mut text, fault));
        steps.iter().for_each(|step| push_line(&mut text, step));
        checksum(text.lines())
    }

    /// Saves the trace to a file, creating its directory if needed.
    ///
    /// # Errors
    /// Fails on a file system error.
    pub fn save(&self, file: &Path) -> Result<(), TraceError> {
        let file_error = |source| TraceError::File { file: file.to_owned(), source };
        if let Some(folder) = file.parent() {
            std::fs::create_dir_all(folder).map_err(file_error)?;
        }
        std::fs::write(file, self.write_with_checksum()).map_err(file_error)
    }

    /// Like [`Self::write`], but a trace that has digests also gets the checksum for [`Self::is_plan_changed`].
    pub fn write_with_checksum(&self) -> String {
        let mut text = Self { end: None, ..self.clone() }.write();
        if self.end.is_some() || !self.checkpoints.is_empty() {
            push_line(&mut text, &serde_json::json!({CHECKSUM_FIELD: self.plan_checksum(&self.plan.steps())}));
        }
        if let Some(end) = &self.end {
            push_line(&mut text, end);
        }
        text
    }
}

/// Returns the FNV-1a hash of these lines.
fn checksum<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let fold = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    format!("{:016x}", lines.flat_map(str::bytes).fold(0xcbf2_9ce4_8422_2325, fold))
}

/// Parses a line, if it is that of a step.
fn parse_step(line: &Line<'_>) -> Option<Result<PlanStep, LineError>> {
    let has = |field: &str| line.fields.contains_key(field);
    let step = if has("m") {
        line.parse().map(StepLine::Directive)
    } else if has("operator") {
        line.parse().map(StepLine::Operator)
    } else if WorkloadStep::FIELDS.into_iter().any(has) {
        line.parse().map(StepLine::Workload)
    } else {
        return None;
    };
    Some(step.map(PlanStep))
}

fn check_step(line: &Line<'_>, plan: &Plan, step: &PlanStep) -> Result<(), LineError> {
    let cluster = &plan.shape.cluster;
    let nodes = match &step.0 {
        StepLine::Operator(step) => step.action.nodes(),
        StepLine::Workload(WorkloadStep::FrontendInput(input)) => vec![input.n],
        StepLine::Workload(WorkloadStep::Application(event)) => event.nodes().into_iter().collect(),
        StepLine::Workload(WorkloadStep::Scan(scan)) => {
            return scan.check(cluster.machines(), cluster.partitions).map_err(|problem| line.error(problem));
        }
        StepLine::Workload(WorkloadStep::Frontend(frontend)) if frontend.end.is_none() => {
            return Err(line.error("frontend.end is missing"));
        }
        StepLine::Workload(_) | StepLine::Directive(_) => Vec::new(),
    };
    nodes.into_iter().try_for_each(|node| check_node(line, plan, node.0))
}

fn error_after_line(line: usize, problem: &str) -> LineError {
    LineError { line: line + 1, problem: problem.into() }
}

fn check_record_limit(line: &Line<'_>, count: usize) -> Result<(), LineError> {
    if count < RECORDS_MAX { Ok(()) } else { Err(line.error(format!("more than {RECORDS_MAX} lines of this kind"))) }
}

fn check_node(line: &Line<'_>, plan: &Plan, node: u32) -> Result<(), LineError> {
    let nodes = plan.shape.cluster.machines();
    if (1..=nodes).contains(&node) {
        return Ok(());
    }
    Err(line.error(format!("n{node} is not a member: the cluster has n1 to n{nodes}")))
}

/// Validates the configuration, so that the simulator can rely on it without further checks.
fn check_shape(line: &Line<'_>, shape: &Shape) -> Result<(), LineError> {
    let Shape { cluster, clocks, disk, phases, .. } = shape;
    let rules = [
        ((1..=1_000).contains(&cluster.nodes), "cluster.nodes must be 1 to 1000"),
        (cluster.racks >= 1, "cluster.racks must be at least 1"),
        (cluster.regions >= 1, "cluster.regions must be at least 1"),
        (
            shape.service.as_ref().is_none_or(|service| service.told_after.len() >= cluster.machines() as usize),
            "service.told_after must have an entry for each node",
        ),
        (clocks.len() == cluster.machines() as usize, "there must be one clock for each node"),
        (clocks.iter().all(|clock| clock.tick >= 1), "clocks.tick must be at least 1"),
        (clocks.iter().all(|clock| clock.drift_ppm > -1_000_000), "clocks.drift_ppm must be above -1000000"),
        (disk.flush_after_batches >= 1, "disk.flush_after_batches must be at least 1"),
        (shape.counters_from <= 1 << 63, "counters_from must be at most 2^63"),
        (shape.epochs_from <= 1 << 63, "epochs_from must be at most 2^63"),
        (
            shape.epochs_from == 0 || shape.service.as_ref().is_none_or(|service| service.proposes),
            "epochs_from requires service.proposes, or no service",
        ),
        (phases.heal_at <= 86_400_000_000, "phases.heal_at must be within a day"),
    ];
    match rules.iter().find(|(holds, _)| !holds) {
        None => Ok(()),
        Some((_, problem)) => Err(line.error(*problem)),
    }
}
