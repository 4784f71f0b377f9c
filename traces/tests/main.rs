//! Integration tests of the trace formats, in one executable.

mod malformed;
mod released_api;
