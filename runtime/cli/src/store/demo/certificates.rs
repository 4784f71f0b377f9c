//! The CA and node certificates of `demo --tls`.
//!
//! They are stored next to the nodes' directories, under the names that `quorate cert` uses. Disk faults do not reach
//! them: bits are flipped only in a data directory, and a full disk affects only writes.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use quorate_server::client::Connector;
use quorate_server::tls::{Authority, ClientTls, Identity, Issued, Role};

/// The subdirectory of the demo's directory that holds the files.
pub(super) const FOLDER: &str = "tls";
/// How far a node's clock may be set back. Certificates are valid from one hour before they are issued, and a node with
/// an earlier time would refuse its peers.
pub(super) const CLOCK_BEHIND_SECONDS_MAX: i32 = 3_000;
const VALIDITY: Duration = Duration::from_hours(365 * 24);

/// The TLS files of a demo cluster.
#[derive(Debug)]
pub(super) struct Certificates {
    folder: PathBuf,
    /// A connector that trusts the CA.
    pub(super) connector: Connector,
}

impl Certificates {
    /// Creates a CA and a certificate for each node, in a new subdirectory of `demo_folder`.
    pub(super) fn create(demo_folder: &Path, cluster: &str, nodes: &[String]) -> anyhow::Result<Self> {
        let folder = demo_folder.join(FOLDER);
        fs::create_dir(&folder).with_context(|| folder.display().to_string())?;
        let ca = Authority::create(cluster, VALIDITY)?;
        write(&folder, "ca", &ca)?;
        let authority = Authority::load(ca.certificate.as_bytes(), ca.key.as_bytes())?;
        let hosts = ["127.0.0.1", "localhost"].map(str::to_owned);
        for node in nodes {
            let issued = authority.issue(&Identity::new(cluster, Role::Node, node), &hosts, VALIDITY)?;
            write(&folder, &format!("node-{node}"), &issued)?;
        }
        Ok(Self { folder, connector: Connector::with_tls(ClientTls::new(ca.certificate.as_bytes(), None)?) })
    }

    pub(super) fn ca_file(&self) -> PathBuf {
        self.folder.join("ca.crt")
    }

    /// Returns the `[tls]` section of a node's configuration file.
    pub(super) fn configuration(&self, node: &str) -> String {
        let [certificate, key] = ["crt", "key"].map(|extension| self.folder.join(format!("node-{node}.{extension}")));
        let ca = self.ca_file();
        format!("\n[tls]\nmode = \"require\"\ncert_file = {certificate:?}\nkey_file = {key:?}\nca_file = {ca:?}\n")
    }
}

/// Writes `NAME.crt`, and `NAME.key` readable only by its owner.
fn write(folder: &Path, name: &str, issued: &Issued) -> anyhow::Result<()> {
    for (extension, mode, text) in [("crt", 0o644, &issued.certificate), ("key", 0o600, &issued.key)] {
        let path = folder.join(format!("{name}.{extension}"));
        let file = File::options().write(true).create_new(true).mode(mode).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).with_context(|| path.display().to_string())?;
    }
    Ok(())
}
