//! `--config FILE`: loads an operator's cluster for the simulator. It reads that one file, and no environment variable.

use std::path::PathBuf;
use std::sync::Arc;

use quorate_sim::internal::Deployment;

/// A cluster, and the file that describes it.
#[derive(Clone, Debug)]
pub(crate) struct OwnCluster {
    pub(crate) file: PathBuf,
    pub(crate) deployment: Arc<Deployment>,
}

#[cfg(not(feature = "store"))]
pub(super) fn parse(_: &str) -> Result<OwnCluster, String> {
    Err("this build has no server, and cannot read its configuration; use a build with the feature store".to_owned())
}

#[cfg(feature = "store")]
pub(crate) use with_store::{NODES_MAX, deployment, load, parse};

#[cfg(feature = "store")]
mod with_store {
    use std::path::Path;

    use quorate_node::types::id::NodeId;
    use quorate_server::config::{Config, Problems};
    use quorate_server::internal::{Topology, topology};

    use super::{Deployment, OwnCluster};
    use crate::cli::shared::input_file::read_text;

    /// The largest cluster that the simulator runs.
    pub(crate) const NODES_MAX: usize = 100;

    pub(crate) fn parse(file: &str) -> Result<OwnCluster, String> {
        let deployment = load(Path::new(file), &[]).and_then(|config| deployment(&config));
        Ok(OwnCluster { file: file.into(), deployment: deployment.map_err(|problems| problems.to_string())?.into() })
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

    pub(crate) fn deployment(config: &Config) -> Result<Deployment, Problems> {
        if config.members.len() > NODES_MAX {
            let count = config.members.len();
            return Err(Problems(vec![format!(
                "the cluster has {count} members; the simulator runs up to {NODES_MAX}"
            )]));
        }
        let Topology { bootstrap, members, node } = topology(config)?;
        let name = |id: NodeId| members.iter().find(|it| it.id == id.0).map_or(id.to_string(), |it| it.name.clone());
        let cluster = &config.sections.cluster;
        Ok(Deployment::new(&bootstrap, &name, node, cluster.down_after.0.as_micros(), cluster.chain_members_min))
    }
}
