//! A running node.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process};

use super::client::{Reply, call, poll};

/// A process that is killed when it is dropped.
pub(crate) struct Node {
    process: Child,
    /// `None` for a command that does not serve.
    client_port: Option<u16>,
    log: PathBuf,
}

impl Node {
    pub(crate) fn spawn(mut command: Command, client_port: Option<u16>, log: PathBuf) -> Self {
        let process = command.stderr(File::create(&log).unwrap()).spawn().unwrap();
        Self { process, client_port, log }
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(crate) fn has_exited(&mut self) -> bool {
        self.process.try_wait().unwrap().is_some()
    }

    /// Returns the exit code, or `None` if the process is still running or was killed by a signal.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        self.process.try_wait().unwrap()?.code()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Shuts the node down gracefully, which flushes the tree.
    pub(crate) fn terminate(&mut self) {
        self.signal(Signal::TERM);
        assert_eq!(self.process.wait().unwrap().code(), Some(143), "{}", self.log());
    }

    pub(crate) fn wait_for_log(&mut self, text: &str) {
        self.while_running(|node| if node.log().contains(text) { Ok(()) } else { Err(format!("no {text:?}")) });
    }

    /// Repeats a command until the reply is not an error.
    pub(crate) fn call(&mut self, args: &[&[u8]]) -> Reply {
        self.while_running(|node| call(node.client_port.unwrap(), args).map_err(|error| error.to_string()))
    }

    /// Returns the keys in this node's own replicas. Unlike a read, this neither contacts nor repairs other replicas.
    pub(crate) fn own_keys(&mut self) -> BTreeSet<Vec<u8>> {
        let (mut keys, mut cursor) = (BTreeSet::new(), b"0".to_vec());
        loop {
            let reply = self.call(&[b"SCAN", &cursor, b"COUNT", b"1000", b"LOCAL"]);
            keys.extend(reply.items()[1].items().iter().map(|key| key.bytes().to_vec()));
            cursor = reply.items()[0].bytes().to_vec();
            if cursor == b"0" {
                return keys;
            }
        }
    }

    fn while_running<T>(&mut self, attempt: impl Fn(&Self) -> Result<T, String>) -> T {
        poll(|| {
            assert!(!self.has_exited(), "the node has exited:\n{}", self.log());
            attempt(self).map_err(|error| format!("{error}\n{}", self.log()))
        })
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
