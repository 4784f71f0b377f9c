//! Minimal RESP and HTTP clients that report a reply as facts.

use std::io::{self, BufRead, BufReader, Write};

use super::TIMEOUT;
use super::facts::{self, Facts};
use crate::http;

/// Sends commands, separated by `;`, on one connection. Returns the last reply and its facts: its words, and `+WORD`
/// for a status, `-PREFIX` for an error, or `reply=KIND`.
///
/// The argument `$` stands for the last string of the previous reply, and `$name` for the string after `name` in it.
pub(crate) fn resp(address: &str, commands: &[&str]) -> io::Result<(String, Facts)> {
    let mut stream = BufReader::new(http::connect(address, TIMEOUT)?);
    let (mut kind, mut strings) = (String::new(), Vec::<String>::new());
    for command in commands.split(|word| *word == ";") {
        let mut request = format!("*{}\r\n", command.len());
        for word in command {
            let argument = match word.strip_prefix('$') {
                None => Some(*word),
                Some("") => strings.last().map(String::as_str),
                Some(name) => strings.iter().skip_while(|string| *string != name).nth(1).map(String::as_str),
            };
            let argument = argument.ok_or_else(|| io::Error::other(format!("no {word} in the reply {strings:?}")))?;
            request += &format!("${}\r\n{argument}\r\n", argument.len());
        }
        stream.get_mut().write_all(request.as_bytes())?;
        strings.clear();
        kind = read_reply(&mut stream, &mut strings)?;
    }
    let text = strings.join("\n");
    let mut facts = facts::words(&text);
    facts.insert(kind);
    Ok((text, facts))
}

/// Sends `METHOD PATH [Header:value]...`. Returns the response's body and the facts of its head: `status=CODE`,
/// `header:name` and `content-type=TYPE`.
pub(crate) fn http(address: &str, request: &[&str]) -> io::Result<(String, Facts)> {
    let [method, path, headers @ ..] = request else { panic!("expected a method and a path: {request:?}") };
    let headers: Vec<_> = headers.iter().copied().map(http::split_header).collect();
    let body = if *method == "PUT" { "value" } else { "" };
    let response = http::send(address, &format!("{method} {path}"), &headers, body.as_bytes(), TIMEOUT)?;
    let mut facts: Facts = response.headers.keys().map(|name| format!("header:{name}")).collect();
    facts.insert(format!("status={}", response.status));
    let content_type = response.headers.get("content-type").and_then(|value| value.split(';').next());
    facts.extend(content_type.map(|kind| format!("content-type={kind}")));
    Ok((response.text(), facts))
}

/// Reads one RESP2 or RESP3 reply, appends its strings, and returns the fact that names its kind.
fn read_reply(stream: &mut impl BufRead, strings: &mut Vec<String>) -> io::Result<String> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let (marker, rest) = line.trim_end().split_at_checked(1).ok_or(io::ErrorKind::UnexpectedEof)?;
    let kind = match (marker, rest.parse::<usize>()) {
        ("+" | "-", _) => {
            strings.push(rest.to_owned());
            return Ok(format!("{marker}{}", rest.split(' ').next().unwrap_or_default()));
        }
        (":", _) => "integer",
        ("_", _) | ("$" | "*", Err(_)) => "null",
        ("$" | "=", Ok(length)) => {
            let mut bytes = vec![0; length + 2];
            stream.read_exact(&mut bytes)?;
            strings.push(String::from_utf8_lossy(&bytes[..length]).into_owned());
            "string"
        }
        ("*" | "~" | "%", Ok(length)) => {
            let (kind, count) = if marker == "%" { ("map", 2 * length) } else { ("array", length) };
            for _ in 0..count {
                read_reply(stream, strings)?;
            }
            kind
        }
        _ => return Err(io::Error::other(format!("unexpected reply {line:?}"))),
    };
    Ok(format!("reply={kind}"))
}
