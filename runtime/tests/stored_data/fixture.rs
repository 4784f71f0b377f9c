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
use tempfile::TempDir;
use xxhash_rust::xxh3::Xxh3;

use super::expected::{Expected, now_ms};
use crate::support::files::build_library;
use crate::support::{Addresses, Node, binary};

pub(crate) static SHIM: LazyLock<PathBuf> =
    LazyLock::new(|| build_library("stored_data/shim.c").expect("cc is installed"));

/// Parsed expectations, cached by scenario directory. Some tests unpack a fixture hundreds of times, and parsing is the
/// slowest part.
static EXPECTED: Mutex<BTreeMap<PathBuf, Arc<Expected>>> = Mutex::new(BTreeMap::new());

/// One scenario of one release.
pub(crate) struct Fixture {
    folder: Arc<TempDir>,
    /// The free addresses that replace the configured ones, by node.
    addresses: BTreeMap<String, Addresses>,
    /// The value of `SHIM_PORTS`.
    port_map: String,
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
        let (mut addresses, mut port_map) = (BTreeMap::new(), String::new());
        for file in entries(&source).iter().filter(|file| file.extension().unwrap() == "toml") {
            fs::copy(file, folder.path().join(file.file_name().unwrap())).unwrap();
            let config: toml::Table = fs::read_to_string(file).unwrap().parse().unwrap();
            let port = |key: &str| config["listen"][key].as_str().unwrap().parse::<SocketAddr>().unwrap().port();
            let free = Addresses::unused();
            for (key, address) in [("client", free.client), ("peer", free.peer), ("admin", free.admin)] {
                port_map += &format!("{}:{} ", port(key), address.port());
            }
            addresses.insert(config["node"]["id"].as_str().unwrap().to_owned(), free);
        }
        let parse = || serde_json::from_slice(&fs::read(folder.path().join("expected.json")).unwrap()).unwrap();
        let expected = Arc::clone(EXPECTED.lock().unwrap().entry(source).or_insert_with(|| Arc::new(parse())));
        let clock_offset_s = (expected.written_at_ms - now_ms()) / 1_000 + 60;
        Self { folder: Arc::new(folder), addresses, port_map, clock_offset_s, expected }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().canonicalize().unwrap().join(name)
    }

    pub(crate) fn addresses(&self, name: &str) -> Addresses {
        self.addresses[name]
    }

    /// Returns a `quorate` command that runs in the fixture's directory. `arguments` are separated by spaces.
    pub(crate) fn command(&self, arguments: &str) -> Command {
        let mut command = binary::command();
        command.args(arguments.split_whitespace()).current_dir(self.folder.path()).stdin(Stdio::null());
        command.env("LD_PRELOAD", &*SHIM).env("SHIM_PORTS", &self.port_map);
        command.env("SHIM_CLOCK_OFFSET", self.clock_offset_s.to_string());
        command
    }

    /// Runs a command that must exit by itself.
    pub(crate) fn run(&self, arguments: &str) -> Output {
        let mut process = Node::in_folder("command", self.addresses("n1"), Arc::clone(&self.folder));
        let [stdout, stderr] = [self.path("stdout"), process.log_path()].map(|path| File::create(path).unwrap());
        process.adopt(self.command(arguments).stdout(stdout).stderr(stderr).spawn().unwrap());
        let code = process.wait_for_exit().expect("no signal ends the command");
        Output { code, stdout: fs::read_to_string(self.path("stdout")).unwrap(), stderr: process.log() }
    }

    /// Starts a node with its own configuration file.
    pub(crate) fn start(&self, name: &str) -> Node {
        self.spawn(name, self.command(&format!("serve --config {name}.toml")))
    }

    pub(crate) fn spawn(&self, name: &str, command: Command) -> Node {
        let mut node = Node::in_folder(name, self.addresses(name), Arc::clone(&self.folder));
        node.spawn_command(command);
        node
    }

    /// Reads every key through a node.
    pub(crate) fn verify(&self, node: &Node) {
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
