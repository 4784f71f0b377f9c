//! End-to-end tests of TLS, peer authentication, users and rights, on real `quorate serve` processes.
#![cfg(all(feature = "store", unix))]

mod applications;
mod certificates;
mod client;
mod cluster_secret;
mod harness;
mod hidden_keys;
mod logins;
mod outside_ca;
mod pki;
mod privacy;
mod reload;
mod request_ids;
mod revocation;
mod rights;
mod rotation;
