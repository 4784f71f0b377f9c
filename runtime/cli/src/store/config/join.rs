//! `quorate config join`: writes the directory with which a new node joins a cluster.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_server::config::{Config, JoiningNode, NewCluster};
use quorate_server::internal::joining_nodes;
use quorate_server::tls::{Identity, Issued, Role};
use serde_json::json;

use super::member::{Member, PerHost};
use super::tls::certificate_hosts;
use crate::shared::console::{Console, Format, ResultFile};
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::files::{Files, is_same_file};
use crate::store::access::read_file;
use crate::store::cert::{CertificateFiles, HOLDER_DAYS, days};
use crate::store::new_file::{self, PRIVATE, PUBLIC, refuse_existing};
use crate::store::node_config::{self, invalid_config};

/// Write everything that a new node needs to join a cluster into one directory
///
/// The node gets the settings and secrets of the member in --config, and with TLS a certificate of its own. Copy the
/// directory to its machine, start it there, and admit it with `quorate cluster add`. The cluster is not contacted.
#[derive(Args, Debug)]
pub(super) struct Join {
    /// Name of the new node, and the address at which the members reach it
    #[arg(value_name = "NAME=HOST")]
    node: Member,
    #[command(flatten)]
    per_host: PerHost,
    /// Configuration file of a member
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Set one key of the new node, such as node.region=eu or listen.peer=0.0.0.0:7400
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// Output directory; defaults to the node's name
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Directory that contains ca.crt and ca.key; defaults to that of the member's tls.ca_file
    #[arg(long, value_name = "DIR")]
    ca_dir: Option<PathBuf>,
    /// Do not issue a certificate, because it comes from another CA
    #[arg(long, conflicts_with = "ca_dir")]
    no_cert: bool,
    /// Overwrite existing files
    #[arg(long)]
    force: bool,
}

/// A file to write.
struct Output {
    path: PathBuf,
    contents: Vec<u8>,
    mode: u32,
}

impl Join {
    pub(super) fn run(&self, console: &Console) -> CommandResult {
        let Member { name: Some(name), host } = &self.node else {
            return Err(Failure::usage(format!("the new node needs a name, such as n4={}", self.node.host)));
        };
        let member = node_config::load(Some(&self.config), &[]).map_err(invalid_config)?;
        let names = self.per_host.names(name);
        let nodes = joining_nodes(&member, &names, host, &self.set).map_err(invalid_config)?;
        let out = self.out.as_deref().unwrap_or(Path::new(name));
        // The nodes agree in their shared files and their use of TLS.
        let node = &nodes[0];

        // Nothing is written until all contents are known, so that an error leaves no files.
        let mut outputs = Vec::new();
        for (name, node) in names.iter().zip(&nodes) {
            outputs.push(Output { path: config_path(out, name), contents: node.file.clone().into(), mode: PUBLIC });
        }
        for copy in &node.copies {
            let (path, mode) = (out.join(copy.target), if copy.is_private { PRIVATE } else { PUBLIC });
            // The directory of the member's file already has the shared files.
            if !is_same_file(Path::new(&copy.source), &path) {
                outputs.push(Output { path, contents: read_file(Path::new(&copy.source))?, mode });
            }
        }
        if node.needs_certificate && !self.no_cert {
            for name in &names {
                let issued = self.issue(&member, name, host)?;
                let files = certificate_files(out, name);
                outputs.push(Output { path: files.certificate, contents: issued.certificate.into(), mode: PUBLIC });
                outputs.push(Output { path: files.key, contents: issued.key.into(), mode: PRIVATE });
            }
        }
        let paths: Vec<&PathBuf> = outputs.iter().map(|output| &output.path).collect();
        let inputs = Files::default().reads([&self.config]).reads(node.copies.iter().map(|copy| &copy.source));
        inputs.writes("--out", paths.clone()).check()?;
        if !self.force {
            refuse_existing(paths.clone(), "--out")?;
        }
        for Output { path, contents, mode } in &outputs {
            new_file::write(path, contents, *mode, self.force)?;
        }

        let text = match console.format {
            Format::Text => {
                let noun = if self.per_host.is_shared() { "nodes" } else { "node" };
                let cluster = &member.sections.cluster.name;
                let mut lines = vec![format!("{noun} {} at {host}, for cluster {cluster}", names.join(", "))];
                lines.extend(paths.iter().map(|path| format!("  {}", path.display())));
                lines.extend(self.next_steps(out, &names, &nodes));
                lines.join("\n")
            }
            Format::Json | Format::Jsonl => json!({
                "schema": "quorate.join/1", "member": names[0], "members": names, "host": host,
                "file": config_path(out, &names[0]), "files": paths,
            })
            .to_string(),
        };
        console.print(&ResultFile::default(), &format!("{text}\n"))?;
        Ok(Exit::Ok)
    }

    fn next_steps(&self, out: &Path, names: &[String], nodes: &[JoiningNode]) -> Vec<String> {
        let host = &self.node.host;
        let is_shared = self.per_host.is_shared();
        let mut lines = Vec::new();
        for name in names.iter().filter(|_| nodes[0].needs_certificate && self.no_cert) {
            let files = certificate_files(out, name);
            let [certificate, key] = files.paths().map(|path| path.display());
            lines.push(format!("put the certificate of {name} into {certificate}, and the key into {key}"));
        }

        let started = if is_shared { "each node with its own file" } else { "it" };
        let file = config_path(out, &names[0]);
        lines.push(format!(
            "copy these files to {host}, and start {started}:  quorate serve --config {}",
            file.display()
        ));

        let config = self.config.display();
        if is_shared && !nodes.iter().any(|node| node.is_replacement) {
            lines.push(format!("then admit them:  quorate cluster add --host {host} --config {config}"));
            return lines;
        }
        for (name, node) in names.iter().zip(nodes) {
            let command = if node.is_replacement { "replace" } else { "add" };
            let admitted = if is_shared { name } else { "it" };
            lines.push(format!("then admit {admitted}:  quorate cluster {command} {name} --config {config}"));
        }
        lines
    }

    fn issue(&self, member: &Config, name: &str, host: &str) -> Result<Issued, Failure> {
        let beside_ca_file = Path::new(&member.sections.tls.ca_file).parent().unwrap_or(Path::new("."));
        let authority = CertificateFiles::of_ca(self.ca_dir.as_deref().unwrap_or(beside_ca_file)).load_authority(
            "nothing was written. Name the CA's directory with --ca-dir DIR, or pass --no-cert to use another CA",
        )?;
        let identity = Identity::new(&member.sections.cluster.name, Role::Node, name);
        authority.issue(&identity, &certificate_hosts(host), days(HOLDER_DAYS)).or_exit(Exit::Usage)
    }
}

fn config_path(out: &Path, name: &str) -> PathBuf {
    out.join(format!("{name}.toml"))
}

fn certificate_files(out: &Path, name: &str) -> CertificateFiles {
    CertificateFiles::of_holder(&out.join(NewCluster::TLS_DIR), Role::Node, name)
}
