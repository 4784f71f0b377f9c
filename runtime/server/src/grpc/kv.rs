//! `quorate.v1.Kv`: converts each call to an operation of the service, and its result to a response.

use bytes::Bytes;
use quorate_core::io::scan;
use quorate_core::types::chain_update::{Condition, Edit};
use quorate_core::types::id::{Key, OperationId};
use quorate_core::types::keyspace::{Consistency, Regional};
use quorate_core::types::time::Duration;
use tonic::{Request, Response, Status};

use super::proto::compare_and_set_request::Condition as Expected;
use super::proto::kv_server::Kv;
use super::proto::{
    AddRequest, AddResponse, BatchGetRequest, BatchGetResponse, CompareAndSetRequest, CompareAndSetResponse,
    DeleteRequest, DeleteResponse, ExpireRequest, ExpireResponse, GetRequest, GetResponse, IncrementRequest,
    IncrementResponse, Level, PutRequest, PutResponse, RangeRequest, RangeResponse, RegisterRequest, RegisterResponse,
    ScanEntry, ScanRequest, ScanResponse, ScanValue,
};
use crate::resp::matches;
use crate::service::range::RangeOptions;
use crate::service::{Client, Entry, Listing, Options, ScanOptions, ServiceError, Written, checks, level};

type Reply<T> = Result<Response<T>, Status>;

/// The implementation of the service. Each request carries its authenticated [`Client`] as an extension.
#[derive(Debug)]
pub(super) struct KvAdapter;

#[tonic::async_trait]
impl Kv for KvAdapter {
    async fn get(&self, request: Request<GetRequest>) -> Reply<GetResponse> {
        let (client, GetRequest { key, level, replicas, context }) = split(request);
        let options = options(consistency(level, replicas)?, &context, "");
        Ok(Response::new(get_response(client.get(key, options).await?)))
    }

    async fn batch_get(&self, request: Request<BatchGetRequest>) -> Reply<BatchGetResponse> {
        let (client, BatchGetRequest { keys, level, replicas }) = split(request);
        let entries = client.batch_get(keys, consistency(level, replicas)?).await?;
        Ok(Response::new(BatchGetResponse { results: entries.into_iter().map(get_response).collect() }))
    }

