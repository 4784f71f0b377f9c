//! A lock that its caller does not get, or does not finish releasing, is released in the background.

use std::assert_matches;

use quorate_client::Error;
use tokio::{join, select};

use crate::mock::{HOUR, Mock, ONE_NODE};

/// Lets the write of a `try_lock` succeed, and returns the holder's name.
async fn grant(mock: &mut Mock) -> String {
    let write = mock.next_of("Q.CAS").await;
    let owner = write.words[3].clone();
    write.answer(":1\r\n");
    owner
}

async fn expect_release(mock: &mut Mock, owner: &str) {
    assert_eq!(mock.next_of("DELEX").await.words[1..], ["cas:lock", "IFEQ", owner]);
}

#[tokio::test]
async fn dropped_acquisition_releases_the_lock() {
    let (mut mock, client) = Mock::start(ONE_NODE).await;
    let owner = select! { owner = grant(&mut mock) => owner, _ = client.try_lock("cas:lock", HOUR) => unreachable!() };
    mock.next_of("Q.GET").await.answer_with_value(&owner);
    expect_release(&mut mock, &owner).await;
}

#[tokio::test]
async fn failed_acquisition_releases_the_lock() {
    let (mut mock, client) = Mock::start(ONE_NODE).await;
    let (result, ()) = join!(client.try_lock("cas:lock", HOUR), async {
        let owner = grant(&mut mock).await;
        mock.next_of("Q.GET").await.answer("-ERR unreadable\r\n");
        expect_release(&mut mock, &owner).await;
    });
    assert_matches!(result, Err(Error::Indeterminate { .. }));
}

#[tokio::test]
async fn dropped_release_releases_the_lock() {
    for is_polled in [false, true] {
        let (mut mock, client) = Mock::start(ONE_NODE).await;
        let (lock, owner) = join!(client.try_lock("cas:lock", HOUR), async {
            let owner = grant(&mut mock).await;
            mock.next_of("Q.GET").await.answer_with_value(&owner);
            owner
        });
        let release = lock.unwrap().unwrap().release();
        if is_polled {
            assert!(futures::FutureExt::now_or_never(release).is_none())
        } else {
            drop(release)
        }
        expect_release(&mut mock, &owner).await;
    }
}

#[tokio::test]
async fn lock_whose_ttl_passes_before_the_reply_is_not_returned_or_renewed() {
    let short = std::time::Duration::from_millis(1);
    for is_renewal in [false, true] {
        let (mut mock, client) = Mock::start(ONE_NODE).await;
        let (lock, owner) = join!(client.try_lock("cas:lock", if is_renewal { HOUR } else { short }), async {
            let owner = grant(&mut mock).await;
            tokio::time::sleep(2 * short).await;
            mock.next_of("Q.GET").await.answer_with_value(&owner);
            owner
        });
        assert_eq!(lock.as_ref().unwrap().is_some(), is_renewal);
        let Some(mut lock) = lock.unwrap() else {
            expect_release(&mut mock, &owner).await;
            continue;
        };

        let (is_held, ()) = join!(lock.renew(short), async {
            let write = mock.next_of("Q.CAS").await;
            tokio::time::sleep(2 * short).await;
            write.answer(":1\r\n");
        });
        assert_eq!(is_held, Ok(false));
    }
}
