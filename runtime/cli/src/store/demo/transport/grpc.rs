//! The gRPC transport: `quorate.v1.Kv`, through the generated client.

use std::io;
use std::time::Duration;

use hyper::body::Bytes;
use quorate_server::client::{Answer, Connector, GrpcChannel, KeyRequest, KeyResponse, Verb};
use quorate_server::grpc::proto::compare_and_set_request::Condition;
use quorate_server::grpc::proto::kv_client::KvClient;
use quorate_server::grpc::proto::{CompareAndSetRequest, DeleteRequest, GetRequest, Level, PutRequest};
use quorate_server::grpc::{OUTCOME_TRAILER, RETRY_TOKEN_TRAILER, is_not_applied};
use tonic::Status;

pub(super) struct GrpcConnection(GrpcChannel);

impl GrpcConnection {
    pub(super) async fn open(connector: &Connector, address: &str, timeout: Duration) -> io::Result<Self> {
        GrpcChannel::open(connector, address, timeout).await.map(Self)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    pub(super) async fn send(&self, verb: Verb, request: &KeyRequest<'_>) -> io::Result<KeyResponse> {
        self.call(verb, request).await.or_else(interpret_error)
    }

    async fn call(&self, verb: Verb, request: &KeyRequest<'_>) -> Result<KeyResponse, Status> {
        let mut kv = KvClient::new(self.0.clone());
        let [key, value] = [request.key, request.value].map(Bytes::copy_from_slice);
        let [context, retry_token] =
            [request.context, request.presented].map(|token| token.unwrap_or_default().to_owned());
        let level = i32::from(request.level.map_or(Level::Unspecified, level));
        Ok(match verb {
            Verb::Get => {
                let read = kv.get(GetRequest { key, level, replicas: 0, context }).await?.into_inner();
                let answer = if read.found { Answer::Value(read.value.into()) } else { Answer::Missing };
                let siblings = read.siblings.into_iter().map(Vec::from).collect();
                KeyResponse { siblings, ..response(answer, read.version, read.context) }
            }
            Verb::Put => {
                let put = PutRequest { key, value, level, context, retry_token, ..PutRequest::default() };
                let written = kv.put(put).await?.into_inner();
                response(Answer::Stored, written.version, written.context)
            }
            Verb::Delete => {
                let delete = DeleteRequest { key, level, replicas: 0, context, retry_token };
                let written = kv.delete(delete).await?.into_inner();
                response(Answer::Stored, written.version, written.context)
            }
            Verb::Cas => {
                let condition = Some(condition(request.when));
                let swap = CompareAndSetRequest { key, value, condition, ..Default::default() };
                let result = kv.compare_and_set(swap).await?.into_inner();
                response(if result.applied { Answer::Stored } else { Answer::Unmet }, result.version, String::new())
            }
        })
    }
}

fn level(name: &str) -> Level {
    Level::from_str_name(&format!("LEVEL_{}", name.to_uppercase())).expect("the workloads use named levels")
}

/// Converts the condition of a `Q.CAS` command.
fn condition(when: &[&[u8]]) -> Condition {
    match when {
        [b"NIL"] => Condition::ExpectedAbsent(true),
        [b"VALUE", value] => Condition::ExpectedValue(Bytes::copy_from_slice(value)),
        _ => unreachable!("the workloads compare only by value"),
    }
}

fn response(answer: Answer, version: String, context: String) -> KeyResponse {
    let [version, context] = [version, context].map(|text| (!text.is_empty()).then_some(text));
    KeyResponse { version, context, ..KeyResponse::without_metadata(answer) }
}

/// Interprets a failed call. A status without the outcome trailer is no reply: the library made it up.
fn interpret_error(status: Status) -> io::Result<KeyResponse> {
    if !status.metadata().contains_key(OUTCOME_TRAILER) {
        return Err(io::Error::other(status));
    }
    let message = status.message().to_owned();
    let answer = if is_not_applied(&status) { Answer::Failed(message) } else { Answer::Unknown(message) };
    let retry_token = status.metadata().get(RETRY_TOKEN_TRAILER).and_then(|token| token.to_str().ok());
    Ok(KeyResponse { version: retry_token.map(str::to_owned), ..KeyResponse::without_metadata(answer) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_has_failed_only_if_the_trailer_says_so() {
        let interpret = |trailers: &[(&'static str, &str)]| {
            let mut status = Status::unavailable("no");
            for (name, value) in trailers {
                status.metadata_mut().insert(*name, value.parse().unwrap());
            }
            interpret_error(status).ok().map(|response| (response.answer, response.version))
        };
        assert_eq!(interpret(&[]), None);
        assert_eq!(interpret(&[(OUTCOME_TRAILER, "not-applied")]), Some((Answer::Failed("no".to_owned()), None)));
        assert_eq!(
            interpret(&[(OUTCOME_TRAILER, "indeterminate"), (RETRY_TOKEN_TRAILER, "t")]),
            Some((Answer::Unknown("no".to_owned()), Some("t".to_owned())))
        );
    }
}
