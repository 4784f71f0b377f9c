//! Typed requests and results, and their translation to each protocol.

use std::net::SocketAddr;

use bytes::Bytes;
use quorate_server::grpc::proto::compare_and_set_request::Condition;
use quorate_server::grpc::proto::{self, Level};
use quorate_server::grpc::{OUTCOME_TRAILER, RETRY_TOKEN_TRAILER};
use tonic::{Code, Status};

use super::wire;
use crate::support::{Addresses, Protocol, Reply, Resp, eventually};

/// The second key of [`Op::BatchGet`]. No test writes it.
const MISSING_KEY: &[u8] = b"missing";

/// An operation on a key. Times are in milliseconds.
#[derive(Clone, Debug)]
pub(crate) enum Op {
    Get,
    Put(Bytes),
    Delete,
    PutIfAbsent(Bytes),
    /// Compares with [`Request::version`].
    PutIfVersion(Bytes),
    /// Compares with [`Request::version`].
    DeleteIfVersion,
    Increment(i64),
    PutFor(Bytes, u64),
    /// Sets the TTL, or removes it if it is 0.
    Expire(u64),
    Ttl,
    /// Reads the key, a missing key, and the key again.
    BatchGet,
}

impl Op {
    pub(crate) fn put(value: impl Into<Bytes>) -> Self {
        Self::Put(value.into())
    }

    pub(crate) fn exists_in(&self, protocol: Protocol) -> bool {
        protocol != Protocol::Http
            || !matches!(self, Op::Increment(_) | Op::PutFor(..) | Op::Expire(_) | Op::Ttl | Op::BatchGet)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The values of a key, newest first.
    Values(Vec<Bytes>),
    Batch(Vec<Option<Bytes>>),
    Done,
    /// The condition was false, or there was no TTL to change.
    Unchanged,
    Number(i64),
    HasTtl(bool),
    /// The request is invalid, so a retry cannot succeed.
    Rejected,
    /// The request had no effect, and a retry can succeed.
    NotApplied,
    Indeterminate,
}

impl Outcome {
    pub(crate) const MISSING: Self = Self::Values(Vec::new());

    pub(crate) fn value(value: impl Into<Bytes>) -> Self {
        Self::Values(vec![value.into()])
    }

    fn of_change(is_applied: bool) -> Self {
        if is_applied { Self::Done } else { Self::Unchanged }
    }
}

/// A request. Empty strings stand for options that are not set.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) key: Bytes,
    pub(crate) op: Op,
    pub(crate) level: &'static str,
    pub(crate) context: String,
    pub(crate) version: String,
    pub(crate) retry_token: String,
}

/// A result. Empty strings stand for fields that it lacks.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    pub(crate) outcome: Outcome,
    pub(crate) version: String,
    pub(crate) context: String,
    pub(crate) retry_token: String,
    pub(crate) error: String,
}

impl From<Outcome> for Response {
    fn from(outcome: Outcome) -> Self {
        let [version, context, retry_token, error] = Default::default();
        Self { outcome, version, context, retry_token, error }
    }
}

impl From<Status> for Response {
    /// Requires that the status code and the outcome trailer agree.
    fn from(status: Status) -> Self {
        let trailer = |name| status.metadata().get(name).map_or("", |value| value.to_str().unwrap());
        let outcome = match (status.code(), trailer(OUTCOME_TRAILER)) {
            (Code::InvalidArgument | Code::FailedPrecondition, "not-applied") => Outcome::Rejected,
            (Code::Unavailable | Code::ResourceExhausted, "not-applied") => Outcome::NotApplied,
            (Code::DeadlineExceeded | Code::OutOfRange, "indeterminate") => Outcome::Indeterminate,
            _ => panic!("unexpected status {status:?}"),
        };
        Self { retry_token: trailer(RETRY_TOKEN_TRAILER).into(), error: status.message().into(), ..outcome.into() }
    }
}

impl Request {
    pub(crate) fn new(key: impl Into<Bytes>, op: Op) -> Self {
        let [context, version, retry_token] = Default::default();
        Self { key: key.into(), op, level: "", context, version, retry_token }
    }

    pub(crate) fn level(self, level: &'static str) -> Self {
        Self { level, ..self }
    }

    /// Sends the request once, on a new connection.
    pub(crate) fn send(&self, protocol: Protocol, node: &Addresses) -> Response {
        let address = protocol.address(node);
        match protocol {
            Protocol::Resp => self.send_resp(address),
            Protocol::Http => self.send_http(address),
            Protocol::Grpc => self.send_grpc(address).unwrap_or_else(Response::from),
        }
    }

