//! The flags with which client commands connect and log in: TLS files, a user name and a password.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use quorate_client::{Builder, Client};
use quorate_server::client::{Connection, Connector};
use quorate_server::secret::Secret;
use quorate_server::tls::{ClientTls, Socket};

use super::error_reply::{connection_failure, reply_failure};
use super::node_config::Credentials;
use crate::shared::exit::{Exit, Failure, OrExit};

/// The flags for TLS and authentication.
#[derive(Args, Clone, Debug)]
pub(crate) struct AccessArgs {
    /// File that contains the client password
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// User to log in as, with --password-file; defaults to the user `default`
    #[arg(long, requires = "password_file", value_name = "NAME")]
    user: Option<String>,
    /// Connect with TLS, and trust the CA certificates in this file
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Client certificate that identifies the user
    #[arg(long, requires_all = ["tls_key", "tls_ca"], value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// Private key of the client certificate
    #[arg(long, requires = "tls_cert", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// The files are read only once, because they may be pipes.
    #[arg(skip)]
    loaded: OnceLock<Box<Access>>,
}

/// The way in which a client connects and logs in. The default uses neither TLS nor a password.
#[derive(Clone, Debug, Default)]
pub(crate) struct Access {
    pub(crate) connector: Connector,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Secret>,
}

impl AccessArgs {
    /// Returns these flags, completed with the files from a node's configuration. A login on the command line is used
    /// alone, and a certificate is preferred to the password, whose user may lack the admin right.
    pub(crate) fn or(&self, found: Credentials) -> Self {
        let mut flags = Self { tls_ca: self.tls_ca.clone().or(found.ca), loaded: OnceLock::new(), ..self.clone() };
        if self.password_file.is_none() && self.tls_cert.is_none() {
            flags.password_file = found.password.filter(|_| found.certificate.is_none());
            (flags.tls_cert, flags.tls_key) = found.certificate.unzip();
        }
        flags
    }

    /// Reads the files that the flags name.
    pub(crate) fn load(&self) -> Result<Access, Failure> {
        if let Some(access) = self.loaded.get() {
            return Ok(Access::clone(access));
        }
        let password = self.password_file.as_deref().map(read_file).transpose()?;
        let password = password.map(|text| Secret::new(password_in(&text)));
        let access = Access { connector: self.connector()?, user: self.user.clone(), password };
        Ok(Access::clone(self.loaded.get_or_init(|| Box::new(access))))
    }

    fn connector(&self) -> Result<Connector, Failure> {
        let Some(ca) = &self.tls_ca else { return Ok(Connector::default()) };
        let certificate = self.tls_cert.as_deref().map(read_file).transpose()?;
        let key = self.tls_key.as_deref().map(read_file).transpose()?;
        let tls = ClientTls::new(&read_file(ca)?, certificate.as_deref().zip(key.as_deref()));
        let flags = if key.is_some() { "--tls-ca, --tls-cert and --tls-key" } else { "--tls-ca" };
        tls.map(Connector::with_tls).map_err(|error| Failure::usage(format!("{error}; check {flags}")))
    }
}

impl Access {
    /// Returns the settings of a client of the cluster at `addresses`.
    pub(crate) fn client(&self, addresses: impl IntoIterator<Item = impl Into<String>>) -> Builder {
        let builder = self.connector.client_tls().into_iter().fold(Client::builder(addresses), Builder::tls);
        match &self.password {
            Some(password) => builder.login(self.user.as_deref().unwrap_or("default"), password.bytes()),
            None => builder,
        }
    }

    /// Opens a RESP connection, without logging in.
    pub(crate) async fn open(&self, address: &str, timeout: Duration) -> io::Result<Connection<Socket>> {
        self.connector.open(address, timeout).await
    }

    /// Logs in with the password, if there is one. Fails with `Exit::Permission` if the node refuses it.
    pub(crate) async fn log_in(&self, connection: &mut Connection<Socket>, timeout: Duration) -> Result<(), Failure> {
        let Some(password) = &self.password else { return Ok(()) };
        match connection.log_in(self.user.as_deref(), password.bytes(), timeout).await.map_err(connection_failure)? {
            None => Ok(()),
            Some(message) => Err(Failure { exit: Exit::Permission, ..reply_failure(&message) }),
        }
    }
}

/// Returns the password in the contents of a password file: everything except trailing whitespace.
pub(crate) fn password_in(text: &[u8]) -> &[u8] {
    text.trim_ascii_end()
}

/// Reads a whole file. The error names it.
pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).with_context(|| path.display().to_string()).or_exit(Exit::Io)
}
