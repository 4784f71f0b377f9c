//! `quorate-client` against real nodes. `demo --chaos` checks its histories under faults.

use std::assert_matches;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use quorate_client::{Cause, Client, Error, Expected, Level, ScriptValue};

use super::strings::start;
use super::wire;
use super::{in_memory, on_disk};
use crate::support::{Cluster, Resp, TIMEOUT, wait_until};

const HOUR: Duration = Duration::from_secs(3_600);

/// Runs `work` with a client that is given only `address`.
fn with_client<T>(
    address: SocketAddr,
    timeout: Duration,
    work: impl AsyncFnOnce(Client) -> Result<T, Error>,
) -> Result<T, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { work(Client::builder([address.to_string()]).timeout(timeout).connect().await?).await })
}

fn is_invalid<T>(result: Result<T, Error>) -> bool {
    matches!(result, Err(Error::NotApplied { cause: Cause::Invalid, .. }))
}

fn is_conflict<T>(result: &Result<T, Error>) -> bool {
    matches!(result, Err(Error::NotApplied { cause: Cause::Conflict, .. }))
}

#[test]
fn keys_are_written_read_listed_and_deleted_in_every_mode() {
    let (cluster, _) = start(in_memory(3));
    let work = async |client: Client| {
        let client = client.with_level(Level::All).session();
        for key in ["k", "sib:k", "lin:k", "cas:k"] {
            client.put(key, "a").await?;
            let written = client.put(key, vec![0xff; 1 << 20]).await?;
            let entry = client.get(key).await?;
            assert_eq!((entry.values, entry.version), (vec![vec![0xff; 1 << 20]], written.version), "{key}");
            match client.put(key, "b").ttl(HOUR).await {
                result if key == "lin:k" => assert!(is_invalid(result)),
                _ => assert!(client.get(key).await?.ttl.is_some_and(|ttl| ttl <= HOUR)),
            }
            client.delete(key).await?;
            assert_eq!(client.get(key).await?.value(), None);
        }
        assert!(is_invalid(client.put("k", vec![0; 2 << 20]).await) && is_invalid(client.get("").await));
        assert!(is_invalid(client.with_level(Level::Replicas(4)).get("k").await));
        let keys: BTreeSet<Vec<u8>> = (0..2_500).map(|number| format!("a[*{number}").into_bytes()).collect();
        let other = b"a[b".to_vec();
        futures::future::try_join_all(keys.iter().chain([&other]).map(|key| client.put(key, "v").into_future()))
            .await?;
        let (mut scan, mut listed) = (client.scan("a[*"), Vec::new());
        while let Some(page) = scan.next_page().await? {
            listed.extend(page);
        }
        listed.sort();
        assert_eq!(listed, Vec::from_iter(keys));
        Ok(())
    };
    with_client(cluster[0].addresses.client, TIMEOUT, work).unwrap();
}

#[test]
fn update_merges_siblings_and_lock_has_one_holder_with_rising_tokens() {
    let (cluster, _) = start(in_memory(3));
    let work = async |client: Client| {
        client.put("sib:k", "a").await?;
        client.put("sib:k", "b").await?;
        client.update("sib:k", |siblings| siblings.len().to_string().into_bytes()).await?;
        assert_eq!(client.get("sib:k").await?.values, [b"2"]);

        let version = client.put("cas:k", "id").await?.version;
        assert!(!client.compare_and_set("cas:k", Expected::Missing, "x", None).await?);
        assert!(client.compare_and_set("cas:k", Expected::Version(&version), "ttl", Some(HOUR)).await?);
        assert!(client.compare_and_set("cas:k", Expected::Value(b"ttl"), "id", None).await?);
        assert!(is_invalid(client.try_lock("k", HOUR).await));

        let mut first = client.try_lock("cas:lock", HOUR).await?.unwrap();
        assert!(client.try_lock("cas:lock", HOUR).await?.is_none() && first.remaining() > HOUR / 2);
        // The result depends on whether the reply takes longer than that.
        first.renew(Duration::from_millis(1)).await?;
        let second = loop {
            if let Some(lock) = client.try_lock("cas:lock", HOUR).await? {
                break lock;
            }
        };
        assert!(second.fencing_token() > first.fencing_token() && !first.renew(HOUR).await?);
        first.release().await?;
        assert!(client.try_lock("cas:lock", HOUR).await?.is_none());
        second.release().await?;
        assert!(client.try_lock("cas:lock", HOUR).await?.is_some());
        Ok(())
    };
    with_client(cluster[0].addresses.client, TIMEOUT, work).unwrap();
}

