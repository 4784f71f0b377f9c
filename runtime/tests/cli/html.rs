//! Tests of the generated HTML pages. Each page is opened in headless Chromium and the resulting DOM is checked.
//!
//! Without Chromium, the tests that need it print a notice and pass; `CHROMIUM=/path` selects a browser binary.
//! Keyboard handling is tested by appending a script to a copy of the page.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::support::binary;
use crate::support::report_skip;

/// A three-node run in which a read from one replica misses a write.
const VIOLATING_TRACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../traces/corpus/unsafe-quorum.trace.jsonl");
/// A run with two network partitions in which all properties hold.
const PASSING_TRACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../traces/corpus/read-writes-back.trace.jsonl");
/// A run of about two hundred events.
const LONG_TRACE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../traces/corpus/dots-outlive-a-power-loss.trace.jsonl");
/// Text for a key and a value that would run scripts if it were inserted as markup.
const HOSTILE: &str = r#"</script><script>showError('run')</script><!--<img src=x onerror=showError(1)>&\"'"#;

pub(super) fn browser() -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let find_on_path =
        |name: &str| std::env::split_paths(&path).map(|folder| folder.join(name)).find(|file| file.exists());
    let found = std::env::var_os("CHROMIUM").map(PathBuf::from);
    let found = found.or_else(|| ["chromium", "chromium-browser", "google-chrome"].into_iter().find_map(find_on_path));
    if found.is_none() {
        report_skip("Chromium is not installed; set CHROMIUM=/path to select a browser");
    }
    found
}

/// Opens `page` in the browser and returns its DOM after all scripts have run. Asserts that the page reported no
/// errors.
pub(super) fn render_dom(browser: &Path, page: &Path, fragment: &str) -> String {
    let profile = TempDir::new().unwrap();
    let out = profile.path().join("dom");
    let mut child = Command::new(browser)
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"])
        .args(["--disable-background-networking", "--disable-component-update", "--virtual-time-budget=2000"])
        .args(["--window-size=1440,900", "--dump-dom"])
        .arg(format!("--user-data-dir={}", profile.path().join("profile").display()))
        .arg(format!("file://{}#{fragment}", page.display()))
        .stdout(std::fs::File::create(&out).unwrap())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let started = Instant::now();
    while child.try_wait().unwrap().is_none() {
        if started.elapsed() > Duration::from_secs(120) {
            child.kill().unwrap();
            panic!("the browser timed out on {}#{fragment}", page.display());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    let dom = std::fs::read_to_string(out).unwrap();
    let errors =
        dom.split("<pre id=\"errors\"").nth(1).expect("the page has an errors element").split("</pre>").next().unwrap();
    assert_eq!(errors, " hidden=\"\">", "{}#{fragment}", page.display());
    dom
}

/// Returns the part of `dom` from the attribute `id` to the next closing `tag`.
fn element<'d>(dom: &'d str, id: &str, tag: &str) -> &'d str {
    let from = dom.find(&format!(" id=\"{id}\"")).unwrap_or_else(|| panic!("no element with id {id}"));
    dom[from..].split(&format!("</{tag}>")).next().unwrap()
}

/// Returns the rows of a table, without its header row.
fn rows<'d>(dom: &'d str, id: &str) -> Vec<&'d str> {
    element(dom, id, "table").split("<tr").skip(2).collect()
}

/// Writes a copy of `page` that runs `script` after the page's own script, and returns its path.
fn with_script(page: &Path, script: &str) -> PathBuf {
    let html = std::fs::read_to_string(page).unwrap();
    let copy = page.with_extension("touched.html");
    std::fs::write(&copy, html.replace("</body>", &format!("<script>{script}</script></body>"))).unwrap();
    copy
}

fn key_press_script(keys: &str) -> String {
    format!(
        "for (const key of {keys}) document.body.dispatchEvent(new KeyboardEvent('keydown', {{ key, bubbles: true }}));"
    )
}

#[test]
#[cfg(feature = "store")]
#[ignore = "slow"]
fn experiment_page_plots_metrics_availability_and_freshness() {
    let folder = TempDir::new().unwrap();
    let file = format!(
        "seeds = 2\ncluster.partitions = 16\nworkload = {{ time = '6s', level = 'one', keys = 2, failover = false }}\ndelay.write = 'exp(50ms)'\n\
         keyspace.{}.mode = 'lww'\nevent.loss.lose = 'node=n1'",
        serde_json::json!(HOSTILE)
    );
    std::fs::write(folder.path().join("e.toml"), file).unwrap();
    let (code, output) = binary::run(folder.path(), &["sim", "experiment", "e.toml", "--report", "html", "--out", "."]);
    assert_eq!(code, 0, "{output}");
    let Some(browser) = browser() else { return };
    let dom = render_dom(&browser, &folder.path().join("report.html"), "metric=write_p99");
    let plots = element(&dom, "plots", "div");
    for heading in ["write_p99 (ms): mean", "Successful requests over time", "Fresh reads by time", "by node"] {
        assert!(plots.contains(heading), "{heading}");
    }
}

