//! The demo's interactive prompt, which executes one command per line.

use std::io::{BufRead, IsTerminal};
use std::path::Path;
use std::rc::Rc;
use std::time::Instant;

use tokio::sync::mpsc;

use super::READY_PATIENCE;
use super::cluster::{Cluster, State};
use super::load::{Client, Load};
use super::prompt::{self, Line};
use super::proxy::Flow;
use super::verify::{self, Plain};
use crate::cli::cluster::screen;
use crate::cli::console::{Console, print_line, tell};
use crate::cli::exit::{Failure, words};
use crate::cli::units::{grouped, show};
use quorate_server::client::{Answer, Answered};

/// Runs the prompt until `quit` or the end of the input.
pub(super) async fn converse(
    console: &Console,
    cluster: &mut Cluster,
    load: &Rc<Load>,
    history: &Path,
) -> Result<(), Failure> {
    let (sender, mut lines) = mpsc::unbounded_channel();
    // Reading stdin blocks, so it runs on its own thread, which ends with the process.
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines() {
            let Ok(line) = line else { return };
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let is_terminal = std::io::stdin().is_terminal();
    let mut hand = Client::named(Rc::clone(load), "you");
    if is_terminal {
        tell(format_args!("{}\n", prompt::HELP));
    }
    loop {
        if is_terminal {
            tell("> ");
        }
        let Some(line) = lines.recv().await else { return Ok(()) };
        match line.parse::<Line>() {
            Ok(Line::Quit) => return Ok(()),
            Ok(line) if line.largest_node().is_some_and(|node| node >= cluster.nodes.len()) => {
                console
                    .complain("error", format!("no such node: this cluster has nodes n1 to n{}", cluster.nodes.len()));
            }
            Ok(line) => match act(&line, console, cluster, load, history, &mut hand).await {
                Ok(words) if words.is_empty() => {}
                Ok(words) => print_line(words),
                Err(error) => console.complain("error", words(&error)),
            },
            Err(problem) => console.complain("error", problem),
        }
    }
}

async fn act(
    line: &Line,
    console: &Console,
    cluster: &mut Cluster,
    load: &Rc<Load>,
    history: &Path,
    hand: &mut Client,
) -> anyhow::Result<String> {
    let said = match line {
        Line::Get(key, node) => {
            let via = node.unwrap_or_else(|| first_up(cluster));
            answer(hand.by_hand(key, None, via).await, via)
        }
        Line::Put(key, value, node) => {
            let via = node.unwrap_or_else(|| first_up(cluster));
            answer(hand.by_hand(key, Some(value), via).await, via)
        }
        Line::Kill(node) => {
            cluster.nodes[*node].kill().await?;
            format!("n{} was killed", node + 1)
        }
        Line::Start(node) => {
            anyhow::ensure!(cluster.nodes[*node].state == State::Down, "n{} is already running", node + 1);
            cluster.nodes[*node].start()?;
            let started = Instant::now();
            cluster.nodes[*node].ready(started + READY_PATIENCE).await?;
            format!("n{} is ready after {}", node + 1, show(started.elapsed()))
        }
        Line::Stop(node) => {
            cluster.nodes[*node].stop()?;
            format!("n{} is paused", node + 1)
        }
        Line::Continue(node) => {
            cluster.nodes[*node].proceed()?;
            format!("n{} has resumed", node + 1)
        }
        Line::Partition(left, right) => {
            cluster.links.cut(left, right, Flow::Stalled);
            format!("{} link directions are blocked", cluster.links.closed().len())
        }
        Line::Heal => {
            cluster.links.heal();
            "all links are open".to_string()
        }
        Line::Load(rate) => {
            load.set_rate(*rate);
            if *rate == 0 {
                "the load is stopped".to_string()
            } else {
                format!("{} operations per second", grouped(*rate))
            }
        }
        Line::Check => {
            load.recorder.borrow_mut().flush()?;
            let judgement = verify::judge(history, Plain::Lww, None)?;
            let mut words: Vec<String> = judgement.findings.clone();
            words.push(format!("{} so far: {} operations", judgement.verdict.name(), judgement.operations));
            words.join("\n")
        }
        Line::Status => status(console, cluster, load).await,
        Line::Help => prompt::HELP.to_string(),
        Line::Quit | Line::Nothing => String::new(),
    };
    Ok(said)
}

/// Returns the first running node, which is used if a command names none.
fn first_up(cluster: &Cluster) -> usize {
    cluster.nodes.iter().position(|node| node.state == State::Up).unwrap_or(0)
}

fn answer(answered: Option<Answered>, via: usize) -> String {
    match answered.map(|answered| answered.answer) {
        Some(Answer::Value(value)) => String::from_utf8_lossy(&value).into_owned(),
        Some(Answer::Missing) => "(no value)".to_owned(),
        Some(Answer::Stored) => "stored".to_owned(),
        Some(Answer::Unmet) => "not stored: the condition does not hold".to_owned(),
        Some(Answer::Failed(words)) => format!("rejected: {words}"),
        Some(Answer::Unknown(words)) => format!("outcome unknown: {words}"),
        None => format!("no reply from n{}; a write may or may not have been applied", via + 1),
    }
}

async fn status(console: &Console, cluster: &Cluster, load: &Load) -> String {
    let admins = cluster.nodes.iter().map(|node| node.admin.clone()).collect();
    let mut text = screen(admins, console).await.unwrap_or_else(|| "no node is reachable\n".to_owned());
    let stopped = cluster.nodes.iter().filter(|node| node.state == State::Stopped);
    stopped.for_each(|node| text += &format!("{} is paused; cont {0} resumes it\n", node.name));
    for (from, to, flow) in cluster.links.closed() {
        text += &format!("the link from n{} to n{} is blocked ({flow:?}); heal restores all links\n", from + 1, to + 1);
    }
    let done = load.done();
    text + &format!(
        "clients: {} operations, {} failed, {} unknown",
        grouped(done.operations),
        done.failed,
        done.unknown
    )
}
