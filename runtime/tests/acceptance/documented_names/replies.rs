//! Reports the replies to RESP and HTTP requests as facts.

use std::io;

use super::facts::{self, Facts};
use crate::support::{Node, Reply, http};

/// Sends commands, separated by `;`, on one connection. Returns the last reply and its facts: its words, and `+WORD`
/// for a status, `-PREFIX` for an error, or `reply=KIND`.
///
/// The argument `$` stands for the last string of the previous reply, and `$name` for the string after `name` in it.
pub(crate) fn resp(node: &Node, commands: &[&str]) -> io::Result<(String, Facts)> {
    let mut resp = node.monitor.resp(&node.addresses).map_err(io::Error::other)?;
    let mut reply = Reply::Null;
    for command in commands.split(|word| *word == ";") {
        let previous = strings(&reply);
        let substitute = |word: &&str| match word.strip_prefix('$') {
            None => Some(word.to_string()),
            Some("") => previous.last().cloned(),
            Some(name) => previous.iter().skip_while(|string| *string != name).nth(1).cloned(),
        };
        let arguments: Option<Vec<String>> = command.iter().map(substitute).collect();
        reply = resp.try_call(&arguments.ok_or_else(|| io::Error::other(format!("{command:?} after {reply}")))?)?;
    }
    let text = strings(&reply).join("\n");
    let mut facts = facts::words(&text);
    facts.insert(kind(&reply));
    Ok((text, facts))
}

/// Sends `METHOD PATH [Header:value]...`. Returns the response's body and the facts of its head: `status=CODE`,
/// `header:name` and `content-type=TYPE`.
pub(crate) fn http(node: &Node, request: &[&str]) -> io::Result<(String, Facts)> {
    let [method, path, headers @ ..] = request else { panic!("expected a method and a path: {request:?}") };
    let headers: Vec<_> = headers.iter().copied().map(http::split_header).collect();
    let body = if *method == "PUT" { "value" } else { "" };
    let response =
        node.monitor.request(node.addresses.admin, &format!("{method} {path}"), &headers, body.as_bytes())?;
    let mut facts: Facts = response.headers.keys().map(|name| format!("header:{name}")).collect();
    facts.insert(format!("status={}", response.status));
    let content_type = response.headers.get("content-type").and_then(|value| value.split(';').next());
    facts.extend(content_type.map(|kind| format!("content-type={kind}")));
    Ok((response.text(), facts))
}

fn strings(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Status(text) | Reply::Error(text) => vec![text.clone()],
        Reply::Bulk(bytes) => vec![String::from_utf8_lossy(bytes).into_owned()],
        Reply::Array(items) | Reply::Map(items) => items.iter().flat_map(strings).collect(),
        Reply::Integer(_) | Reply::Null => Vec::new(),
    }
}

fn kind(reply: &Reply) -> String {
    let first_word = |text: &str| text.split(' ').next().unwrap().to_owned();
    match reply {
        Reply::Status(text) => format!("+{}", first_word(text)),
        Reply::Error(text) => format!("-{}", first_word(text)),
        Reply::Integer(_) => "reply=integer".to_owned(),
        Reply::Bulk(_) => "reply=string".to_owned(),
        Reply::Array(_) => "reply=array".to_owned(),
        Reply::Map(_) => "reply=map".to_owned(),
        Reply::Null => "reply=null".to_owned(),
    }
}
