//! Linearizability checkers: a near-linear register checker, direct methods, a general search and an online checker.

pub(crate) mod direct;
pub(crate) mod inequality;
pub(crate) mod minimize;
pub(crate) mod online;
pub(crate) mod register;
pub(crate) mod search;
pub(crate) mod write_inference;
