//! `quorate serve`: one node, in the foreground.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;
use clap::Args;
use quorate_server::config::{Config, Problems, Sections};
use quorate_server::process::{Ended as Signal, ServeError, Stopped, check_data_dir, locate_data_dir, run};

use crate::cli::console::{Console, ResultFile};
use crate::cli::current_exe;
use crate::cli::exit::{Ended, Exit, Failure, OrExit};
use crate::cli::files::Files;

/// Run one node of the store
#[derive(Args, Clone, Debug)]
pub(crate) struct Serve {
    /// The configuration file; quorate.toml here, if there is one, by default
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Sets one key, over file and environment
    #[arg(long, value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// Join the cluster of which these are members, by their peer addresses: a short form of --set cluster.seeds=…
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<String>,
    /// Say what is wrong with the configuration or the data directory, and start nothing
    #[arg(long, conflicts_with = "print_config")]
    check_config: bool,
    /// Print every value and where it comes from, and start nothing
    #[arg(long)]
    print_config: bool,
    /// Print a configuration file with every key at its default, and start nothing
    #[arg(long, conflicts_with_all = ["print_config", "check_config", "config"])]
    example_config: bool,
    /// The process that started this one: when it is gone, however that came, this one must not stay
    #[arg(long, hide = true, value_name = "PID")]
    ends_with: Option<u32>,
}

const DEFAULT_FILE: &str = "quorate.toml";

impl Serve {
    pub(crate) fn run(&self, console: &Console) -> Ended {
        if let Some(parent) = self.ends_with {
            end_with(parent).or_exit(Exit::Io)?;
        }
        let stdout = ResultFile::default();
        if self.example_config {
            console.print(&stdout, &Config::example())?;
            return Ok(Exit::Ok);
        }
        let mut config = self.load().map_err(|problems| wrong(&problems))?;
        let configured = config.sections.node.data_dir.clone();
        locate_data_dir(&mut config).map_err(|problems| wrong(&problems))?;
        if self.print_config {
            console.print(&stdout, &config.with_absolute_paths().print())?;
            return Ok(Exit::Ok);
        }
        let settings = config.check().map_err(|problems| wrong(&problems))?;
        let Sections { auth, cluster, record, .. } = &settings.sections;
        Files::default()
            .reads([self.config.as_deref().unwrap_or(Path::new(DEFAULT_FILE))])
            .reads([&auth.password_file, &auth.admin_token_file, &cluster.secret_file])
            .writes("record.node", [&record.node])
            .check()?;
        if self.check_config {
            for warning in &settings.warnings {
                console.complain("warning", warning);
            }
            for warning in check_data_dir(&settings).map_err(failure)? {
                console.complain("warning", warning);
            }
            console.note("the configuration is fit to run");
            return Ok(Exit::Ok);
        }
        let (again, located) = (self.clone(), config.sections.node.data_dir);
        let reload = move || {
            let mut config = again.load()?;
            // The location is chosen once, so that an unchanged key is not reported as a change.
            if config.sections.node.data_dir == configured {
                config.sections.node.data_dir.clone_from(&located);
            }
            config.check()
        };
        match run(settings, reload) {
            Ok(Stopped::Asked(Signal::Interrupted)) => Ok(Exit::Interrupted),
            Ok(Stopped::Asked(Signal::Terminated)) => Ok(Exit::Terminated),
            Ok(Stopped::ToRejoin) => start_again().context("cannot start again; do that by hand").or_exit(Exit::Io),
            Err(error) => Err(failure(error)),
        }
    }

    fn load(&self) -> Result<Config, Problems> {
        let implied = Path::new(DEFAULT_FILE);
        let file = self.config.as_deref().or_else(|| implied.exists().then_some(implied));
        let text = match file {
            None => None,
            Some(file) => {
                let named = |error: std::io::Error| Problems(vec![format!("{}: {error}", file.display())]);
                let text = std::fs::read_to_string(file).map_err(named)?;
                Some((file.display().to_string(), text))
            }
        };
        let environment =
            std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        let file = text.as_ref().map(|(name, text)| (name.as_str(), text.as_str()));
        let mut set = self.set.clone();
        if !self.join.is_empty() {
            set.push(format!("cluster.seeds={}", self.join.join(",")));
        }
        Config::load(file, environment, &set)
    }
}

/// This process becomes what it was at its start, under the same number: whoever watches over it notices nothing, and no thread or
/// open file of the last life is left. Returns only if that fails.
fn start_again() -> std::io::Result<Exit> {
    let mut arguments = std::env::args_os();
    Err(Command::new(current_exe::path()?).arg0(arguments.next().unwrap_or_default()).args(arguments).exec())
}

/// From now on the end of the parent is a SIGKILL, which also ends a process that is stopped. Only Linux has that;
/// elsewhere a parent that is killed leaves its children.
fn end_with(parent: u32) -> std::io::Result<()> {
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{Signal, getppid, set_parent_process_death_signal};
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // It may have ended before.
        if getppid().is_none_or(|now| now.as_raw_nonzero().get().unsigned_abs() != parent) {
            return Err(std::io::Error::other("whoever started this process is gone"));
        }
    }
    #[cfg(not(target_os = "linux"))]
    let _ = parent;
    Ok(())
}

fn failure(error: ServeError) -> Failure {
    let exit = if error.exit_code() == Exit::Usage.code() { Exit::Usage } else { Exit::Io };
    Failure { exit, error: error.into() }
}

/// All problems at once, one line each.
fn wrong(problems: &Problems) -> Failure {
    Failure::usage(format!("the configuration cannot be used:\n  {}", problems.0.join("\n  ")))
}
