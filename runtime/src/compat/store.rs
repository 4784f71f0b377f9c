//! The released paths that need the `store` feature.

pub mod admin {
    pub use quorate_server::admin::{KeyAccess as Data, STANDSTILL_MAX, Status, bind, spawn};
}

pub mod applicant {
    pub use quorate_server::join_request::JoinRequest as Applicant;
}

pub mod caller {
    pub use quorate_server::client::{
        Answer, Connection, KeyRequest as Asked, KeyResponse as Answered, Reply, Verb, dial, encode,
        map_entries as pairs, reply_text as word, send_request as ask, text_or_base64,
    };
}

pub mod cluster {
    pub use quorate_server::view::{Cluster, ClusterView, KeyPlacement as KeyPlace, MemberView, NodeStats as Figures};
}

pub mod config {
    pub use quorate_server::config::{
        Config, EngineSettings, KeyspaceEntry, LogSection, MemberEntry, NewCluster, Origin, PASSWORD_FILE, Problems,
        SECRET_FILE, Sections, Settings, Share, Size, Span, TOKEN_FILE,
    };
}

pub mod disk {
    pub use quorate_storage::disk::{
        DirectoryError, DirectoryGuard as Claim, DirectoryLock, Failure, FileDisk, is_transient as is_passing,
    };
}

pub mod driver {
    pub use quorate_server::driver::{
        Host, LoopProgress as Pulse, NodeFigures, accept_clients, accept_internal as accept_inside,
    };
}

pub mod epochs {
    pub use quorate_server::observe::epoch_history::{
        CHANGES_MAX, EpochChange, EpochHistory as Epochs, MemberChange, PartitionSteps as Steps, is_moving,
    };
}

pub mod health {
    pub use quorate_server::observe::health::{
        Health, MemberHealth, PartitionHealth, ReplicationStatus as Copies, Verdict,
    };
}

pub mod load {
    pub use quorate_server::observe::load::{
        LatencySummary as Served, Load, LoadSample as Busy, SECONDS, merge_samples as together,
    };
}

pub mod log_tail {
    pub use quorate_server::observe::log_tail::{LogLine, LogTail, log_tail};
}

pub mod metrics {
    pub use quorate_server::observe::metrics::{
        Direction, DropReason, Level, MerkleResult, Metrics, NodeState, Op, PeerChange, ReplicaOp as HomeOp,
        ReplicaResult as HomeResult, ReplicaStats as HomeFigures, RequestResult, StallCause,
    };
}

pub mod peer {
    pub use quorate_server::peer::{
        HALF_OPEN_AFTER, Invitation, InvitationError, PeerCounters, PeerHost, PeerLinkStats as PeerFigures, PeerState,
        Peers, SILENT_AFTER, call, listen,
    };
}

pub mod recorder {
    pub use quorate_server::recorder::Recorder;
}

pub mod resp {
    pub use quorate_server::resp::{
        Bounds, CallRequest, Close, CloseReason, Decoder, Endpoint, ListingResult as Listed, Malformed, Output,
        Progress, Protocol, Request, ScanRequest as Wanted, Session, SessionCall, SessionLimits, Writer,
    };

    pub mod token {
        pub use quorate_server::resp::token::{NotAToken, NotThisWrite, Tokens};
    }
}

pub mod secret {
    pub use quorate_server::secret::Secret;
}

pub mod server {
    pub use quorate_server::process::{
        ServeError, Serving, ShutdownSignal as Ended, Stopped, check_data_dir, locate_data_dir, run, serve,
    };
}

pub mod storage {
    pub use quorate_storage::{
        DiskOptions, DiskStore, Engine, Failure, Fault, LsmOptions, LsmTree, MemoryStore, Space, StartError,
        StorageStats as StorageFigures, Wake, is_catching_panics as is_fenced,
    };
}

pub mod stream {
    pub use quorate_server::stream::Stream;
}

pub mod trouble {
    pub use quorate_storage::alarms::{Alarm as Trouble, AlarmKind as TroubleKind, Alarms as Troubles};
}
