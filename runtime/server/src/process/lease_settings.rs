//! Waits out the read leases of the previous run when `timeouts.lease` or `timeouts.election` has changed.
//!
//! A voter protects outstanding leases for as long as its settings require. With different settings it could help elect
//! a leader that evicts a replica too early; see [`Config::lease_horizon`]. The file `lease-settings` in the data
//! directory holds the values of the last run, so an upgrade that changes their default is covered too. If
//! the file is missing, they are assumed to be unchanged.

use std::path::Path;

use quorate_console::format::format_duration;
use quorate_core::types::config::Config;
use quorate_core::types::time::Duration;
use quorate_storage::MirroredFile;
use tracing::{info, warn};

const FILE: MirroredFile = MirroredFile::LEASE_SETTINGS;

/// Returns once the node may take part in elections with `config`.
pub(super) async fn adopt(data_dir: &Path, config: &Config) {
    let current = (config.lease, config.election_timeout);
    if let Some((lease, election_timeout)) = FILE.read::<(Duration, Duration)>(data_dir)
        && (lease, election_timeout) != current
        && lease > Duration::ZERO
    {
        let horizon = Config { lease, election_timeout, ..config.clone() }.lease_horizon();
        let wait = std::time::Duration::from_micros(horizon.as_micros());
        info!(
            ev = "lease.wait",
            "timeouts.lease or timeouts.election has changed; this node starts in {}, when the read leases of its last \
                 run have expired",
            format_duration(wait)
        );
        tokio::time::sleep(wait).await;
    }
    // A node with a full disk must still start, to serve reads and deletes.
    if let Err(error) = FILE.write(data_dir, &current) {
        warn!(
            ev = "disk.error",
            "cannot write {}: {error}; before restarting with a different timeouts.lease or timeouts.election, \
             leave this node stopped for the sum of both",
            FILE.paths(data_dir)[0].display()
        );
    }
}
