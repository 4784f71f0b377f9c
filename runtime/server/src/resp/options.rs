//! Option parsing for `Q.GET`, `Q.PUT`, `Q.DEL` and `Q.CONSISTENCY`.

use super::client::ConnectionLevels;
use super::decode::Request;
use super::step::NOT_AN_INTEGER;
use crate::cluster_identity::ClusterIdentity;
use crate::service::token::Tokens;
use crate::service::{ServiceError, checks, level};
use quorate_core::types::chain_update::parse_integer;
use quorate_core::types::id::OperationId;
use quorate_core::types::keyspace::Consistency;
use quorate_core::types::operation::Ttl;
use quorate_core::types::time::{Duration, WallTime};
use quorate_core::types::version::{CausalContext, Version};

/// The options that follow the key and value.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) consistency: Consistency,
    pub(super) context: Option<CausalContext>,
    pub(super) retried_version: Option<Version>,
    pub(super) ttl: Option<Ttl>,
    pub(super) id: Option<OperationId>,
    pub(super) timeout: Option<Duration>,
    pub(super) meta: bool,
    /// The cluster that the request is meant for.
    pub(super) cluster: Option<ClusterIdentity>,
    pub(super) is_restore: bool,
}

/// Maximum `TIMEOUT` of a request, in milliseconds.
const TIMEOUT_MILLIS_MAX: u64 = 60_000;

/// Parses the options starting at argument `from`. The key must be argument 1.
///
/// # Errors
/// Returns an error line that states what is wrong and what is expected.
pub(super) fn parse(request: &Request<'_>, from: usize, is_read: bool, tokens: &Tokens) -> Result<Options, String> {
    let mut options = Options::default();
    let mut at = from;
    let mut level = None;
    while at < request.len() {
        let name = request.arg(at).to_ascii_lowercase();
        let shown = name.escape_ascii();
        let arg_at = |offset: usize| {
            let value = request.arg_if(at + offset);
            value.ok_or_else(|| format!("ERR {} needs {offset} more argument(s)", name.escape_ascii()))
        };
        let mut consumed = 2;
        match &name[..] {
            b"meta" => {
                options.meta = true;
                consumed = 1;
            }
            b"restore" if request.arg(0).eq_ignore_ascii_case(b"q.put") => {
                options.is_restore = true;
                consumed = 1;
            }
            b"cluster" => options.cluster = Some(checks::cluster_identity(arg_at(1)?)?),
            b"level" => set_level_once(&mut level, level::parse(arg_at(1)?)?)?,
            b"r" if is_read => set_level_once(&mut level, parse_replica_count(arg_at(1)?)?)?,
            b"w" if !is_read => set_level_once(&mut level, parse_replica_count(arg_at(1)?)?)?,
            b"timeout" => options.timeout = Some(timeout(arg_at(1)?)?),
            b"ctx" => {
                let context = tokens.decode(request.arg(1), arg_at(1)?);
                options.context = Some(context.map_err(ServiceError::from)?);
            }
            b"version" if !is_read => {
                let value = (from > 2).then(|| request.arg(2));
                let version = tokens.verify_retry_token(request.arg(1), arg_at(1)?, value);
                options.retried_version = Some(version.map_err(ServiceError::from)?);
            }
            b"id" if !is_read => {
                arg_at(2)?;
                options.id = Some(operation_id(request, at)?);
                consumed = 3;
            }
            b"r" => return Err("ERR R applies only to reads; use W for a write".to_owned()),
            b"w" => return Err("ERR W applies only to writes; use R for a read".to_owned()),
            b"version" | b"id" => {
                return Err(format!("ERR {} applies only to writes", shown.to_string().to_uppercase()));
            }
            b"ttl" | b"pxat" => {
                let shown = shown.to_string().to_uppercase();
                if !request.arg(0).eq_ignore_ascii_case(b"q.put") {
                    return Err(format!("ERR {shown} applies only to Q.PUT"));
                }
                let millis = number(arg_at(1)?).filter(|millis| *millis > 0);
                let millis = millis.ok_or_else(|| format!("ERR {shown} must be a positive number of milliseconds"))?;
                let span = Duration::from_millis(millis);
                options.ttl = Some(if name == b"ttl" {
                    Ttl::After(span)
                } else {
                    Ttl::At(WallTime::from_micros(span.as_micros()))
                });
            }
            _ => {
                let known = if is_read {
                    "CTX LEVEL R TIMEOUT META CLUSTER"
                } else {
                    "CTX LEVEL W TTL PXAT ID VERSION TIMEOUT META CLUSTER RESTORE"
                };
                return Err(format!("ERR unknown option '{shown}'; supported: {known}"));
            }
        }
        at += consumed;
    }
    options.consistency = level.unwrap_or_default();
    Ok(options)
}

