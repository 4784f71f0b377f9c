//! The `INFO` command. A Redis field appears only if this node has a true value for it.

use crate::peer::PeerLinkStats;
use crate::resp::decode::Request;
use crate::resp::exchange::{CallContext, Exchange};
use crate::resp::reply::REDIS_VERSION;
use crate::resp::stats::CommandStats;
use quorate_core::types::time::WallTime;
use std::fmt::Display;

/// Adds the fields of one section.
type Section = fn(&mut Fields, &Exchange, WallTime);

const SECTIONS: [(&str, Section); 11] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("CPU", cpu),
    (COMMANDSTATS, commandstats),
    ("Cluster", cluster),
    ("Keyspace", keyspace),
    ("Quorate", quorate),
];
/// The only section that is not shown by default, as in Redis.
const COMMANDSTATS: &str = "Commandstats";

/// The text of the reply.
struct Fields(String);

impl Fields {
    fn add(&mut self, name: impl Display, value: impl Display) {
        self.0 += &format!("{name}:{value}\r\n");
    }

    /// Adds a number of bytes, and the same in Redis's short form.
    fn add_size(&mut self, name: &str, bytes: u64) {
        self.add(name, bytes);
        let unit = [(40, 'T'), (30, 'G'), (20, 'M'), (10, 'K')].into_iter().find(|(bits, _)| bytes >> bits > 0);
        let short = |(bits, unit): (u32, char)| format!("{:.2}{unit}", bytes as f64 / (1u64 << bits) as f64);
        self.add(format_args!("{name}_human"), unit.map_or_else(|| format!("{bytes}B"), short));
    }
}

/// Handles `INFO`.
pub(super) fn info(exchange: &mut Exchange, turn: &mut CallContext<'_>, request: &Request<'_>) {
    let names = |word: &str| (1..request.len()).any(|at| request.arg(at).eq_ignore_ascii_case(word.as_bytes()));
    let (wants_all, wants_default) = (names("all") || names("everything"), request.len() == 1 || names("default"));
    let mut fields = Fields(String::new());
    for (title, section) in SECTIONS {
        if wants_all || names(title) || wants_default && title != COMMANDSTATS {
            let gap = if fields.0.is_empty() { "" } else { "\r\n" };
            fields.0 += &format!("{gap}# {title}\r\n");
            section(&mut fields, exchange, turn.now.wall);
        }
    }
    exchange.reply(|writer| writer.text(&fields.0));
}

fn server(fields: &mut Fields, Exchange { endpoint, .. }: &Exchange, now: WallTime) {
    let (view, uptime_seconds) = (endpoint.cluster.view(), endpoint.cluster.stats().uptime_seconds);
    fields.add("redis_version", REDIS_VERSION);
    fields.add("redis_mode", endpoint.mode());
    fields.add("os", std::env::consts::OS);
    fields.add("arch_bits", usize::BITS);
    fields.add("process_id", endpoint.facts.get().process_id);
    fields.add("run_id", view.hex_id(view.me()));
    fields.add("tcp_port", view.members()[view.me()].port);
    fields.add("server_time_usec", now.as_micros());
    fields.add("uptime_in_seconds", uptime_seconds);
    fields.add("uptime_in_days", uptime_seconds / 86_400);
}

fn clients(fields: &mut Fields, exchange: &Exchange, _: WallTime) {
    fields.add("connected_clients", exchange.endpoint.cluster.metrics.clients_connected());
    if let Some(clients_max) = exchange.endpoint.facts.get().clients_max {
        fields.add("maxclients", clients_max);
    }
    // There are no blocking commands, no client-side caching and no subscriptions.
    ["blocked_clients", "tracking_clients", "pubsub_clients"].into_iter().for_each(|name| fields.add(name, 0));
}

fn memory(fields: &mut Fields, exchange: &Exchange, _: WallTime) {
    match exchange.endpoint.facts.get().process {
        // The allocator keeps no statistics, so the resident size stands for the used memory too.
        Some(usage) => {
            fields.add_size("used_memory", usage.resident_bytes);
            fields.add_size("used_memory_rss", usage.resident_bytes);
            fields.add_size("used_memory_peak", usage.peak_resident_bytes);
        }
        // Clients rely on this field being present.
        None => fields.add("used_memory", 0),
    }
    fields.add("mem_clients_normal", exchange.endpoint.occupied.get());
    fields.add_size("maxmemory", 0);
    fields.add("maxmemory_policy", "noeviction");
}

