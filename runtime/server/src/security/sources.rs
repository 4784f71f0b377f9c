//! The settings that configure security, and the loading of the files that they name.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use super::users::Users;
use super::users_file;
use crate::secret::Secret;
use crate::tls::{Authorities, DenyList, Identity, NodeFiles, NodeTls, OwnCertificate, Role};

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

/// The security settings of a node. The default has neither TLS nor credentials.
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
    /// Whether anything that reaches the peer port without TLS may act as a member.
    pub(crate) is_peer_auth_optional: bool,
}

/// The contents of a file, `None` if it is not in use, or the reason why it cannot be read.
pub(super) type File = Result<Option<Secret>, String>;

/// The contents of the files at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Contents {
    /// The node's certificate and its key.
    pub(super) own: [File; 2],
    pub(super) ca: File,
    pub(super) deny: File,
    pub(super) users: File,
}

impl Contents {
    /// Takes the parts on which two consecutive reads agree.
    pub(super) fn settle(&mut self, previous: &Self, latest: &Self) {
        fn take<T: Clone + PartialEq>(settled: &mut T, previous: &T, latest: &T) {
            if previous == latest {
                settled.clone_from(latest);
            }
        }
        take(&mut self.own, &previous.own, &latest.own);
        take(&mut self.ca, &previous.ca, &latest.ca);
        take(&mut self.deny, &previous.deny, &latest.deny);
        take(&mut self.users, &previous.users, &latest.users);
    }
}

impl Sources {
    pub(super) fn read(&self) -> Contents {
        let NodeFiles { certificate, key, ca, deny } = &self.tls_files;
        let has_tls = self.tls_mode != TlsMode::Off;
        let public = |is_used: bool, key, path| is_used.then(|| Ok(Secret::new(read_file(key, path)?.0))).transpose();
        let private =
            |is_used: bool, key, path| is_used.then(|| read_private_file(key, path).map(Secret::new)).transpose();
        Contents {
            own: [public(has_tls, "tls.cert_file", certificate), private(has_tls, "tls.key_file", key)],
            ca: public(has_tls, "tls.ca_file", ca),
            deny: public(has_tls && !deny.is_empty(), "tls.deny_file", deny),
            users: private(!self.users_file.is_empty(), "auth.users_file", &self.users_file),
        }
    }

    /// Loads all TLS files, unless the mode is off.
    pub(super) fn load_tls(&self, contents: &Contents) -> Result<Option<NodeTls>, String> {
        if self.tls_mode == TlsMode::Off {
            return Ok(None);
        }
        let (own, authorities) = (self.load_own(contents)?, self.load_authorities(contents)?);
        let deny = self.load_deny_list(contents)?;
        self.check_own(&own, &authorities)?;
        Ok(Some(NodeTls::new(Arc::new(own), Arc::new(authorities), Arc::new(deny))))
    }

    pub(super) fn load_own(&self, contents: &Contents) -> Result<OwnCertificate, String> {
        let [certificate, key] = &contents.own;
        OwnCertificate::parse(
            (bytes(certificate)?, &format!("tls.cert_file {}", self.tls_files.certificate)),
            (bytes(key)?, &format!("tls.key_file {}", self.tls_files.key)),
            &Identity::new(&self.cluster, Role::Node, &self.node),
        )
        .map_err(|error| error.to_string())
    }

    pub(super) fn load_authorities(&self, contents: &Contents) -> Result<Authorities, String> {
        Authorities::parse(bytes(&contents.ca)?).map_err(|error| format!("tls.ca_file {} {error}", self.tls_files.ca))
    }

    pub(super) fn load_deny_list(&self, contents: &Contents) -> Result<DenyList, String> {
        let list = DenyList::parse(bytes(&contents.deny)?);
        list.map_err(|error| format!("tls.deny_file {} {error}", self.tls_files.deny))
    }

    pub(super) fn check_own(&self, own: &OwnCertificate, authorities: &Authorities) -> Result<(), String> {
        own.check(authorities).map_err(|problem| format!("tls.cert_file {} {problem}", self.tls_files.certificate))
    }

    /// Loads the users that replace `current`, which is `None` at the start.
    pub(super) fn load_users(&self, contents: &Contents, current: Option<&Users>) -> Result<Users, String> {
        let listed = contents.users.as_ref()?.as_ref().map(|text| users_file::parse(text.bytes())).transpose();
        let users = listed.and_then(|listed| Users::new(listed, self.password.as_ref(), current));
        users.map_err(|problem| format!("auth.users_file {} {problem}", self.users_file))
    }
}

/// Returns the contents of a file, which are empty if it is not in use.
pub(super) fn bytes(file: &File) -> Result<&[u8], String> {
    Ok(file.as_ref()?.as_ref().map_or(&[], Secret::bytes))
}

/// Reads the file at `path`, the value of `key`, unless all users of the machine can access it.
pub(crate) fn read_private_file(key: &str, path: &str) -> Result<Vec<u8>, String> {
    match read_file(key, path)? {
        (_, mode) if mode & 0o007 != 0 => {
            // Kubernetes keeps the files of a volume behind this link, and mounts them read-only.
            let is_projected = std::path::Path::new(path).with_file_name("..data").is_symlink();
            let advice = if is_projected {
                "set defaultMode: 0440 on its volume, and fsGroup on the pod"
            } else {
                "run chmod 600 on it"
            };
            Err(format!("{key} {path} is accessible to all users of this machine; {advice}"))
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
