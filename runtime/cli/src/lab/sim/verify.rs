//! Determinism check: a seed that is rerun in another process must produce the same digest.
//!
//! Hash map order, addresses and entropy differ between processes but not within one, so the rerun uses a child process
//! of this program, which reads seeds from stdin and prints their digests. If two runs differ, two more processes step
//! through the seed in lockstep. The report names the first event after which they differ, and the differing fields of
//! each node's state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use clap::Args;
use quorate_sim::{Difference, differences, run};

use super::select::{self, Selection};
use crate::shared::current_exe;
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};

/// Maximum number of differing fields reported per node.
const FIELDS_MAX: usize = 12;
/// Maximum number of nodes in a cluster.
const NODES_MAX: u32 = 100;

/// Print the digest of each seed read from stdin
#[derive(Args, Debug)]
pub(crate) struct Digests {
    #[command(flatten)]
    selection: Selection,
}

impl Digests {
    pub(super) fn run(&self) -> CommandResult {
        // Ignore signals: a signal sent to both processes is meant for the parent, which ends this one by closing
        // stdin.
        let signalled = Arc::new(AtomicBool::new(false));
        for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&signalled)).or_exit(Exit::Io)?;
        }
        for line in io::stdin().lock().lines() {
            let line = line.or_exit(Exit::Io)?;
            let seed = select::seed(line.trim()).map_err(Failure::usage)?;
            let report = run(&self.selection.generate(seed));
            writeln!(io::stdout().lock(), "{seed:#x} {:016x} {}", report.digest, report.events).or_exit(Exit::Io)?;
        }
        Ok(Exit::Ok)
    }
}

/// A child process of this program, controlled through pipes.
struct Subprocess {
    child: Child,
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Subprocess {
    fn start(arguments: &[&str], flags: &[String]) -> io::Result<Self> {
        let mut command = current_exe::command()?;
        command.args(arguments).args(flags).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::null()).spawn()?;
        let input = child.stdin.take();
        let output = BufReader::new(child.stdout.take().expect("the child's stdout is piped"));
        Ok(Self { child, input, output })
    }

    fn send_line(&mut self, line: &str) -> io::Result<()> {
        let input = self.input.as_mut().expect("the child's stdin is still open");
        writeln!(input, "{line}")?;
        input.flush()
    }

    fn read_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.output.read_line(&mut line)?;
        Ok(line.trim_end().to_string())
    }

    /// Closes the child's stdin, waits for it to exit and returns its remaining output.
    fn finish(mut self) -> io::Result<String> {
        drop(self.input.take());
        let mut rest = String::new();
        self.output.read_to_string(&mut rest)?;
        self.child.wait()?;
        Ok(rest)
    }
}

/// Reruns seeds in child processes until they are done or `stop` is set. Returns the number of seeds rerun, and the
/// seeds whose digest differs from `digests`.
pub(super) fn verify(
    selection: &Selection,
    digests: &BTreeMap<u64, u64>,
    processes: usize,
    stop: &AtomicBool,
) -> io::Result<(u64, BTreeSet<u64>)> {
    let seeds: Vec<(u64, u64)> = digests.iter().map(|(seed, digest)| (*seed, *digest)).collect();
    let flags = selection.arguments();
    let verified = AtomicU64::new(0);
    let check = |chunk: &[(u64, u64)]| -> io::Result<BTreeSet<u64>> {
        let mut subprocess = Subprocess::start(&["sim", "digests"], &flags)?;
        let mut diverged = BTreeSet::new();
        for (seed, digest) in chunk {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            subprocess.send_line(&format!("{seed:#x}"))?;
            let line = subprocess.read_line()?;
            if line.is_empty() {
                return Err(io::Error::other(format!(
                    "the process that was rerunning seed {seed:#x} exited unexpectedly"
                )));
            }
            verified.fetch_add(1, Ordering::Relaxed);
            if line.split(' ').nth(1) != Some(&format!("{digest:016x}")) {
                diverged.insert(*seed);
            }
        }
        subprocess.finish().map(|_| diverged)
    };
    let chunks: Vec<&[(u64, u64)]> = seeds.chunks(seeds.len().div_ceil(processes.max(1)).max(1)).collect();
    let results: Vec<io::Result<BTreeSet<u64>>> = std::thread::scope(|scope| {
        let checks: Vec<_> = chunks.into_iter().map(|chunk| scope.spawn(move || check(chunk))).collect();
        checks.into_iter().map(|check| check.join().expect("the verification thread does not panic")).collect()
    });
    let diverged = results.into_iter().try_fold(BTreeSet::new(), |mut all, chunk_result| {
        all.append(&mut chunk_result?);
        io::Result::Ok(all)
    })?;
    Ok((verified.into_inner(), diverged))
}

