//! A blocking client for RESP2 and RESP3.

use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::ToSocketAddrs;

use super::stream::{self, Stream};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Status(String),
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Array(Vec<Reply>),
    /// A map of RESP3, with alternating names and values.
    Map(Vec<Reply>),
    Null,
}

/// One connection. Methods whose names do not start with `try_` panic if it fails.
#[derive(Debug)]
pub(crate) struct Resp(BufReader<Box<dyn Stream>>);

impl Reply {
    pub(crate) fn ok() -> Self {
        Self::Status("OK".to_owned())
    }

    pub(crate) fn bulk(text: &str) -> Self {
        Self::Bulk(text.into())
    }

    pub(crate) fn is_error(&self) -> bool {
        matches!(self, Self::Error(_))
    }

    #[track_caller]
    pub(crate) fn bytes(&self) -> &[u8] {
        match self {
            Self::Status(text) => text.as_bytes(),
            Self::Bulk(bytes) => bytes,
            _ => panic!("expected a string: {self}"),
        }
    }

    #[track_caller]
    pub(crate) fn text(&self) -> String {
        str::from_utf8(self.bytes()).unwrap().to_owned()
    }

    #[track_caller]
    pub(crate) fn integer(&self) -> i64 {
        let Self::Integer(number) = self else { panic!("expected an integer: {self}") };
        *number
    }

    #[track_caller]
    pub(crate) fn items(&self) -> &[Self] {
        let Self::Array(items) = self else { panic!("expected an array: {self}") };
        items
    }

    /// Returns a field of a map, which RESP2 sends as an array of names and values.
    #[track_caller]
    pub(crate) fn field(&self, name: &str) -> &Self {
        let Some(pair) = self.items().chunks(2).find(|pair| pair[0].text() == name) else {
            panic!("no {name}: {self}")
        };
        &pair[1]
    }

    /// Returns the first error, or else the text, with the elements of an array separated by spaces.
    fn flatten(&self) -> Result<String, String> {
        match self {
            Self::Error(error) => Err(error.clone()),
            Self::Bulk(bytes) => Ok(String::from_utf8_lossy(bytes).into_owned()),
            Self::Array(items) | Self::Map(items) => {
                Ok(items.iter().map(Self::flatten).collect::<Result<Vec<_>, _>>()?.join(" "))
            }
            Self::Status(_) | Self::Integer(_) | Self::Null => Ok(self.to_string()),
        }
    }
}

/// Writes a reply as in `[OK, 7, nil, -ERR message]`.
impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(text) => write!(f, "{text}"),
            Self::Error(text) => write!(f, "-{text}"),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Bulk(bytes) => write!(f, "{}", bytes.escape_ascii()),
            Self::Array(items) | Self::Map(items) => {
                write!(f, "[{}]", items.iter().map(Self::to_string).collect::<Vec<_>>().join(", "))
            }
            Self::Null => write!(f, "nil"),
        }
    }
}

impl Resp {
    #[track_caller]
    pub(crate) fn connect(address: impl ToSocketAddrs) -> Self {
        Self::over(Box::new(stream::connect(address)))
    }

    pub(crate) fn over(stream: Box<dyn Stream>) -> Self {
        Self(BufReader::new(stream))
    }

    #[track_caller]
    pub(crate) fn call(&mut self, arguments: &[impl AsRef<[u8]>]) -> Reply {
        self.try_call(arguments).unwrap()
    }

    pub(crate) fn try_call(&mut self, arguments: &[impl AsRef<[u8]>]) -> io::Result<Reply> {
        self.0.get_mut().write_all(&encode(arguments))?;
        self.try_receive()
    }

    /// Sends a command whose arguments are separated by spaces.
    #[track_caller]
    pub(crate) fn run(&mut self, line: &str) -> Reply {
        self.call(&words(line))
    }

    /// Like [`Self::run`], but returns the reply as text, and a failure of the connection like an error reply.
    pub(crate) fn try_run(&mut self, line: &str) -> Result<String, String> {
        self.try_call(&words(line)).map_err(|error| error.to_string())?.flatten()
    }

    /// Like [`Self::run`], for several commands in one write.
    #[track_caller]
    pub(crate) fn pipeline(&mut self, lines: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<Reply> {
        let requests: Vec<_> = lines.into_iter().map(|line| encode(&words(line.as_ref()))).collect();
        self.0.get_mut().write_all(&requests.concat()).unwrap();
        requests.iter().map(|_| self.receive()).collect()
    }

    /// Sends a command without waiting for its reply.
    #[track_caller]
    pub(crate) fn send(&mut self, arguments: &[impl AsRef<[u8]>]) {
        self.0.get_mut().write_all(&encode(arguments)).unwrap();
    }

    #[track_caller]
    pub(crate) fn receive(&mut self) -> Reply {
        self.try_receive().unwrap()
    }

    /// Returns the next reply in the form of [`Self::try_run`].
    pub(crate) fn try_receive_text(&mut self) -> Result<String, String> {
        self.try_receive().map_err(|error| error.to_string())?.flatten()
    }

    pub(crate) fn try_receive(&mut self) -> io::Result<Reply> {
        let mut line = String::new();
        self.0.read_line(&mut line)?;
        let parts = line.strip_suffix("\r\n").and_then(|line| line.split_at_checked(1));
        Ok(match parts.ok_or(ErrorKind::UnexpectedEof)? {
            ("+", text) => Reply::Status(text.to_owned()),
            ("-", text) => Reply::Error(text.to_owned()),
            (":", number) => Reply::Integer(number.parse().unwrap()),
            ("$" | "*", "-1") | ("_", _) => Reply::Null,
            ("$" | "=", length) => {
                let mut bytes = vec![0; length.parse().unwrap()];
                self.0.read_exact(&mut bytes)?;
                self.0.read_exact(&mut [0; 2])?;
                Reply::Bulk(bytes)
            }
            ("*" | "~", count) => Reply::Array(self.try_receive_items(count.parse().unwrap())?),
            ("%", count) => Reply::Map(self.try_receive_items(2 * count.parse::<usize>().unwrap())?),
            _ => panic!("unexpected reply {line:?}"),
        })
    }

    fn try_receive_items(&mut self, count: usize) -> io::Result<Vec<Reply>> {
        (0..count).map(|_| self.try_receive()).collect()
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn encode(arguments: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut request = Vec::new();
    quorate_server::client::encode(&mut request, &arguments.iter().map(AsRef::as_ref).collect::<Vec<_>>());
    request
}
