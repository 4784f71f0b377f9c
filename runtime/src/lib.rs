//! The real store around [`quorate_core`]: sockets, files, clocks and threads, and nothing that decides.
//!
//! | module    | what it knows                                                                                    |
//! |-----------|--------------------------------------------------------------------------------------------------|
//! | `driver`  | feeds the node and carries out its effects; clients' connections                                 |
//! | `peer`    | connections between nodes                                                                        |
//! | `storage` | where records lie, over `disk`                                                                   |
//! | `resp`    | what Redis clients say, without a socket                                                         |
//! | `caller`  | a client of our own nodes, for the command line and for `admin`                                  |
//! | `cluster` | the cluster as clients see it, for every protocol they may speak                                 |
//! | `applicant` | what a node says of itself that wants to be let in                                             |
//! | `health`  | how the cluster fares, in the words that every door uses                                          |
//! | `epochs`  | what the newest changes of the cluster did                                                       |
//! | `stream`  | one connection as bytes, whatever carries it                                                     |
//! | `config`  | from file, environment and flags to checked settings; `secret`: what must not show itself        |
//! | `metrics` | what is counted; `load`: how busy the node was of late; `admin`: who may read it over HTTP         |
//! | `trouble` | what is wrong with the storage, for whoever tells people; `log_tail`: what was logged last          |
//! | `recorder` | a node's life as a file                                                                          |
//! | `server`  | one process from start to end: the only module that knows all others                             |
//!
//! Every command shares [`side_channel`]: standard error, without anybody's work depending on who reads it; and
//! [`readable`]: figures for people.

#[cfg(feature = "store")]
pub mod admin;
#[cfg(feature = "store")]
pub mod applicant;
pub mod bad_ends;
#[cfg(feature = "store")]
pub mod caller;
#[cfg(feature = "store")]
pub mod cluster;
#[cfg(feature = "store")]
pub mod config;
#[cfg(feature = "store")]
mod crowding;
#[cfg(feature = "store")]
pub mod disk;
#[cfg(feature = "store")]
pub mod driver;
#[cfg(feature = "store")]
pub mod epochs;
#[cfg(feature = "store")]
pub mod health;
#[cfg(feature = "store")]
pub mod load;
#[cfg(feature = "store")]
pub mod log_tail;
#[cfg(feature = "store")]
pub mod metrics;
#[cfg(feature = "store")]
mod newest;
#[cfg(feature = "store")]
pub mod peer;
pub mod readable;
#[cfg(feature = "store")]
pub mod recorder;
#[cfg(feature = "store")]
pub mod resp;
#[cfg(feature = "store")]
mod sealed;
#[cfg(feature = "store")]
pub mod secret;
#[cfg(feature = "store")]
pub mod server;
pub mod side_channel;
#[cfg(feature = "store")]
pub mod storage;
#[cfg(feature = "store")]
pub mod stream;
#[cfg(feature = "store")]
pub mod trouble;
