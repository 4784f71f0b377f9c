//! The demo's interactive prompt, which executes one command per line.

use std::io::{BufRead, IsTerminal};
use std::path::Path;
use std::rc::Rc;
use std::time::Instant;

use tokio::sync::mpsc;

use super::READY_TIMEOUT;
use super::cluster::{Cluster, ProcessState};
use super::load::{Client, Load};
use super::prompt::{self, PromptCommand};
use super::proxy::Flow;
use super::regions::node_names;
use super::verify::{self, LwwKeyModel};
use crate::shared::console::{Console, print_line, print_stderr};
use crate::shared::exit::{Failure, error_message};
use crate::shared::units::{format_duration, grouped};
use crate::store::cluster::status_screen;
use quorate_server::client::{Answer, KeyResponse};

/// Runs the prompt until `quit` or the end of the input.
pub(super) async fn run_prompt(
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
    let mut client = Client::named(Rc::clone(load), "you");
    if is_terminal {
        print_stderr(format_args!("{}\n", prompt::HELP));
    }
    loop {
        if is_terminal {
            print_stderr("> ");
        }
        let Some(line) = lines.recv().await else { return Ok(()) };
        match line.parse::<PromptCommand>() {
            Ok(PromptCommand::Quit) => return Ok(()),
            Ok(line) if line.largest_node().is_some_and(|node| node >= cluster.nodes.len()) => {
                console.print_diagnostic(
                    "error",
                    format!("no such node: this cluster has nodes n1 to n{}", cluster.nodes.len()),
                );
            }
            Ok(line) => match execute(&line, console, cluster, load, history, &mut client).await {
                Ok(text) if text.is_empty() => {}
                Ok(text) => print_line(text),
                Err(error) => console.print_diagnostic("error", error_message(&error)),
            },
            Err(problem) => console.print_diagnostic("error", problem),
        }
    }
}

async fn execute(
    line: &PromptCommand,
    console: &Console,
    cluster: &mut Cluster,
    load: &Rc<Load>,
    history: &Path,
    client: &mut Client,
) -> anyhow::Result<String> {
    let output = match line {
        PromptCommand::Get(key, node) => {
            let via = node.unwrap_or_else(|| first_up(cluster));
            format_response(client.manual_operation(key, None, via).await, via)
        }
        PromptCommand::Put(key, value, node) => {
            let via = node.unwrap_or_else(|| first_up(cluster));
            format_response(client.manual_operation(key, Some(value), via).await, via)
        }
        PromptCommand::Kill(node) => {
            cluster.nodes[*node].kill().await?;
            format!("n{} was killed", node + 1)
        }
        PromptCommand::Start(node) => {
            anyhow::ensure!(cluster.nodes[*node].state == ProcessState::Down, "n{} is already running", node + 1);
            cluster.nodes[*node].start()?;
            let started = Instant::now();
            cluster.nodes[*node].wait_until_ready(started + READY_TIMEOUT).await?;
            format!("n{} is ready after {}", node + 1, format_duration(started.elapsed()))
        }
        PromptCommand::Stop(node) => {
            cluster.nodes[*node].pause()?;
            format!("n{} is paused", node + 1)
        }
        PromptCommand::Continue(node) => {
            cluster.nodes[*node].resume()?;
            format!("n{} has resumed", node + 1)
        }
        PromptCommand::Partition(left, right) => {
            cluster.links.cut(left, right, Flow::Stalled);
            format!("{} link directions are blocked", cluster.links.closed().len())
        }
        PromptCommand::Isolate(name) => isolate(cluster, name)?,
        PromptCommand::Heal => {
            cluster.links.heal();
            "all links are open".to_string()
        }
        PromptCommand::Load(rate) => {
            load.set_rate(*rate);
            if *rate == 0 {
                "the load is stopped".to_string()
            } else {
                format!("{} operations per second", grouped(*rate))
            }
        }
        PromptCommand::Check => {
            load.recorder.borrow_mut().flush()?;
            let result =
                verify::verify_history(&verify::read_history(history)?, load.keyspaces, LwwKeyModel::Lww, None);
            let mut text: Vec<String> = result.findings.clone();
            text.push(format!("{} so far: {} operations", result.verdict.name(), result.operations));
            text.join("\n")
        }
        PromptCommand::Status => status(console, cluster, load).await,
        PromptCommand::Help => prompt::HELP.to_string(),
        PromptCommand::Quit | PromptCommand::Empty => String::new(),
    };
    Ok(output)
}

fn isolate(cluster: &Cluster, name: &str) -> anyhow::Result<String> {
    anyhow::ensure!(cluster.regions.len() > 1, "this cluster has one region; start the demo with --regions 3");
    let Some(region) = cluster.regions.iter().find(|region| region.name == name) else {
        let names: Vec<&str> = cluster.regions.iter().map(|region| region.name.as_str()).collect();
        anyhow::bail!("no such region: this cluster has {}", names.join(", "));
    };
    cluster.links.isolate(&region.nodes, Flow::Stalled);
    Ok(format!("{name} ({}) is cut off from the other regions; heal reconnects it", node_names(&region.nodes)))
}

/// Returns the first running node, which is used if a command names none.
fn first_up(cluster: &Cluster) -> usize {
    cluster.nodes.iter().position(|node| node.state == ProcessState::Up).unwrap_or(0)
}

fn format_response(response: Option<KeyResponse>, via: usize) -> String {
    match response.map(|response| response.answer) {
        Some(Answer::Value(value)) => String::from_utf8_lossy(&value).into_owned(),
        Some(Answer::Missing) => "(no value)".to_owned(),
        Some(Answer::Stored) => "stored".to_owned(),
        Some(Answer::Unmet) => "not stored: the condition does not hold".to_owned(),
        Some(Answer::Failed(text)) => format!("rejected: {text}"),
        Some(Answer::Unknown(text)) => format!("outcome unknown: {text}"),
        None => format!("no reply from n{}; a write may or may not have been applied", via + 1),
    }
}

async fn status(console: &Console, cluster: &Cluster, load: &Load) -> String {
    let admins = cluster.nodes.iter().map(|node| node.endpoint.admin.clone()).collect();
    let mut text = status_screen(&cluster.nodes[0].endpoint.access, admins, console)
        .await
        .unwrap_or_else(|| "no node is reachable\n".to_owned());
    let stopped = cluster.nodes.iter().filter(|node| node.state == ProcessState::Paused);
    stopped.for_each(|node| text += &format!("{} is paused; cont {0} resumes it\n", node.name));
    let cut_off = cluster.regions.iter().filter(|region| cluster.is_region_cut_off(region.nodes[0]));
    let cut_off: Vec<_> = cut_off.filter(|_| cluster.regions.len() > 1).collect();
    cut_off.iter().for_each(|region| text += &format!("{} is cut off; heal restores all links\n", region.name));
    let is_listed = |node: &usize| cut_off.iter().any(|region| region.nodes.contains(node));
    for (from, to, flow) in
        cluster.links.closed().into_iter().filter(|(from, to, _)| !is_listed(from) && !is_listed(to))
    {
        text += &format!("the link from n{} to n{} is blocked ({flow:?}); heal restores all links\n", from + 1, to + 1);
    }
    let stats = load.stats();
    text + &format!(
        "clients: {} operations, {} failed, {} unknown",
        grouped(stats.operations),
        stats.failed,
        stats.unknown
    )
}