#[test]
#[ignore = "slow"]
fn run_page_shows_lanes_anomaly_and_causal_past() {
    let folder = TempDir::new().unwrap();
    let (code, output) = binary::run(folder.path(), &["trace", "html", VIOLATING_TRACE]);
    assert_eq!(code, 0, "{output}");
    assert!(output.starts_with("run.html  "), "{output}");
    let page = folder.path().join("run.html");
    let Some(browser) = browser() else { return };
    let dom = render_dom(&browser, &page, "");
    assert!(!dom.contains("id=\"left-out\""), "the whole run must fit in the page");
    let lanes: Vec<&str> = rows(&dom, "lanes");
    let nodes = lanes.iter().filter(|lane| lane.contains("<td>n")).count();
    assert!(nodes == 3 && lanes.len() > nodes, "{lanes:?}");
    let event = element(&dom, "event", "section");
    assert!(event.contains("✗ linearizable: ") && event.contains("Caused by"), "the anomaly must be selected: {event}");
    let events = element(&dom, "events", "table");
    for sign in ["✗ ", "◆ ", "class=\"bad\"", "aria-selected=\"true\""] {
        assert!(events.contains(sign), "{sign}: {events}");
    }
    let past = render_dom(&browser, &page, "show=past");
    let event_count = |dom: &str| rows(dom, "events").len();
    assert!(
        0 < event_count(&past) && event_count(&past) < event_count(&dom),
        "{} of {}",
        event_count(&past),
        event_count(&dom)
    );
}

#[test]
#[ignore = "slow"]
fn run_page_collapses_the_handshake_and_opens_on_the_requested_event() {
    let Some(browser) = browser() else { return };
    let folder = TempDir::new().unwrap();
    let early_fault = r#"{"at":0,"fault":"filter","kind":"Hint","until":1}"#;
    let trace =
        std::fs::read_to_string(VIOLATING_TRACE).unwrap().replace("{\"end\"", &format!("{early_fault}\n{{\"end\""));
    std::fs::write(folder.path().join("t"), trace).unwrap();
    assert_eq!(binary::run(folder.path(), &["trace", "html", "t", "--why", "0s", "--at", "159673us"]).0, 0);
    let dom = render_dom(&browser, &folder.path().join("run.html"), "");
    assert!(element(&dom, "status", "p").contains("op 33 c0 put"), "{}", element(&dom, "status", "p"));
    assert!(rows(&dom, "events")[0].contains("begins: partition"), "{}", rows(&dom, "events")[0]);
}

#[test]
#[ignore = "slow"]
fn history_page_shows_times_as_the_file_has_them() {
    let Some(browser) = browser() else { return };
    let folder = TempDir::new().unwrap();
    let since_1970 = concat!(
        r#"{"quorate_history":1,"model":"kv","clock":"us"}"#,
        "\n",
        r#"{"p":"c","f":"put","k":"k","v":"1","inv":1700000000000000,"ret":1700000000000123,"r":"ok"}"#
    );
    for (history, times) in [("op,value,start,end\nput,1,0.05,10.5\n", "0.05 – 10.5"), (since_1970, "000123")] {
        std::fs::write(folder.path().join("h"), history).unwrap();
        assert_eq!(binary::run(folder.path(), &["check", "h", "--html", "h.html"]).0, 0);
        let dom = render_dom(&browser, &folder.path().join("h.html"), "");
        assert!(element(&dom, "chosen", "p").contains(times), "{}", element(&dom, "chosen", "p"));
    }
}

