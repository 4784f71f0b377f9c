//! History file formats: readers and writers.

pub(crate) mod base64;
pub(crate) mod print;
pub(crate) mod read;
pub(crate) mod write;
