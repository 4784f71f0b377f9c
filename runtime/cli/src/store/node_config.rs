//! Loads a node's configuration, and finds in it what other commands need to reach the node.

use std::path::{Path, PathBuf};

use quorate_server::config::{Config, Problems};

use crate::shared::exit::Failure;
use crate::shared::input_file::read_text;

/// The user whose certificate `quorate config new` writes next to that of the CA.
pub(crate) const ADMIN: &str = "admin";

/// The files with which an operator's command authenticates. Except for the CA, each is set only if it
/// exists.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    pub(crate) token: Option<PathBuf>,
    pub(crate) password: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
    /// The certificate of [`ADMIN`], and its key.
    pub(crate) certificate: Option<(PathBuf, PathBuf)>,
}

/// Merges a file, the environment and the arguments of `--set`.
pub(crate) fn load(file: Option<&Path>, set: &[String]) -> Result<Config, Problems> {
    let read = |file: &Path| match read_text(file) {
        Ok(text) => Ok((file.display().to_string(), text)),
        Err(failure) => Err(Problems(vec![failure.error.to_string()])),
    };
    let file = file.map(read).transpose()?;
    let environment =
        std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    Config::load(file.as_ref().map(|(name, text)| (name.as_str(), text.as_str())), environment, set)
}

/// Builds a usage error that lists all problems, one per line.
pub(crate) fn invalid_config(problems: Problems) -> Failure {
    Failure::usage(format!("invalid configuration:\n  {}", problems.0.join("\n  ")))
}

impl Credentials {
    pub(crate) fn of(config: &Config) -> Self {
        // An operator's machine may have only some of a node's files.
        let existing = |path: &Path| path.exists().then(|| path.to_owned());
        let (auth, tls) = (&config.sections.auth, &config.sections.tls);
        let ca = (!tls.ca_file.is_empty() && tls.mode != "off").then(|| PathBuf::from(&tls.ca_file));
        let admin_file = |extension| existing(&ca.as_ref()?.with_file_name(format!("user-{ADMIN}.{extension}")));
        Self {
            token: existing(Path::new(&auth.admin_token_file)),
            password: existing(Path::new(&auth.password_file)),
            certificate: admin_file("crt").zip(admin_file("key")),
            ca,
        }
    }

    pub(crate) fn into_paths(self) -> impl Iterator<Item = PathBuf> {
        let (certificate, key) = self.certificate.unzip();
        [self.token, self.password, self.ca, certificate, key].into_iter().flatten()
    }
}
