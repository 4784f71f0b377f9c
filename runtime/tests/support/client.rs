//! Connects and logs in over RESP, HTTP and gRPC. A failure, of the connection or of the request, is returned as text.

use std::fmt::Debug;
use std::io::{self, Read};
use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use quorate_server::client::{Connector, GrpcChannel};
use quorate_server::grpc::proto::kv_client::KvClient;
use quorate_server::grpc::proto::{GetRequest, PutRequest};
use quorate_server::tls::ClientTls;

use super::http::{self, Response};
use super::ports::Addresses;
use super::resp::Resp;
use super::stream::{self, Stream, TlsStream, block_on, block_on_io};
use super::wait::TIMEOUT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Resp,
    Http,
    Grpc,
}

/// A way to connect and log in. The default uses neither TLS nor a password.
#[derive(Clone, Debug, Default)]
pub(crate) struct Client {
    tls: Option<Connector>,
    login: Option<(String, String)>,
}

/// Reads and writes keys over one connection, except that HTTP opens one for each request.
#[derive(Debug)]
pub(crate) enum Session {
    Resp(Resp),
    Http(Client, Addresses),
    Grpc(KvClient<GrpcChannel>),
}

impl Protocol {
    pub(crate) const ALL: [Self; 3] = [Self::Resp, Self::Http, Self::Grpc];

    /// Returns the value of the metric label `api`.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Resp => "resp",
            Self::Http => "http",
            Self::Grpc => "grpc",
        }
    }

    pub(crate) fn address(self, node: &Addresses) -> SocketAddr {
        match self {
            Self::Resp => node.client,
            Self::Http => node.admin,
            Self::Grpc => node.grpc,
        }
    }
}

impl Client {
    pub(crate) fn with_tls(ca: &str, certificate_and_key: Option<(&str, &str)>) -> Self {
        let own = certificate_and_key.map(|(certificate, key)| (certificate.as_bytes(), key.as_bytes()));
        Self { tls: Some(Connector::with_tls(ClientTls::new(ca.as_bytes(), own).unwrap())), login: None }
    }

    pub(crate) fn with_login(self, user: &str, password: &str) -> Self {
        Self { login: Some((user.to_owned(), password.to_owned())), ..self }
    }

    pub(crate) fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
        Ok(match &self.tls {
            Some(connector) => Box::new(TlsStream::connect(connector, address)?),
            None => Box::new(stream::try_connect(address)?),
        })
    }

    pub(crate) fn resp(&self, node: &Addresses) -> Result<Resp, String> {
        let mut resp = Resp::over(self.connect(node.client).map_err(|error| error.to_string())?);
        if let Some((user, password)) = &self.login {
            resp.try_run(&format!("AUTH {user} {password}"))?;
        }
        Ok(resp)
    }

    pub(crate) fn grpc(&self, node: &Addresses) -> Result<KvClient<GrpcChannel>, String> {
        let connector = self.tls.clone().unwrap_or_default();
        let channel = block_on_io(GrpcChannel::open(&connector, &node.grpc.to_string(), TIMEOUT));
        let channel = channel.map_err(|error| error.to_string())?;
        Ok(KvClient::new(match &self.login {
            Some((user, password)) => channel.with_login(user, password.as_bytes()),
            None => channel,
        }))
    }

    /// Sends one HTTP request on a new connection. `line` is its method and target.
    pub(crate) fn request(
        &self,
        address: SocketAddr,
        line: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> io::Result<Response> {
        let login = self.login.as_ref().map(|(user, password)| basic_login(user, password));
        let mut headers = headers.to_vec();
        headers.extend(login.as_deref().map(|login| ("Authorization", login)));
        http::exchange(self.connect(address)?, line, &headers, body)
    }

    /// Returns the body of a 2xx response. Any other is an error with the status code and the body.
    pub(crate) fn http(
        &self,
        node: &Addresses,
        method: &str,
        path: &str,
        headers: &[&str],
        body: &str,
    ) -> Result<String, String> {
        let headers: Vec<_> = headers.iter().copied().map(http::split_header).collect();
        let response = self.request(node.admin, &format!("{method} {path}"), &headers, body.as_bytes());
        let response = response.map_err(|error| error.to_string())?;
        match response.status {
            200..300 => Ok(response.text()),
            status => Err(format!("{status} {}", response.text())),
        }
    }

    pub(crate) fn open(&self, protocol: Protocol, node: &Addresses) -> Result<Session, String> {
        match protocol {
            Protocol::Resp => self.resp(node).map(Session::Resp),
            Protocol::Http => Ok(Session::Http(self.clone(), *node)),
            Protocol::Grpc => self.grpc(node).map(Session::Grpc),
        }
    }

    /// Writes a key over a new connection.
    pub(crate) fn write(&self, protocol: Protocol, node: &Addresses) -> Result<(), String> {
        self.open(protocol, node)?.put("k", "v")
    }

    #[track_caller]
    pub(crate) fn assert_served(&self, node: &Addresses) {
        for protocol in Protocol::ALL {
            assert_eq!(self.write(protocol, node), Ok(()), "{protocol:?}");
        }
    }

    #[track_caller]
    pub(crate) fn assert_refused(&self, node: &Addresses, cause: &str) {
        for protocol in Protocol::ALL {
            let result = self.write(protocol, node);
            let has_cause = result.as_ref().is_err_and(|error| error.contains(cause));
            assert!(has_cause, "{protocol:?}: expected {cause:?}, got {result:?}");
        }
    }

    /// Connects and reads, for a handshake that is expected to fail: TLS 1.3 reports a refused client certificate only
    /// at the first read.
    pub(crate) fn read_after_handshake(&self, address: SocketAddr) -> Result<(), String> {
        self.connect(address).and_then(|mut stream| stream.read_exact(&mut [0])).map_err(|error| error.to_string())
    }
}

impl Session {
    pub(crate) fn put(&mut self, key: &str, value: &str) -> Result<(), String> {
        match self {
            Self::Resp(resp) => resp.try_run(&format!("SET {key} {value}")).map(drop),
            Self::Http(client, node) => client.http(node, "PUT", &format!("/v1/kv/{key}"), &[], value).map(drop),
            Self::Grpc(kv) => {
                let (key, value) = (key.to_owned().into(), value.to_owned().into());
                run_grpc(kv.put(PutRequest { key, value, ..Default::default() })).map(drop)
            }
        }
    }

    pub(crate) fn get(&mut self, key: &str) -> Result<String, String> {
        match self {
            Self::Resp(resp) => resp.try_run(&format!("GET {key}")),
            Self::Http(client, node) => client.http(node, "GET", &format!("/v1/kv/{key}"), &[], ""),
            Self::Grpc(kv) => run_grpc(kv.get(GetRequest { key: key.to_owned().into(), ..Default::default() }))
                .map(|response| String::from_utf8_lossy(&response.value).into_owned()),
        }
    }
}

/// An error has the status code and the message.
pub(crate) fn run_grpc<T>(call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T, String> {
    block_on(call)
        .map(tonic::Response::into_inner)
        .map_err(|status| format!("{:?} {}", status.code(), status.message()))
}

/// Asserts that `result` is an error whose text contains `cause`.
#[track_caller]
pub(crate) fn assert_refused(result: Result<impl Debug, String>, cause: &str) {
    assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "expected {cause:?}, got {result:?}");
}

/// Returns the value of the `Authorization` header for a user and password.
pub(crate) fn basic_login(user: &str, password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}
