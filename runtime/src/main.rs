//! The `quorate` binary. Its commands are in `quorate-cli`, so that a new commit compiles only this package.

use std::process::ExitCode;

/// A node makes many small allocations. With glibc's allocator, they take a fifth of its CPU time during tombstone GC.
#[cfg(feature = "store")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    quorate_cli::run(env!("QUORATE_COMMIT"))
}
