//! Refuses to create a cluster whose metadata could outgrow one message and one log record.

use quorate_core::cluster::ClusterState;

use super::{EngineSettings, Problems, Settings};

impl Settings {
    /// Checks the size of the cluster that this start would bootstrap on an empty data directory. Existing clusters are
    /// exempt, and so is the memory engine, which bootstraps at every start.
    ///
    /// # Errors
    /// Returns [`Problems`] if the metadata could exceed 8 MiB.
    pub fn check_metadata_size(&self) -> Result<(), Problems> {
        let is_durable = !matches!(self.engine, EngineSettings::Memory);
        if !is_durable || !self.sections.cluster.bootstrap || self.data_dir().join("log").exists() {
            return Ok(());
        }
        let cluster = ClusterState::bootstrapped(self.bootstrap.clone());
        if !cluster.is_oversized() {
            return Ok(());
        }
        Err(Problems(vec![format!(
            "the metadata of {} placement groups with {} partitions each could exceed 8 MiB; lower \
             cluster.partitions, or give more keyspaces the same n and regions. To join an existing cluster, unset \
             cluster.bootstrap",
            cluster.groups().count(),
            cluster.partitions()
        )]))
    }
}
