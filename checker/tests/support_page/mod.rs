//! Maintains `runtime/docs/simulator/checker-support.md`. `levels.rs`, `forms.rs` and `fields.rs` each generate one section of it.

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../runtime/docs/simulator/checker-support.md");

/// Asserts that the section under `heading` equals `body`. With `QUORATE_CHECKER_PAGE=write`, rewrites it instead.
pub(crate) fn assert_section(heading: &str, body: &str) {
    // Several sections may be rewritten at the same time.
    static PAGE: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let _lock = PAGE.lock();
    let mut page = std::fs::read_to_string(PATH).expect("the page should be readable");
    let heading = format!("\n## {heading}\n\n");
    let start = page.find(&heading).expect("the page should have the section") + heading.len();
    let end = page[start..].find("\n## ").map_or(page.len(), |length| start + length);
    if std::env::var("QUORATE_CHECKER_PAGE").is_ok_and(|mode| mode == "write") {
        page.replace_range(start..end, body);
        std::fs::write(PATH, page).expect("the page should be writable");
    } else {
        assert_eq!(&page[start..end], body, "{PATH} is out of date; rerun with QUORATE_CHECKER_PAGE=write");
    }
}
