//! A counter that stays writable in an isolated region: each process writes its own rising total, and a reader adds them.

use std::time::Duration;

use quorate_client::{Client, Error, Level};
use quorate_testing::{FaultKind, Sim, Simulation};

const CONFIG: &str = "
member = [
    { id = 1, peer = 'eu:7400', client = 'eu:6379', region = 'eu' },
    { id = 2, peer = 'us:7400', client = 'us:6379', region = 'us' },
    { id = 3, peer = 'ap:7400', client = 'ap:6379', region = 'ap' },
]
keyspace = [{ prefix = '' }, { prefix = 'sib:', mode = 'siblings', level = 'local_quorum' }]
";
const PREFIX: &str = "sib:{visits}:";

/// The share of one process. After a restart it needs a new name, because it has forgotten its total.
struct Share {
    /// A session's write replaces its earlier ones, so they do not pile up as siblings.
    session: Client,
    key: String,
    total: u64,
}

impl Share {
    fn new(client: &Client, process: &str) -> Self {
        Self { session: client.session(), key: format!("{PREFIX}{process}"), total: 0 }
    }

    /// After an error, the next write includes this amount. To retry alone, add 0.
    async fn add(&mut self, amount: u64) -> Result<(), Error> {
        self.total += amount;
        self.session.put(&self.key, self.total.to_string()).await.map(drop)
    }
}

async fn read(client: &Client) -> Result<u64, Error> {
    let number = |value: &Vec<u8>| String::from_utf8_lossy(value).parse::<u64>().unwrap();
    let mut shares = client.range(PREFIX);
    let mut sum = 0;
    while let Some(page) = shares.next_page_with_values().await? {
        sum += page.iter().filter_map(|share| share.values.iter().map(number).max()).sum::<u64>();
    }
    Ok(sum)
}

/// Counts ten visits, and returns the number of writes that have failed.
async fn count_visits(sim: Sim, region: &str) -> usize {
    let client = loop {
        match sim.client().region(region).connect().await {
            Ok(client) => break client,
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    };
    let mut share = Share::new(&client, &format!("{region}-{:x}", sim.random()));
    let mut failures = 0;
    for _ in 0..10 {
        let mut result = share.add(1).await;
        while result.is_err() {
            failures += 1;
            result = share.add(0).await;
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    failures
}

async fn count_in_every_region(sim: Sim) -> usize {
    let mut failures = 0;
    for counter in ["eu", "us", "ap"].map(|region| tokio::spawn(count_visits(sim.clone(), region))) {
        failures += counter.await.unwrap();
    }
    sim.healed().await;
    assert_eq!(read(&sim.connect().await.with_level(Level::All)).await, Ok(30));
    failures
}

#[test]
#[ignore = "slow"]
fn each_visit_counts_once() {
    Simulation::new().config(CONFIG).run(|sim| async move {
        count_in_every_region(sim).await;
    });
}

#[test]
#[ignore = "slow"]
fn no_write_fails_in_an_isolated_region() {
    let simulation = Simulation::new().config(CONFIG).faults([FaultKind::RegionCut]);
    simulation.run(|sim| async move { assert_eq!(count_in_every_region(sim).await, 0) });
}
