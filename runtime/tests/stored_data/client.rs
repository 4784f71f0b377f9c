//! A minimal RESP2 client and a polling helper.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// How long a test waits for something that must happen. It only bounds the duration of a failing test.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A reply other than an error. Integers and status lines are `Bytes`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Nil,
    Bytes(Vec<u8>),
    Array(Vec<Reply>),
}

impl Reply {
    pub(crate) fn bytes(&self) -> &[u8] {
        let Self::Bytes(bytes) = self else { panic!("expected bytes, got {self:?}") };
        bytes
    }

    pub(crate) fn text(&self) -> &str {
        str::from_utf8(self.bytes()).unwrap()
    }

    pub(crate) fn items(&self) -> &[Self] {
        let Self::Array(items) = self else { panic!("expected an array, got {self:?}") };
        items
    }

    /// Returns a field of a map, which RESP2 sends as an array of names and values.
    pub(crate) fn field(&self, name: &str) -> &Self {
        &self.items().chunks(2).find(|pair| pair[0].text() == name).unwrap()[1]
    }
}

/// Sends one command on a new connection. An error reply is returned as `Err`.
pub(crate) fn call(port: u16, args: &[&[u8]]) -> io::Result<Reply> {
    let mut request = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        request.extend([format!("${}\r\n", arg.len()).as_bytes(), arg, b"\r\n"].concat());
    }
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(&request)?;
    read_reply(&mut BufReader::new(stream))
}

fn read_reply(input: &mut BufReader<TcpStream>) -> io::Result<Reply> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    match line.trim_end().split_at_checked(1) {
        Some(("+" | ":", text)) => Ok(Reply::Bytes(text.into())),
        Some(("$" | "*", "-1")) => Ok(Reply::Nil),
        Some(("$", length)) => {
            let mut bytes = vec![0; length.parse().unwrap()];
            input.read_exact(&mut bytes)?;
            input.read_exact(&mut [0; 2])?;
            Ok(Reply::Bytes(bytes))
        }
        Some(("*", count)) => {
            (0..count.parse().unwrap()).map(|_: usize| read_reply(input)).collect::<Result<_, _>>().map(Reply::Array)
        }
        _ => Err(io::Error::other(format!("the node answered {line:?}"))),
    }
}

/// Repeats an attempt until it succeeds, and panics with its last error after the timeout.
pub(crate) fn poll<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "timed out: {error}"),
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}
