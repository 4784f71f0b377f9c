//! No command overwrites one of its inputs, or writes two outputs to one file.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::support::binary;

const TRACE: &str = include_str!("../../../traces/corpus/unsafe-quorum.trace.jsonl");
const HISTORY: &str = r#"{"quorate_history":1,"model":"kv","clock":"us"}
{"p":"c1","f":"put","k":"k","v":"1","inv":0,"ret":10,"r":"ok"}
{"p":"c2","f":"get","k":"k","v":"1","inv":20,"ret":30,"r":"ok"}
"#;

/// A working directory that holds a trace and a history.
struct Folder(TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Folder(TempDir::new().unwrap());
        folder.write("t.trace.jsonl", TRACE);
        folder.write("h.jsonl", HISTORY);
        folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    fn command(&self, line: &str) -> Command {
        let mut command = binary::command();
        command.args(line.split(' ')).current_dir(self.0.path());

        command
    }

    fn assert_exit(&self, line: &str, code: i32) -> Output {
        let output = self.command(line).output().unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        output
    }

    fn assert_refused(&self, line: &str) {
        self.assert_nothing_written(&mut self.command(line), 2);
    }

    fn assert_nothing_written(&self, command: &mut Command, code: i32) {
        let before = contents(self.0.path());
        let output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(contents(self.0.path()) == before, "{command:?} changed a file");
        assert_eq!(output.status.code(), Some(code), "{command:?}: {stderr}");
        assert!(stderr.contains("nothing was written; choose another path"), "{command:?}: {stderr}");
    }
}

/// Returns every entry under `folder`, with its contents if it is a regular file.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let kind = entry.file_type().unwrap();
        if kind.is_dir() {
            all.extend(contents(&entry.path()));
        }
        all.insert(entry.path(), kind.is_file().then(|| fs::read(entry.path()).unwrap()));
    }
    all
}

#[test]
fn output_equal_to_an_input_is_refused() {
    let folder = Folder::new();
    folder.write("dump.jsonl", "{}\n");
    folder.assert_exit("replay 7 --until 5 --save-snapshot s.snap", 0);
    folder.assert_exit("trace record t.trace.jsonl --node n1 -o n1.node.jsonl", 0);
    for line in [
        "check h.jsonl -o h.jsonl",
        "check t.trace.jsonl h.jsonl -o h.jsonl",
        "check h.jsonl --html h.jsonl",
        "check h.jsonl --export-edn h.jsonl",
        "check h.jsonl --dump dump.jsonl -o dump.jsonl",
        "replay t.trace.jsonl -o t.trace.jsonl",
        "replay t.trace.jsonl --until 5 --save-snapshot t.trace.jsonl",
        "replay s.snap --until 9 --save-snapshot s.snap",
        "replay n1.node.jsonl -o n1.node.jsonl",
        "sim shrink t.trace.jsonl -o t.trace.jsonl",
        "sim branch t.trace.jsonl@5 -o t.trace.jsonl",
        "trace show t.trace.jsonl -o t.trace.jsonl",
        "trace html t.trace.jsonl -o t.trace.jsonl",
        "trace why t.trace.jsonl -o t.trace.jsonl",
        "trace record t.trace.jsonl --node n1 -o t.trace.jsonl",
        "trace diff t.trace.jsonl s.snap -o t.trace.jsonl",
        "trace diff t.trace.jsonl s.snap -o s.snap",
    ] {
        folder.assert_refused(line);
    }
}

#[test]
fn input_is_recognised_under_another_name() {
    let folder = Folder::new();
    symlink("h.jsonl", folder.path("symbolic")).unwrap();
    symlink(".", folder.path("here")).unwrap();
    fs::hard_link(folder.path("h.jsonl"), folder.path("hard")).unwrap();
    for name in ["./h.jsonl", "symbolic", "hard", "here/h.jsonl", "missing/../h.jsonl", "missing/../hard"] {
        folder.assert_refused(&format!("check h.jsonl -o {name}"));
    }
    folder.assert_refused("check symbolic -o h.jsonl");
    folder.assert_nothing_written(folder.command("check h.jsonl -o").arg(folder.path("h.jsonl")), 2);
    let stdin = fs::File::open(folder.path("h.jsonl")).unwrap();
    folder.assert_nothing_written(folder.command("check - -o h.jsonl").stdin(stdin), 2);
}

#[test]
fn input_inside_a_folder_argument_is_protected() {
    let folder = Folder::new();
    folder.write("store/latest/history.jsonl", HISTORY);
    folder.write("corpus/deep/t.trace.jsonl", TRACE);
    folder.assert_refused("check store -o store/latest/history.jsonl");
    folder.assert_refused("trace check-all corpus -o corpus/deep/t.trace.jsonl");
    // Other files in those directories are valid outputs, even if they already exist.
    for _ in 0..2 {
        folder.assert_exit("check store -o store/latest/result.txt", 0);
        folder.assert_exit("trace check-all corpus -o corpus/result.txt", 0);
    }
}

