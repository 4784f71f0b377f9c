//! The public paths of earlier releases, re-exported from the crates that define the items now.
//!
//! The lists are explicit so that new items do not appear under old paths. When an item is renamed, write `New as Old`
//! here. `tests/released_api` checks that no released path is missing.

#[cfg(feature = "store")]
pub mod admin {
    pub use quorate_server::admin::{KeyAccess as Data, STANDSTILL_MAX, Status, bind, spawn};
}

#[cfg(feature = "store")]
pub mod applicant {
    pub use quorate_server::join_request::JoinRequest as Applicant;
}

pub mod bad_ends {
    pub use quorate_console::failure_counts::{
        FailureCounts as BadEnds, FailureKind as BadEnd, SIBLINGS_MANY, SLOW_MICROS,
    };
}

#[cfg(feature = "store")]
pub mod caller {
    pub use quorate_server::client::{
        Answer, Connection, KeyRequest as Asked, KeyResponse as Answered, Reply, Verb, dial, encode,
        map_entries as pairs, reply_text as word, send_request as ask, text_or_base64,
    };
}

#[cfg(feature = "store")]
pub mod cluster {
    pub use quorate_server::view::{Cluster, ClusterView, KeyPlacement as KeyPlace, MemberView, NodeStats as Figures};
}

#[cfg(feature = "store")]
pub mod config {
    pub use quorate_server::config::{
        Config, EngineSettings, KeyspaceEntry, LogSection, MemberEntry, NewCluster, Origin, PASSWORD_FILE, Problems,
        SECRET_FILE, Sections, Settings, Share, Size, Span, TOKEN_FILE,
    };
}

#[cfg(feature = "store")]
pub mod disk {
    pub use quorate_storage::disk::{
        DirectoryError, DirectoryGuard as Claim, DirectoryLock, Failure, FileDisk, is_transient as is_passing,
    };
}

#[cfg(feature = "store")]
pub mod driver {
    pub use quorate_server::driver::{
        Host, LoopProgress as Pulse, NodeFigures, accept_clients, accept_internal as accept_inside,
    };
}

#[cfg(feature = "store")]
pub mod epochs {
    pub use quorate_server::observe::epoch_history::{
        CHANGES_MAX, EpochChange, EpochHistory as Epochs, MemberChange, PartitionSteps as Steps, is_moving,
    };
}

#[cfg(feature = "store")]
pub mod health {
    pub use quorate_server::observe::health::{
        Health, MemberHealth, PartitionHealth, ReplicationStatus as Copies, Verdict,
    };
}

#[cfg(feature = "store")]
pub mod load {
    pub use quorate_server::observe::load::{
        LatencySummary as Served, Load, LoadSample as Busy, SECONDS, merge_samples as together,
    };
}

#[cfg(feature = "store")]
pub mod log_tail {
    pub use quorate_server::observe::log_tail::{LogLine, LogTail, log_tail};
}

#[cfg(feature = "store")]
pub mod metrics {
    pub use quorate_server::observe::metrics::{
        Direction, DropReason, Level, MerkleResult, Metrics, NodeState, Op, PeerChange, ReplicaOp as HomeOp,
        ReplicaResult as HomeResult, ReplicaStats as HomeFigures, RequestResult, StallCause,
    };
}

#[cfg(feature = "store")]
pub mod peer {
    pub use quorate_server::peer::{
        HALF_OPEN_AFTER, Invitation, InvitationError, PeerCounters, PeerHost, PeerLinkStats as PeerFigures, PeerState,
        Peers, SILENT_AFTER, call, listen,
    };
}

pub mod readable {
    pub use quorate_console::format::{format_duration as show, format_elapsed as lasted, grouped, size};
}

#[cfg(feature = "store")]
pub mod recorder {
    pub use quorate_server::recorder::Recorder;
}

#[cfg(feature = "store")]
pub mod resp {
    pub use quorate_server::resp::{
        Bounds, CallRequest, Close, CloseReason, Decoder, Endpoint, ListingResult as Listed, Malformed, Output,
        Progress, Protocol, Request, ScanRequest as Wanted, Session, SessionCall, SessionLimits, Writer,
    };

    pub mod token {
        pub use quorate_server::resp::token::{NotAToken, NotThisWrite, Tokens};
    }
}

#[cfg(feature = "store")]
pub mod secret {
    pub use quorate_server::secret::Secret;
}

#[cfg(feature = "store")]
pub mod server {
    pub use quorate_server::process::{
        ServeError, Serving, ShutdownSignal as Ended, Stopped, check_data_dir, locate_data_dir, run, serve,
    };
}

pub mod side_channel {
    pub use quorate_console::stderr::{READER_TIMEOUT as READER_PATIENCE, SideChannel, WAITING_BYTES_MAX, stderr};
}

#[cfg(feature = "store")]
pub mod storage {
    pub use quorate_storage::{
        DiskOptions, DiskStore, Engine, Failure, Fault, LsmOptions, LsmTree, MemoryStore, Space, StartError,
        StorageStats as StorageFigures, Wake, is_catching_panics as is_fenced,
    };
}

#[cfg(feature = "store")]
pub mod stream {
    pub use quorate_server::stream::Stream;
}

#[cfg(feature = "store")]
pub mod trouble {
    pub use quorate_storage::alarms::{Alarm as Trouble, AlarmKind as TroubleKind, Alarms as Troubles};
}
