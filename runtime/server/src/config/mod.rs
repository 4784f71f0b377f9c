//! Node configuration: loads and validates `quorate.toml`, environment variables and flags.
//!
//! ```text
//! file, environment, flags -> load (values with origins) -> check (validated settings)
//! ```
//!
//! [`Config::load`] parses individual keys and rejects unknown ones. [`Config::check`] validates the constraints
//! between keys. Both report all problems at once, one per line, each with the key and the expected value. All keys are
//! defined in one table (`keys.rs`), from which the printed configuration, the example file and the reference page are
//! generated. `new.rs` generates the files for a new cluster, and `joining.rs` the file for a node that joins one.
//! `replicas.rs` expands the configuration that identical replicas share.

mod addresses;
mod check;
mod endpoint;
pub(crate) mod joining;
mod keys;
mod link_variables;
mod load;
mod memory;
mod metadata_size;
mod new;
mod print;
mod regional;
mod replicas;
mod security;
pub(crate) mod topology;
mod value;

pub use check::{EngineSettings, Settings};
pub use joining::{CopiedFile, JoiningNode};
pub use keys::{LogSection, Sections};
pub use load::{Config, KeyspaceEntry, MemberEntry, Origin, Problems};
pub use new::{NewCluster, PASSWORD_FILE, SECRET_FILE, TOKEN_FILE};
pub use value::{Share, Size, Span};

#[cfg(test)]
mod reference_page;
#[cfg(test)]
mod tests;
