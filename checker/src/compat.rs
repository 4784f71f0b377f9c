//! Aliases that keep programs written for release 0.1.0 compiling. New code uses the names that they point to.
#![allow(missing_docs)]

pub mod weaker {
    pub use crate::levels::*;
}
