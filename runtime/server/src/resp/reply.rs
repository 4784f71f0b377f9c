//! Reply encoding: RESP2, or RESP3 if the client requested it.
//!
//! A [`Writer`] appends to a buffer and has no other state. Untrusted text is written only as an error, a status or
//! a bulk string, so client input cannot break the framing of a reply.

use bytes::{BufMut, BytesMut};
use core::fmt::NumBuffer;
use std::fmt::{self, Display, Write};

/// The Redis version that this server reports. Clients use it to decide which commands they may send.
pub(super) const REDIS_VERSION: &str = "7.4.0";

/// The protocol version of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// The default.
    #[default]
    Resp2,
    /// Selected with `HELLO 3`.
    Resp3,
}

impl Protocol {
    /// Returns the version number.
    pub(crate) fn number(self) -> i64 {
        match self {
            Self::Resp2 => 2,
            Self::Resp3 => 3,
        }
    }
}

/// Appends replies to a buffer.
#[derive(Debug)]
pub(crate) struct Writer<'a> {
    out: &'a mut BytesMut,
    protocol: Protocol,
}

impl<'a> Writer<'a> {
    /// Creates a writer that appends to `out` in the given protocol.
    pub(crate) fn new(out: &'a mut BytesMut, protocol: Protocol) -> Self {
        Self { out, protocol }
    }

    /// Returns the protocol version.
    pub(crate) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Writes a simple string. `text` must not contain a line ending.
    pub(crate) fn simple(&mut self, text: &'static str) {
        self.out.put_u8(b'+');
        self.out.put_slice(text.as_bytes());
        self.end();
    }

    /// Writes a simple string, replacing any line endings in `text` with spaces.
    pub(super) fn status(&mut self, text: &str) {
        self.out.put_u8(b'+');
        OneLine(self.out).write_str(text).expect("writing to a buffer cannot fail");
        self.end();
    }

    /// Writes `+OK`.
    pub(crate) fn ok(&mut self) {
        self.out.put_slice(b"+OK\r\n");
    }

    /// Writes an error reply, replacing any line endings in `text` with spaces.
    pub(crate) fn error(&mut self, text: impl Display) {
        self.out.put_u8(b'-');
        write!(OneLine(self.out), "{text}").expect("writing to a buffer cannot fail");
        self.end();
    }

    /// Writes an integer.
    pub(crate) fn integer(&mut self, value: i64) {
        self.out.put_u8(b':');
        self.number(value);
    }

    /// Writes a bulk string.
    pub(crate) fn bulk(&mut self, bytes: &[u8]) {
        self.bulk_header(bytes.len());
        self.out.put_slice(bytes);
        self.end();
    }

    /// Writes the length line of a bulk string. The caller appends the bytes and the line ending.
    pub(crate) fn bulk_header(&mut self, bytes: usize) {
        self.header(b'$', bytes);
    }

    /// Writes the line ending that completes a bulk string started with [`Self::bulk_header`].
    pub(crate) fn end(&mut self) {
        self.out.put_slice(b"\r\n");
    }

    /// Writes human-readable text, such as the reply of `INFO`: a verbatim string in RESP3, a bulk string in RESP2.
    pub(crate) fn text(&mut self, text: &str) {
        match self.protocol {
            Protocol::Resp2 => self.bulk(text.as_bytes()),
            Protocol::Resp3 => {
                self.header(b'=', text.len() + 4);
                self.out.put_slice(b"txt:");
                self.out.put_slice(text.as_bytes());
                self.end();
            }
        }
    }

    /// Writes a null.
    pub(crate) fn null(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.out.put_slice(b"$-1\r\n"),
            Protocol::Resp3 => self.out.put_slice(b"_\r\n"),
        }
    }

    /// Writes a null in place of an array.
    pub(super) fn null_array(&mut self) {
        match self.protocol {
            Protocol::Resp2 => self.out.put_slice(b"*-1\r\n"),
            Protocol::Resp3 => self.null(),
        }
    }

    /// Starts an array of `length` elements.
    pub(crate) fn array(&mut self, length: usize) {
        self.header(b'*', length);
    }

    /// Starts a map of `pairs` entries, which is a flat array in RESP2.
    pub(crate) fn map(&mut self, pairs: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', pairs * 2),
            Protocol::Resp3 => self.header(b'%', pairs),
        }
    }

    /// Starts a set of `length` elements, which is an array in RESP2.
    pub(crate) fn set(&mut self, length: usize) {
        match self.protocol {
            Protocol::Resp2 => self.header(b'*', length),
            Protocol::Resp3 => self.header(b'~', length),
        }
    }

    fn header(&mut self, prefix: u8, length: usize) {
        self.out.put_u8(prefix);
        self.number(i64::try_from(length).expect("a length fits in i64"));
    }

    fn number(&mut self, value: i64) {
        self.out.put_slice(value.format_into(&mut NumBuffer::new()).as_bytes());
        self.end();
    }
}

/// A `fmt::Write` adapter that replaces line endings with spaces.
struct OneLine<'a>(&'a mut BytesMut);

impl fmt::Write for OneLine<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for byte in text.bytes() {
            self.0.put_u8(if byte == b'\r' || byte == b'\n' { b' ' } else { byte });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(protocol: Protocol, write: impl Fn(&mut Writer<'_>)) -> String {
        let mut out = BytesMut::new();
        write(&mut Writer::new(&mut out, protocol));
        String::from_utf8(out.to_vec()).unwrap()
    }

    #[test]
    fn every_reply_type_encodes_in_both_protocols() {
        type Case = (fn(&mut Writer<'_>), &'static str, &'static str);
        let cases: [Case; 9] = [
            (|w| w.ok(), "+OK\r\n", "+OK\r\n"),
            (|w| w.integer(-7), ":-7\r\n", ":-7\r\n"),
            (|w| w.bulk(b""), "$0\r\n\r\n", "$0\r\n\r\n"),
            (|w| w.bulk(b"a\r\nb"), "$4\r\na\r\nb\r\n", "$4\r\na\r\nb\r\n"),
            (|w| w.null(), "$-1\r\n", "_\r\n"),
            (|w| w.array(2), "*2\r\n", "*2\r\n"),
            (|w| w.map(2), "*4\r\n", "%2\r\n"),
            (|w| w.set(2), "*2\r\n", "~2\r\n"),
            (|w| w.text("hi"), "$2\r\nhi\r\n", "=6\r\ntxt:hi\r\n"),
        ];
        for (write, resp2, resp3) in cases {
            assert_eq!(written(Protocol::Resp2, write), resp2);
            assert_eq!(written(Protocol::Resp3, write), resp3);
        }
    }

    #[test]
    fn error_reply_stays_on_one_line() {
        assert_eq!(written(Protocol::Resp2, |w| w.error("ERR a\r\n+OK\r\n")), "-ERR a  +OK  \r\n");
    }
}
