//! `quorate serve`: runs one node in the foreground.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::Args;
use quorate_server::config::{Config, Problems, Sections};
use quorate_server::process::{ServeError, ShutdownSignal as Signal, Stopped, check_data_dir, locate_data_dir, run};

use super::node_config::{self, invalid_config};
use crate::shared::console::{Console, ResultFile};
use crate::shared::current_exe;
use crate::shared::exit::{CommandResult, Exit, Failure, OrExit};
use crate::shared::files::Files;

/// Run one node of the store
#[derive(Args, Clone, Debug)]
pub(crate) struct Serve {
    /// Configuration file; defaults to quorate.toml in the current directory, if it exists
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set one configuration key, overriding the file and the environment
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// Join an existing cluster through the peer addresses of its members; short for --set cluster.seeds=…
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<String>,
    /// Check the configuration and the data directory, then exit
    #[arg(long, conflicts_with = "print_config")]
    check_config: bool,
    /// Print every configuration value and its source, then exit
    #[arg(long)]
    print_config: bool,
    /// Print a configuration file with every key at its default, then exit
    #[arg(long, conflicts_with_all = ["print_config", "check_config", "config", "set", "join"])]
    example_config: bool,
    /// ID of the parent process; this process is killed when the parent exits for any reason
    #[arg(long, hide = true, value_name = "PID")]
    ends_with: Option<u32>,
}

const DEFAULT_FILE: &str = "quorate.toml";

impl Serve {
    pub(crate) fn run(&self, console: &Console) -> CommandResult {
        return_freed_memory_promptly();
        restore_process_name();
        if let Some(parent) = self.ends_with {
            exit_with_parent(parent).or_exit(Exit::Io)?;
        }
        let stdout = ResultFile::default();
        if self.example_config {
            console.print(&stdout, &Config::example())?;
            return Ok(Exit::Ok);
        }
        let mut config = self.load().map_err(invalid_config)?;
        if self.check_config && self.config.is_some() && config.is_file_empty() {
            console.print_diagnostic(
                "warning",
                "the file sets nothing: this is a cluster of one node with default settings",
            );
        }
        let configured = config.sections.node.data_dir.clone();
        locate_data_dir(&mut config).map_err(invalid_config)?;
        if self.print_config {
            console.print(&stdout, &config.with_absolute_paths().print())?;
            return Ok(Exit::Ok);
        }
        let settings = config.check().map_err(invalid_config)?;
        settings.check_metadata_size().map_err(invalid_config)?;
        let Sections { auth, cluster, record, tls, .. } = &settings.sections;
        Files::default()
            .reads([self.config.as_deref().unwrap_or(Path::new(DEFAULT_FILE))])
            .reads([&auth.password_file, &auth.admin_token_file, &cluster.secret_file, &auth.users_file])
            .reads([&tls.cert_file, &tls.key_file, &tls.ca_file, &tls.deny_file])
            .writes("record.node", [&record.node])
            .check()?;
        if self.check_config {
            for warning in &settings.warnings {
                console.print_diagnostic("warning", warning);
            }
            for warning in check_data_dir(&settings).map_err(failure)? {
                console.print_diagnostic("warning", warning);
            }
            console.note("the configuration is valid");
            if !settings.data_dir().exists() {
                console.note(format!(
                    "{} does not exist, so no stored data was checked; if a systemd unit names the directory, set \
                     QUORATE_NODE_DATA_DIR as it does",
                    settings.data_dir().display()
                ));
            }
            return Ok(Exit::Ok);
        }
        let (args, located) = (self.clone(), config.sections.node.data_dir);
        let reload = move || {
            let mut config = args.load()?;
            // The data directory is located only at startup. Reuse the result, so that an unchanged key is not reported
            // as a change.
            if config.sections.node.data_dir == configured {
                config.sections.node.data_dir.clone_from(&located);
            }
            config.check_for_reload()
        };
        match run(settings, reload) {
            Ok(Stopped::Asked(Signal::Interrupted)) => Ok(Exit::Interrupted),
            Ok(Stopped::Asked(Signal::Terminated)) => Ok(Exit::Terminated),
            Ok(Stopped::ToRejoin) => {
                restart_process().context("cannot restart automatically; restart the node manually").or_exit(Exit::Io)
            }
            Err(error) => Err(failure(error)),
        }
    }

    fn load(&self) -> Result<Config, Problems> {
        let default_file = Path::new(DEFAULT_FILE);
        let file = self.config.as_deref().or_else(|| default_file.exists().then_some(default_file));
        let mut set = self.set.clone();
        if !self.join.is_empty() {
            set.push(format!("cluster.seeds={}", self.join.join(",")));
        }
        node_config::load(file, &set)
    }
}

/// Makes the allocator keep freed memory for 10 ms, unless the environment says otherwise. With a delay of a
/// second, a node that serves large values peaks about 100 MiB higher.
fn return_freed_memory_promptly() {
    for (variable, option, value) in [
        ("MIMALLOC_PURGE_DELAY", mimalloc::sys::mi_option_purge_delay, 10),
        ("MIMALLOC_ARENA_PURGE_MULT", mimalloc::sys::mi_option_arena_purge_mult, 1),
    ] {
        if std::env::var_os(variable).is_none() {
            mimalloc::option_set(option, value);
        }
    }
}

/// Restarts this process with `exec` and its original arguments. The process ID stays the same, so a supervisor notices
/// nothing, and no thread or open file survives. Returns only on failure.
fn restart_process() -> std::io::Result<Exit> {
    let mut arguments = std::env::args_os();
    Err(current_exe::command()?.arg0(arguments.next().unwrap_or_default()).args(arguments).exec())
}

/// Names the process as it was started. A restart names it after the target of a symbolic link, or after the loader.
fn restore_process_name() {
    if let Some(name) = std::env::args_os().next().as_ref().and_then(|program| Path::new(program).file_name()) {
        // The name matters only to tools such as `pgrep`, and only Linux has this file.
        let _ = std::fs::write("/proc/self/comm", name.as_encoded_bytes());
    }
}

/// Arranges for SIGKILL when the parent exits, which also terminates a stopped process. This works only on Linux;
/// elsewhere, a killed parent leaves its children running.
fn exit_with_parent(parent: u32) -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Signal, getppid, set_parent_process_death_signal};
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have exited before the call above.
        if getppid().is_none_or(|current_parent| current_parent.as_raw_nonzero().get().unsigned_abs() != parent) {
            return Err(std::io::Error::other("the parent process has already exited"));
        }
    }
    #[cfg(not(target_os = "linux"))]
    let _ = parent;
    Ok(())
}

fn failure(error: ServeError) -> Failure {
    let exit =
        [Exit::Usage, Exit::Temporary].into_iter().find(|exit| exit.code() == error.exit_code()).unwrap_or(Exit::Io);
    Failure { exit, error: error.into() }
}