#[test]
#[ignore = "slow"]
fn url_fragment_defines_the_view_and_keys_update_it() {
    let Some(browser) = browser() else { return };
    let folder = TempDir::new().unwrap();
    assert_eq!(binary::run(folder.path(), &["trace", "html", PASSING_TRACE, "-o", "sound.html"]).0, 0);
    let page = folder.path().join("sound.html");
    let dom = render_dom(&browser, &page, "step=210&filter=store&node=n3&axis=time");
    assert!(
        element(&dom, "event", "section").contains("op 40 arrives at n3"),
        "the event in the URL fragment must be selected"
    );
    assert!(element(&dom, "lanes", "table").contains("cannot reach"), "n1 must be shown as partitioned at that step");
    let events = rows(&dom, "events");
    assert!(events.iter().all(|row| row.to_lowercase().contains("store")), "the filter must apply");
    assert!(events.iter().any(|row| row.contains("lost: flap")), "a dropped message must show the reason");
    assert!(element(&dom, "event", "section").contains("in_flight"), "the state change of n3 must be shown");
    assert!(rows(&dom, "state").len() > 20, "the full state of n3 must be shown");
    // n2 syncs the write that n3 sent it for op 40.
    let dom = render_dom(&browser, &page, "step=214&show=past");
    assert!(
        element(&dom, "events", "table").contains("op 40 arrives at n3"),
        "the causal past of n2's sync must include the operation"
    );
    let steps = "['ArrowRight', 'ArrowRight', 'ArrowLeft', 'a', 'p', '+']";
    let print_fragment = "document.body.append(document.createTextNode('now ' + location.hash + ' end'));";
    let dom = render_dom(&browser, &with_script(&page, &(key_press_script(steps) + print_fragment)), "step=210");
    let now = dom.split("now #").nth(1).unwrap().split(" end").next().unwrap();
    for part in ["step=211", "axis=time", "show=past", "from="] {
        assert!(now.contains(part), "{part}: {now}");
    }
    assert!(element(&dom, "status", "p").contains("Event 211 of"), "{}", element(&dom, "status", "p"));
}

#[test]
#[ignore = "slow"]
fn events_over_budget_are_omitted_with_a_command_to_see_them() {
    let folder = TempDir::new().unwrap();
    let line = ["trace", "html", LONG_TRACE, "--budget", "64kB"];
    let (code, output) = binary::run(folder.path(), &line);
    assert_eq!(code, 0, "{output}");
    let html = std::fs::read_to_string(folder.path().join("run.html")).unwrap();
    assert!(html.len() <= 64_000, "{}", html.len());
    let banner = element(&html, "left-out", "p");
    let more = format!("quorate trace html {LONG_TRACE} --at");
    assert!(banner.contains("This file contains only events ") && banner.contains(&more), "{banner}");
    let (code, output) = binary::run(folder.path(), &[&line[..], &["--at", "0.54s", "-o", "there.html"]].concat());
    assert_eq!(code, 0, "{output}");
    let Some(browser) = browser() else { return };
    let dom = render_dom(&browser, &folder.path().join("there.html"), "");
    let listed = |time: &str| rows(&dom, "events").iter().any(|row| row.contains(time));
    assert!(
        listed(">0.54") && !listed(">0.00"),
        "the page must contain the events around the requested time, and not the start of the run"
    );
}

/// Writes a history with two keys, one with a stale read and one with `HOSTILE` as its name and value, followed by
/// `more` filler writes.
fn write_history(folder: &Path, more: usize) -> PathBuf {
    let mut text = String::from("{\"quorate_history\":1,\"model\":\"kv\",\"clock\":\"us\"}\n");
    let mut call = |p: &str, f: &str, k: &str, v: &str, inv: usize, ret: &str, r: &str| {
        text += &format!(
            "{{\"p\":\"{p}\",\"f\":\"{f}\",\"k\":\"{k}\",\"v\":\"{v}\",\"inv\":{inv},\"ret\":{ret},\"r\":\"{r}\"}}\n"
        );
    };
    call("c1", "put", "cart", "apple", 100, "180", "ok");
    call("c2", "put", "cart", "pear", 200, "290", "ok");
    call("c1", "get", "cart", "apple", 300, "350", "ok");
    call("c3", "put", "cart", "plum", 310, "null", "info");
    call("c1", "put", HOSTILE, HOSTILE, 400, "450", "ok");
    call("c2", "get", HOSTILE, HOSTILE, 460, "470", "ok");
    for at in 0..more {
        call(
            "c4",
            "put",
            &format!("k{}", at % 50),
            &format!("v{at}"),
            1_000 + at * 10,
            &(1_005 + at * 10).to_string(),
            "ok",
        );
    }
    let file = folder.join("history.jsonl");
    std::fs::write(&file, text).unwrap();
    file
}