/// Describes where two processes diverge when they run the same seed.
pub(super) fn describe_divergence(selection: &Selection, seed: u64) -> io::Result<String> {
    let subject = format!("{seed:#x}");
    let divergence = find_divergence_across_processes([&subject, &subject], &selection.arguments(), 0)?;
    Ok(divergence.unwrap_or_else(|| "no divergence was found when stepping through both runs\n".to_string()))
}

/// Steps through two runs in lockstep, each in its own process, and describes the first difference. Returns `None` if
/// they are identical. Both start after event `from`, because a snapshot cannot go back.
pub(crate) fn find_divergence_across_processes(
    subjects: [&str; 2],
    flags: &[String],
    from: u64,
) -> io::Result<Option<String>> {
    let start = |subject: &str| {
        // `replay` refuses the flags of a seed for a file.
        let flags = if select::seed(subject).is_ok() { flags } else { &[] };
        Subprocess::start(&["replay", subject, "--interactive", "--until", &from.to_string()], flags)
    };
    let [mut left, mut right] = [start(subjects[0])?, start(subjects[1])?];
    // Each process first prints two lines: its position and the next event.
    let mut heads = [left.read_line()?, right.read_line()?];
    left.read_line()?;
    right.read_line()?;
    let mut steps = 0u64;
    while heads[0] == heads[1] {
        if heads[0].is_empty() {
            return Err(io::Error::other(format!(
                "both processes exited after {steps} events, before their runs had ended"
            )));
        }
        // A run that has ended prints its position instead of another event.
        if heads[0].starts_with("after event") && steps > 0 {
            return Ok(None);
        }
        left.send_line("step")?;
        right.send_line("step")?;
        heads = [left.read_line()?, right.read_line()?];
        steps += 1;
    }
    for counterpart in [&mut left, &mut right] {
        for node in 1..=NODES_MAX {
            counterpart.send_line(&format!("show n{node}"))?;
        }
    }
    let position = match steps {
        0 if from > 0 => format!("the runs differ at or before event {from}"),
        0 => "the runs differ from the start".to_string(),
        step => format!("first differing event {}", from + step),
    };
    let mut text = format!("{position}\n  first   {}\n  second  {}\n", heads[0], heads[1]);
    let (left, right) = (states(&left.finish()?), states(&right.finish()?));
    for (node, state) in &left {
        let counterpart = right.get(node).map_or_default(String::as_str);
        let fields = differences(state, counterpart, FIELDS_MAX);
        if !fields.is_empty() {
            writeln!(text, "  {node} differs").expect("writing to a String cannot fail");
        }
        for Difference { path, left, right } in fields {
            writeln!(text, "    {path}\n      first   {left}\n      second  {right}")
                .expect("writing to a String cannot fail");
        }
    }
    Ok(Some(text))
}

/// Extracts the node states from the debugger's output, by node name.
fn states(output: &str) -> BTreeMap<String, String> {
    let mut states: BTreeMap<String, String> = BTreeMap::new();
    let mut current = None;
    for line in output.lines() {
        if let Some(head) = line.strip_prefix("== ") {
            current = head.split(' ').next().map(str::to_string);
        } else if let Some(node) = &current {
            let state = states.entry(node.clone()).or_default();
            state.push_str(line);
            state.push('\n');
        }
    }
    states
}
