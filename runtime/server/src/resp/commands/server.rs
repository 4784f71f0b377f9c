//! Server and administration commands. Most are answered immediately from the state in the [`Endpoint`].

use crate::peer::PeerLinkStats;
use crate::resp::decode::Request;
use crate::resp::endpoint::Endpoint;
use crate::resp::exchange::{CallContext, CallRequest, Exchange, ScanRequest};
use crate::resp::glob::matches;
use crate::resp::options::number;
use crate::resp::reply::REDIS_VERSION;
use crate::security::Right;
use crate::view::NodeStats;
use bytes::Bytes;
use quorate_core::cluster::Change;
use quorate_core::types::id::ClientId;
use std::fmt::Write;

/// Handles `PING`.
pub(super) fn ping(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    if request.len() > 2 {
        return exchange.error("ERR wrong number of arguments for 'ping' command");
    }
    exchange.reply(|writer| match request.arg_if(1) {
        None => writer.simple("PONG"),
        Some(text) => writer.bulk(text),
    });
}

/// Handles `ECHO`.
pub(super) fn echo(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    exchange.reply(|writer| writer.bulk(request.arg(1)));
}

/// Handles `SELECT`.
pub(super) fn select(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    if request.arg(1) == b"0" {
        exchange.reply(|writer| writer.ok());
    } else {
        exchange.error("ERR DB index is out of range: only database 0 exists");
    }
}

/// Handles `READONLY`, `READWRITE` and `ASKING`, which have no effect here.
pub(super) fn accept(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.reply(|writer| writer.ok());
}

/// Handles `Q.EPOCH`. By polling after `NEXT`, a client can see whether the cluster still commits configuration
/// changes.
pub(super) fn epoch(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match (request.len(), request.arg_if(1).map(<[u8]>::to_ascii_lowercase).as_deref()) {
        (1, _) => {}
        (2, Some(b"next")) => {
            if let Err(error) = exchange.auth.authorize(Right::Admin) {
                return exchange.error(error);
            }
            // A proposal that is already pending advances the epoch too, so keep it.
            exchange.endpoint.proposes.borrow_mut().get_or_insert(Change::Nothing);
        }
        _ => return exchange.error("ERR syntax error: Q.EPOCH [NEXT]"),
    }
    let epoch = exchange.endpoint.cluster.view().epoch();
    exchange.reply(|writer| writer.integer(i64::try_from(epoch).unwrap_or(i64::MAX)));
}

/// Handles `SCAN`.
pub(super) fn scan(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) {
    match parse_scan(request) {
        Ok(scan_request) => exchange.send_to_host(turn, request, CallRequest::Keys(scan_request)),
        Err(text) => exchange.error(text),
    }
}

