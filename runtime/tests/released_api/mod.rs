//! Compiles only while programs written for a released version of this crate still compile.
//!
//! Each module holds one release's public paths, signatures and examples. If one fails to compile, restore the item:
//! keep an old name with `pub use New as Old` or a `#[deprecated]` wrapper, and add no field or variant to a released
//! type. Never edit the fixtures. `runtime/tests/released_api/generate` records a new release.

// Released code is frozen, so it is exempt from rustfmt and lints.
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/c59d46f/mod.rs"]
mod c59d46f;

#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/8616ce8/mod.rs"]
mod r8616ce8;

#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/8616ce8-console/mod.rs"]
mod r8616ce8_console;

#[cfg(feature = "store")]
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/8616ce8-server/mod.rs"]
mod r8616ce8_server;

#[cfg(feature = "store")]
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/8616ce8-storage/mod.rs"]
mod r8616ce8_storage;

#[cfg(feature = "store")]
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/753466d5-client/mod.rs"]
mod r753466d5_client;

#[cfg(feature = "store")]
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/753466d5-server/mod.rs"]
mod r753466d5_server;

#[cfg(feature = "store")]
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/f6581cf9-client/mod.rs"]
mod f6581cf9_client;

#[cfg(feature = "store")]
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/f6581cf9-server/mod.rs"]
mod f6581cf9_server;

#[cfg(feature = "store")]
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/f6581cf9-storage/mod.rs"]
mod f6581cf9_storage;

#[cfg(feature = "store")]
#[rustfmt::skip]
#[allow(warnings, clippy::all)]
#[path = "fixtures/f6581cf9-testing/mod.rs"]
mod f6581cf9_testing;
