//! `--config FILE`: loads an operator's cluster for the simulator. It reads that one file, and no environment variable.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_sim::internal::Deployment;

/// A cluster, and the file that describes it.
#[derive(Clone, Debug)]
pub(crate) struct OwnCluster {
    pub(crate) file: PathBuf,
    pub(crate) deployment: Arc<Deployment>,
    /// What a sweep of this file does not test, one sentence each.
    pub(crate) caveats: Vec<String>,
}

#[cfg(not(feature = "store"))]
pub(super) fn parse(_: &str) -> Result<OwnCluster, String> {
    Err("this build has no server, and cannot read its configuration; use a build with the feature store".to_owned())
}

#[cfg(feature = "store")]
pub(crate) use with_store::{ClusterModel, NODE_KEYS, NODES_MAX, load, parse};

#[cfg(feature = "store")]
mod with_store {
    use std::path::Path;

    use quorate_core::types::id::NodeId;
    use quorate_server::config::{Config, Origin, Problems, Sections};
    use quorate_server::internal::{Topology, topology};

    use super::{Deployment, OwnCluster};
    use crate::shared::input_file::read_text;

    /// The largest cluster that the simulator runs.
    pub(crate) const NODES_MAX: usize = 100;

    /// The keys of a node's configuration that change a simulated run, and that an experiment can set.
    pub(crate) const NODE_KEYS: [[&str; 2]; 15] = [
        ["cluster", "rf"],
        ["cluster", "partitions"],
        ["cluster", "voters"],
        ["cluster", "down_after"],
        ["cluster", "chain_members_min"],
        ["timeouts", "request"],
        ["timeouts", "replica"],
        ["timeouts", "clock_drift_max"],
        ["timeouts", "repair"],
        ["timeouts", "election"],
        ["timeouts", "lease"],
        ["timeouts", "probe"],
        ["limits", "waiting"],
        ["limits", "hints"],
        ["limits", "hints_age"],
    ];
    /// The other keys that a run follows, or that only say who the members are.
    const OTHER_USED_KEYS: [[&str; 2]; 4] =
        [["storage", "max_value"], ["node", "id"], ["cluster", "initial_members"], ["cluster", "dns_name"]];

    /// What the simulator makes of a configuration.
    #[derive(Debug)]
    pub(crate) struct ClusterModel {
        pub(crate) deployment: Deployment,
        /// The host of each member's peer address.
        pub(crate) hosts: Vec<String>,
        /// The differences from the configuration, one sentence each.
        pub(crate) caveats: Vec<String>,
    }

    pub(crate) fn parse(file: &str) -> Result<OwnCluster, String> {
        let config = load(Path::new(file), &[]).map_err(|problems| problems.to_string())?;
        let ClusterModel { deployment, mut caveats, .. } =
            ClusterModel::of(&config).map_err(|problems| problems.to_string())?;

        if *config.origin("cluster", "partitions") != Origin::Default {
            caveats.push("cluster.partitions is not simulated: a run has 4 or 16".to_owned());
        }
        if !deployment.has_deadlines() {
            caveats.push("availability deadlines are not checked: they hold for the default timeouts".to_owned());
        }
        Ok(OwnCluster { file: file.into(), deployment: deployment.into(), caveats })
    }

    /// Loads a node's file, and applies `KEY=VALUE` settings.
    pub(crate) fn load(file: &Path, settings: &[String]) -> Result<Config, Problems> {
        let text = read_text(file).map_err(|failure| Problems(vec![failure.error.to_string()]))?;
        let name = file.display().to_string();
        if Config::load(Some((&name, &text)), [], &[])?.is_file_empty() {
            return Err(Problems(vec![format!("{name} sets no key; expected the configuration of a node")]));
        }
        Config::load(Some((&name, &text)), [], settings)
    }

    impl ClusterModel {
        pub(crate) fn of(config: &Config) -> Result<Self, Problems> {
            if config.members.len() > NODES_MAX {
                let count = config.members.len();
                return Err(Problems(vec![format!(
                    "the cluster has {count} members; the simulator runs up to {NODES_MAX}"
                )]));
            }

            let Topology { bootstrap, members, node } = topology(config)?;
            let entry = |id: NodeId| members.iter().find(|it| it.id == id.0).expect("every member has an entry");
            let name = |id: NodeId| entry(id).name.clone();
            let cluster = &config.sections.cluster;
            let deployment =
                Deployment::new(&bootstrap, &name, node, cluster.down_after.0.as_micros(), cluster.chain_members_min);

            let hosts = bootstrap.members().iter().map(|member| host(&entry(member.id).peer).to_owned()).collect();
            Ok(Self { caveats: caveats(config, &deployment), deployment, hosts })
        }
    }

    fn host(address: &str) -> &str {
        address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
    }

    /// A key counts as not simulated unless it is listed above, so a new one cannot be ignored in silence.
    fn caveats(config: &Config, deployment: &Deployment) -> Vec<String> {
        let ignored: Vec<String> = Sections::KEYS
            .iter()
            .map(|&(section, key, _)| [section, key])
            .filter(|[section, key]| *config.origin(section, key) != Origin::Default)
            .filter(|key| !NODE_KEYS.contains(key) && !OTHER_USED_KEYS.contains(key))
            .map(|key| key.join("."))
            .collect();

        let mut caveats = Vec::new();
        if !ignored.is_empty() {
            caveats.push(format!("set, but not simulated: {}", ignored.join(", ")));
        }
        if config.sections.storage.engine == "memory" {
            caveats.push("the memory engine loses its data in a crash, but simulated nodes keep theirs".to_owned());
        }
        if deployment.config().repair_interval != config.sections.timeouts.repair.0 {
            let seconds = deployment.config().repair_interval.as_micros() / 1_000_000;
            caveats.push(format!("timeouts.repair is simulated as {seconds}s"));
        }
        caveats
    }
}
