//! The checker's integration tests, in one executable. `common`, `counts`, `options`, `scaled` and `support_page` are
//! support code.

mod agreement;
mod archives;
mod brute_force;
mod cancellation;
mod cases;
mod certificates;
mod common;
mod corruption;
mod counterexamples;
mod counts;
mod direct;
mod elle;
mod elle_itself;
mod fields;
mod forms;
mod inputs;
mod jepsen_store;
mod levels;
mod memory;
mod models;
mod multi_register;
mod online;
mod options;
mod prefixes;
mod reading;
mod register_rules;
mod replies;
mod scaled;
mod support_page;
mod transaction_rules;
mod transactions;
mod unchecked;
mod weaker_levels;
mod which;
mod workloads;
