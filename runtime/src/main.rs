//! The `quorate` binary. Its commands are in the module `cli` of this package's library.

use std::process::ExitCode;

/// A node makes many small allocations. With glibc's allocator, they take a fifth of its CPU time during tombstone GC.
#[cfg(feature = "store")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    quorate_runtime::internal::run()
}