#[test]
fn merge_does_not_overwrite_a_shard() {
    let folder = Folder::new();
    for shard in 0..2 {
        folder.assert_exit(
            &format!("sim --scenario quiet --seeds 1..3 --shard {shard}/2 --report json --out out/{shard}"),
            0,
        );
    }
    folder.assert_refused("sim merge out/0 out/1 -o out/1");
    folder.assert_refused("sim merge out/0/report.json out/1 -o out/0");
    folder.assert_exit("sim merge out/0 out/1 -o out", 0);
}

#[test]
fn default_output_equal_to_the_input_is_refused() {
    let folder = Folder::new();
    for (command, default) in
        [("trace html", "run.html"), ("sim shrink", "target/quorate/sim/unsafe-quorum-small.trace.jsonl")]
    {
        folder.write(default, TRACE);
        folder.assert_refused(&format!("{command} {default}"));
    }
}

#[test]
fn two_outputs_with_one_path_are_refused() {
    let folder = Folder::new();
    symlink("new", folder.path("dangling")).unwrap();
    for line in [
        "check h.jsonl -o new --html ./new",
        "check h.jsonl --export-edn new --html dangling",
        "replay 7 --until 5 --save-snapshot a/new -o a/b/../new",
        "sim --seeds 0..2 --report json --out out -o out/report.json",
        "sim --seeds 0..2 --out out -o out/failures.txt",
        "sim --seeds 0..2 --out out -o out/1.trace.jsonl",
        "sim --seeds 0..2 --report html --out out -o out/1.html",
    ] {
        folder.assert_refused(line);
    }
    folder.assert_exit("sim --scenario quiet --seeds 1..2 --report json,json --out out -o out/result.txt", 0);
}

#[test]
fn interactive_save_does_not_overwrite_an_input() {
    let folder = Folder::new();
    for victim in ["t.trace.jsonl", "commands"] {
        folder.write("commands", &format!("save {victim}\n"));
        let stdin = fs::File::open(folder.path("commands")).unwrap();
        // As with any rejected interactive command, the exit code does not change.
        folder.assert_nothing_written(folder.command("replay t.trace.jsonl --interactive").stdin(stdin), 0);
    }
}

#[test]
fn devices_and_pipes_can_be_used_more_than_once() {
    let folder = Folder::new();
    folder.assert_exit("check h.jsonl -o /dev/null --html /dev/null --export-edn /dev/null", 0);
    let piped = folder.assert_exit("check h.jsonl -o /dev/stdout --export-edn /dev/stdout", 0).stdout;
    let piped = String::from_utf8(piped).unwrap();
    assert!(piped.contains(":invoke") && piped.contains("OK"), "{piped}");

    let redirected = fs::File::create(folder.path("result")).unwrap();
    assert!(folder.command("check h.jsonl -o /dev/stdout").stdout(redirected).status().unwrap().success());
    assert!(fs::read_to_string(folder.path("result")).unwrap().contains("OK"));
}

#[cfg(feature = "store")]
#[test]
fn store_commands_protect_secrets_and_histories() {
    let folder = Folder::new();
    folder.write("secret", "correct horse\n");
    // The commands must fail before they connect, so the listener never accepts.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    for line in [
        format!("get k --addr {address} --password-file secret -o secret"),
        format!("keys --addr {address} --password-file secret -o secret"),
        format!("cluster status --admin {address} --token-file secret -o secret"),
        format!("cluster repair --admin {address} --password-file secret -o secret"),
        format!("bench --addr {address} --password-file secret --record secret"),
        format!("bench --addr {address} --record new -o new"),
    ] {
        folder.assert_refused(&line);
    }
    for flags in ["--record new -o new", "-o d/history.jsonl", "--record d/n2/quorate.toml"] {
        folder.assert_refused(&format!("demo --yes --dir d {flags}"));
    }
    symlink("n1.toml", folder.path("n2.toml")).unwrap();
    folder.assert_refused("config new --members 127.0.0.1,127.0.0.2 --force");
}

#[cfg(feature = "store")]
#[test]
fn node_recording_does_not_replace_the_configuration_or_a_secret() {
    use std::os::unix::fs::PermissionsExt;

    let folder = Folder::new();
    folder.write("n.toml", "[auth]\npassword_file = \"password\"\n");
    folder.write("password", "a password that is long enough\n");
    fs::set_permissions(folder.path("password"), fs::Permissions::from_mode(0o600)).unwrap();
    for input in ["n.toml", "password"] {
        folder.assert_refused(&format!("serve --config n.toml --check-config --set record.node={input}"));
    }
    folder.assert_exit("serve --config n.toml --check-config --set record.node=n.node.jsonl", 0);
}
