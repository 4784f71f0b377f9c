//! The recipes of the manual's page `recipes.md`. Each passes 200 seeds.
//!
//! They are slow without optimization, so they run only with `--include-ignored`.

mod lease;
mod list;
mod regional_counter;
mod transfer;
mod update;
