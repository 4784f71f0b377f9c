//! Tests of `quorate-testing`, as an application uses it.

mod exposure;
mod failures;
#[path = "guide/main.rs"]
mod guide;
mod locks;
#[path = "recipes/main.rs"]
mod recipes;
mod redis_crate;
mod reports;
mod scenario;
mod settings;
mod stuck;
mod support;
mod tasks;
