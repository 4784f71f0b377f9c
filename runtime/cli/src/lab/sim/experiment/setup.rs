//! The checked settings of one case of an experiment.

use std::path::Path;

use clap::ValueEnum;
use quorate_core::types::id::{Key, NodeId};
use quorate_sim::internal::{Deployment, Hardware};
use quorate_traces::{Level, MessageDelays, Quantiles};

use super::file::Settings;
use super::values::{self, count, micros, one_of, positive_micros, size};
use super::{cluster, delays, targets};
use crate::lab::sim::own_cluster::ClusterModel;
use crate::shared::workload::{Distribution, Mix, RequestOptions, Workload as Ycsb};

/// The largest number of requests in one run, and of bytes that they write.
const RUN_REQUESTS_MAX: u64 = 100_000;
const RUN_BYTES_MAX: u64 = 64 << 20;
const NUMBER_BYTES_MAX: usize = 6;
const SECOND: u64 = 1_000_000;

/// One case. Times are in microseconds from the start of the measurement.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) name: String,
    pub(super) deployment: Deployment,
    pub(super) hardware: Hardware,
    pub(super) delays: MessageDelays,
    /// The time that a node needs for each input.
    pub(super) service_time: u64,
    pub(super) workload: Workload,
    pub(super) events: Vec<Event>,
    /// Whether the prediction of the PBS model is shown.
    pub(super) has_model: bool,
    /// What a reader of the results must know, one sentence each.
    pub(super) caveats: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Workload {
    pub(super) time: u64,
    /// The requests per second to each keyspace.
    pub(super) rate: u64,
    /// The number of clients of each keyspace. `None` gives each request its own.
    pub(super) clients: Option<u64>,
    pub(super) prefixes: Vec<String>,
    pub(super) requests: RequestOptions,
    pub(super) level: Level,
    pub(super) coordinator: Coordinator,
    /// Whether a client repeats a failed request on other nodes.
    pub(super) has_failover: bool,
    /// If not empty, each request is a write that is read at one of these times after its acknowledgement.
    pub(super) read_after: Vec<u64>,
}

/// The nodes to which clients send a key's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coordinator {
    Any,
    Replica,
    NonReplica,
    LastReplica,
}

/// Nodes that are down or cut off for a time.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) name: String,
    pub(super) nodes: Vec<NodeId>,
    pub(super) is_isolation: bool,
    pub(super) from: u64,
    pub(super) to: u64,
}

/// A time in which the same events are in progress.
#[derive(Debug)]
pub(super) struct Phase {
    pub(super) name: String,
    pub(super) from: u64,
    pub(super) to: u64,
}

impl Setup {
    /// Reads a case. `config` is the file of a node whose cluster it runs.
    pub(super) fn new(settings: &Settings, config: Option<&Path>) -> Result<Self, String> {
        let cluster = cluster::model(settings, config)?;
        let delay = |class| settings.get(&["delay", class], delays::parse).map(Option::<Quantiles>::unwrap_or_default);
        let workload = workload(settings, &cluster.deployment)?;
        let event = |name| event(settings, name, &cluster, workload.time);
        let model = |text: &str| match workload.read_after.is_empty() || workload.level != Level::Keyspace {
            true => Err("the model needs workload.read_after and the keyspace's own r and w".to_owned()),
            false => one_of(&[("pbs", true)], text),
        };
        Ok(Self {
            name: settings.name.clone(),
            hardware: cluster::hardware(settings, &cluster.deployment.layout.regions)?,
            delays: MessageDelays {
                write: delay("write")?,
                ack: delay("ack")?,
                read: delay("read")?,
                response: delay("response")?,
            },
            service_time: settings.get(&["machine", "service_time"], micros)?.unwrap_or(0),
            events: settings.names(&["event"]).into_iter().map(event).collect::<Result<_, _>>()?,
            has_model: settings.get(&["model"], model)?.unwrap_or(false),
            workload,
            deployment: cluster.deployment,
            caveats: cluster.caveats,
        })
    }