/// Parses the two arguments after the `ID` at position `at`.
pub(super) fn operation_id(request: &Request<'_>, at: usize) -> Result<OperationId, String> {
    let sequence =
        number(request.arg(at + 2)).ok_or("ERR ID expects a client id and a sequence number: ID client sequence")?;
    let id = OperationId::checked(request.own(at + 1), sequence);
    id.ok_or_else(|| "ERR the client id in ID must have 1 to 64 bytes".to_owned())
}

fn set_level_once(level: &mut Option<Consistency>, value: Consistency) -> Result<(), String> {
    match level.replace(value) {
        None => Ok(()),
        Some(_) => Err("ERR only one of LEVEL, R and W may be given, and only once".to_owned()),
    }
}

/// Parses the arguments of `Q.CONSISTENCY`: one level for both reads and writes, or `READ` and `WRITE` with a level
/// each. A level may also be a number of replicas.
///
/// # Errors
/// Returns an error line, like [`parse`].
pub(super) fn levels(request: &Request<'_>, current: ConnectionLevels) -> Result<ConnectionLevels, String> {
    let level = |word: &[u8]| {
        let is_keyspace = word.eq_ignore_ascii_case(level::KEYSPACE.as_bytes());
        if is_keyspace { Ok(Consistency::Keyspace) } else { level::parse(word) }
    };
    if request.len() == 2 {
        let both = level(request.arg(1))?;
        return Ok(ConnectionLevels { read: both, write: both });
    }
    let mut levels = current;
    for at in (1..request.len()).step_by(2) {
        let target = match &request.arg(at).to_ascii_lowercase()[..] {
            b"read" => &mut levels.read,
            b"write" => &mut levels.write,
            _ => {
                return Err(
                    "ERR Q.CONSISTENCY expects one level for both reads and writes, or [READ level] [WRITE level]"
                        .to_owned(),
                );
            }
        };
        *target = level(request.arg_if(at + 1).ok_or("ERR READ and WRITE must each be followed by a level")?)?;
    }
    Ok(levels)
}

fn parse_replica_count(word: &[u8]) -> Result<Consistency, String> {
    Ok(level::replica_count(number(word).unwrap_or(0))?)
}

pub(super) fn timeout(word: &[u8]) -> Result<Duration, String> {
    let millis = number(word).filter(|millis| (1..=TIMEOUT_MILLIS_MAX).contains(millis));
    millis.map(Duration::from_millis).ok_or_else(|| "ERR TIMEOUT must be between 1 and 60000 milliseconds".to_owned())
}

/// Parses an integer argument of a Redis command as Redis does: no plus sign, no leading zeros and no `-0`.
pub(super) fn integer(word: &[u8]) -> Result<i64, &'static str> {
    parse_integer(word).ok_or(NOT_AN_INTEGER)
}