fn persistence(fields: &mut Fields, exchange: &Exchange, _: WallTime) {
    for name in ["loading", "async_loading", "rdb_bgsave_in_progress", "aof_rewrite_in_progress"] {
        fields.add(name, 0);
    }
    fields.add("aof_enabled", u8::from(exchange.endpoint.facts.get().is_durable));
}

fn stats(fields: &mut Fields, exchange: &Exchange, _: WallTime) {
    let stats = &exchange.endpoint.stats;
    fields.add("total_connections_received", stats.connections.get());
    fields.add("total_commands_processed", stats.total_commands());
    fields.add("instantaneous_ops_per_sec", stats.commands_per_second.get());
    fields.add("total_net_input_bytes", stats.input_bytes.get());
    fields.add("total_net_output_bytes", stats.output_bytes.get());
    fields.add("rejected_connections", exchange.endpoint.cluster.metrics.connections_refused.get());
    fields.add("keyspace_hits", stats.hits.get());
    fields.add("keyspace_misses", stats.misses.get());
    ["evicted_keys", "pubsub_channels", "pubsub_patterns"].into_iter().for_each(|name| fields.add(name, 0));
}

fn replication(fields: &mut Fields, _: &Exchange, _: WallTime) {
    fields.add("role", "master");
    fields.add("connected_slaves", 0);
}

fn cpu(fields: &mut Fields, exchange: &Exchange, _: WallTime) {
    if let Some(usage) = exchange.endpoint.facts.get().process {
        fields.add("used_cpu_sys", format_args!("{:.6}", usage.system_time.as_secs_f64()));
        fields.add("used_cpu_user", format_args!("{:.6}", usage.user_time.as_secs_f64()));
    }
}

fn commandstats(fields: &mut Fields, exchange: &Exchange, _: WallTime) {
    for CommandStats { name, calls, micros } in exchange.endpoint.stats.commands() {
        let mean = micros as f64 / calls as f64;
        fields.add(format_args!("cmdstat_{name}"), format_args!("calls={calls},usec={micros},usec_per_call={mean:.2}"));
    }
}

fn cluster(fields: &mut Fields, exchange: &Exchange, _: WallTime) {
    fields.add("cluster_enabled", u8::from(exchange.endpoint.announce_cluster));
}

/// Describes the replicas on this node, from running counts.
fn keyspace(fields: &mut Fields, exchange: &Exchange, now: WallTime) {
    let (keys, expiring) = (exchange.endpoint.cluster.stats().keys, exchange.endpoint.facts.get().expiring_keys);
    let (expires, mean_ttl) = (expiring.count(), expiring.mean_ttl_millis(now));
    fields.add("db0", format_args!("keys={keys},expires={expires},avg_ttl={mean_ttl}"));
}

fn quorate(fields: &mut Fields, exchange: &Exchange, _: WallTime) {
    let cluster = &exchange.endpoint.cluster;
    let (view, health, is_ready) = (cluster.view(), cluster.metrics.health(), cluster.stats().is_ready);
    let state = match (is_ready && health.has_quorum(), health.describe_problems()) {
        (false, _) => "fail",
        (true, Some(_)) => "degraded",
        (true, None) => "ok",
    };
    fields.add("node", view.own_name());
    fields.add("cluster", view.name());
    fields.add("ready", u8::from(is_ready));
    fields.add("members", view.members().len());
    fields.add("members_reachable", view.members().iter().filter(|member| cluster.is_reachable(member.id)).count());
    fields.add("members_unreachable", health.unreachable());
    fields.add("founding_waits_for", health.awaited.join(", "));
    fields.add("cluster_state", state);
    fields.add("disk_state", health.disk_state());
    fields.add("clock_state", health.clock.as_deref().unwrap_or("ok"));
    for member in &health.members {
        let PeerLinkStats { state, round_trip, queued_bytes, dropped } = member.way;
        let (state, micros) = (state.label(), round_trip.map_or(0, |time| time.as_micros()));
        fields.add(
            format_args!("member_{}", member.name),
            format_args!("state={state},round_trip_us={micros},queue_bytes={queued_bytes},dropped={dropped}"),
        );
    }
    fields.add("epoch", cluster.metrics.epoch.get());
    fields.add("cluster_version", view.state().version());
    fields.add("keyspaces", view.keyspaces());
    for (name, count) in cluster.metrics.refusal_counts() {
        fields.add(format_args!("refused_{name}"), count);
    }
    fields.add("disk_bytes", cluster.metrics.tree_bytes.get() + cluster.metrics.wal_kept_bytes.get());
}
