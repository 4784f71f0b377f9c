//! Checks that commands exit with the codes documented in `quorate help exit-codes`.

use std::path::Path;

use tempfile::TempDir;

use crate::scaled::scaled;
use crate::support::binary;
use crate::support::binary::capture;

/// Runs `quorate` in `folder` and returns the exit code, stdout and stderr.
fn run(folder: &Path, line: &str) -> (i32, String, String) {
    capture(folder, &line.split_whitespace().collect::<Vec<_>>())
}

const OK: &str = r#"{"quorate_history":1,"model":"kv","clock":"us"}
{"p":"c1","f":"put","k":"k","v":"1","inv":0,"ret":10,"r":"ok"}
{"p":"c2","f":"get","k":"k","v":"1","inv":20,"ret":30,"r":"ok"}
"#;

fn folder() -> TempDir {
    let folder = TempDir::new().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("ok.jsonl", OK);
    write("stale.jsonl", &OK.replace(r#""k":"k","v":"1","inv":20"#, r#""k":"k","v":null,"inv":20"#));
    write("broken.jsonl", &OK.replace("\"inv\":20", "\"inv\":\"soon\""));
    // Written values repeat, so only a search can decide this history. The test gives the search too little memory.
    let writes =
        (0..24).map(|at| format!(r#"{{"p":"c{at}","f":"put","k":"k","v":"{}","inv":0,"ret":100,"r":"ok"}}"#, at % 2));
    let reads =
        (0..6).map(|at| format!(r#"{{"p":"r{at}","f":"get","k":"k","v":"{}","inv":0,"ret":100,"r":"ok"}}"#, at % 2));
    let lines: Vec<String> = writes.chain(reads).collect();
    write("hard.jsonl", &(OK.lines().next().unwrap().to_string() + "\n" + &lines.join("\n") + "\n"));
    folder
}

#[test]
fn commands_exit_with_documented_codes() {
    let folder = folder();
    for (line, code) in [
        ("version", 0),
        ("version --format json", 0),
        ("help exit-codes", 0),
        ("help sim", 0),
        ("completion bash", 0),
        ("sim list", 0),
        ("", 2),
        ("fly", 2),
        ("help flying", 2),
        ("sim --seed x", 2),
        ("sim --faults gremlins", 2),
        ("check ok.jsonl", 0),
        ("check ok.jsonl --verify --format json", 0),
        ("check stale.jsonl", 1),
        ("check ok.jsonl stale.jsonl", 1),
        ("check broken.jsonl", 2),
        ("check hard.jsonl --mem 1", 3),
        ("check nowhere.jsonl", 74),
        ("sim --seeds 5..5", 4),
        ("sim --scenario quiet --seeds 0..3 --no-progress", 0),
        ("sim --seeds 0..3 --require-coverage --no-progress", 1),
        ("replay nowhere.trace.jsonl", 74),
        ("replay ok.jsonl", 2),
        ("replay 7 --scenario quiet", 0),
        ("trace check-all .", 4),
        ("serve --set node.data_dir=/proc/none", 74),
        ("serve --set listen.client=192.0.2.1:7 --set node.data_dir=d", 2),
        ("serve --config nowhere.toml", 2),
        ("get k --addr 127.0.0.1:1", 69),
    ] {
        let (exit_code, stdout, stderr) = run(folder.path(), line);
        assert_eq!(exit_code, code, "quorate {line}\n{stdout}\n{stderr}");
        assert!(code == 0 || !stderr.is_empty() || !stdout.is_empty(), "quorate {line} must explain its failure");
        let count_os_errors = |line: &str| line.matches("(os error").count();
        assert!(
            stderr.lines().all(|line| count_os_errors(line) <= 1),
            "quorate {line} must print the OS error only once:\n{stderr}"
        );
    }
}

#[test]
fn commands_in_an_empty_directory_name_the_missing_input() {
    let folder = TempDir::new().unwrap();
    for (line, advice) in
        [("trace check-all", "quorate trace check-all FOLDER"), ("sim merge . -o all", "--report json")]
    {
        let (code, _, stderr) = run(folder.path(), line);
        assert!(code == 74 && stderr.contains(advice), "quorate {line}: {code}: {stderr}");
    }
}

#[test]
fn path_that_is_not_local_is_refused_and_nothing_is_written() {
    let folder = TempDir::new().unwrap();
    let offline = [
        ("sim --seeds 0..1 --out s3://bucket/x", "--out begins with s3:"),
        ("replay 1 --output=~/x", "use $HOME"),
        ("check https://host/h.jsonl", "only local paths"),
        ("sim merge a b:/x -o all", "only local paths"),
    ];
    let store = [
        ("backup --survivor data --out s3://bucket/x", "only local paths"),
        ("backup --survivor data --out -", "does not take -"),
        ("backup verify s3://bucket/x", "DIR begins with s3:"),
    ];
    for (line, advice) in offline.into_iter().chain(store.into_iter().filter(|_| cfg!(feature = "store"))) {
        let (code, _, stderr) = run(folder.path(), line);
        assert!(code == 2 && stderr.contains(advice), "quorate {line}: {code}: {stderr}");
    }
    assert_eq!(std::fs::read_dir(&folder).unwrap().count(), 0);
}

#[test]
fn help_lists_every_exit_code() {
    let folder = folder();
    let (_, table, _) = run(folder.path(), "help exit-codes");
    for code in [0, 1, 2, 3, 4, 5, 6, 69, 70, 74, 75, 77, 130, 143] {
        assert!(table.lines().any(|line| line.trim_start().starts_with(&format!("{code} "))), "{code}");
    }
}

/// Runs a failing sweep and the replay command that it prints, then checks the exit codes for modified copies of the
/// trace.
#[test]
#[ignore = "slow"]
fn failing_seed_is_saved_and_its_replay_command_reproduces_it() {
    let folder = folder();
    let line = "sim --scenario unsafe-quorum --seeds 0..40 --fail-fast 1 --shrink 2s --no-progress -j 1";
    let (code, stdout, _) = run(folder.path(), line);
    assert_eq!(code, 1, "{stdout}");
    let field = |name: &str| {
        let line =
            stdout.lines().find(|line| line.trim_start().starts_with(name)).expect("the failure report has this field");
        line.trim_start()[name.len()..].trim().to_string()
    };
    let (replay, digest) = (field("replay"), field("digest"));
    let (code, replay_stdout, _) = run(folder.path(), replay.strip_prefix("quorate ").unwrap());
    assert_eq!(code, 1);
    assert!(replay_stdout.contains(&digest), "{digest} in {replay_stdout}");
    let file = folder.path().join(replay.split(' ').next_back().unwrap());
    let trace = std::fs::read_to_string(&file).unwrap();
    std::fs::create_dir(folder.path().join("traces")).unwrap();
    let saved_trace = folder.path().join("traces/kept.trace.jsonl");
    for (title, text, check_code, replay_code) in [
        ("unmodified", trace.clone(), 0, 1),
        ("different expected verdict", trace.replace(r#""verdict":"violation""#, r#""verdict":"ok""#), 1, 1),
        ("different recorded digest", trace.replace(digest.as_str(), "q:0000000000000001"), 5, 5),
        ("newer format version", trace.replace(r#""quorate_trace":1"#, r#""quorate_trace":2"#), 6, 6),
        ("not a trace", "{}\n".to_string(), 2, 2),
    ] {
        std::fs::write(&saved_trace, &text).unwrap();
        let (code, stdout, stderr) = run(folder.path(), "trace check-all traces");
        assert_eq!(code, check_code, "{title}\n{stdout}\n{stderr}");
        let (code, stdout, stderr) = run(folder.path(), "replay traces/kept.trace.jsonl");
        assert_eq!(code, replay_code, "{title}\n{stdout}\n{stderr}");
    }
}

#[test]
fn same_seeds_have_same_digests_across_processes() {
    let (folder, seeds) = (folder(), scaled(2, 12));
    let digests = |jobs: &str| {
        let (_, stdout, _) =
            run(folder.path(), &format!("sim --seeds 0..{seeds} --format jsonl --shrink 0s -q -j {jobs}"));
        let digest = |line: &str| {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            (line["seed"].as_str().unwrap_or("summary").to_string(), line["digest"].as_str().unwrap().to_string())
        };
        let mut digests: Vec<_> = stdout.lines().map(digest).collect();
        digests.sort();
        digests
    };
    let (first, second) = (digests("1"), digests("2"));
    assert_eq!(first.len(), seeds + 1);
    assert_eq!(first, second);
}

#[test]
fn interrupted_sweep_prints_partial_results() {
    let folder = folder();
    let mut child = binary::command()
        .args(["sim", "--seeds", "0..100000000", "--scenario", "quiet", "--no-verify-determinism"])
        .current_dir(folder.path())
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::null())
        .spawn()
        .unwrap();
    // The signal handler is installed before the first line of output, so wait for that line.
    let mut first = [0];
    std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut first).unwrap();
    let killed = std::process::Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap();
    assert!(killed.success());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130));
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(stdout.contains("(interrupted)"), "{stdout}");
}

#[cfg(feature = "store")]
mod clients {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// Starts a server that replies to one connection with `answer`, regardless of the request. Returns its address.
    fn start_mock_server(answer: &'static [u8]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            let _ = stream.read(&mut [0; 4_096]);
            let _ = stream.write_all(answer);
        });
        address
    }

    #[test]
    fn client_commands_exit_with_documented_codes() {
        let folder = folder();
        const VALUE: &[u8] =
            b"*6\r\n$6\r\nvalues\r\n*1\r\n$2\r\nhi\r\n$3\r\nctx\r\n$3\r\nq1a\r\n$7\r\nversion\r\n$9\r\n1.n1.i1.1\r\n";
        const MISS: &[u8] =
            b"*6\r\n$6\r\nvalues\r\n*0\r\n$3\r\nctx\r\n$3\r\nq1a\r\n$7\r\nversion\r\n$9\r\n0.n0.i0.0\r\n";
        const INDETERMINATE: &[u8] = b"-QUORUM have 1 need 2 (indeterminate) version=1.n1.i1.1\r\n";
        const NO_QUORUM: &[u8] = b"-QUORUM have 1 need 2 (timed out)\r\n";
        for (line, answer, code, expected_stdout) in [
            ("get k", VALUE, 0, "hi"),
            ("get k", MISS, 1, ""),
            ("get k", NO_QUORUM, 75, ""),
            ("get k", b"-NOAUTH Authentication required.\r\n", 77, ""),
            ("get k", b"-LEVEL 9 copies were asked for\r\n", 2, ""),
            ("put k v", INDETERMINATE, 75, ""),
            // The connection closes without a reply, so the outcome is indeterminate.
            ("put k v", b"", 75, ""),
            ("del k", VALUE, 0, "q1a\n"),
        ] {
            let address = start_mock_server(answer);
            let (exit_code, stdout, stderr) = run(folder.path(), &format!("{line} --addr {address}"));
            assert_eq!((exit_code, stdout.as_str()), (code, expected_stdout), "quorate {line}: {stderr}");
        }
        let (code, _, stderr) = run(folder.path(), "put k v --addr 127.0.0.1:1,127.0.0.1:2");
        assert_eq!(code, 69, "{stderr}");
    }

    #[test]
    fn binary_value_is_output_unchanged() {
        const BINARY: &[u8] = b"*2\r\n$6\r\nvalues\r\n*1\r\n$4\r\n\0\xff\r\n\r\n";
        let folder = folder();
        let piped = binary::command()
            .current_dir(&folder)
            .args(["get", "k", "--addr", &start_mock_server(BINARY)])
            .output()
            .unwrap();
        assert_eq!(piped.stdout, b"\0\xff\r\n");
        assert_eq!(run(folder.path(), &format!("get k -o value --addr {}", start_mock_server(BINARY))).0, 0);
        assert_eq!(std::fs::read(folder.path().join("value")).unwrap(), b"\0\xff\r\n");
        let (_, json, _) = run(folder.path(), &format!("get k --format json --addr {}", start_mock_server(BINARY)));
        assert!(json.contains(r#""value":{"b64":"AP8NCg=="}"#), "{json}");
    }

    #[test]
    fn indeterminate_write_prints_the_retry_flag() {
        let folder = folder();
        let address = start_mock_server(b"-QUORUM have 1 need 2 (indeterminate) version=1.n1.i1.1\r\n");
        let (_, _, stderr) = run(folder.path(), &format!("put k v --addr {address}"));
        assert!(stderr.contains("--present 1.n1.i1.1"), "{stderr}");
    }

    #[test]
    fn invalid_configuration_prevents_startup() {
        let folder = folder();
        std::fs::write(folder.path().join("quorate.toml"), "[nodes]\nid = \"n1\"\n").unwrap();
        for line in ["serve", "serve --check-config", "serve --config nowhere.toml", "serve --set x"] {
            let (code, _, stderr) = run(folder.path(), line);
            assert_eq!(code, 2, "quorate {line}: {stderr}");
        }
        std::fs::remove_file(folder.path().join("quorate.toml")).unwrap();
        let (code, stdout, _) = run(folder.path(), "serve --example-config");
        assert_eq!(code, 0);
        std::fs::write(folder.path().join("quorate.toml"), &stdout).unwrap();
        let (code, _, stderr) = run(folder.path(), "serve --print-config");
        assert_eq!(code, 0, "the example configuration must be valid: {stderr}");
    }
}

#[test]
#[ignore = "slow"]
fn branch_that_changes_nothing_exits_with_code_4() {
    let folder = folder();
    let branch = |change: &str| {
        let output =
            binary::command().current_dir(&folder).args(["sim", "branch", "7@40", "--set", change]).output().unwrap();
        (output.status.code(), String::from_utf8(output.stderr).unwrap())
    };
    assert_eq!(branch("heal").0, Some(0));
    for message in ["n1>n2/Store#9999", "n1>n2/Introduce#1"] {
        let (code, stderr) = branch(&format!("drop {message}"));
        assert!(code == Some(4) && stderr.contains("the change would have no effect"), "{message}: {code:?} {stderr}");
    }
}

#[test]
#[ignore = "slow"]
fn failing_seeds_name_their_traces_and_single_seed_run_keeps_failure_list() {
    let folder = folder();
    let sweep = "sim --scenario unsafe-quorum --shrink 0s --no-progress --out out --format jsonl";
    let (code, lines, _) = run(folder.path(), &format!("{sweep} --seeds 0..12"));
    let lines: Vec<serde_json::Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let failed: Vec<_> = lines.iter().filter(|line| line["verdict"] == "violation" && line["t"] == "seed").collect();
    assert!(code == 1 && failed.len() > 1);
    for line in &failed {
        assert!(folder.path().join(line["trace"].as_str().unwrap()).exists(), "{line}");
    }
    let list = || std::fs::read_to_string(folder.path().join("out/failures.txt")).unwrap();
    let before = list();
    assert_eq!(before.lines().filter(|line| line.contains("--scenario unsafe-quorum --seed 0x")).count(), failed.len());
    assert_eq!(run(folder.path(), &format!("{sweep} --seed {}", failed[0]["seed"].as_str().unwrap())).0, 1);
    assert_eq!(list(), before);
}
