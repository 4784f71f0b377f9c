//! Tests the status page in Chromium, or in the browser that `$CHROMIUM` names. Without a browser, the test prints a
//! notice and passes.

use std::process::{Command, Stdio};

use super::{configure, start_with};
use crate::support::report_skip;

const HOSTILE_NAME: &str = "<img src=x onerror=alert(1)>";

/// Returns the page's DOM after a few seconds of virtual time, or `None` if there is no browser.
fn browse(url: &str) -> Option<String> {
    let browser = std::env::var("CHROMIUM").unwrap_or_else(|_| "chromium".to_owned());
    let profile = tempfile::tempdir().unwrap();
    let output = Command::new(browser)
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"])
        .args(["--disable-background-networking", "--disable-component-update", "--virtual-time-budget=4000"])
        .arg("--dump-dom")
        .arg(format!("--user-data-dir={}", profile.path().display()))
        .arg(url)
        .stderr(Stdio::null())
        .output();
    Some(String::from_utf8(output.ok()?.stdout).unwrap())
}

#[test]
fn status_page_shows_down_member_with_and_without_script() {
    let cluster = configure(3).set("cluster.partitions", 256).set("cluster.name", HOSTILE_NAME);
    let mut cluster = start_with(cluster.edit_tables(|tables| tables.replace("lin:", HOSTILE_NAME)));
    cluster[2].kill();
    cluster.wait_for_status("n3 is reported down", |_, output| output.contains("n3 down"));
    let url = format!("http://{}/ui/", cluster[0].addresses.admin);
    let Some(page) = browse(&url) else {
        return report_skip("Chromium is not installed");
    };
    assert!(page.contains("<h1 id=\"word\">DEGRADED</h1>"), "{page}");
    assert!(page.contains("<main id=\"live\">") && page.contains("<main id=\"plain\" hidden=\"\">"), "{page}");
    let row = |page: &str| page.split("<tr>").find(|row| row.contains(">n3</td>")).unwrap().to_owned();
    let live = page.split("id=\"live\"").nth(1).unwrap();
    assert!(row(live).contains("■ down for"), "{live}");
    assert_eq!(
        live.matches("class=\"quorum\"").count(),
        256,
        "every partition must be shown with a missing replica: {live}"
    );
    // Without the script, the browser shows the server-rendered page unchanged.
    let served_html = cluster[0].get("/ui/");
    let (before, _) = served_html.split_once("<script").unwrap();
    let file = cluster[0].path("plain.html");
    std::fs::write(&file, before).unwrap();
    let plain = browse(&format!("file://{}", file.display())).unwrap();
    assert!(plain.contains("<h1>DEGRADED: n3 down for") && row(&plain).contains("<td>down</td>"), "{plain}");
    for page in [&page, &plain] {
        assert!(
            !page.contains("<img") && page.contains("&lt;img src=x onerror=alert(1)&gt;"),
            "names must be escaped: {page}"
        );
    }
}