    /// Sends the request again while the result is [`Outcome::NotApplied`], as it can be on a busy machine.
    pub(crate) fn run(&self, protocol: Protocol, node: &Addresses) -> Response {
        eventually("the node takes the request", || {
            Some(self.send(protocol, node)).filter(|response| response.outcome != Outcome::NotApplied)
        })
    }

    fn resp_command(&self) -> Vec<Vec<u8>> {
        let (key, version) = (&self.key[..], self.version.as_bytes());
        let words = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Vec<_>>();
        let mut command = match &self.op {
            Op::Get => words(&[b"Q.GET", key, b"META"]),
            Op::Put(value) => words(&[b"Q.PUT", key, value, b"META"]),
            Op::Delete => words(&[b"Q.DEL", key, b"META"]),
            Op::PutIfAbsent(value) => words(&[b"Q.CAS", key, b"NIL", value]),
            Op::PutIfVersion(value) => words(&[b"Q.CAS", key, b"VERSION", version, value]),
            Op::DeleteIfVersion => words(&[b"DELEX", key, b"VERSION", version]),
            Op::Increment(delta) => words(&[b"INCRBY", key, delta.to_string().as_bytes()]),
            Op::PutFor(value, ttl) => words(&[b"Q.PUT", key, value, b"META", b"TTL", ttl.to_string().as_bytes()]),
            Op::Expire(0) => words(&[b"PERSIST", key]),
            Op::Expire(ttl) => words(&[b"PEXPIRE", key, ttl.to_string().as_bytes()]),
            Op::Ttl => words(&[b"PTTL", key]),
            Op::BatchGet => words(&[b"MGET", key, MISSING_KEY, key]),
        };
        let options = [("LEVEL", self.level), ("CTX", &self.context), ("VERSION", &self.retry_token)];
        for (name, value) in options.into_iter().filter(|(_, value)| !value.is_empty()) {
            command.extend([name.into(), value.into()]);
        }
        command
    }

    fn send_resp(&self, address: SocketAddr) -> Response {
        let reply = Resp::connect(address).call(&self.resp_command());
        if let Reply::Error(error) = reply {
            let transient = ["QUORUM", "TRYAGAIN", "LOADING", "CLUSTERDOWN", "ERR max number of clients"];
            let outcome = if error.contains("(indeterminate)") {
                Outcome::Indeterminate
            } else if transient.iter().any(|prefix| error.starts_with(prefix)) {
                Outcome::NotApplied
            } else {
                Outcome::Rejected
            };
            let retry_token = error.split_once(" version=").map_or("", |(_, token)| token).to_owned();
            return Response { retry_token, error, ..outcome.into() };
        }
        let with_metadata = |outcome: Outcome| {
            let [version, context] = ["version", "ctx"].map(|name| reply.field(name).text());
            Response { version, context, ..outcome.into() }
        };
        let value = |reply: &Reply| (*reply != Reply::Null).then(|| Bytes::copy_from_slice(reply.bytes()));
        match self.op {
            Op::Get => with_metadata(Outcome::Values(reply.field("values").items().iter().flat_map(value).collect())),
            Op::Put(_) | Op::PutFor(..) | Op::Delete => with_metadata(Outcome::Done),
            Op::PutIfAbsent(_) | Op::PutIfVersion(_) | Op::DeleteIfVersion | Op::Expire(_) => {
                Outcome::of_change(reply.integer() == 1).into()
            }
            Op::Increment(_) => Outcome::Number(reply.integer()).into(),
            Op::Ttl => Outcome::HasTtl(reply.integer() > 0).into(),
            Op::BatchGet => Outcome::Batch(reply.items().iter().map(value).collect()).into(),
        }
    }

