//! Lists the files named by flags that several commands have, so that no such command overwrites one of its inputs.

use std::path::PathBuf;

use clap::ArgMatches;

use super::shared::files::Files;

/// Returns the files named by the flags that the store's client commands share.
pub(crate) fn list(mut matches: &ArgMatches) -> Files {
    while let Some((_, subcommand)) = matches.subcommand() {
        matches = subcommand;
    }
    // An error means that this command has no such flag.
    let path = |id| matches.try_get_one::<PathBuf>(id).ok().flatten();
    let files = Files::default();
    #[cfg(feature = "store")]
    let files = files.reads(path("output").and(path("config")).into_iter().flat_map(|file| {
        use super::store::node_config;

        // The command itself reports an invalid file.
        let config = node_config::load(Some(file), &[]).unwrap_or_default();
        node_config::Credentials::of(&config).into_paths().chain([file.clone()])
    }));
    files
        .reads(["password_file", "token_file", "tls_ca", "tls_cert", "tls_key"].into_iter().filter_map(path))
        .writes("--record", path("record"))
        .writes("--output", path("output"))
}
