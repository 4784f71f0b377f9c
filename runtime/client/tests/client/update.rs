//! The modes in which `update` works, and the TTL of a merged value.

use std::assert_matches;

use quorate_client::{Cause, Error};
use tokio::join;

use crate::mock::{Mock, ONE_NODE};

#[tokio::test]
async fn update_is_refused_where_it_could_lose_a_write() {
    let (_mock, client) = Mock::start(ONE_NODE).await;
    for key in ["k", "lin:k"] {
        let result = client.update(key, |_| panic!("{key} was read")).await;
        assert_matches!(result, Err(Error::NotApplied { cause: Cause::Invalid, .. }));
    }
}

#[tokio::test]
async fn merged_value_lasts_as_long_as_any_that_it_replaces() {
    const HOUR: u64 = 3_600_000;
    let (mut mock, client) = Mock::start(ONE_NODE).await;
    for (siblings, ttls, hours) in [
        (1, &[("ttl", HOUR)][..], Some(1)),
        (2, &[("ttl", HOUR), ("ttl_max", 9 * HOUR)], Some(9)),
        (2, &[("ttl", HOUR)], None),
    ] {
        let (written, ttl) = join!(client.update("sib:k", |values| values.concat()), async {
            mock.next_of("Q.GET").await.answer_with_siblings(siblings, ttls);
            let write = mock.next_of("Q.PUT").await;
            let ttl = write.option("TTL");
            write.answer_with_value("v");
            ttl
        });
        written.unwrap();
        assert_eq!(ttl.map(|millis| millis.parse::<u64>().unwrap().div_ceil(HOUR)), hours);
    }
}
