//! The CA and the certificates that `quorate config new` writes.

use std::path::{Path, PathBuf};

use quorate_server::config::NewCluster;
use quorate_server::tls::{Authority, Identity, Issued, Role};

use crate::shared::exit::{Exit, Failure, OrExit};
use crate::store::cert::{CA_DAYS, CertificateFiles, HOLDER_DAYS, days};
use crate::store::node_config::ADMIN;

/// A certificate of the new cluster.
pub(super) struct Certificate {
    pub(super) files: CertificateFiles,
    /// The contents to write, or `None` if the existing files are kept.
    pub(super) issued: Option<Issued>,
}

/// All certificates of the new cluster. They are issued before any file is written, so that an error leaves no files.
pub(super) struct Certificates {
    pub(super) ca: Certificate,
    pub(super) admin: Certificate,
    /// One for each member, in the same order.
    pub(super) nodes: Vec<Certificate>,
}

impl Certificates {
    /// Issues the certificates for the cluster `name`. A CA in `dir` is kept, and with it the admin's certificate.
    pub(super) fn issue(dir: &Path, name: &str, cluster: &NewCluster) -> Result<Self, Failure> {
        let (ca, authority) = load_or_create_ca(dir, name)?;
        let issue = |role: Role, holder: &str, hosts: &[String]| {
            let issued = authority.issue(&Identity::new(name, role, holder), hosts, days(HOLDER_DAYS));
            let files = CertificateFiles::of_holder(dir, role, holder);
            issued.map(|issued| Certificate { files, issued: Some(issued) }).or_exit(Exit::Usage)
        };
        let mut admin = issue(Role::User, ADMIN, &[])?;
        if ca.issued.is_none() && admin.files.paths().iter().all(|path| path.exists()) {
            admin.issued = None;
        }
        let nodes = cluster.members().map(|(member, host)| issue(Role::Node, member, &certificate_hosts(host)));
        Ok(Self { ca, admin, nodes: nodes.collect::<Result<_, _>>()? })
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Certificate> {
        [&self.ca, &self.admin].into_iter().chain(&self.nodes)
    }

    /// Returns the paths that [`Self::write`] writes.
    pub(super) fn new_paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.all().filter(|certificate| certificate.issued.is_some()).flat_map(|certificate| certificate.files.paths())
    }

    pub(super) fn write(&self, is_forced: bool) -> Result<(), Failure> {
        self.all().try_for_each(|Certificate { files, issued }| {
            issued.as_ref().map_or(Ok(()), |issued| files.write(issued, is_forced))
        })
    }
}

/// Returns the names for the certificate of a node at `host`, which must also work on the node's own machine.
pub(super) fn certificate_hosts(host: &str) -> Vec<String> {
    let local = ["localhost", "127.0.0.1"].into_iter().filter(|local| *local != host);
    std::iter::once(host).chain(local).map(str::to_owned).collect()
}

fn load_or_create_ca(dir: &Path, name: &str) -> Result<(Certificate, Authority), Failure> {
    let files = CertificateFiles::of_ca(dir);
    if files.paths().iter().all(|path| !path.exists()) {
        let issued = Authority::create(name, days(CA_DAYS)).or_exit(Exit::Io)?;
        let authority = Authority::load(issued.certificate.as_bytes(), issued.key.as_bytes()).or_exit(Exit::Bug)?;
        return Ok((Certificate { files, issued: Some(issued) }, authority));
    }
    let authority =
        files.load_authority("nothing was written. Restore this file of the CA, or use another --out DIR")?;
    match authority.cluster() {
        Some(other) if other != name => Err(Failure::usage(format!(
            "{} is the CA of the cluster {other:?}, not {name:?}; nothing was written. Pass that name with --cluster, \
             or use another --out DIR",
            files.certificate.display()
        ))),
        Some(_) | None => Ok((Certificate { files, issued: None }, authority)),
    }
}