    fn send_http(&self, address: SocketAddr) -> Response {
        let tag = format!("\"{}\"", self.version);
        let (method, body, condition): (_, &[u8], _) = match &self.op {
            Op::Get => ("GET", b"", None),
            Op::Put(value) => ("PUT", value, None),
            Op::Delete => ("DELETE", b"", None),
            Op::PutIfAbsent(value) => ("PUT", value, Some(("If-None-Match", "*"))),
            Op::PutIfVersion(value) => ("PUT", value, Some(("If-Match", &tag[..]))),
            Op::DeleteIfVersion => ("DELETE", b"", Some(("If-Match", &tag[..]))),
            Op::Increment(_) | Op::PutFor(..) | Op::Expire(_) | Op::Ttl | Op::BatchGet => panic!("not in HTTP"),
        };
        let options = [("X-Quorate-Context", &self.context[..]), ("X-Quorate-Retry-Token", &self.retry_token)];
        let headers: Vec<_> = options.into_iter().filter(|(_, value)| !value.is_empty()).chain(condition).collect();
        let key: String = self.key.iter().map(|byte| format!("%{byte:02X}")).collect();
        let query = if self.level.is_empty() { String::new() } else { format!("?level={}", self.level) };
        let response = wire::http(address, &format!("{method} /v1/kv/{key}{query}"), &headers, body);
        let outcome = match response.status {
            200 => Outcome::value(response.body.clone()),
            201 | 204 => Outcome::Done,
            300 => {
                let document: serde_json::Value = serde_json::from_slice(&response.body).unwrap();
                let values = document["values"].as_array().unwrap().iter();
                Outcome::Values(values.map(|value| value.as_str().unwrap().to_owned().into()).collect())
            }
            400 | 413 => Outcome::Rejected,
            404 => Outcome::MISSING,
            412 => Outcome::Unchanged,
            503 => Outcome::NotApplied,
            504 => Outcome::Indeterminate,
            _ => panic!("unexpected response {response:?}"),
        };
        let [version, context, retry_token] = ["etag", "x-quorate-context", "x-quorate-retry-token"]
            .map(|name| response.headers.get(name).map_or("", |value| value.trim_matches('"')).to_owned());
        let error = if response.status >= 400 { response.text() } else { String::new() };
        Response { outcome, version, context, retry_token, error }
    }

    fn send_grpc(&self, address: SocketAddr) -> Result<Response, Status> {
        let Self { key, op, level, context, version, retry_token } = self.clone();
        let (level, replicas) = grpc_level(level);
        let with_metadata = |outcome: Outcome, version, context| Response { version, context, ..outcome.into() };
        wire::grpc(address, async |client| {
            let (value, ttl_ms) = match &op {
                Op::Put(value) | Op::PutIfAbsent(value) | Op::PutIfVersion(value) => (value.clone(), 0),
                Op::PutFor(value, ttl) => (value.clone(), *ttl),
                _ => Default::default(),
            };
            Ok(match op {
                Op::Get => {
                    let read = client.get(proto::GetRequest { key, level, replicas, context }).await?.into_inner();
                    let values = read.found.then_some(read.value).into_iter().chain(read.siblings).collect();
                    with_metadata(Outcome::Values(values), read.version, read.context)
                }
                Op::Put(_) | Op::PutFor(..) => {
                    let request = proto::PutRequest { key, value, level, replicas, context, ttl_ms, retry_token };
                    let written = client.put(request).await?.into_inner();
                    with_metadata(Outcome::Done, written.version, written.context)
                }
                Op::Delete => {
                    let request = proto::DeleteRequest { key, level, replicas, context, retry_token };
                    let written = client.delete(request).await?.into_inner();
                    with_metadata(Outcome::Done, written.version, written.context)
                }
                Op::PutIfAbsent(_) | Op::PutIfVersion(_) | Op::DeleteIfVersion => {
                    let condition = Some(match op {
                        Op::PutIfAbsent(_) => Condition::ExpectedAbsent(true),
                        _ => Condition::ExpectedVersion(version),
                    });
                    let delete = matches!(op, Op::DeleteIfVersion);
                    let request = proto::CompareAndSetRequest { key, value, condition, delete, ttl_ms: 0 };
                    Outcome::of_change(client.compare_and_set(request).await?.get_ref().applied).into()
                }
                Op::Increment(delta) => {
                    let request = proto::IncrementRequest { key, delta: Some(delta) };
                    Outcome::Number(client.increment(request).await?.get_ref().value).into()
                }
                Op::Expire(ttl_ms) => {
                    let request = proto::ExpireRequest { key, ttl_ms, level, replicas };
                    Outcome::of_change(client.expire(request).await?.get_ref().changed).into()
                }
                Op::Ttl => {
                    let read = client.get(proto::GetRequest { key, level, replicas, context }).await?;
                    Outcome::HasTtl(read.get_ref().ttl_ms > 0).into()
                }
                Op::BatchGet => {
                    let keys = vec![key.clone(), MISSING_KEY.into(), key];
                    let batch = client.batch_get(proto::BatchGetRequest { keys, level, replicas }).await?.into_inner();
                    let values = batch.results.into_iter().map(|read| read.found.then_some(read.value));
                    Outcome::Batch(values.collect()).into()
                }
            })
        })
    }
}

/// Returns the fields `level` and `replicas`. An unknown name becomes a number that is not in the enum.
fn grpc_level(name: &str) -> (i32, u32) {
    if name.is_empty() || name.parse::<u32>().is_ok() {
        return (Level::Unspecified.into(), name.parse().unwrap_or(0));
    }
    (Level::from_str_name(&format!("LEVEL_{}", name.to_uppercase())).map_or(99, i32::from), 0)
}
