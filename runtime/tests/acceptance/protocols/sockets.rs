//! Reads the TCP sockets of a node from `/proc`.

use std::fs;
use std::path::PathBuf;

use rustix::process::Pid;

/// A row of `/proc/net/tcp`.
pub(crate) struct TcpSocket {
    pub(crate) local_port: u16,
    pub(crate) remote_port: u16,
    pub(crate) is_listening: bool,
    pub(crate) has_keepalive_timer: bool,
}

/// Returns the IPv4 TCP sockets of a process.
pub(crate) fn sockets_of(pid: Pid) -> Vec<TcpSocket> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap();
    // A descriptor may be closed while it is listed.
    let targets: Vec<PathBuf> = descriptors.filter_map(|entry| fs::read_link(entry.ok()?.path()).ok()).collect();
    let port = |address: &str| u16::from_str_radix(address.rsplit(':').next().unwrap(), 16).unwrap();
    let socket = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        targets.contains(&format!("socket:[{}]", fields[9]).into()).then(|| TcpSocket {
            local_port: port(fields[1]),
            remote_port: port(fields[2]),
            is_listening: fields[3] == "0A",
            has_keepalive_timer: fields[5].starts_with("02:"),
        })
    };
    fs::read_to_string("/proc/net/tcp").unwrap().lines().skip(1).filter_map(socket).collect()
}
