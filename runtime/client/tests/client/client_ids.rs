//! A client id that the cluster refuses is replaced, but never for a write that may have been applied.

use quorate_client::Error;
use tokio::join;

use crate::mock::{Mock, ONE_NODE};

const EVICTED: &str = "-ERR client id was evicted by newer clients (indeterminate)\r\n";
const NOT_ISSUED: &str = "-ERR chain keyspaces need a client id that Q.REGISTER issued to this user\r\n";

/// Gives these errors to the attempts of a put, and success to a further one. Returns the client id of each attempt.
async fn put(mock: &mut Mock, client: &quorate_client::Client, errors: &[&str]) -> (Result<(), Error>, Vec<String>) {
    let mut ids = Vec::new();
    let node = async {
        let mut errors = errors.iter();
        loop {
            let attempt = mock.next().await;
            ids.extend(attempt.option("ID"));
            match errors.next() {
                Some(error) => attempt.answer(error),
                None => attempt.answer_with_value("v"),
            }
        }
    };
    let result = tokio::select! { result = client.put("cas:k", "v") => result.map(drop), () = node => unreachable!() };
    (result, ids)
}

#[tokio::test]
async fn refused_first_attempt_is_repeated_with_a_new_id() {
    for refusal in [EVICTED, NOT_ISSUED] {
        let (mut mock, client) = Mock::start(ONE_NODE).await;
        assert_eq!(put(&mut mock, &client, &[]).await, (Ok(()), vec!["0".into()]));
        assert_eq!(put(&mut mock, &client, &[refusal]).await, (Ok(()), vec!["0".into(), "1".into()]));
    }
}

#[tokio::test]
async fn refused_retry_stays_indeterminate_and_only_the_next_write_gets_a_new_id() {
    let (mut mock, client) = Mock::start(ONE_NODE).await;
    let (result, ids) = put(&mut mock, &client, &["-QUORUM (indeterminate)\r\n", EVICTED]).await;
    assert!(matches!(result, Err(Error::Indeterminate { .. })) && ids == ["0", "0"], "{result:?} {ids:?}");
    assert_eq!(put(&mut mock, &client, &[]).await, (Ok(()), vec!["1".into()]));
}

#[tokio::test]
async fn forgotten_result_ends_the_attempts() {
    let (mut mock, client) = Mock::start(ONE_NODE).await;
    let forgotten = "-ERR request ID is older than the results that are kept (indeterminate)\r\n";
    let (result, ids) = put(&mut mock, &client, &["-QUORUM (indeterminate)\r\n", forgotten]).await;
    assert!(matches!(&result, Err(Error::Indeterminate { message, .. }) if message.contains("is older")), "{result:?}");
    assert_eq!(ids, ["0", "0"]);
}

#[tokio::test]
async fn concurrent_writes_share_few_ids() {
    let (mut mock, client) = Mock::start(ONE_NODE).await;
    let (results, mut ids) = join!(client.put_many((0..32).map(|at| (format!("cas:{at}"), "v")), None), async {
        let mut writes = std::collections::BTreeMap::new();
        while writes.len() < 32 {
            let write = mock.next().await;
            writes.entry(write.words[1].clone()).or_insert(write);
        }
        let ids: Vec<_> = writes.values().map(|write| write.option("ID")).collect();
        writes.into_values().for_each(|write| write.answer_with_value("v"));
        ids
    });
    ids.sort();
    ids.dedup();
    assert!(results.iter().all(Result::is_ok) && ids.len() == 2, "{ids:?}");
}