#[test]
fn concurrent_updates_of_a_chain_key_are_applied_once_or_refused() {
    let (cluster, _) = start(in_memory(3));
    let add_one = |values: &[Vec<u8>]| {
        let count = values.first().map_or(0, |count| str::from_utf8(count).unwrap().parse().unwrap());
        (count + 1u32).to_string().into_bytes()
    };
    let user = async |client: &Client| {
        let mut versions = Vec::new();
        while versions.len() < 5 {
            let result = client.update("cas:n", add_one).await;
            if !is_conflict(&result) {
                versions.push(result?.version);
            }
        }
        Ok::<_, Error>(versions)
    };
    let work = async |client: Client| {
        let versions = futures::future::try_join_all((0..4).map(|_| user(&client))).await?;
        let (versions, entry) = (BTreeSet::from_iter(versions.concat()), client.get("cas:n").await?);
        assert_eq!((entry.value(), versions.len()), (Some(&b"20"[..]), 20));
        assert!(versions.contains(&entry.version));
        Ok(())
    };
    with_client(cluster[0].addresses.client, TIMEOUT, work).unwrap();
}

#[test]
fn replacing_keeps_later_writes_and_update_keeps_the_ttl_and_release_reports_a_lost_lock() {
    let (cluster, _) = start(in_memory(3));
    let work = async |client: Client| {
        let missing = client.get("cas:k").await?;
        client.delete("cas:k").replacing(&missing).await?;
        client.put("cas:k", "1").replacing(&missing).await?;
        let old = client.get("cas:k").await?;
        // The same value with another version is a later write too.
        client.put("cas:k", "1").await?;
        for stale in [&missing, &old] {
            assert!(is_conflict(&client.put("cas:k", "2").replacing(stale).await));
            assert!(is_conflict(&client.delete("cas:k").replacing(stale).await));
        }
        let mut current = client.get("cas:k").await?;
        assert_eq!(current.values.pop().unwrap(), b"1");
        let written = client.put("cas:k", "3").expires_at(SystemTime::now() + HOUR).replacing(&current).await?;
        let current = client.get("cas:k").await?;
        assert!(current.version == written.version && current.ttl.is_some_and(|ttl| ttl.abs_diff(HOUR) < HOUR / 2));
        let deleted = client.delete("cas:k").replacing(&current).await?;
        let current = client.get("cas:k").await?;
        assert_eq!((current.value(), &current.version), (None, &deleted.version));

        for key in ["sib:t", "cas:t"] {
            client.update(key, |_| b"a".to_vec()).await?;
            let entry = client.get(key).await?;
            assert_eq!(entry.ttl, None, "{key}");
            client.put(key, "b").ttl(HOUR).replacing(&entry).await?;
            client.update(key, |_| b"c".to_vec()).await?;
            let entry = client.get(key).await?;
            assert!(entry.values == [b"c"] && entry.ttl.is_some_and(|ttl| ttl.abs_diff(HOUR) < HOUR / 2), "{entry:?}");
        }

        let first = client.try_lock("cas:lock", HOUR).await?.unwrap();
        // A short `renew` could notice the loss itself, and `release` would then not report it.
        client.delete("cas:lock").await?;
        assert!(client.try_lock("cas:lock", HOUR).await?.is_some());
        assert!(is_conflict(&first.release().await) && client.try_lock("cas:lock", HOUR).await?.is_none());
        Ok(())
    };
    with_client(cluster[0].addresses.client, TIMEOUT, work).unwrap();
}

#[test]
fn concurrent_updates_sum_to_their_successes_in_every_mode() {
    let (cluster, _) = start(in_memory(3));
    let entries = |values: &[Vec<u8>]| BTreeSet::from_iter(values.concat());
    let work = async |client: Client| {
        for (key, is_supported) in [("n", false), ("lin:n", false), ("sib:n", true), ("cas:n", true)] {
            let add = |entry| client.update(key, move |values| entries(values).into_iter().chain([entry]).collect());
            let mut succeeded = BTreeSet::new();
            for round in (0..100).step_by(4) {
                let results = futures::future::join_all((round..round + 4).map(add)).await;
                succeeded.extend((round..).zip(results).filter(|(_, result)| result.is_ok()).map(|(entry, _)| entry));
            }
            assert_eq!(entries(&client.get(key).await?.values), succeeded, "{key}");
            assert_eq!(succeeded.is_empty(), !is_supported, "{key}");
        }
        Ok(())
    };
    with_client(cluster[0].addresses.client, TIMEOUT, work).unwrap();
}

