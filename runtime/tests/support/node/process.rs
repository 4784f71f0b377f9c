//! Starts, signals and stops a node's process, and reads its log.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus};

use rustix::process::{Pid, Signal, kill_process};

use super::Node;
use crate::support::wait::{eventually, poll, wait_until};

/// The number of lines of each log that a failed test prints.
const LOG_TAIL_LINES: usize = 30;

impl Node {
    /// Starts the process with an empty log, and does not wait for it.
    pub(crate) fn spawn(&mut self) {
        self.spawn_with(&[]);
    }

    /// Like [`Self::spawn`], with arguments for `--set` that apply to this start only.
    pub(crate) fn spawn_with(&mut self, settings: &[&str]) {
        let mut command = self.command();
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
        self.spawn_command(command);
    }

    pub(crate) fn bootstrap(&mut self) {
        self.spawn_with(&["cluster.bootstrap=true"]);
    }

    /// Starts `command` as the node's process, with its output in the node's log.
    pub(crate) fn spawn_command(&mut self, mut command: Command) {
        let log = File::create(self.log_path()).unwrap();
        self.adopt(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    }

    /// Makes `child` the node's process.
    pub(crate) fn adopt(&mut self, child: Child) {
        let previous = self.process.get_mut().unwrap().replace(child);
        if let Some(mut previous) = previous {
            let has_exited = previous.try_wait().unwrap().is_some();
            end(&mut previous);
            assert!(has_exited, "{} was still running", self.name);
        }
    }

    /// Starts the process, and waits until the node serves requests and sees all other members.
    #[track_caller]
    pub(crate) fn start(&mut self) {
        self.spawn();
        self.wait_until_healthy();
    }

    /// Starts the process, and waits until it has opened its data directory and its ports.
    #[track_caller]
    pub(crate) fn restart(&mut self) {
        self.spawn();
        self.wait_for_log("\"serving\"");
    }

    /// Writes the configuration file and sends SIGHUP.
    pub(crate) fn reload(&self) {
        self.write_configuration();
        self.signal(Signal::HUP);
    }

    /// Shuts the node down with SIGTERM, which flushes the tree.
    #[track_caller]
    pub(crate) fn stop(&mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.wait_for_exit(), Some(143));
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub(crate) fn kill(&mut self) {
        end(self.process.get_mut().unwrap().as_mut().expect("the node was started"));
    }

    /// Sends SIGSTOP, and waits until it has taken effect, which it does thread by thread.
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
        wait_until("the node has stopped", || {
            // Only Linux has this directory.
            let mut threads = fs::read_dir(format!("/proc/{}/task", self.pid())).into_iter().flatten().flatten();
            threads.all(|thread| fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| stat.contains(") T ")))
        });
    }

    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    #[track_caller]
    pub(crate) fn signal(&self, signal: Signal) {
        // The ID of a process that has exited may belong to another one by now.
        assert_eq!(self.exit_status(), None, "{} has exited", self.name);
        kill_process(self.pid(), signal).unwrap();
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(self.process.lock().unwrap().as_ref().expect("the node was started"))
    }

    /// Returns `None` until the process has exited.
    pub(crate) fn exit_status(&self) -> Option<ExitStatus> {
        self.process.lock().unwrap().as_mut()?.try_wait().unwrap()
    }

    /// Waits for the process to exit, and returns its exit code unless a signal killed it.
    #[track_caller]
    pub(crate) fn wait_for_exit(&mut self) -> Option<i32> {
        eventually(&format!("{} has exited", self.name), || self.exit_status()).code()
    }

    pub(crate) fn log_path(&self) -> PathBuf {
        self.path(&format!("{}.log", self.name))
    }

    /// Returns the output of the latest process.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    #[track_caller]
    pub(crate) fn wait_for_log(&self, text: &str) {
        self.poll(|| self.log().contains(text).ok_or_else(|| format!("the log lacks {text:?}")));
    }

    /// Like [`poll`], but fails at once if the process has exited.
    #[track_caller]
    pub(super) fn poll<T>(&self, mut attempt: impl FnMut() -> Result<T, String>) -> T {
        let result = poll(|| match (self.exit_status(), attempt()) {
            (_, Ok(value)) => Ok(Ok(value)),
            (Some(status), Err(error)) => Ok(Err(format!("{status}; {error}"))),
            (None, Err(error)) => Err(format!("{}: {error}", self.name)),
        });
        result.expect("the node must keep running")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let Some(child) = self.process.get_mut().unwrap_or_else(|poisoned| poisoned.into_inner()) else { return };
        end(child);
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n");
            eprintln!("--- end of the log of {} at {}\n{tail}", self.name, self.addresses.client);
        }
    }
}

fn end(child: &mut Child) {
    // Both fail only if the process has already exited.
    let _ = child.kill();
    let _ = child.wait();
}
