//! Nodes that are silent, fail, or belong to another cluster.

use std::assert_matches;

use quorate_client::{Cause, Error};
use tokio::join;

use crate::mock::{HOUR, Mock, ONE_NODE, Settings, TWO_NODES};

#[tokio::test]
async fn slow_read_is_hedged_and_either_reply_counts() {
    for winner in [0, 1] {
        let (mut mock, client) = Mock::start(TWO_NODES).await;
        let (entry, _unanswered) = join!(client.get("k"), async {
            let mut attempts = vec![mock.next().await, mock.next().await];
            attempts.remove(winner).answer_with_value("v");
            attempts
        });
        assert_eq!(entry.unwrap().values, [b"v"]);
    }
}

#[tokio::test]
async fn slow_write_is_repeated_only_with_its_request_id() {
    let (mut mock, client) = Mock::start(TWO_NODES).await;
    let nodes = async {
        let mut requests = Vec::new();
        // By the third attempt of the chain write, a repeat of the others would be long overdue.
        while requests.len() < 5 {
            requests.push(mock.next().await);
        }
        let with_id = Vec::from_iter(requests.iter().map(|it| &it.words).filter(|words| words[1] == "cas:k"));
        assert!(with_id == [with_id[0]; 3] && with_id[0].contains(&"ID".to_owned()), "{with_id:?}");
        for request in requests {
            if request.words[0] == "INCRBY" { request.answer(":1\r\n") } else { request.answer_with_value("v") }
        }
    };
    let (plain, sum, chain, ()) =
        join!(client.put("k", "v"), client.increment("cas:n", 1), client.put("cas:k", "v"), nodes);
    assert!(plain.is_ok() && sum == Ok(1) && chain.is_ok());
}

#[tokio::test]
async fn write_without_an_id_is_repeated_after_a_refusal_but_not_after_an_open_outcome() {
    for ending in [None, Some("-QUORUM have 1 need 2 (indeterminate)\r\n")] {
        let (mut mock, client) = Mock::start(TWO_NODES).await;
        let writes = async {
            [
                client.put("k", "v").await.err(),
                client.increment("cas:k", 1).await.err(),
                client.expire("k", HOUR).await.err(),
                client.persist("cas:k").await.err(),
                client.eval("return", "cas:k", &[]).await.err(),
            ]
        };
        let (errors, ()) = join!(writes, async {
            for command in ["Q.PUT", "INCRBY", "PEXPIRE", "PERSIST", "EVAL"] {
                for reply in [Some("-TRYAGAIN overloaded\r\n"), ending] {
                    let request = mock.next().await;
                    assert_eq!(request.words[0], command);
                    if let Some(reply) = reply {
                        request.answer(reply);
                    }
                }
            }
        });
        assert!(errors.iter().all(|error| matches!(error, Some(Error::Indeterminate { .. }))), "{errors:?}");
    }
}

#[tokio::test]
async fn given_addresses_serve_if_the_advertised_ones_are_silent() {
    // The mock gives up before a client could wait for each address in turn.
    let (mut mock, client) = Mock::start(Settings { nodes: 70, is_forwarded: true, ..ONE_NODE }).await;
    for _ in 0..3 {
        join!(client.put("k", "v"), async { mock.next().await.answer_with_value("v") }).0.unwrap();
    }
}

#[tokio::test]
async fn replaced_cluster_has_a_cause_of_its_own() {
    let (mut mock, client) = Mock::start(ONE_NODE).await;
    mock.replace_cluster();
    let restart = async {
        loop {
            drop(mock.next().await);
        }
    };
    let read = tokio::select! { read = client.get("k") => read, () = restart => unreachable!() };
    for error in [read.err(), client.put("cas:k", "v").await.err()] {
        assert_matches!(error, Some(Error::NotApplied { cause: Cause::ClusterReplaced, .. }));
    }
}

#[tokio::test]
async fn write_to_a_hung_node_ends_once_the_cluster_declares_it_down() {
    let (mut mock, client) = Mock::start(TWO_NODES).await;
    let writes = async {
        loop {
            if let Err(error) = client.put("k", "v").await {
                break error;
            }
        }
    };
    let (error, _unanswered) = join!(writes, async {
        loop {
            match mock.next().await {
                write if write.node == 0 => break (write, mock.hang_first_node()),
                write => write.answer_with_value("v"),
            }
        }
    });
    assert_matches!(&error, Error::Indeterminate { message, .. } if message.contains("declared the node down"), "{error}");
}

#[tokio::test]
async fn unanswered_writes_leave_permits_for_other_requests() {
    let (mut mock, client) = Mock::start(ONE_NODE).await;
    let mut unanswered = Vec::new();
    for at in 0..256 {
        let client = client.clone();
        tokio::spawn(async move { client.put(format!("k{at}"), "v").await });
    }
    while unanswered.len() < 256 {
        unanswered.push(mock.next().await);
    }
    let (entry, ()) = join!(client.get("other"), async { mock.next().await.answer_with_value("v") });
    assert_eq!(entry.unwrap().values, [b"v"]);
}