#[test]
fn counters_and_ttls_change_in_place() {
    let (cluster, _) = start(in_memory(3));
    let work = async |client: Client| {
        let sums = futures::future::try_join_all((0..20).map(|_| client.increment("cas:n", 1))).await?;
        assert_eq!(BTreeSet::from_iter(sums), BTreeSet::from_iter(1..=20));
        assert!(is_invalid(client.increment("cas:n", i64::MAX).await) && is_invalid(client.increment("n", 1).await));
        assert_eq!(client.increment("cas:n", -21).await?, -1);

        let client = client.with_level(Level::All);
        for key in ["k", "sib:k", "cas:k"] {
            assert!(!client.expire(key, HOUR).await?, "{key}");
            client.put(key, "v").await?;
            assert!(client.expire(key, HOUR).await? && client.get(key).await?.ttl.is_some(), "{key}");
            assert!(client.persist(key).await? && !client.persist(key).await?, "{key}");
            assert!(client.expire(key, Duration::ZERO).await? && client.get(key).await?.values.is_empty(), "{key}");
        }
        assert!(is_invalid(client.expire("lin:k", HOUR).await));
        for count in [0, 4] {
            assert!(is_invalid(client.with_level(Level::Replicas(count)).expire("k", HOUR).await));
        }
        Ok(())
    };
    with_client(cluster[0].addresses.client, TIMEOUT, work).unwrap();
}

#[test]
fn many_keys_are_written_read_scanned_and_deleted_at_once() {
    let (cluster, mut resp) = start(in_memory(3));
    let reports = resp.pipeline(["Q.CLUSTER", "Q.OVERLAP", "Q.CLUSTER"]);
    assert_eq!([0, 2].map(|at| reports[at].field("ordered_pipelines").integer()), [1, 0]);
    let keys = Vec::from_iter((0..300).map(|number| format!("{}m{number}", ["", "sib:", "cas:"][number % 3])));
    let user = |client: Client| async move {
        assert!(client.put_many(keys.iter().map(|key| (key, key.clone())), Some(HOUR)).await.iter().all(Result::is_ok));
        let entries = client.get_many(&keys).await?;
        assert!(entries.iter().map(|entry| entry.value().unwrap()).eq(keys.iter().map(String::as_bytes)));
        let results = client.put_many([("", "invalid"), ("sib:m1", "new")], None).await;
        assert!(matches!(results[..], [Err(_), Ok(_)]) && is_invalid(client.get_many(["k", ""]).await));

        let (mut scan, mut listed) = (client.scan("sib:m"), Vec::new());
        while let Some(page) = scan.next_page_with_values().await? {
            listed.extend(page);
        }
        assert_eq!(listed.len(), 100);
        for entry in listed {
            let expected = if entry.key == b"sib:m1" { (2, false) } else { (1, true) };
            assert_eq!((entry.values.len(), entry.expires_at > Some(SystemTime::now())), expected);
            assert!(entry.values.contains(&entry.key));
        }

        assert!(client.delete_many(&keys).await.iter().all(Result::is_ok));
        assert!(client.get_many(&keys).await?.iter().all(|entry| entry.values.is_empty()));
        Ok(())
    };
    with_client(cluster[0].addresses.client, TIMEOUT, async |client| tokio::spawn(user(client)).await.unwrap())
        .unwrap();
}

