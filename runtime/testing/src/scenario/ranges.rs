//! One client creates and deletes keys with one hash tag, and reads ranges of them through RESP and the Rust client.
//!
//! As in `listing`, it knows which keys exist. It sometimes deletes all of them, so that whole pages are tombstones.

use quorate_client::internal::connection::Reply;
use quorate_client::{Client, Error};
use quorate_sim::Property::RangeContents;

use super::connection::{Answer, Connection, Outcome, command, items, require_service, text};
use super::context::{CheckResult, Context};
use super::listing::{Keys, PAGES_MAX, VALUE, create, delete};

const PREFIXES: [&str; 4] = ["{r}:", "sib:{r}:", "lin:{r}:", "cas:{r}:"];

#[derive(Debug)]
struct Range {
    prefix: &'static str,
    from: Option<String>,
    after: Option<String>,
    to: Option<String>,
    count: u32,
}

/// Each key with its first value.
type Entries = Vec<(String, String)>;

pub(super) async fn run(cx: &Context) -> CheckResult {
    let client = cx.sim.connect().await;
    let mut connection = Connection::new(cx);
    let mut keys = Keys::new();
    let prefix = cx.pick(&PREFIXES);
    // Some keys lie just outside the prefix.
    let new_key = || {
        let letter = cx.pick(&[":a", ":b", ":b", ":c", ":c", ":d", "9", ";"]);
        format!("{}{letter}{}", prefix.trim_end_matches(':'), cx.next_number())
    };

    while cx.next_round().await {
        delete(cx, &mut connection, &mut keys, cx.pick(&[1, 2, 8])).await?;
        create(cx, &mut connection, &mut keys, new_key).await?;

        let bound = || cx.one_in(3).then(|| keys.keys().nth(cx.below(keys.len())).cloned()).flatten();
        let range = Range { prefix, from: bound(), after: bound(), to: bound(), count: cx.pick(&[1, 1, 3, 100]) };
        let entries = match cx.one_in(2) {
            true => read_with_commands(cx, &mut connection, &range).await?,
            false => read_with_client(cx, &client, &range).await?,
        };
        entries.iter().try_for_each(|entries| check(cx, &keys, &range, entries))?;
    }
    Ok(())
}

/// Returns the entries of a range, unless a reply fails.
async fn read_with_commands(
    cx: &Context,
    connection: &mut Connection<'_>,
    range: &Range,
) -> CheckResult<Option<Entries>> {
    let entry = |entry: &Reply| {
        let [key, value, ..] = items(entry)? else { return None };
        text(key).zip(text(items(value)?.first()?))
    };
    let page = |reply: &Reply| {
        let [after, entries] = items(reply)? else { return None };
        text(after).zip(items(entries)?.iter().map(entry).collect::<Option<Entries>>())
    };

    let mut entries = Entries::new();
    let mut after = range.after.clone();
    for _ in 0..PAGES_MAX {
        let mut request = command!("Q.RANGE {} COUNT {} VALUES", range.prefix, range.count);
        for (name, bound) in [("FROM", &range.from), ("AFTER", &after), ("TO", &range.to)] {
            request.extend(bound.iter().flat_map(|key| command!("{name} {key}")));
        }
        let answer = connection.call(request).await?;
        let Some((next, page)) = answer.parse(page)? else { return Ok(None) };
        cx.require(RangeContents, page.len() <= range.count as usize, || format!("too many keys in {answer}"))?;

        entries.extend(page);
        if next.is_empty() {
            return Ok(Some(entries));
        }
        after = Some(next);
        if cx.one_in(3) {
            connection.close();
        }
    }
    Err((RangeContents, format!("{range:?} has not ended after {PAGES_MAX} replies")))
}

async fn read_with_client(cx: &Context, client: &Client, range: &Range) -> CheckResult<Option<Entries>> {
    let mut pages = client.range(range.prefix).page_size(range.count);
    pages = range.from.iter().fold(pages, quorate_client::Range::from);
    pages = range.after.iter().fold(pages, quorate_client::Range::after);
    pages = range.to.iter().fold(pages, quorate_client::Range::to);
    let shown = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();

    let mut entries = Entries::new();
    for _ in 0..PAGES_MAX {
        let sent = cx.now();
        match pages.next_page_with_values().await {
            Ok(Some(page)) => entries.extend(page.iter().map(|entry| (shown(&entry.key), shown(&entry.values[0])))),
            Ok(None) => return Ok(Some(entries)),
            Err(error) => return require_service(cx, &failed_read(cx, range, sent, error)).map(|()| None),
        }
    }
    Err((RangeContents, format!("{range:?} has not ended after {PAGES_MAX} pages")))
}

fn failed_read(cx: &Context, range: &Range, sent: u64, error: Error) -> Answer {
    let (command, outcome) = (command!("range {}", range.prefix), Outcome::of_call(Err(error)));
    Answer { command, connection: None, number: 0, sent, received: cx.now(), outcome }
}

fn check(cx: &Context, keys: &Keys, range: &Range, entries: &Entries) -> CheckResult {
    let is_within = |key: &String| {
        key.starts_with(range.prefix)
            && range.from.iter().all(|from| key >= from)
            && range.after.iter().all(|after| key > after)
            && range.to.iter().all(|to| key < to)
    };
    cx.require(RangeContents, entries.is_sorted_by(|one, next| one.0 < next.0), || {
        format!("{range:?} gave {entries:?}")
    })?;
    for (key, value) in entries {
        let is_expected = is_within(key) && keys.contains_key(key) && value == VALUE;
        cx.require(RangeContents, is_expected, || format!("{range:?} has {key} with the value {value:?}"))?;
    }

    for (key, (exists, answer)) in keys.iter().filter(|(key, _)| is_within(key)) {
        let is_listed = entries.iter().any(|(listed, _)| listed == key);
        cx.require(RangeContents, *exists != Some(!is_listed), || {
            format!("{range:?} {} {key} after {answer}", if is_listed { "has" } else { "lacks" })
        })?;
    }
    Ok(())
}
