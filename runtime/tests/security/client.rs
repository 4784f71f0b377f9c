//! Blocking clients for RESP, HTTP and gRPC. Every failure, of the connection or of the request, is returned as text.

use std::io;

use quorate_server::client::{Connection, Connector, GrpcChannel, Reply, explain_error};
use quorate_server::grpc::proto::kv_client::KvClient;
use quorate_server::grpc::proto::{GetRequest, PutRequest};
use quorate_server::tls::{ClientTls, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Builder, Runtime};

use super::harness::{Addresses, TIMEOUT};
use crate::http;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Resp,
    Http,
    Grpc,
}

pub(crate) const PROTOCOLS: [Protocol; 3] = [Protocol::Resp, Protocol::Http, Protocol::Grpc];

/// A way to connect and log in. The default uses neither TLS nor a password.
#[derive(Clone, Debug, Default)]
pub(crate) struct Client {
    connector: Connector,
    login: Option<(String, String)>,
}

#[derive(Debug)]
pub(crate) struct Resp(Connection<Socket>);

/// Reads and writes keys over one connection, except that HTTP opens one for each request.
#[derive(Debug)]
pub(crate) enum Session {
    Resp(Resp),
    Http(Client, Addresses),
    Grpc(KvClient<GrpcChannel>),
}

impl Client {
    pub(crate) fn with_tls(ca: &str, certificate_and_key: Option<(&str, &str)>) -> Self {
        let own = certificate_and_key.map(|(certificate, key)| (certificate.as_bytes(), key.as_bytes()));
        Self { connector: Connector::with_tls(ClientTls::new(ca.as_bytes(), own).unwrap()), login: None }
    }

    pub(crate) fn with_login(self, user: &str, password: &str) -> Self {
        Self { login: Some((user.to_owned(), password.to_owned())), ..self }
    }

    pub(crate) async fn connect(&self, address: &str) -> io::Result<Socket> {
        self.connector.connect(address, TIMEOUT).await
    }

    pub(crate) fn resp(&self, node: &Addresses) -> Result<Resp, String> {
        let mut resp = Resp(Connection::over(run_io(self.connect(&node.client))?));
        if let Some((user, password)) = &self.login {
            resp.call(&format!("AUTH {user} {password}"))?;
        }
        Ok(resp)
    }

    pub(crate) fn grpc(&self, node: &Addresses) -> Result<KvClient<GrpcChannel>, String> {
        let channel = run_io(GrpcChannel::open(&self.connector, &node.grpc, TIMEOUT))?;
        Ok(KvClient::new(match &self.login {
            Some((user, password)) => channel.with_login(user, password.as_bytes()),
            None => channel,
        }))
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
        let login = self.login.as_ref().map(|(user, password)| basic_login(user, password));
        let mut headers: Vec<_> = headers.iter().copied().map(http::split_header).collect();
        if headers.iter().all(|(name, _)| *name != "Host") {
            headers.push(("Host", &node.admin));
        }
        headers.extend(login.as_deref().map(|login| ("Authorization", login)));
        let request = http::head(&format!("{method} {path}"), &headers, body.len()) + body;
        let response = run_io(async {
            let (mut socket, mut received) = (self.connect(&node.admin).await?, Vec::new());
            socket.write_all(request.as_bytes()).await?;
            socket.flush().await?;
            socket.read_to_end(&mut received).await?;
            http::Response::parse(&received)
        })?;
        match response.status {
            200..300 => Ok(response.text()),
            status => Err(format!("{status} {}", response.text())),
        }
    }

    pub(crate) fn open(&self, protocol: Protocol, node: &Addresses) -> Result<Session, String> {
        match protocol {
            Protocol::Resp => self.resp(node).map(Session::Resp),
            Protocol::Http => Ok(Session::Http(self.clone(), node.clone())),
            Protocol::Grpc => self.grpc(node).map(Session::Grpc),
        }
    }

    /// Writes a key over a new connection.
    pub(crate) fn write(&self, protocol: Protocol, node: &Addresses) -> Result<(), String> {
        self.open(protocol, node)?.put("k", "v")
    }

    #[track_caller]
    pub(crate) fn assert_served(&self, node: &Addresses) {
        for protocol in PROTOCOLS {
            assert_eq!(self.write(protocol, node), Ok(()), "{protocol:?}");
        }
    }

