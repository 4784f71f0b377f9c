//! Aliases that keep programs written for release 0.1.0 compiling. New code uses the names that they point to.
#![allow(missing_docs)]

pub mod config {
    pub use crate::types::config::*;
}

pub mod durable {
    pub use crate::io::storage_op::*;
}

pub mod effect {
    pub use crate::io::effect::*;
}

pub mod id {
    pub use crate::types::id::*;
}

pub mod input {
    pub use crate::io::input::*;
}

pub mod keyspace {
    pub use crate::types::keyspace::*;
}

pub mod marks {
    pub use crate::coverage_points::*;
}

pub mod message {
    pub use crate::io::message::*;
}

pub mod named {
    pub use crate::types::dedup::*;
}

pub mod placement {
    pub use crate::cluster::placement::*;
}

pub mod presence {
    pub use crate::types::member_state::*;
}

pub mod quorum {
    pub use crate::cluster::quorum::*;
}

pub mod reach {
    pub use crate::types::coverage::*;
}

pub mod row {
    pub use crate::types::row::*;
}

pub mod several {
    pub use crate::types::non_empty::*;
}

pub mod shared {
    pub use crate::types::shared::*;
}

pub mod store {
    pub use crate::storage::store::*;
}

pub mod time {
    pub use crate::types::time::*;
}

pub mod timers {
    pub use crate::io::timers::*;
}

pub mod update {
    pub use crate::types::chain_update::*;
}

pub mod version {
    pub use crate::types::version::*;
}

pub mod wal {
    pub use crate::storage::wal::*;
}

pub mod wire {
    pub use crate::io::wire::*;
}