    async fn put(&self, request: Request<PutRequest>) -> Reply<PutResponse> {
        let (client, PutRequest { key, value, level, replicas, context, ttl_ms, retry_token }) = split(request);
        let options = options(consistency(level, replicas)?, &context, &retry_token);
        let Written { version, context, acks, fallbacks } = client.put(key, value, ttl(ttl_ms), options).await?;
        Ok(Response::new(PutResponse {
            version: version.to_string(),
            context,
            acks: acks.into(),
            sloppy: fallbacks > 0,
        }))
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Reply<DeleteResponse> {
        let (client, DeleteRequest { key, level, replicas, context, retry_token }) = split(request);
        let options = options(consistency(level, replicas)?, &context, &retry_token);
        let Written { version, context, acks, fallbacks } = client.delete(key, options).await?;
        Ok(Response::new(DeleteResponse {
            version: version.to_string(),
            context,
            acks: acks.into(),
            sloppy: fallbacks > 0,
        }))
    }

    async fn compare_and_set(&self, request: Request<CompareAndSetRequest>) -> Reply<CompareAndSetResponse> {
        let (client, CompareAndSetRequest { key, value, condition, delete, ttl_ms }) = split(request);
        let condition = match condition {
            Some(Expected::ExpectedValue(value)) => Condition::Value(value),
            Some(Expected::ExpectedVersion(version)) => Condition::Version(checks::version(version.as_bytes())?),
            Some(Expected::ExpectedAbsent(true)) => Condition::Absent,
            Some(Expected::ExpectedAbsent(false)) => Condition::Present,
            None => return Err(ServiceError::invalid("set expected_value, expected_version or expected_absent").into()),
        };
        if delete && !value.is_empty() {
            return Err(ServiceError::invalid("set value or delete, not both").into());
        }
        if delete && ttl_ms > 0 {
            return Err(ServiceError::invalid("set ttl_ms or delete, not both").into());
        }
        let edit = if delete { Edit::Delete } else { Edit::Put(value) };
        let result = client.write_if(key, condition, edit, ttl(ttl_ms)).await?;
        let version = result.written.as_ref().map_or_default(|written| written.version.to_string());
        Ok(Response::new(CompareAndSetResponse {
            applied: result.written.is_some(),
            version,
            previous_value: result.previous,
        }))
    }

    async fn increment(&self, request: Request<IncrementRequest>) -> Reply<IncrementResponse> {
        let (client, IncrementRequest { key, delta }) = split(request);
        let (value, version) = client.increment(key, delta.unwrap_or(1)).await?;
        Ok(Response::new(IncrementResponse { value, version: version.to_string() }))
    }

    async fn register(&self, request: Request<RegisterRequest>) -> Reply<RegisterResponse> {
        let (client, RegisterRequest {}) = split(request);
        Ok(Response::new(RegisterResponse { client_id: client.register().await? }))
    }

    async fn add(&self, request: Request<AddRequest>) -> Reply<AddResponse> {
        let (client, AddRequest { key, delta, client_id, sequence }) = split(request);
        // An unset field reads as 0, and every addition would then be a retry of the first.
        if sequence == 0 {
            return Err(ServiceError::invalid("set sequence to 1 or more, and raise it for each new addition").into());
        }
        let id = OperationId::checked(client_id.into(), sequence);
        let id = id.ok_or_else(|| ServiceError::invalid("set client_id to an id from Register"))?;
        Ok(Response::new(AddResponse { version: client.add(key, delta, id).await?.to_string() }))
    }

    async fn expire(&self, request: Request<ExpireRequest>) -> Reply<ExpireResponse> {
        let (client, ExpireRequest { key, ttl_ms, level, replicas }) = split(request);
        Ok(Response::new(ExpireResponse {
            changed: client.expire(key, ttl(ttl_ms), consistency(level, replicas)?).await?,
        }))
    }

    async fn scan(&self, request: Request<ScanRequest>) -> Reply<ScanResponse> {
        let (client, ScanRequest { cursor, prefix, pattern, limit, values, level, replicas }) = split(request);
        checks::pattern(&pattern)?;
        let options =
            ScanOptions { cursor, prefix, limit, has_values: values, consistency: consistency(level, replicas)? };
        let Listing { entries, next } =
            client.scan(options, |key| pattern.is_empty() || matches(&pattern, key)).await?;
        Ok(Response::new(ScanResponse {
            entries: entries.into_iter().map(|entry| scan_entry(entry, values)).collect(),
            next_cursor: next.map_or_default(|next| next.to_string()),
        }))
    }

    async fn range(&self, request: Request<RangeRequest>) -> Reply<RangeResponse> {
        let (client, RangeRequest { prefix, from, after, to, limit, values, level, replicas }) = split(request);
        let [from, after, to] = [from, after, to].map(|bound: Bytes| (!bound.is_empty()).then_some(bound));
        let consistency = consistency(level, replicas)?;
        let options = RangeOptions { prefix, from, after, to, count: limit, has_values: values, consistency };
        let (entries, next) = client.range(&options).await?;
        Ok(Response::new(RangeResponse {
            entries: entries.into_iter().map(|entry| scan_entry(entry, values)).collect(),
            next_after: next.map_or_default(Key::into_bytes),
        }))
    }
}

fn scan_entry(entry: scan::ScanEntry, has_values: bool) -> ScanEntry {
    let value = |value: scan::ScanValue| ScanValue {
        expires_at_ms: value.expires_at_millis().unwrap_or(0),
        value: value.value,
    };
    let values = if has_values { entry.values.into_iter().map(value).collect() } else { Vec::new() };
    ScanEntry { key: entry.key.into_bytes(), version: entry.version.to_string(), values }
}

fn split<T>(request: Request<T>) -> (Client, T) {
    let (_, mut extensions, message) = request.into_parts();
    (extensions.remove().expect("every call to this service has been authenticated"), message)
}

fn consistency(number: i32, replicas: u32) -> Result<Consistency, ServiceError> {
    let named = Level::try_from(number).map_err(|_| ServiceError::invalid(format!("level {number} is unknown")))?;
    Ok(match named {
        Level::Unspecified if replicas > 0 => level::replica_count(replicas.into())?,
        _ if replicas > 0 => return Err(ServiceError::invalid("set level or replicas, not both")),
        Level::Unspecified => Consistency::Keyspace,
        Level::One => Consistency::One,
        Level::Two => Consistency::Two,
        Level::Quorum => Consistency::Quorum,
        Level::All => Consistency::All,
        Level::Linearizable => Consistency::Linearizable,
        Level::LocalOne => Consistency::Regional(Regional::LocalOne),
        Level::LocalQuorum => Consistency::Regional(Regional::LocalQuorum),
        Level::EachQuorum => Consistency::Regional(Regional::EachQuorum),
    })
}

fn options<'a>(consistency: Consistency, context: &'a str, retry_token: &'a str) -> Options<'a> {
    let [context, retry_token] = [context, retry_token].map(|text| (!text.is_empty()).then_some(text.as_bytes()));
    Options { consistency, context, retry_token }
}

fn ttl(millis: u64) -> Option<Duration> {
    (millis > 0).then(|| Duration::from_micros(millis.saturating_mul(1_000)))
}

fn get_response(Entry { values, ttl, written }: Entry) -> GetResponse {
    let (found, mut values) = (!values.is_empty(), values.into_iter());
    GetResponse {
        found,
        value: values.next().unwrap_or_default(),
        siblings: values.collect(),
        version: written.version.to_string(),
        context: written.context,
        ttl_ms: ttl.map_or(0, |ttl| ttl.as_micros().div_ceil(1_000).max(1)),
        acks: written.acks.into(),
        sloppy: written.fallbacks > 0,
    }
}
