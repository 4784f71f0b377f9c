//! A fixture unpacked into a temporary folder, and the commands that run on it.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, LazyLock, Mutex};

use flate2::read::GzDecoder;
use socket2::{Domain, Socket, Type};
use tempfile::TempDir;
use xxhash_rust::xxh3::Xxh3;

use super::client::poll;
use super::expected::{Expected, now_ms};
use super::node::Node;

pub(crate) static SHIM: LazyLock<PathBuf> = LazyLock::new(|| {
    let library = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stored_data_shim.so");
    // Built under another name, since other test processes may be using the library.
    let unfinished = library.with_extension(std::process::id().to_string());
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored_data/shim.c");
    let status = Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&unfinished).args([source, "-ldl"]).status();
    assert!(status.unwrap().success(), "cc cannot build {source}");
    fs::rename(unfinished, &library).unwrap();
    library
});

/// Parsed expectations, cached by scenario directory. Some tests unpack a fixture hundreds of times, and parsing is the
/// slowest part.
static EXPECTED: Mutex<BTreeMap<PathBuf, Arc<Expected>>> = Mutex::new(BTreeMap::new());

/// One scenario of one release.
pub(crate) struct Fixture {
    folder: TempDir,
    /// For each node and `[listen]` key: the configured port, and a socket that reserves a free port without listening
    /// on it.
    ports: BTreeMap<(String, &'static str), (u16, Socket)>,
    /// Clock offset that makes the nodes start one minute after the fixture was written.
    clock_offset_s: i64,
    pub(crate) expected: Arc<Expected>,
}

/// The exit code and the output of a command.
pub(crate) struct Output {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// Returns the directory of a release's fixtures.
pub(crate) fn fixtures_dir(commit: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(commit).join("stored")
}

impl Fixture {
    pub(crate) fn unpack(commit: &str, scenario: &str) -> Self {
        let (source, folder) = (fixtures_dir(commit).join(scenario), TempDir::new().unwrap());
        tar::Archive::new(GzDecoder::new(File::open(source.join("data.tar.gz")).unwrap())).unpack(&folder).unwrap();
        let mut ports = BTreeMap::new();
        for file in entries(&source).iter().filter(|file| file.extension().unwrap() == "toml") {
            fs::copy(file, folder.path().join(file.file_name().unwrap())).unwrap();
            let config: toml::Table = fs::read_to_string(file).unwrap().parse().unwrap();
            let port = |key: &str| config["listen"][key].as_str().unwrap().parse::<SocketAddr>().unwrap().port();
            let name = config["node"]["id"].as_str().unwrap();
            ports.extend(["client", "peer", "admin"].map(|key| ((name.to_owned(), key), (port(key), reserve_port()))));
        }
        let parse = || serde_json::from_slice(&fs::read(folder.path().join("expected.json")).unwrap()).unwrap();
        let expected = Arc::clone(EXPECTED.lock().unwrap().entry(source).or_insert_with(|| Arc::new(parse())));
        let clock_offset_s = (expected.written_at_ms - now_ms()) / 1_000 + 60;
        Self { folder, ports, clock_offset_s, expected }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().canonicalize().unwrap().join(name)
    }

    /// Returns the free port that replaces the node's configured `listen.KEY` port.
    pub(crate) fn port(&self, name: &str, key: &'static str) -> u16 {
        local_port(&self.ports[&(name.to_owned(), key)].1)
    }

    /// Returns a `quorate` command that runs in the fixture's directory. `arguments` are separated by spaces.
    pub(crate) fn command(&self, arguments: &str) -> Command {
        let ports: Vec<_> = self.ports.values().map(|(port, free)| format!("{port}:{}", local_port(free))).collect();
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(arguments.split_whitespace()).current_dir(&self.folder).stdin(Stdio::null()).stdout(Stdio::null());
        command.env("LD_PRELOAD", &*SHIM).env("SHIM_PORTS", ports.join(" "));
        command.env("SHIM_CLOCK_OFFSET", self.clock_offset_s.to_string());
        command
    }

    /// Runs a command that must exit by itself.
    pub(crate) fn run(&self, arguments: &str) -> Output {
        let stdout = self.path("stdout");
        let mut command = self.command(arguments);
        command.stdout(File::create(&stdout).unwrap());
        let mut process = Node::spawn(command, None, self.path("stderr"));
        let code =
            poll(|| process.exit_code().ok_or_else(|| format!("the process is still running:\n{}", process.log())));
        Output { code, stdout: fs::read_to_string(stdout).unwrap(), stderr: process.log() }
    }

    /// Starts a node with its own configuration file.
    pub(crate) fn start(&self, name: &str) -> Node {
        self.spawn(name, self.command(&format!("serve --config {name}.toml")))
    }

    pub(crate) fn spawn(&self, name: &str, command: Command) -> Node {
        Node::spawn(command, Some(self.port(name, "client")), self.path(&format!("{name}.log")))
    }

    /// Reads every key through a node.
    pub(crate) fn verify(&self, node: &mut Node) {
        self.expected.verify(node, self.clock_offset_s);
    }

    /// Returns the WAL segments of a node, oldest first.
    pub(crate) fn segments(&self, name: &str) -> Vec<PathBuf> {
        let files = entries(&self.path(&format!("{name}.data/log")));
        files.into_iter().filter(|file| file.extension().is_some_and(|extension| extension == "wal")).collect()
    }

    /// Returns the path and checksum of every entry under a directory, to compare it before and after a command.
    pub(crate) fn checksums(&self, name: &str) -> BTreeMap<PathBuf, u64> {
        let (mut checksums, mut pending) = (BTreeMap::new(), vec![self.path(name)]);
        let mut buffer = vec![0; 1 << 20];
        while let Some(path) = pending.pop() {
            let mut checksum = Xxh3::new();
            if path.is_dir() {
                pending.extend(entries(&path));
            } else {
                let mut file = File::open(&path).unwrap();
                while let length @ 1.. = file.read(&mut buffer).unwrap() {
                    checksum.update(&buffer[..length]);
                }
            }
            checksums.insert(path, checksum.digest());
        }
        checksums
    }
}

impl Output {
    #[track_caller]
    pub(crate) fn expect(&self, code: i32, text: &str) {
        let Self { code: found, stderr, .. } = self;
        assert!(*found == code && stderr.contains(text), "expected {code} and {text:?}, got {found}:\n{stderr}");
    }
}

/// Returns the sorted entries of a directory.
pub(crate) fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    entries
}

/// Inverts one byte of a file.
pub(crate) fn corrupt(path: &Path, offset: u64) {
    let (file, mut byte) = (File::options().read(true).write(true).open(path).unwrap(), [0]);
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[!byte[0]], offset).unwrap();
}

pub(crate) fn reserve_port() -> Socket {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    socket
}

pub(crate) fn local_port(socket: &Socket) -> u16 {
    socket.local_addr().unwrap().as_socket().unwrap().port()
}
