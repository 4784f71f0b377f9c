//! The settings that configure security, and the loading of the files that they name.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;

use super::users::Users;
use super::users_file;
use crate::secret::Secret;
use crate::tls::{Identity, NodeFiles, NodeTls, Role};

/// Maximum size of a certificate, key, deny or users file.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Which connections use TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum TlsMode {
    #[default]
    Off,
    /// Listeners accept both kinds; peers are dialed without TLS.
    Accept,
    /// Listeners accept both kinds; peers are dialed with TLS.
    Prefer,
    Require,
}

impl TlsMode {
    pub(crate) const ALL: [Self; 4] = [Self::Off, Self::Accept, Self::Prefer, Self::Require];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Prefer => "prefer",
            Self::Require => "require",
        }
    }
}

/// Which peers without TLS must prove the cluster secret, if this node has one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PeerAuth {
    /// None.
    Optional,
    /// Those that ask to join; and all, once a node that started on an empty disk has seen every member's proof.
    #[default]
    Auto,
    /// All.
    Require,
}

/// The security settings of a node. The default disables everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sources {
    pub(crate) cluster: String,
    pub(crate) node: String,
    pub(crate) tls_mode: TlsMode,
    /// The paths. That of the deny list may be empty.
    pub(crate) tls_files: NodeFiles<String>,
    /// The path, or empty.
    pub(crate) users_file: String,
    pub(crate) password: Option<Secret>,
    pub(crate) secret: Option<Secret>,
    pub(crate) peer_auth: PeerAuth,
}

/// The contents of the files at one moment. An unreadable file has the reason instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Contents {
    pub(super) tls: Result<Option<NodeFiles<Secret>>, String>,
    pub(super) users: Result<Option<Secret>, String>,
}

impl Sources {
    /// Returns what is wrong with the files.
    pub(crate) fn problems(&self) -> Vec<String> {
        let contents = self.read();
        [self.load_tls(&contents).err(), self.load_users(&contents).err()].into_iter().flatten().collect()
    }

    pub(super) fn read(&self) -> Contents {
        let NodeFiles { certificate, key, ca, deny } = &self.tls_files;
        let tls = || {
            Ok(NodeFiles {
                certificate: Secret::new(read_file("tls.cert_file", certificate)?.0),
                key: Secret::new(read_private_file("tls.key_file", key)?),
                ca: Secret::new(read_file("tls.ca_file", ca)?.0),
                deny: Secret::new(if deny.is_empty() { Vec::new() } else { read_file("tls.deny_file", deny)?.0 }),
            })
        };
        let users = || read_private_file("auth.users_file", &self.users_file).map(Secret::new);
        Contents {
            tls: (self.tls_mode != TlsMode::Off).then(tls).transpose(),
            users: (!self.users_file.is_empty()).then(users).transpose(),
        }
    }

    pub(super) fn load_tls(&self, contents: &Contents) -> Result<Option<NodeTls>, String> {
        let Some(NodeFiles { certificate, key, ca, deny }) = contents.tls.as_ref()? else { return Ok(None) };
        let files =
            NodeFiles { certificate: certificate.bytes(), key: key.bytes(), ca: ca.bytes(), deny: deny.bytes() };
        let names = NodeFiles {
            certificate: format!("tls.cert_file {}", self.tls_files.certificate),
            key: format!("tls.key_file {}", self.tls_files.key),
            ca: format!("tls.ca_file {}", self.tls_files.ca),
            deny: format!("tls.deny_file {}", self.tls_files.deny),
        };
        let identity = Identity::new(&self.cluster, Role::Node, &self.node);
        NodeTls::new(files, &names, &identity).map(Some).map_err(|error| error.to_string())
    }

    pub(super) fn load_users(&self, contents: &Contents) -> Result<Users, String> {
        let listed = contents.users.as_ref()?.as_ref().map(|text| users_file::parse(text.bytes())).transpose();
        let users = listed.and_then(|listed| Users::new(listed, self.password.as_ref()));
        users.map_err(|problem| format!("auth.users_file {} {problem}", self.users_file))
    }
}

/// Reads the file at `path`, the value of `key`, unless all users of the machine can access it.
pub(crate) fn read_private_file(key: &str, path: &str) -> Result<Vec<u8>, String> {
    match read_file(key, path)? {
        (_, mode) if mode & 0o007 != 0 => {
            Err(format!("{key} {path} is accessible to all users of this machine; run chmod 600 on it"))
        }
        (contents, _) => Ok(contents),
    }
}

/// Returns the contents and the mode of a file.
fn read_file(key: &str, path: &str) -> Result<(Vec<u8>, u32), String> {
    let read = || {
        let (file, mut contents) = (std::fs::File::open(path)?, Vec::new());
        let mode = file.metadata()?.permissions().mode();
        if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut contents)? as u64 > FILE_BYTES_MAX {
            return Err(std::io::Error::other("it is larger than 16 MiB"));
        }
        Ok((contents, mode))
    };
    read().map_err(|error| format!("{key} {path} cannot be read: {error}"))
}
