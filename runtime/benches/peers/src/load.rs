//! Runs one round of load against one cluster.

use crate::servers::Cluster;
use crate::workload::{Kind, requests};
use crate::{etcd, resp};
use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const WARM_UP: Duration = Duration::from_millis(300);
const START_TIMEOUT: Duration = Duration::from_secs(60);
const FILL_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// How clients use a cluster.
#[derive(Clone, Copy, Debug)]
pub enum Access {
    Quorum,
    /// Quorum keys with R = 1.
    One,
    Chain,
    Redis,
    Etcd,
    /// A single node.
    Plain,
    /// A single node, with values of 1 kB.
    Large,
}

/// One side of a comparison. Its clients are spread over the first `nodes` nodes.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub cluster: &'a Cluster,
    pub access: Access,
    pub nodes: usize,
    pub keys: u64,
}

#[derive(Clone, Copy)]
pub struct Load {
    pub kind: Kind,
    pub clients: usize,
    pub pipeline: usize,
    /// The pipelines per second of an open loop, whose latency counts from the scheduled time. Without it, each client
    /// sends as soon as it has its replies.
    pub rate: Option<f64>,
}

pub struct Measurement {
    /// Requests per second.
    pub rate: f64,
    /// The latencies of the pipelines in microseconds.
    pub latencies: Histogram<u64>,
    /// Each server's CPU time per request, in microseconds.
    pub cpu: Vec<f64>,
}

enum Client {
    Resp(resp::Client),
    Etcd(Box<etcd::Client>),
}

impl Target<'_> {
    /// Waits until the cluster serves, and writes every key.
    pub async fn fill(self) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            match self.run(Load { kind: Kind::Fill, clients: 50, pipeline: 32, rate: None }, FILL_TIMEOUT).await {
                Err(_) if Instant::now() < deadline => {}
                result => return result.map(drop),
            }
        }
    }

    pub async fn run(self, load: Load, time: Duration) -> Result<Measurement> {
        let measured = tokio::time::timeout(time + START_TIMEOUT, self.measure(load, time)).await;
        measured.context("no reply").flatten().with_context(|| format!("{:?} with {:?} access", load.kind, self.access))
    }

    async fn connect(self, number: usize) -> Result<Client> {
        let port = self.cluster.client_port(number % self.nodes);
        let prefix = match self.access {
            Access::Etcd => return Ok(Client::Etcd(Box::new(etcd::Client::connect(port).await?))),
            Access::Chain => b"cas:",
            Access::One => b"one:",
            Access::Quorum | Access::Redis | Access::Plain | Access::Large => b"key:",
        };
        let (waits, is_large) = (matches!(self.access, Access::Redis), matches!(self.access, Access::Large));
        Ok(Client::Resp(resp::Client::connect(port, prefix, waits, is_large).await?))
    }

    async fn measure(self, load: Load, time: Duration) -> Result<Measurement> {
        let mut clients = Vec::new();
        for number in 0..load.clients {
            clients.push(self.connect(number).await?);
        }
        let (cpu_before, begin) = (self.cluster.processes.cpu_seconds()?, Instant::now());
        let drive = |(client, number)| drive(client, number, load, self.keys, (begin, time));
        let (mut latencies, mut sent) = (Histogram::<u64>::new(3)?, 0);
        for result in JoinSet::from_iter(clients.into_iter().zip(0..).map(drive)).join_all().await {
            let (histogram, requests) = result?;
            latencies.add(histogram)?;
            sent += requests;
        }
        let cpu = self.cluster.processes.cpu_seconds()?.into_iter().zip(cpu_before);
        let cpu = cpu.map(|(after, before)| (after - before) * 1e6 / sent as f64).collect();
        Ok(Measurement { rate: latencies.len() as f64 * load.pipeline as f64 / time.as_secs_f64(), latencies, cpu })
    }
}

/// Runs one client. Returns its latencies after the warm-up, and the number of all its requests.
async fn drive(
    mut client: Client,
    number: u64,
    load: Load,
    keys: u64,
    (begin, time): (Instant, Duration),
) -> Result<(Histogram<u64>, usize)> {
    let mut requests = requests(load.kind, keys, [number, load.clients as u64]);
    let (mut latencies, mut sent) = (Histogram::<u64>::new(3)?, 0);
    for turn in (number..).step_by(load.clients) {
        let due = load.rate.map(|rate| begin + Duration::from_secs_f64(turn as f64 / rate));
        if let Some(due) = due {
            tokio::time::sleep_until(due.into()).await;
        }
        let pipeline: Vec<_> = requests.by_ref().take(load.pipeline).collect();
        let since = due.unwrap_or_else(Instant::now);
        if since >= begin + WARM_UP + time || pipeline.is_empty() {
            break;
        }
        match &mut client {
            Client::Resp(client) => client.send(&pipeline).await?,
            Client::Etcd(client) => client.send(&pipeline).await?,
        }
        sent += pipeline.len();
        if since >= begin + WARM_UP {
            latencies.record(since.elapsed().as_micros() as u64)?;
        }
    }
    Ok((latencies, sent))
}
