//! Requests that share a connection, and those that must not.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_client::{Client, Level};
use tokio::join;

use crate::mock::{HOUR, Mock, ONE_NODE, Settings};

/// Returns the number of connections on which so many requests arrive, and fails them.
async fn count_connections(mock: &mut Mock, requests: usize) -> usize {
    let mut held = Vec::new();
    while held.len() < requests {
        held.push(mock.next().await);
    }
    let connections = BTreeSet::from_iter(held.iter().map(|request| request.connection));
    held.into_iter().for_each(|request| request.answer("-ERR counted\r\n"));
    connections.len()
}

/// Starts a node whose client knows the replicas of all keys, so that concurrent requests are queued together.
async fn start_warm(settings: Settings) -> (Mock, Client) {
    let (mut mock, client) = Mock::start(settings).await;
    join!(join_all(["k", "cas:k"].map(|key| client.persist(key))), count_connections(&mut mock, 2));
    (mock, client)
}

#[tokio::test]
async fn requests_share_a_connection_unless_the_node_may_run_them_one_by_one() {
    for (knows_overlap, ordered_pipelines, shares) in
        [(true, Some(1), true), (false, Some(0), true), (false, Some(1), false), (false, None, false)]
    {
        let (mut mock, client) = start_warm(Settings { ordered_pipelines, knows_overlap, ..ONE_NODE }).await;
        let puts = client.put_many((0..20).map(|number| (format!("k{number}"), "v")), None);
        let (_, connections) = join!(puts, count_connections(&mut mock, 20));
        assert_eq!(connections < 20, shares, "{knows_overlap}, {ordered_pipelines:?}: {connections}");
    }
}

#[tokio::test]
async fn requests_that_would_hold_each_other_up_do_not_share() {
    let (mut mock, client) = start_warm(ONE_NODE).await;
    let at_all = client.with_level(Level::All);
    let (.., connections) = join!(
        client.put("k", "v"),
        client.expire("k", HOUR),
        at_all.put("other", "v"),
        client.put("large", vec![b'v'; 1 << 17]),
        client.increment("cas:k", 1),
        client.increment("cas:k", 1),
        count_connections(&mut mock, 6),
    );
    assert_eq!(connections, 6);
}