/// Parses an unsigned decimal number.
pub(super) fn number(word: &[u8]) -> Option<u64> {
    std::str::from_utf8(word).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::decode::{Bounds, Decoder};
    use quorate_core::types::keyspace::Regional;

    fn tokens() -> Tokens {
        Tokens::of("test", None)
    }
    fn parsed(line: &str) -> Result<Options, String> {
        let mut decoder = Decoder::default();
        let line = format!("{line}\r\n");
        decoder.step(line.as_bytes(), Bounds { frame_bytes_max: 1 << 20, args_max: 64, skip_bytes_max: 0 }).unwrap();
        let request = decoder.request(line.as_bytes());
        let is_read = request.arg(0) == b"q.get";
        parse(&request, if request.arg(0) == b"q.put" { 3 } else { 2 }, is_read, &tokens())
    }

    #[test]
    fn all_options_parse_in_any_order() {
        let version: Version = "17.n2.i9.4".parse().unwrap();
        let context = CausalContext::of(quorate_core::types::version::Summary::of(version));
        let token = tokens().encode(b"k", &context);
        let name = tokens().retry_token(b"k", version, Some(b"v"));
        let line = format!("q.put k v meta CTX {token} W 2 id me 7 VERSION {name} timeout 250 TTL 1500");
        let expected = Options {
            consistency: Consistency::Replicas(2),
            context: Some(context),
            retried_version: Some(version),
            ttl: Some(Ttl::After(Duration::from_millis(1_500))),
            id: OperationId::checked(bytes::Bytes::from_static(b"me"), 7),
            timeout: Some(Duration::from_millis(250)),
            meta: true,
            ..Options::default()
        };
        assert_eq!(parsed(&line), Ok(expected));
        assert_eq!(parsed("q.get k level QUORUM").unwrap().consistency, Consistency::Quorum);
        let local = Consistency::Regional(Regional::LocalQuorum);
        assert_eq!(parsed("q.get k level Local_Quorum").unwrap().consistency, local);
        assert_eq!(parsed("q.get k r 1").unwrap().consistency, Consistency::Replicas(1));
        assert_eq!(parsed("q.get k level 2").unwrap().consistency, Consistency::Replicas(2));
        assert_eq!(parsed("q.del k"), Ok(Options::default()));
    }

    #[test]
    fn invalid_options_produce_specific_errors() {
        for (line, expected) in [
            ("q.get k w 1", "ERR W applies only to writes; use R for a read"),
            ("q.put k v r 1", "ERR R applies only to reads; use W for a write"),
            ("q.get k id me 1", "ERR ID applies only to writes"),
            ("q.get k level", "ERR level needs 1 more argument(s)"),
            (
                "q.get k level most",
                "LEVEL 'most' is unknown; expected one of one, two, quorum, all, linearizable, local_one, \
                 local_quorum, each_quorum",
            ),
            ("q.get k level one r 1", "ERR only one of LEVEL, R and W may be given, and only once"),
            ("q.get k r 0", "LEVEL R and W must be a number of replicas from 1 to 255"),
            ("q.get k r 256", "LEVEL R and W must be a number of replicas from 1 to 255"),
            ("q.get k timeout 0", "ERR TIMEOUT must be between 1 and 60000 milliseconds"),
            ("q.get k timeout 60001", "ERR TIMEOUT must be between 1 and 60000 milliseconds"),
            ("q.get k timeout +5", "ERR TIMEOUT must be between 1 and 60000 milliseconds"),
            ("q.get k soon", "ERR unknown option 'soon'; supported: CTX LEVEL R TIMEOUT META CLUSTER"),
            ("q.put k v id me", "ERR id needs 2 more argument(s)"),
            ("q.put k v id me x", "ERR ID expects a client id and a sequence number: ID client sequence"),
            ("q.put k v id \"\" 1", "ERR the client id in ID must have 1 to 64 bytes"),
            (
                "q.put k v ctx q1abc",
                "ERR CTX is not a valid token for this key; pass the token returned by Q.GET META or Q.PUT",
            ),
            (
                "q.put k v version 17.n2.i9.4",
                "ERR VERSION does not match an indeterminate attempt of this exact write; nothing was written; omit \
                 VERSION to make a new write",
            ),
            ("q.put k v ttl 0", "ERR TTL must be a positive number of milliseconds"),
            ("q.put k v ttl soon", "ERR TTL must be a positive number of milliseconds"),
            ("q.get k ttl 5", "ERR TTL applies only to Q.PUT"),
            ("q.del k ttl 5", "ERR TTL applies only to Q.PUT"),
        ] {
            assert_eq!(parsed(line), Err(expected.to_owned()), "{line}");
        }
    }
}