    pub(super) fn phases(&self) -> Vec<Phase> {
        let mut times: Vec<u64> =
            self.events.iter().flat_map(|it| [it.from, it.to]).chain([0, self.workload.time]).collect();
        times.sort_unstable();
        times.dedup();
        let name = |from: u64| {
            let active = self.events.iter().filter(|it| (it.from..it.to).contains(&from));
            let active: Vec<&str> = active.map(|event| event.name.as_str()).collect();
            match self.events.iter().find(|event| event.to == from) {
                _ if !active.is_empty() => active.join("+"),
                Some(ended) => format!("after {}", ended.name),
                None if self.events.is_empty() => "all".to_owned(),
                None => "before".to_owned(),
            }
        };
        let mut phases: Vec<Phase> = Vec::new();
        for &[from, to] in times.array_windows() {
            let name = name(from);
            // An event has two phases if a shorter one happens inside it.
            let is_repeated = phases.iter().any(|phase| phase.name == name);
            let name = if is_repeated { format!("{name} from {}", values::show_micros(from)) } else { name };
            phases.push(Phase { name, from, to });
        }
        phases
    }
}

impl Workload {
    /// Returns the number of scheduled requests to each keyspace. A second request may follow each.
    pub(super) fn scheduled(&self) -> u64 {
        (self.rate * self.time).div_ceil(SECOND)
    }

    /// Returns the number of scheduled requests of one run.
    pub(super) fn size(&self) -> u64 {
        self.scheduled() * self.prefixes.len() as u64
    }
}

fn workload(settings: &Settings, deployment: &Deployment) -> Result<Workload, String> {
    let path = |key| ["workload", key];
    let all: Vec<String> = deployment.cluster.keyspaces.iter().map(|keyspace| keyspace.prefix.clone()).collect();
    let prefix = |text: &str| {
        all.iter()
            .find(|it| *it == text)
            .cloned()
            .ok_or_else(|| format!("'{text}' is not one of the keyspaces {all:?}"))
    };
    let mut prefixes = settings.list(&path("prefix"), prefix)?.unwrap_or(all.clone());
    prefixes = all.iter().filter(|it| prefixes.contains(it)).cloned().collect();
    let keyspaces = || deployment.cluster.keyspaces.iter().filter(|keyspace| prefixes.contains(&keyspace.prefix));
    let has_levels = keyspaces().any(|keyspace| !keyspace.linearizable);
    let coordinator = |text: &str| {
        use Coordinator::{Any, LastReplica, NonReplica, Replica};
        let names = [("any", Any), ("replica", Replica), ("non-replica", NonReplica), ("last-replica", LastReplica)];
        match one_of(&names, text)? {
            NonReplica if keyspaces().any(|it| u32::from(it.n) == deployment.cluster.nodes) => {
                Err("every node is a replica; add a node".to_owned())
            }
            coordinator => Ok(coordinator),
        }
    };
    let ycsb = settings.get(&path("ycsb"), |text| {
        Ycsb::from_str(text, true).map_err(|_| format!("'{text}' is not one of a, b, c, d, f"))
    })?;
    let (mix, dist) = (settings.get(&path("mix"), str::parse)?, settings.get(&path("dist"), str::parse)?);
    let mut read_after = settings.list(&path("read_after"), micros)?.unwrap_or_default();
    read_after.sort_unstable();
    read_after.dedup();
    for (key, others) in [("ycsb", &["mix", "dist"][..]), ("read_after", &["mix", "dist", "ycsb", "clients"])] {
        let other = others.iter().find(|other| settings.entry(&path(other)).is_some());
        if let Some((entry, other)) = settings.entry(&path(key)).zip(other) {
            return Err(entry.problem(format!("replaces workload.{other}; remove one of the two")));
        }
    }
    let workload = Workload {
        time: settings.get(&path("time"), positive_micros)?.unwrap_or(60 * SECOND),
        rate: settings.get(&path("rate"), count(1..=10_000_000))?.unwrap_or(50),
        clients: settings.get(&path("clients"), count(1..=10_000))?,
        requests: RequestOptions {
            seed: 0,
            keys: settings.get(&path("keys"), count(1..=10_000))?.unwrap_or(100),
            dist: ycsb.map(|_| Ycsb::DISTRIBUTION).or(dist).unwrap_or(Distribution::Uniform),
            mix: ycsb.map(Ycsb::mix).or(mix).unwrap_or(Mix { reads: 90, writes: 10 }),
            ycsb,
            prefix: String::new(),
            size: settings.get(&path("size"), size(24..=256 << 10))?.unwrap_or(256),
        },
        level: settings.get(&path("level"), values::level)?.unwrap_or_default(),
        coordinator: settings.get(&path("coordinator"), coordinator)?.unwrap_or(Coordinator::Any),
        has_failover: settings.get(&path("failover"), values::flag)?.unwrap_or(true),
        read_after,
        prefixes,
    };
    check_size(settings, &workload)?;
    if !has_levels {
        settings.ignore(&path("level"), "register and chain keyspaces have no levels");
    }
    // Keys are a prefix and a number.
    for keyspace in deployment.cluster.keyspaces.iter().filter(|it| workload.prefixes.contains(&it.prefix)) {
        if keyspace.prefix.len() > Key::BYTES_MAX - NUMBER_BYTES_MAX {
            return Err(format!("a prefix of {} bytes leaves no room for the number of a key", keyspace.prefix.len()));
        }
        let claims =
            |other: &&String| other.strip_prefix(&keyspace.prefix).is_some_and(|rest| rest.parse::<u64>().is_ok());
        if let Some(other) = all.iter().find(claims) {
            let prefix = &keyspace.prefix;
            return Err(format!("keyspace {other:?} would take keys of {prefix:?}; leave that out of workload.prefix"));
        }
    }
    Ok(workload)
}