#[test]
fn history_page_shows_counterexample_first_and_escapes_keys() {
    let folder = TempDir::new().unwrap();
    write_history(folder.path(), 0);
    let (code, output) = binary::run(folder.path(), &["check", "history.jsonl", "--html", "history.html"]);
    assert!(code == 1 && output.contains("FAIL  key cart"), "{output}");
    let Some(browser) = browser() else { return };
    let page = folder.path().join("history.html");
    let dom = render_dom(&browser, &page, "order=1");
    assert!(!dom.contains("<img"), "a value was inserted as markup");
    let findings = element(&dom, "findings", "section");
    assert!(findings.contains("key cart") && findings.contains("c1 read key cart → apple"), "{findings}");
    let calls = rows(&dom, "operations");
    assert!(calls.len() == 4 && calls[3].contains("unknown") && calls[3].contains("never"), "{calls:?}");
    assert_eq!(rows(&dom, "keys").len(), 2);
    let dom = render_dom(&browser, &page, "client=c2&key=*");
    assert_eq!(rows(&dom, "operations").len(), 2, "c2 has two operations, on two keys");
    assert!(element(&dom, "operations", "table").contains("&lt;img"), "the hostile value must be escaped");
}

#[test]
#[ignore = "slow"]
fn long_history_page_keeps_operations_around_the_violation() {
    let folder = TempDir::new().unwrap();
    write_history(folder.path(), 20_000);
    let line = ["check", "history.jsonl", "--html", "history.html", "--html-budget", "200kB"];
    assert_eq!(binary::run(folder.path(), &line).0, 1);
    let html = std::fs::read_to_string(folder.path().join("history.html")).unwrap();
    assert!(html.len() <= 200_000, "{}", html.len());
    let banner = element(&html, "left-out", "p");
    assert!(banner.contains("of 20,006 operations") && banner.contains("--html-budget"), "{banner}");
    let Some(browser) = browser() else { return };
    let dom = render_dom(&browser, &folder.path().join("history.html"), "");
    assert!(element(&dom, "findings", "section").contains("key cart"));
    assert!(
        element(&dom, "totals", "table").contains(">20,003<"),
        "the totals must cover all operations: {}",
        element(&dom, "totals", "table")
    );
}

#[test]
#[ignore = "slow"]
fn long_run_page_fits_budget_and_includes_operations_of_its_events() {
    let folder = TempDir::new().unwrap();
    let line = ["trace", "html", "3", "--set", "ops=4000", "--set", "nodes=5", "--budget", "300kB", "-o", "run.html"];
    let (code, output) = binary::run(folder.path(), &line);
    assert_eq!(code, 0, "{output}");
    let page = folder.path().join("run.html");
    let bytes = std::fs::metadata(&page).unwrap().len();
    assert!((100_000..=300_000).contains(&bytes), "{bytes} bytes");
    let Some(browser) = browser() else { return };
    let dom = render_dom(&browser, &page, "");
    assert!(element(&dom, "left-out", "p").contains(", with their operations and all faults"));
    assert!(element(&dom, "event", "section").contains("op "), "{}", element(&dom, "event", "section"));
}

#[test]
#[ignore = "slow"]
fn sweep_report_links_failures_and_lists_unreached_coverage_points() {
    let folder = TempDir::new().unwrap();
    let line = [
        "sim",
        "--scenario",
        "unsafe-quorum",
        "--seeds",
        "0..12",
        "--shrink",
        "1s",
        "--report",
        "html",
        "--out",
        "out",
    ];
    let (code, output) = binary::run(folder.path(), &line);
    assert_eq!(code, 1, "{output}");
    let Some(browser) = browser() else { return };
    let dom = render_dom(&browser, &folder.path().join("out/report.html"), "");
    let failures = element(&dom, "failures", "section");
    let linked: Vec<&str> = failures.split("href=\"").skip(1).map(|rest| rest.split('"').next().unwrap()).collect();
    assert!(!linked.is_empty(), "{failures}");
    for page in &linked {
        assert!(folder.path().join("out").join(page).exists(), "{page}");
    }
    assert!(failures.contains("quorate sim --scenario unsafe-quorum --seed 0x"), "{failures}");
    assert!(element(&dom, "words", "pre").contains("$ quorate sim --seeds 0..12 --scenario unsafe-quorum"));
    assert!(
        element(&dom, "marks", "table").contains("never"),
        "so few seeds must leave some coverage points unreached"
    );
    assert!(element(&dom, "properties", "table").contains("violated in"));
    assert!(rows(&dom, "longest").len() == 12);
    let run = render_dom(&browser, &folder.path().join("out").join(linked[0]), "");
    assert!(element(&run, "event", "section").contains("✗ linearizable"));
}