    #[track_caller]
    pub(crate) fn assert_refused(&self, node: &Addresses, cause: &str) {
        for protocol in PROTOCOLS {
            let result = self.write(protocol, node);
            let has_cause = result.as_ref().is_err_and(|error| error.contains(cause));
            assert!(has_cause, "{protocol:?}: expected {cause:?}, got {result:?}");
        }
    }

    /// Connects and reads, for a handshake that is expected to fail: TLS 1.3 reports a refused client certificate only
    /// at the first read.
    pub(crate) fn read_after_handshake(&self, address: &str) -> Result<u8, String> {
        run_io(async { self.connect(address).await?.read_u8().await })
    }
}

impl Resp {
    /// Sends a command whose arguments are separated by spaces.
    pub(crate) fn call(&mut self, line: &str) -> Result<String, String> {
        self.send(&[line])?;
        self.read()
    }

    /// Sends several commands in one write.
    pub(crate) fn send(&mut self, lines: &[&str]) -> Result<(), String> {
        for line in lines {
            self.0.push(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        run_io(self.0.flush())
    }

    /// Returns the next reply, with the elements of an array separated by spaces.
    pub(crate) fn read(&mut self) -> Result<String, String> {
        flatten(run_io(self.0.read())?)
    }
}

impl Session {
    pub(crate) fn put(&mut self, key: &str, value: &str) -> Result<(), String> {
        match self {
            Self::Resp(resp) => resp.call(&format!("SET {key} {value}")).map(drop),
            Self::Http(client, node) => client.http(node, "PUT", &format!("/v1/kv/{key}"), &[], value).map(drop),
            Self::Grpc(kv) => {
                let (key, value) = (key.to_owned().into(), value.to_owned().into());
                run_grpc(kv.put(PutRequest { key, value, ..Default::default() })).map(drop)
            }
        }
    }

    pub(crate) fn get(&mut self, key: &str) -> Result<String, String> {
        match self {
            Self::Resp(resp) => resp.call(&format!("GET {key}")),
            Self::Http(client, node) => client.http(node, "GET", &format!("/v1/kv/{key}"), &[], ""),
            Self::Grpc(kv) => run_grpc(kv.get(GetRequest { key: key.to_owned().into(), ..Default::default() }))
                .map(|response| String::from_utf8_lossy(&response.value).into_owned()),
        }
    }
}

pub(crate) fn run_io<T>(future: impl Future<Output = io::Result<T>>) -> Result<T, String> {
    run(future).map_err(|error| explain_error(&error).to_string())
}

/// An error has the status code and the message.
pub(crate) fn run_grpc<T>(call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>) -> Result<T, String> {
    run(call).map(tonic::Response::into_inner).map_err(|status| format!("{:?} {}", status.code(), status.message()))
}

fn run<T>(future: impl Future<Output = T>) -> T {
    thread_local!(static RUNTIME: Runtime = Builder::new_current_thread().enable_all().build().unwrap());
    let result = RUNTIME.with(|runtime| runtime.block_on(async { tokio::time::timeout(TIMEOUT, future).await }));
    result.expect("the node responds")
}

fn flatten(reply: Reply) -> Result<String, String> {
    Ok(match reply {
        Reply::Error(error) => return Err(error),
        Reply::SimpleString(bytes) | Reply::BulkString(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Reply::Integer(number) => number.to_string(),
        Reply::Null => "nil".to_owned(),
        Reply::Array(elements) => elements.into_iter().map(flatten).collect::<Result<Vec<_>, _>>()?.join(" "),
    })
}

/// Returns the value of the `Authorization` header for a user and password.
pub(crate) fn basic_login(user: &str, password: &str) -> String {
    format!("Basic {}", base64(format!("{user}:{password}").as_bytes()))
}

pub(crate) fn base64(bytes: &[u8]) -> String {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let encode = |chunk: &[u8]| {
        let bits = (0..3).fold(0, |bits, at| bits << 8 | usize::from(chunk.get(at).copied().unwrap_or(0)));
        [0, 1, 2, 3].map(|at| if at > chunk.len() { '=' } else { char::from(ALPHABET[bits >> (18 - 6 * at) & 63]) })
    };
    bytes.chunks(3).flat_map(encode).collect()
}