fn check_size(settings: &Settings, workload: &Workload) -> Result<(), String> {
    let requests = workload.size();
    let problem = match requests * workload.requests.size {
        _ if requests > RUN_REQUESTS_MAX => format!("a run has {requests} requests; the limit is {RUN_REQUESTS_MAX}"),
        bytes if bytes > RUN_BYTES_MAX => {
            format!("the values of a run have {bytes} bytes; the limit is {RUN_BYTES_MAX}")
        }
        _ => return Ok(()),
    };
    let cause =
        settings.under(&["workload"]).filter(|entry| ["rate", "time", "size"].contains(&entry.path[1].as_str())).last();
    let origin = cause.map_or_default(|entry| format!("{}: ", entry.origin));
    Err(format!("{origin}{problem}; lower workload.rate, workload.time or workload.size"))
}

fn event(settings: &Settings, name: &str, cluster: &ClusterModel, time: u64) -> Result<Event, String> {
    let path = |key| ["event", name, key];
    let nodes = |key| settings.list(&path(key), |text| targets::parse(text, cluster));
    let before_end = |text: &str| {
        let at = Some(micros(text)?).filter(|&at| at < time);
        at.ok_or_else(|| format!("'{text}' is not before the end of workload.time"))
    };
    let from = settings.get(&path("at"), before_end)?.unwrap_or(time / 6);
    let to = time.min(from + settings.get(&path("for"), positive_micros)?.unwrap_or(time.div_ceil(2)));
    let (mut nodes, is_isolation) = match (nodes("lose")?, nodes("isolate")?) {
        (Some(nodes), None) => (nodes.concat(), false),
        (None, Some(nodes)) => (nodes.concat(), true),
        (None, None) | (Some(_), Some(_)) => {
            let first =
                settings.under(&["event"]).find(|entry| entry.path[1] == name).expect("the name is from an entry");
            return Err(format!(
                "{}: [event.{name}] needs either lose or isolate, such as lose = \"region=eu\"",
                first.origin
            ));
        }
    };
    nodes.sort_unstable();
    nodes.dedup();
    Ok(Event { name: name.to_owned(), nodes, is_isolation, from, to })
}
