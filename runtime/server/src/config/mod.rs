//! What an operator decides about one node: `quorate.toml`, environment and flags, checked.
//!
//! ```text
//! file, environment, flags -> load (values with origins) -> check (what a node runs on)
//! ```
//!
//! [`Config::load`] knows single keys and refuses those it does not know. [`Config::check`] knows what ties them
//! together. Both report everything that is wrong at once, each line with the key and what would be right. The keys stand
//! in one table (`keys.rs`), from which the printed and the example file follow. `new.rs` writes the files that a cluster
//! begins with.

mod addresses;
mod check;
mod keys;
mod load;
mod new;
mod print;
mod value;

pub use check::{EngineSettings, Settings};
pub use keys::{LogSection, Sections};
pub use load::{Config, KeyspaceEntry, MemberEntry, Origin, Problems};
pub use new::{NewCluster, PASSWORD_FILE, SECRET_FILE, TOKEN_FILE};
pub use value::{Share, Size, Span};

#[cfg(test)]
mod tests;
