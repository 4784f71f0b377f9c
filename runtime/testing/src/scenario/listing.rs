//! One client creates and deletes keys of all modes in batches, and lists them in each possible way.
//!
//! Its commands do not overlap, so it knows which keys exist, except those of an indeterminate command.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::internal::connection::Reply;
use quorate_sim::Property::ListedKeys;

use super::connection::{Answer, Connection, NOT_ATOMIC, Outcome, command, integer, items, ok, text, texts};
use super::context::{CheckResult, Context};

const PREFIXES: [&str; 4] = ["item", "sib:item", "lin:item", "cas:item"];
/// A scan of these few keys that takes more pages does not advance.
pub(super) const PAGES_MAX: usize = 2_000;
/// The value of every key.
pub(super) const VALUE: &str = "1";

/// Whether each key exists, if that is known, and the command that decided it.
pub(super) type Keys = BTreeMap<String, (Option<bool>, Answer)>;

pub(super) async fn run(cx: &Context) -> CheckResult {
    let mut connection = Connection::new(cx);
    let mut keys = Keys::new();
    while cx.next_round().await {
        create(cx, &mut connection, &mut keys, || format!("{}{}", cx.pick(&PREFIXES), cx.next_number())).await?;
        delete(cx, &mut connection, &mut keys, 8).await?;
        if cx.one_in(3) {
            connection.close();
        }
        // A look at the slot map must not make this a cluster client.
        if cx.one_in(4) {
            connection.call(command!("CLUSTER {}", cx.pick(&["NODES", "SLOTS", "SHARDS"]))).await?;
        }

        let prefix = cx.pick(&PREFIXES);
        let listed = match cx.below(6) {
            0 => read_all(&mut connection, &keys, prefix).await?,
            1 => connection.call(command!("KEYS {prefix}*")).await?.parse(texts)?,
            2 | 3 => scan(cx, &mut connection, "SCAN", &format!("MATCH {prefix}*")).await?,
            4 => scan(cx, &mut connection, "Q.SCAN", &format!("MATCH {prefix}*")).await?,
            _ => {
                // One node's replicas may lack any write, and any delete.
                let local = scan(cx, &mut connection, "SCAN", &format!("MATCH {prefix}* LOCAL")).await?;
                local.iter().flatten().try_for_each(|key| check_name(cx, &keys, prefix, key))?;
                None
            }
        };
        if let Some(listed) = listed {
            check(cx, &keys, prefix, &listed)?;
        }
    }
    Ok(())
}

/// Creates a few keys. `new_key` must never return the same twice.
pub(super) async fn create(
    cx: &Context,
    connection: &mut Connection<'_>,
    keys: &mut Keys,
    new_key: impl Fn() -> String,
) -> CheckResult {
    let new: Vec<String> = (0..1 + cx.below(8)).map(|_| new_key()).collect();
    let answer = connection.call(command!("MSET {} {VALUE}", new.join(&format!(" {VALUE} ")))).await?;
    let answers = match answer.is_refused_for(NOT_ATOMIC) {
        true => connection.pipeline(new.iter().map(|key| command!("SET {key} {VALUE}")).collect()).await?,
        false => vec![answer; new.len()],
    };

    for (key, answer) in new.into_iter().zip(answers) {
        answer.parse(ok)?;
        keys.insert(key, (has_taken_effect(&answer), answer));
    }
    Ok(())
}

/// Deletes one in `one_in` of the keys that exist.
pub(super) async fn delete(
    cx: &Context,
    connection: &mut Connection<'_>,
    keys: &mut Keys,
    one_in: usize,
) -> CheckResult {
    let present = keys.iter().filter(|(_, (exists, _))| *exists == Some(true) && cx.one_in(one_in));
    let chosen: Vec<String> = present.map(|(key, _)| key.clone()).collect();
    if chosen.is_empty() {
        return Ok(());
    }

    let answers =
        connection.pipeline(["EXISTS", "DEL"].map(|name| command!("{name} {}", chosen.join(" "))).into()).await?;
    for answer in &answers {
        if let Some(count) = answer.parse(integer)? {
            cx.require(ListedKeys, count == chosen.len() as i64, || format!("all its keys existed, but {answer}"))?;
        }
    }
    let exists = has_taken_effect(&answers[1]).map(|is_deleted| !is_deleted);
    keys.extend(chosen.into_iter().map(|key| (key, (exists, answers[1].clone()))));
    Ok(())
}

fn has_taken_effect(answer: &Answer) -> Option<bool> {
    match answer.outcome {
        Outcome::Reply(_) => Some(true),
        Outcome::Refused(_) => Some(false),
        Outcome::Indeterminate(_) => None,
    }
}

/// Returns the keys with a prefix for which `MGET` finds a value.
async fn read_all(connection: &mut Connection<'_>, keys: &Keys, prefix: &str) -> CheckResult<Option<Vec<String>>> {
    let names: Vec<String> = keys.keys().cloned().collect();
    let values = connection.call(command!("MGET {}", names.join(" "))).await?.parse(texts)?;
    let is_found = |(key, value): &(String, String)| key.starts_with(prefix) && !value.is_empty();
    Ok(values.map(|values| names.into_iter().zip(values).filter(is_found).map(|(key, _)| key).collect()))
}

/// Returns the keys of a scan, unless a page fails. `Q.SCAN` continues on other nodes.
async fn scan(
    cx: &Context,
    connection: &mut Connection<'_>,
    name: &str,
    options: &str,
) -> CheckResult<Option<Vec<String>>> {
    let page = |reply: &Reply| {
        let [cursor, keys] = items(reply)? else { return None };
        text(cursor).zip(texts(keys))
    };
    let count = cx.pick(&[1, 3, 100]);

    let mut listed = Vec::new();
    let mut cursor = "0".to_owned();
    for _ in 0..PAGES_MAX {
        let answer = connection.call(command!("{name} {cursor} COUNT {count} {options}")).await?;
        let Some((next, keys)) = answer.parse(page)? else { return Ok(None) };
        listed.extend(keys);
        if next == "0" {
            return Ok(Some(listed));
        }
        cursor = next;
        if name == "Q.SCAN" && cx.one_in(3) {
            connection.close();
        }
    }
    Err((ListedKeys, format!("{name} {options} has not ended after {PAGES_MAX} pages")))
}

fn check(cx: &Context, keys: &Keys, prefix: &str, listed: &[String]) -> CheckResult {
    let mut distinct = BTreeSet::new();
    for key in listed {
        check_name(cx, keys, prefix, key)?;
        cx.require(ListedKeys, distinct.insert(key), || format!("a listing has {key} twice"))?;
    }

    for (key, (exists, answer)) in keys.iter().filter(|(key, _)| key.starts_with(prefix)) {
        let is_listed = distinct.contains(key);
        cx.require(ListedKeys, *exists != Some(!is_listed), || {
            format!("a listing {} {key} after {answer}", if is_listed { "has" } else { "lacks" })
        })?;
    }
    Ok(())
}

fn check_name(cx: &Context, keys: &Keys, prefix: &str, key: &str) -> CheckResult {
    cx.require(ListedKeys, key.starts_with(prefix) && keys.contains_key(key), || {
        format!("a listing of {prefix}* has {key}")
    })
}