#[test]
fn script_returns_its_value_and_its_own_error_is_never_taken_for_a_refusal() {
    use ScriptValue::{Array, Bytes, Integer, Nil};
    let (cluster, _) = start(in_memory(1));
    let work = async |client: Client| {
        for (source, value) in [
            ("-- nothing", Nil),
            ("#!lua flags=no-writes\nreturn 1, 2", Integer(1)),
            ("return {ARGV[1], false, {}}", Array(vec![Bytes(vec![0xff]), Nil, Array(Vec::new())])),
            ("return redis.call('set', KEYS[1], 0)", Bytes(b"OK".to_vec())),
        ] {
            assert_eq!(client.eval(source, "cas:k", &[b"\xff"]).await?, value);
        }

        let after_write = |ending| format!("redis.call('incr', KEYS[1]) {ending}");
        for text in ["TRYAGAIN this node is stopping; nothing was done, use another node", "NOAUTH (indeterminate)"] {
            for ending in ["return {err = ARGV[1]}", "return {1, {err = ARGV[1]}}", "error({err = ARGV[1]})"] {
                let result = client.eval(&after_write(ending), "cas:k", &[text.as_bytes()]).await;
                assert_matches!(&result, Err(Error::Script { message, .. }) if message == text);
            }
        }
        for ending in ["(", "redis.call('flushdb')", "bit.band(1, 1)"] {
            assert!(is_invalid(client.eval(&after_write(ending), "cas:k", &[]).await), "{ending}");
        }
        assert_eq!(client.get("cas:k").await?.values, [b"6"]);
        Ok(())
    };
    with_client(cluster[0].addresses.client, TIMEOUT, work).unwrap();
}

#[test]
fn requests_go_only_to_replicas_of_their_key() {
    let (cluster, mut resp) = start(in_memory(5));
    let is_replica = |resp: &mut Resp, key: &str| {
        let replicas = resp.call(&["Q.EXPLAIN", key]).field("homes").clone();
        replicas.items().iter().any(|replica| replica.field("name").text() == "n1")
    };
    let keys: Vec<String> =
        (0..200).map(|number| format!("k{number}")).filter(|key| !is_replica(&mut resp, key)).collect();
    let before = cluster[0].metric("quorate_requests_total");
    let work = async |client: Client| futures::future::try_join_all(keys.iter().map(|key| client.get(key))).await;
    assert!(with_client(cluster[0].addresses.client, TIMEOUT, work).unwrap().len() > 20);
    assert_eq!(cluster[0].metric("quorate_requests_total"), before);
}

#[test]
fn write_without_a_reply_is_indeterminate_and_a_read_is_not() {
    let (single, _) = start(in_memory(1));
    let work = async |client: Client| {
        client.get("k").await?;
        single[0].pause();
        assert_matches!(client.put("k", "v").await, Err(Error::Indeterminate { .. }));
        client.get("k").await
    };
    let read = with_client(single[0].addresses.client, Duration::from_secs(3), work);
    assert_matches!(read, Err(Error::NotApplied { cause: Cause::Unavailable, .. }));
}

#[test]
fn rolling_restart_causes_no_error_and_no_repeated_write() {
    let (mut cluster, _) = start(on_disk(3).set("timeouts.request", "5s"));
    let (port, rounds, is_stopped) = (cluster[0].addresses.client, AtomicU64::new(0), AtomicBool::new(false));
    let user = async |client: &Client, number: u32| {
        let (counter, mut count) = (format!("cas:count{number}"), 0u64);
        client.put(&counter, "0").await?;
        while !is_stopped.load(Ordering::Relaxed) {
            let [old, new] = [count, count + 1].map(|count| count.to_string().into_bytes());
            assert!(client.compare_and_set(&counter, Expected::Value(&old), &new, None).await?);
            for key in ["k", "lin:k", "sib:k"].map(|prefix| format!("{prefix}{number}")) {
                client.put(&key, new.clone()).replacing(&client.get(&key).await?).await?;
                assert_eq!(client.get(&key).await?.values, [&new[..]], "{key}");
            }
            count += 1;
            rounds.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    };
    let work = async |client: Client| futures::future::try_join_all((0..4).map(|number| user(&client, number))).await;
    std::thread::scope(|scope| {
        let users = scope.spawn(|| with_client(port, TIMEOUT, work));
        let make_progress = || {
            let goal = rounds.load(Ordering::Relaxed) + 12;
            wait_until("the users make progress", || rounds.load(Ordering::Relaxed) > goal || users.is_finished());
        };
        let restart = |cluster: &mut Cluster, node: usize| {
            make_progress();
            cluster[node].stop();
            make_progress();
            cluster[node].start();
            cluster.warm_up();
            let next = cluster[(node + 1) % 3].addresses.admin;
            wait_until("the next node may stop", || wire::http(next, "GET /stopz", &[], b"").status == 200);
        };
        let restarted = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            (0..3).for_each(|node| restart(&mut cluster, node))
        }));
        is_stopped.store(true, Ordering::Relaxed);
        users.join().unwrap().unwrap();
        restarted.unwrap();
    });
}
