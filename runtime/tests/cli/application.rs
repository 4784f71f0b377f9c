//! Tests that the trace commands show the application's side of a failed application test.

use std::path::Path;

use quorate_testing::{Failure, FaultKind, Simulation};
use tempfile::TempDir;

use super::html::{browser, render_dom};
use crate::support::binary;

const HOSTILE: &str = "</text><script>showError('log')</script>\x1b[31m";

/// Returns a failure in which a reset connection has lost the reply to an increment.
fn lost_reply() -> Failure {
    // In other failures, the connection is reset before the node replies.
    let mut failure = counted_twice(0);
    while !failure.to_string().contains("the reply did not arrive") {
        failure = counted_twice(failure.seed().unwrap() + 1);
    }
    failure
}

fn counted_twice(first_seed: u64) -> Failure {
    let simulation = Simulation::new().seeds(first_seed..200).faults([FaultKind::ClientGone]);
    let failure = simulation.try_run(|sim| async move {
        let till = sim.spawn("<b>till", |sim| async move {
            let client = sim.connect().await;
            sim.log(HOSTILE);
            let mut total = client.increment("cas:<i>", 1).await;
            while total.is_err() {
                total = client.increment("cas:<i>", 1).await;
            }
            total
        });
        assert!(till.await.unwrap() == Ok(1), "the sale counts twice");
    });
    failure.unwrap_err()
}

fn quorate(folder: &Path, words: &[&str], failure: &Failure) -> (i32, String) {
    let trace = failure.trace().unwrap().to_str().unwrap();
    binary::run(folder, &[words, &[trace]].concat())
}

#[test]
fn why_and_events_agree_with_replay() {
    let (failure, folder) = (lost_reply(), TempDir::new().unwrap());
    for command in [&["replay"][..], &["trace", "why"]] {
        let (code, output) = quorate(folder.path(), command, &failure);
        assert!(code == 1 && output.contains("the sale counts twice"), "{output}");
        assert!(output.contains("<b>till: INCRBY cas:<i> 1 → indeterminate") && !output.contains('\x1b'), "{output}");
    }

    let (_, events) = quorate(folder.path(), &["trace", "show", "--events"], &failure);
    let position = |text| events.find(text).unwrap_or_else(|| panic!("{text} is not in {events}"));
    assert!(["begins: ", "→ indeterminate", "cas:<i> becomes 2"].map(position).is_sorted(), "{events}");
    assert!(!events.contains('\x1b'));
}

#[test]
#[ignore = "slow"]
fn diagram_has_the_client_its_lost_reply_and_its_text_as_text() {
    let (failure, folder) = (lost_reply(), TempDir::new().unwrap());
    let (code, output) = quorate(folder.path(), &["trace", "html"], &failure);
    assert_eq!(code, 0, "{output}");
    let Some(browser) = browser() else { return };

    let dom = render_dom(&browser, &folder.path().join("run.html"), "");
    let diagram = dom.split("id=\"application\"").nth(1).unwrap().split("</div>").next().unwrap();
    for text in ["&lt;b&gt;till", "fault: ", "the reply is lost: ", "cas:&lt;i&gt; = 2", "&lt;script&gt;"] {
        assert!(diagram.contains(text), "{text}: {diagram}");
    }
}
