//! Integration tests of the trace formats, in one executable.

mod malformed;
