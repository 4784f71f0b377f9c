//! A test cluster run the way an operator would: files from `quorate config new` and `quorate serve` processes, with no
//! access to internals.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::http::{self, Response};
use crate::ports::free_address;

/// Timeout for anything that must eventually happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct ProcessCluster {
    pub(crate) folder: tempfile::TempDir,
    processes: Vec<Option<Child>>,
    /// Start commands of the nodes that have no configuration file of their own, by node index.
    commands: BTreeMap<usize, Command>,
    /// Admin addresses, by node index.
    pub(crate) admins: Vec<String>,
    /// Client addresses, by node index.
    pub(crate) clients: Vec<String>,
}

impl ProcessCluster {
    /// Bootstraps a cluster with the given member names and waits until all members are ready.
    pub(crate) fn start(names: &[&str]) -> Self {
        Self::start_with(names, |file| file)
    }

    /// Like `start`, but with 16 partitions, so that rebalancing finishes sooner.
    pub(crate) fn start_small(names: &[&str]) -> Self {
        Self::start_with(names, |file| file.replace("partitions = 256", "partitions = 16"))
    }

    /// Like `start`, but applies `edit` to each generated configuration file.
    pub(crate) fn start_with(names: &[&str], edit: impl Fn(String) -> String) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let members = names.iter().map(|name| format!("{name}=127.0.0.1")).collect::<Vec<_>>().join(",");
        let (code, output) = quorate(folder.path(), &["config", "new", "--members", &members]);
        assert_eq!(code, 0, "{output}");
        // The default ports may be in use, so replace them with ports that are free now.
        let free: Vec<_> = (0..3 * names.len()).map(|_| free_address()).collect();
        for name in names {
            let path = folder.path().join(format!("{name}.toml"));
            let mut text = edit(fs::read_to_string(&path).unwrap());
            for (at, first) in [6379, 7400, 7401].into_iter().enumerate() {
                for member in 0..names.len() {
                    let written = format!("\"127.0.0.1:{}\"", first + 10 * member);
                    text = text.replace(&written, &format!("\"{}\"", free[3 * member + at]));
                }
            }
            fs::write(path, text).unwrap();
        }
        let port = |at: usize| (0..names.len()).map(|member| free[3 * member + at].clone()).collect();
        let processes = names.iter().map(|_| None).collect();
        let mut machines = Self { folder, processes, commands: BTreeMap::new(), admins: port(2), clients: port(0) };
        for (at, name) in names.iter().enumerate() {
            machines.serve(at, name);
        }
        machines.wait_for_status("all members are up", |code, output| code == 0 && output.starts_with("OK"));
        machines
    }

    /// Starts a member's process with `cluster.bootstrap` set.
    pub(crate) fn serve(&mut self, at: usize, name: &str) {
        self.serve_with(at, name, &["--set", "cluster.bootstrap=true"]);
    }

    /// Starts a member's process with its configuration file and `arguments`.
    pub(crate) fn serve_with(&mut self, at: usize, name: &str, arguments: &[&str]) {
        let log = File::create(self.folder.path().join(format!("{name}.log"))).unwrap();
        let process = Command::new(env!("CARGO_BIN_EXE_quorate"))
            .args(["serve", "--config", &format!("{name}.toml")])
            .args(arguments)
            .current_dir(self.folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn();
        self.processes[at] = Some(process.unwrap());
    }

    /// Starts a node that knows only the peer address `seed`. Returns its index.
    pub(crate) fn join(&mut self, name: &str, seed: &str) -> usize {
        let folder = format!("{name}.{}", self.processes.len());
        let (id, data) = (format!("node.id={name}"), format!("node.data_dir={folder}"));
        self.start_on_free_ports(
            &folder,
            &["--join", seed, "--set", "cluster.name=quorate", "--set", &id, "--set", &data],
        )
    }

    /// Starts a node on newly allocated ports, logging to `<log>.log`. Returns its index.
    pub(crate) fn start_on_free_ports(&mut self, log: &str, arguments: &[&str]) -> usize {
        let free: Vec<_> = (0..3).map(|_| free_address()).collect();
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.arg("serve").args(arguments);
        for (port, address) in ["client", "peer", "admin"].into_iter().zip(&free) {
            command.args(["--set", &format!("listen.{port}={address}")]);
        }
        let log = File::create(self.folder.path().join(format!("{log}.log"))).unwrap();
        command.current_dir(self.folder.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let at = self.processes.len();
        self.processes.push(Some(command.spawn().unwrap()));
        self.commands.insert(at, command);
        self.clients.push(free[0].clone());
        self.admins.push(free[2].clone());
        at
    }

    /// Restarts a node that `start_on_free_ports` started, with the same command.
    pub(crate) fn restart(&mut self, at: usize) {
        self.processes[at] = Some(self.commands.get_mut(&at).unwrap().spawn().unwrap());
    }

    /// Sends a signal, such as `HUP`, to the node.
    pub(crate) fn signal(&self, at: usize, signal: &str) {
        let pid = self.processes[at].as_ref().expect("the node is running").id();
        assert!(Command::new("kill").args([format!("-{signal}"), pid.to_string()]).status().unwrap().success());
    }

    /// Lowers the running node's limit on open files.
    #[cfg(target_os = "linux")]
    pub(crate) fn limit_open_files(&self, at: usize, limit: u64) {
        use rustix::process::{Pid, Resource, Rlimit, prlimit};
        let pid = Pid::from_child(self.processes[at].as_ref().expect("the node is running"));
        prlimit(Some(pid), Resource::Nofile, Rlimit { current: Some(limit), maximum: Some(limit) }).unwrap();
    }

    /// Runs `quorate cluster` with the admin address of the node `at`. Returns the exit code and output.
    pub(crate) fn run_cluster_command(&self, at: usize, line: &str) -> (i32, String) {
        let line = format!("cluster {line} --admin {}", self.admins[at]);
        quorate(self.folder.path(), &line.split(' ').collect::<Vec<_>>())
    }

    /// Returns the contents of `<name>.log`.
    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.folder.path().join(format!("{name}.log"))).unwrap()
    }

    /// Kills the node with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self, at: usize) {
        let mut process = self.processes[at].take().expect("the node is running");
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Sends a GET request to the node's admin port and returns the response body.
    pub(crate) fn http_get(&self, at: usize, path: &str) -> String {
        self.request(at, "GET", path).text()
    }

    /// Sends an HTTP request without a body to the node's admin port.
    pub(crate) fn request(&self, at: usize, method: &str, path: &str) -> Response {
        http::send(&self.admins[at], &format!("{method} {path}"), &[], b"", TIMEOUT).unwrap()
    }

    /// Returns the peer address of one of the initial members.
    pub(crate) fn peer_address(&self, at: usize) -> String {
        let report: serde_json::Value = serde_json::from_str(&self.http_get(at, "/v1/members")).unwrap();
        report["members"][at]["peer"].as_str().unwrap().to_owned()
    }

    /// Returns the peer address of the member `name`, according to the second node.
    pub(crate) fn peer_address_of(&self, name: &str) -> String {
        let report: serde_json::Value = serde_json::from_str(&self.http_get(1, "/v1/members")).unwrap();
        let member = report["members"].as_array().unwrap().iter().find(|member| member["name"] == name);
        member.unwrap()["peer"].as_str().unwrap().to_owned()
    }

    /// Returns the value of one metric series of the node.
    pub(crate) fn metric(&self, at: usize, series: &str) -> f64 {
        let page = self.http_get(at, "/metrics");
        let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        value.unwrap_or_else(|| panic!("{series} is not exported")).parse().unwrap()
    }

    /// Sends an inline RESP command to the node's client port. Returns the raw reply, with line ends replaced by
    /// spaces.
    pub(crate) fn send_command(&self, at: usize, line: &str) -> String {
        let mut stream = TcpStream::connect(&self.clients[at]).unwrap();
        stream.write_all(format!("{line}\r\nQUIT\r\n").as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        // A node that refuses clients, such as one that waits for a seed, sends one error and does not answer `QUIT`.
        let refusal = || answer.strip_suffix("\r\n").filter(|reply| reply.starts_with('-'));
        let reply = answer.strip_suffix("\r\n+OK\r\n").or_else(refusal);
        reply.unwrap_or_else(|| panic!("incomplete reply to {line}: {answer:?}")).replace("\r\n", " ")
    }

    /// Runs `quorate cluster status` against the first node. Returns the exit code and output.
    pub(crate) fn status(&self) -> (i32, String) {
        quorate(self.folder.path(), &["cluster", "status", "--admin", &self.admins[0]])
    }

    /// Polls the cluster status until `condition` holds for its exit code and output, and returns that output.
    pub(crate) fn wait_for_status(&self, description: &str, condition: impl Fn(i32, &str) -> bool) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let (code, output) = self.status();
            if condition(code, &output) {
                return output;
            }
            assert!(Instant::now() < deadline, "timed out waiting until {description}\n{output}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        for process in self.processes.iter_mut().flatten() {
            // The process may already have exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Runs `quorate` and returns its exit code and combined output.
pub(crate) fn quorate(folder: &Path, arguments: &[&str]) -> (i32, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate")).current_dir(folder).args(arguments).output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code().unwrap(), text)
}

/// Polls until `condition` holds. Panics on timeout.
pub(crate) fn wait_until(description: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Copies a data directory to a path that does not exist yet.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").arg(from).arg(to).status().unwrap().success());
}
