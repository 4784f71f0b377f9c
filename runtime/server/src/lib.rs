//! The Quorate server: connects the state machine of [`quorate_core`] to sockets, clocks and storage.
//!
//! All protocol decisions are made in the core. Start reading at [`process`], which assembles a node, and [`driver`],
//! which runs it.
//!
//! | module         | contents                                                          |
//! |----------------|-------------------------------------------------------------------|
//! | `process`      | startup, signals, configuration reload and shutdown               |
//! | `driver`       | the event loop: feeds inputs to the node and executes its effects |
//! | `frontend`     | RESP connections, scripts and listings, without I/O               |
//! | `peer`         | connections between nodes                                         |
//! | `service`      | the request path of all protocols: rights, limits, errors, metrics |
//! | `resp`         | the Redis protocol and its commands, without I/O                  |
//! | `admin`        | the HTTP admin API and the status page                            |
//! | `grpc`         | the gRPC endpoint                                                 |
//! | `security`     | authentication of connections, users and peers                    |
//! | `tls`          | certificates and TLS configurations                               |
//! | `client`       | RESP and gRPC clients, for the command line                       |
//! | `config`       | loads and validates settings from the file, environment and flags |
//! | `view`         | members, placement and reachability, as reported to clients       |
//! | `observe`      | metrics, health, load and recent history                          |
//! | `join_request` | the addresses and failure domains that a joining node announces   |
//! | `cluster_identity` | tells apart clusters that have the same configuration         |
//! | `frontend_limits` | the fixed limits of the request path, which a simulation lowers |
//! | `sibling_limits` | the siblings that one key may have                              |
//! | `recorder`     | records a node's inputs for replay                                |
//! | `stream`       | a byte stream over TCP or TLS                                     |
//! | `descriptors`  | the budget of file descriptors                                    |
//! | `log_limiter`  | a rate limit for log lines                                        |
//! | `secret`       | secrets that are redacted when printed                            |
//! | `text`         | decodes the users file, the deny file and PEM files               |
//! | `build_info`   | the commit that the status and the metrics report                 |

// The shared modules keep the parts that only the process calls.
#![cfg_attr(not(feature = "process"), allow(dead_code, unused_imports, unreachable_pub))]

#[cfg(feature = "process")]
pub mod admin;
mod build_info;
#[cfg(feature = "process")]
pub mod client;
mod cluster_identity;
pub mod config;
mod descriptors;
#[cfg(feature = "process")]
pub mod driver;
mod frontend;
mod frontend_limits;
#[cfg(feature = "process")]
pub mod grpc;
pub mod join_request;
mod log_limiter;
pub mod observe;
pub mod peer;
#[cfg(feature = "process")]
pub mod process;
#[cfg(feature = "process")]
pub mod recorder;
pub mod resp;
pub mod secret;
pub mod security;
mod service;
mod sibling_limits;
pub mod stream;
mod text;
pub mod tls;
pub mod view;

/// Items for the `quorate` binary and `quorate-testing`. They are not part of the stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::build_info::set_commit;
    pub use crate::cluster_identity::ClusterIdentity;
    pub use crate::config::joining::joining_nodes;
    pub use crate::config::topology::{Topology, topology};
    pub use crate::frontend::{Action, ConnectionId, Frontend, Transport};
    pub use crate::frontend_limits::{FrontendLimit, FrontendLimits};
    pub use crate::sibling_limits::SiblingLimits;
    pub use crate::tls::client::foreign_client_tls;

    /// The document of `/v1/status`.
    #[cfg(feature = "process")]
    pub mod status {
        pub use crate::admin::document::{
            DomainStatus, GcStatus, KeyspaceStatus, LinkStatus, LoadHistory, LoadStatus, LogEntry, MemberStatus,
            NewcomerStatus, NodeDetails, PartitionCounts, PendingKeyspace, RebuildProgress, RequestStats,
            StatusDocument,
        };
        pub use quorate_core::cluster::availability::Availability;
    }
}
