//! Parses the commands of the `quorate demo` prompt.

use std::str::FromStr;

use crate::shared::units;

/// One prompt command. Node indices start at 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PromptCommand {
    /// `get cart`, `get cart on n2`.
    Get(String, Option<usize>),
    /// `put cart two apples`, `put cart apple on n2`.
    Put(String, String, Option<usize>),
    /// `kill n2`: SIGKILL.
    Kill(usize),
    /// `start n2`: restart with the same data directory.
    Start(usize),
    /// `stop n2`: SIGSTOP.
    Stop(usize),
    /// `cont n2`: SIGCONT.
    Continue(usize),
    /// `partition n1,n2 / n3`.
    Partition(Vec<usize>, Vec<usize>),
    /// `isolate eu`: partitions a region from all others.
    Isolate(String),
    /// `heal`.
    Heal,
    /// `load 1000/s`, `load off`.
    Load(u64),
    /// `check`: checks the history recorded so far.
    Check,
    Status,
    Help,
    Quit,
    Empty,
}

pub(super) const HELP: &str = "put cart apple        write a key; get cart reads it; add 'on n2' to use that node\n\
     status                show the cluster status\n\
     kill n2               SIGKILL a node; start n2 restarts it with its data\n\
     stop n2, cont n2      pause and resume a node (SIGSTOP and SIGCONT)\n\
     partition n1,n2 / n3  partition the network between two groups; heal restores all links\n\
     isolate eu            cut a region off from all others, until heal\n\
     load 1000/s           run clients at this rate; load off stops them\n\
     check                 check the history recorded so far\n\
     quit                  check the history and exit, like Ctrl-C";

impl FromStr for PromptCommand {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (command, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
        let rest = rest.trim();
        let without_arguments = |line: PromptCommand| {
            if rest.is_empty() { Ok(line) } else { Err(format!("'{command}' takes no arguments")) }
        };
        match command {
            "get" | "put" => operation(command, rest),
            "kill" => node(rest).map(PromptCommand::Kill),
            "start" => node(rest).map(PromptCommand::Start),
            "stop" => node(rest).map(PromptCommand::Stop),
            "cont" => node(rest).map(PromptCommand::Continue),
            "partition" => {
                let (left, right) = rest.split_once('/').ok_or("usage: partition n1,n2 / n3")?;
                let (left, right) = (nodes(left)?, nodes(right)?);
                match left.iter().find(|node| right.contains(node)) {
                    Some(both) => Err(format!("n{} is on both sides of the partition", both + 1)),
                    None => Ok(PromptCommand::Partition(left, right)),
                }
            }
            "isolate" if rest.is_empty() => Err("usage: isolate REGION".to_owned()),
            "isolate" => Ok(PromptCommand::Isolate(rest.to_owned())),
            "load" if rest == "off" => Ok(PromptCommand::Load(0)),
            "load" => units::count(rest.trim_suffix("/s")).map(PromptCommand::Load),
            "heal" => without_arguments(PromptCommand::Heal),
            "check" => without_arguments(PromptCommand::Check),
            "status" => without_arguments(PromptCommand::Status),
            "help" | "?" => without_arguments(PromptCommand::Help),
            "quit" | "exit" => without_arguments(PromptCommand::Quit),
            "" => Ok(PromptCommand::Empty),
            _ => Err(format!("unknown command '{command}'; try help")),
        }
    }
}

/// Parses `get KEY [on NODE]` or `put KEY VALUE [on NODE]`.
fn operation(command: &str, rest: &str) -> Result<PromptCommand, String> {
    let with_node = rest.rsplit_once(" on ").and_then(|(rest, name)| Some((rest.trim_end(), node(name.trim()).ok()?)));
    let (rest, node) = with_node.map_or((rest, None), |(rest, node)| (rest, Some(node)));
    let (key, value) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    match (command, key, value.trim()) {
        ("get", key, "") if !key.is_empty() => Ok(PromptCommand::Get(key.to_owned(), node)),
        ("put", key, value) if !value.is_empty() => Ok(PromptCommand::Put(key.to_owned(), value.to_owned(), node)),
        ("get", ..) => Err("usage: get KEY, or get KEY on n2".to_owned()),
        _ => Err("usage: put KEY VALUE, or put KEY VALUE on n2".to_owned()),
    }
}

/// Parses a node name into its index: `n2` is 1.
fn node(text: &str) -> Result<usize, String> {
    let number = text.strip_prefix('n').and_then(|digits| digits.parse::<usize>().ok());
    number
        .and_then(|number| number.checked_sub(1))
        .ok_or_else(|| format!("'{text}' is not a node name; expected n1, n2, ..."))
}

fn nodes(text: &str) -> Result<Vec<usize>, String> {
    let mut nodes: Vec<usize> = text.split(',').map(|name| node(name.trim())).collect::<Result<_, _>>()?;
    nodes.sort_unstable();
    nodes.dedup();
    Ok(nodes)
}

impl PromptCommand {
    /// Returns the highest node index that the command names.
    pub(super) fn largest_node(&self) -> Option<usize> {
        match self {
            PromptCommand::Get(_, node) | PromptCommand::Put(_, _, node) => *node,
            PromptCommand::Kill(node)
            | PromptCommand::Start(node)
            | PromptCommand::Stop(node)
            | PromptCommand::Continue(node) => Some(*node),
            PromptCommand::Partition(left, right) => left.iter().chain(right).max().copied(),
            PromptCommand::Isolate(_)
            | PromptCommand::Heal
            | PromptCommand::Load(_)
            | PromptCommand::Check
            | PromptCommand::Status
            | PromptCommand::Help
            | PromptCommand::Quit
            | PromptCommand::Empty => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_parses() {
        for (text, line) in [
            ("get cart", PromptCommand::Get("cart".to_owned(), None)),
            ("get cart on n2", PromptCommand::Get("cart".to_owned(), Some(1))),
            ("put cart two  apples", PromptCommand::Put("cart".to_owned(), "two  apples".to_owned(), None)),
            ("put cart apple on n3", PromptCommand::Put("cart".to_owned(), "apple".to_owned(), Some(2))),
            ("put lamp light on desk", PromptCommand::Put("lamp".to_owned(), "light on desk".to_owned(), None)),
            ("kill n2", PromptCommand::Kill(1)),
            ("  start   n1 ", PromptCommand::Start(0)),
            ("stop n10", PromptCommand::Stop(9)),
            ("cont n3", PromptCommand::Continue(2)),
            ("partition n1,n2 / n3", PromptCommand::Partition(vec![0, 1], vec![2])),
            ("partition n2, n1,n2/n3", PromptCommand::Partition(vec![0, 1], vec![2])),
            ("isolate eu", PromptCommand::Isolate("eu".to_owned())),
            ("heal", PromptCommand::Heal),
            ("load 1000/s", PromptCommand::Load(1_000)),
            ("load 5k", PromptCommand::Load(5_000)),
            ("load off", PromptCommand::Load(0)),
            ("check", PromptCommand::Check),
            ("quit", PromptCommand::Quit),
            ("", PromptCommand::Empty),
        ] {
            assert_eq!(text.parse(), Ok(line), "{text}");
        }
    }

    #[test]
    fn malformed_commands_are_rejected() {
        for text in [
            "get",
            "get cart apple",
            "put cart",
            "kill",
            "kill 2",
            "kill n0",
            "kill n-1",
            "partition n1",
            "partition n1 / n1",
            "partition / n2",
            "isolate",
            "load fast",
            "heal n1",
            "fly",
        ] {
            assert!(text.parse::<PromptCommand>().is_err(), "{text}");
        }
    }
}