fn parse_scan(request: &Request<'_>) -> Result<ScanRequest, &'static str> {
    let cursor = number(request.arg(1)).ok_or("ERR invalid cursor")?;
    let mut scan_request = ScanRequest { cursor, count: 10, pattern: Bytes::from_static(b"*"), own: false };
    let mut at = 2;
    while let Some(option) = request.arg_if(at) {
        let value = request.arg_if(at + 1);
        match (&option.to_ascii_lowercase()[..], value) {
            (b"own", _) => {
                (scan_request.own, at) = (true, at + 1);
                continue;
            }
            (b"match", Some(_)) => scan_request.pattern = request.own(at + 1),
            (b"count", Some(count)) => {
                let count =
                    number(count).filter(|count| *count > 0).ok_or("ERR value is not an integer or out of range")?;
                scan_request.count = count.min(SCAN_KEYS_MAX) as usize;
            }
            // All values are strings, so any other type matches nothing.
            (b"type", Some(kind)) if kind.eq_ignore_ascii_case(b"string") => {}
            (b"type", Some(_)) => scan_request.pattern = Bytes::new(),
            _ => return Err("ERR syntax error: SCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [OWN]"),
        }
        at += 2;
    }
    Ok(scan_request)
}

/// Maximum number of keys per `SCAN` reply, regardless of `COUNT`.
const SCAN_KEYS_MAX: u64 = 10_000;

/// Handles `Q.REGISTER`.
pub(super) fn register(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    let last = &exchange.endpoint.last_client;
    let next = last.get().map(|last| ClientId { number: last.number + 1, ..last });
    last.set(next);
    match next {
        Some(client) => exchange.reply(|writer| writer.bulk(client.to_string().as_bytes())),
        None => exchange.error("LOADING this node has no identity yet; use another member"),
    }
}

/// Handles `Q.REPAIR`.
pub(super) fn repair(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    exchange.endpoint.wants_comparison.set(true);
    exchange.reply(|writer| writer.ok());
}

/// Handles `INFO`.
pub(super) fn info(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    let sections: Vec<_> = (1..request.len()).map(|at| request.arg(at).to_ascii_lowercase()).collect();
    let text = info_text(&exchange.endpoint, &sections);
    exchange.reply(|writer| writer.text(&text));
}

/// Handles `DBSIZE`.
pub(super) fn dbsize(exchange: &mut Exchange, _: &mut CallContext<'_>, _: &Request<'_>) {
    let keys = exchange.endpoint.cluster.stats().keys;
    exchange.reply(|writer| writer.integer(i64::try_from(keys).unwrap_or(i64::MAX)));
}

/// Handles `TIME`.
pub(super) fn time(exchange: &mut Exchange, turn: &mut CallContext<'_>, _: &Request<'_>) {
    let micros = turn.now.wall.as_micros();
    exchange.reply(|writer| {
        writer.array(2);
        writer.bulk((micros / 1_000_000).to_string().as_bytes());
        writer.bulk((micros % 1_000_000).to_string().as_bytes());
    });
}

/// Handles `CONFIG`.
pub(super) fn config(exchange: &mut Exchange, _: &mut CallContext<'_>, request: &Request<'_>) {
    match &request.arg(1).to_ascii_lowercase()[..] {
        b"get" if request.len() >= 3 => {
            let settings = settings(&exchange.endpoint);
            let patterns: Vec<_> = (2..request.len()).map(|at| request.arg(at).to_ascii_lowercase()).collect();
            let is_requested = |name: &str| patterns.iter().any(|pattern| matches(pattern, name.as_bytes()));
            let found: Vec<_> = settings.iter().filter(|(name, _)| is_requested(name)).collect();
            exchange.reply(|writer| {
                writer.map(found.len());
                for (name, value) in found {
                    writer.bulk(name.as_bytes());
                    writer.bulk(value.as_bytes());
                }
            });
        }
        b"get" => exchange.error("ERR wrong number of arguments for 'config|get' command"),
        b"set" | b"rewrite" => {
            exchange.error("ERR settings cannot be changed with CONFIG; edit quorate.toml and restart the node");
        }
        other => {
            let shown = other.escape_ascii();
            exchange.error(format_args!("ERR unknown subcommand '{shown}'; only CONFIG GET is supported"));
        }
    }
}

/// Returns the settings that Redis tools commonly request with `CONFIG GET`.
fn settings(endpoint: &Endpoint) -> Vec<(&'static str, String)> {
    vec![
        ("appendonly", "yes".to_owned()),
        ("cluster-enabled", if endpoint.announce_cluster { "yes" } else { "no" }.to_owned()),
        ("databases", "1".to_owned()),
        ("maxmemory", "0".to_owned()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("proto-max-bulk-len", endpoint.limits.get().frame_bytes_max.to_string()),
        ("save", String::new()),
        ("timeout", (endpoint.limits.get().idle.as_micros() / 1_000_000).to_string()),
    ]
}

/// Returns the text of `INFO`: the named sections, or all of them.
fn info_text(endpoint: &Endpoint, sections: &[Vec<u8>]) -> String {
    let (cluster, view) = (&endpoint.cluster, endpoint.cluster.view());
    let NodeStats { keys, uptime_seconds, is_ready } = cluster.stats();
    let wants = |name: &str| {
        let is_all = |section: &Vec<u8>| matches!(&section[..], b"all" | b"default" | b"everything");
        sections.is_empty() || sections.iter().any(|section| section == name.as_bytes() || is_all(section))
    };
    let (clients, mode) = (cluster.metrics.clients_connected(), endpoint.mode());
    let (members, me) = (view.members(), view.me());
    let member = &members[me];
    let (port, run_id) = (member.port, view.hex_id(me));
    let (process, days) = (std::process::id(), uptime_seconds / 86_400);
    let reachable = members.iter().filter(|member| cluster.is_reachable(member.id)).count();
    let epoch = cluster.metrics.epoch.get();
    let disk_bytes = cluster.metrics.tree_bytes.get() + cluster.metrics.wal_kept_bytes.get();
    let health = cluster.metrics.health();
    let (away, awaited) = (health.unreachable(), health.awaited.join(", "));
    let state = match (is_ready && health.has_quorum(), health.describe_problems()) {
        (false, _) => "fail",
        (true, Some(_)) => "degraded",
        (true, None) => "ok",
    };
    let mut member_lines = String::new();
    for member in &health.members {
        let PeerLinkStats { state, round_trip, queued_bytes, dropped } = member.way;
        let (name, state, micros) = (&member.name, state.label(), round_trip.map_or(0, |time| time.as_micros()));
        let line = format!("state={state},round_trip_us={micros},queue_bytes={queued_bytes},dropped={dropped}");
        write!(member_lines, "member_{name}:{line}\r\n").expect(STRING_WRITE_CANNOT_FAIL);
    }
    let all_sections = [
        (
            "server",
            format!(
                "# Server\r\n\
                 redis_version:{REDIS_VERSION}\r\n\
                 redis_mode:{mode}\r\n\
                 os:{os}\r\n\
                 arch_bits:64\r\n\
                 process_id:{process}\r\n\
                 run_id:{run_id}\r\n\
                 tcp_port:{port}\r\n\
                 uptime_in_seconds:{uptime_seconds}\r\n\
                 uptime_in_days:{days}\r\n",
                os = std::env::consts::OS,
            ),
        ),
        ("clients", format!("# Clients\r\nconnected_clients:{clients}\r\n")),
        ("memory", "# Memory\r\nused_memory:0\r\nmaxmemory:0\r\nmaxmemory_policy:noeviction\r\n".to_owned()),
        (
            "persistence",
            "# Persistence\r\nloading:0\r\nasync_loading:0\r\nrdb_bgsave_in_progress:0\r\naof_enabled:1\r\n".to_owned(),
        ),
        ("replication", "# Replication\r\nrole:master\r\nconnected_slaves:0\r\n".to_owned()),
        ("cluster", format!("# Cluster\r\ncluster_enabled:{}\r\n", u8::from(endpoint.announce_cluster))),
        ("keyspace", format!("# Keyspace\r\ndb0:keys={keys},expires=0,avg_ttl=0\r\n")),
        (
            "quorate",
            format!(
                "# Quorate\r\n\
                 node:{name}\r\n\
                 cluster:{cluster}\r\n\
                 ready:{ready}\r\n\
                 members:{count}\r\n\
                 members_reachable:{reachable}\r\n\
                 members_unreachable:{away}\r\n\
                 founding_waits_for:{awaited}\r\n\
                 cluster_state:{state}\r\n\
                 disk_state:{disk}\r\n\
                 clock_state:{clock}\r\n\
                 {member_lines}epoch:{epoch}\r\n\
                 keyspaces:{keyspaces}\r\n\
                 disk_bytes:{disk_bytes}\r\n",
                keyspaces = view.keyspaces(),
                disk = health.disk_state(),
                name = member.name,
                cluster = view.name(),
                ready = u8::from(is_ready),
                clock = health.clock.as_deref().unwrap_or("ok"),
                count = members.len(),
            ),
        ),
    ];
    let mut text = String::new();
    for (name, section) in all_sections {
        if wants(name) {
            let gap = if text.is_empty() { "" } else { "\r\n" };
            write!(text, "{gap}{section}").expect(STRING_WRITE_CANNOT_FAIL);
        }
    }
    text
}

const STRING_WRITE_CANNOT_FAIL: &str = "writing to a String cannot fail";
