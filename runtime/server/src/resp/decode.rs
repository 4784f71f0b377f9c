//! Incremental RESP request parser: arrays of bulk strings, and inline commands as typed in a terminal.
//!
//! A request accumulates in the connection's read buffer until it is complete. The decoder keeps its position between
//! reads, so it rescans at most the 32 bytes of a length line. It records the range of each argument, so decoding
//! copies nothing. There is no recursion, because a request is a flat array of strings.
//!
//! Every declared length is checked against [`Bounds`] before any memory is reserved for it.
//!
//! A client that sends HTTP or TLS to this port gets a specific error ([`Malformed::Http`], [`Malformed::Tls`]), and
//! none of its further bytes are parsed as commands.

use bytes::{Buf, Bytes};
use std::assert_matches;
use std::fmt;
use std::ops::Range;

/// Size limits for a request. They are lower for unauthenticated clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// Maximum size of a request in bytes, including length lines and line endings.
    pub(crate) frame_bytes_max: usize,
    /// Maximum number of arguments, including the command name.
    pub(crate) args_max: usize,
    /// A request that declares more than `frame_bytes_max` but at most this size is skipped without buffering and
    /// rejected. The connection stays open. So is one with more than `args_max` arguments, if they can fit in this size.
    pub(crate) skip_bytes_max: usize,
}

/// The parse state of the request at the front of the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// More bytes are needed.
    Incomplete {
        /// Lower bound on the total size, counted from the request's first byte.
        bytes_needed: usize,
    },
    /// The request is complete.
    Complete {
        /// The request's size in bytes.
        frame_bytes: usize,
    },
    /// The request is too large and is being skipped. The caller must drop `bytes` from the front of the buffer.
    Skip {
        /// Number of bytes to drop; at least one.
        bytes: usize,
    },
    /// The oversized request ends at the front of the buffer. The caller must drop its last bytes, call
    /// [`Decoder::take`] and reject it.
    Skipped {
        /// Number of bytes to drop.
        bytes: usize,
    },
}

/// A protocol error. Nothing in the invalid input was executed, and the connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The count after `*` is not a number, or its line is not terminated.
    Count,
    /// The request has too many arguments.
    TooManyArgs {
        /// The allowed maximum.
        args_max: usize,
    },
    /// An argument does not start with `$`.
    NotABulk {
        /// The byte found instead.
        found: u8,
    },
    /// The length after `$` is not a number or is negative, or its line is not terminated.
    Length,
    /// The request is too large.
    FrameTooLong {
        /// The allowed maximum.
        bytes_max: usize,
    },
    /// An argument is not followed by CR LF.
    BulkEnd,
    /// An inline command has an unclosed quote, or a closing quote that is not followed by a space.
    Quotes,
    /// The first byte starts neither a RESP array nor an inline command.
    Binary {
        /// The byte.
        first: u8,
    },
    /// An HTTP request.
    Http,
    /// A TLS handshake.
    Tls,
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count => f.write_str("Protocol error: invalid multibulk length"),
            Self::TooManyArgs { args_max } => {
                write!(f, "Protocol error: invalid multibulk length, at most {args_max} arguments are allowed")
            }
            Self::NotABulk { found } => write!(f, "Protocol error: expected '$', got '{}'", found.escape_ascii()),
            Self::Length => f.write_str("Protocol error: invalid bulk length"),
            Self::FrameTooLong { bytes_max } => {
                write!(f, "Protocol error: request too long, at most {bytes_max} bytes are allowed")
            }
            Self::BulkEnd => f.write_str("Protocol error: an argument does not end with CR LF"),
            Self::Quotes => f.write_str("Protocol error: unbalanced quotes in request"),
            Self::Binary { first } => write!(f, "Protocol error: a request cannot start with byte 0x{first:02x}"),
            Self::Http => f.write_str("this port speaks the Redis protocol, not HTTP; nothing was executed"),
            Self::Tls => f.write_str("TLS is not enabled on this node; nothing was executed"),
        }
    }
}
impl std::error::Error for Malformed {}

/// Maximum size of a length line, including CR LF. A sign and 19 digits would fit in 24 bytes.
const LENGTH_LINE_BYTES_MAX: usize = 32;
/// Maximum size of an argument. A request with a larger one is skipped.
pub(super) const ARG_BYTES_MAX: usize = (1 << 20) + (64 << 10);
/// The number of arguments for which a connection keeps space between requests.
const ARGS_KEPT: usize = 1_024;
/// Size of an empty argument, with its length line.
const ARG_BYTES_MIN: usize = 6;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    /// At the first byte of a request.
    #[default]
    Start,
    /// At an argument's length line. `args_left` includes this argument.
    Length { args_left: usize },
    /// Inside an argument of `bytes` bytes, which `args_left` more arguments follow.
    Bulk { bytes: usize, args_left: usize },
    /// Inside an argument of a request that is being skipped.
    Skip { bytes_left: usize, args_left: usize },
    /// After the last byte of a skipped argument.
    SkipEnd { args_left: usize },
    /// Inside an inline command.
    Inline,
    /// The request is complete and has not been consumed yet.
    Complete,
    /// The request was skipped and has not been consumed yet.
    Skipped,
}

/// The request parser of one connection.
#[derive(Debug, Default)]
pub(crate) struct Decoder {
    stage: Stage,
    /// Offset of the next byte to parse, counted from the request's first byte, or from the first byte that was not
    /// skipped.
    at: usize,
    /// Bytes of this request that were skipped.
    skipped: usize,
    has_too_many_args: bool,
    /// The range of each argument, within the request's bytes or within `inline`.
    args: Vec<Range<u32>>,
    is_inline: bool,
    /// The arguments of an inline command, with quotes and escapes resolved.
    inline: Vec<u8>,
}

impl Decoder {
    /// Parses the bytes that have arrived since the last call. `input` must start at the request's first byte.
    ///
    /// # Errors
    /// Returns [`Malformed`] on a protocol error. The connection must then be closed.
    pub(crate) fn step(&mut self, input: &[u8], bounds: Bounds) -> Result<Progress, Malformed> {
        loop {
            match self.stage {
                Stage::Start => {
                    let Some(&first) = input.first() else { return Ok(Progress::Incomplete { bytes_needed: 1 }) };
                    self.start(first)?;
                    if first == b'*' {
                        let Some((count, next)) = parse_length_line(input, 1).map_err(|()| Malformed::Count)? else {
                            return Ok(Progress::Incomplete { bytes_needed: input.len() + 1 });
                        };
                        // Redis treats an empty or null array as no request.
                        let count = usize::try_from(count).unwrap_or(0);
                        self.has_too_many_args = count > bounds.args_max;
                        if self.has_too_many_args && count > bounds.skip_bytes_max / ARG_BYTES_MIN {
                            return Err(Malformed::TooManyArgs { args_max: bounds.args_max });
                        }
                        self.at = next;
                        self.stage = Stage::Length { args_left: count };
                    }
                }
                Stage::Length { args_left: 0 } => {
                    self.stage = if self.skipped > 0 { Stage::Skipped } else { Stage::Complete };
                }
                Stage::Length { args_left } => {
                    let Some(&prefix) = input.get(self.at) else {
                        return Ok(Progress::Incomplete { bytes_needed: self.at + 1 });
                    };
                    if prefix != b'$' {
                        return Err(Malformed::NotABulk { found: prefix });
                    }
                    let Some((bytes, next)) = parse_length_line(input, self.at + 1).map_err(|()| Malformed::Length)?
                    else {
                        return Ok(Progress::Incomplete { bytes_needed: input.len() + 1 });
                    };
                    let bytes = usize::try_from(bytes).map_err(|_| Malformed::Length)?;
                    let end = next.saturating_add(bytes).saturating_add(2);
                    let (total_bytes, args_left) = (self.skipped.saturating_add(end), args_left - 1);
                    if total_bytes > bounds.frame_bytes_max.max(bounds.skip_bytes_max) {
                        return Err(Malformed::FrameTooLong { bytes_max: bounds.frame_bytes_max });
                    }
                    if self.skipped > 0
                        || self.has_too_many_args
                        || total_bytes > bounds.frame_bytes_max
                        || bytes > ARG_BYTES_MAX
                    {
                        self.args.clear();
                        self.stage = Stage::Skip { bytes_left: end - 2, args_left };
                    } else {
                        self.at = next;
                        self.stage = Stage::Bulk { bytes, args_left };
                    }
                }
                Stage::Bulk { bytes, args_left } => {
                    let end = self.at + bytes;
                    if input.len() < end + 2 {
                        return Ok(Progress::Incomplete { bytes_needed: end + 2 });
                    }
                    if input[end..end + 2] != *b"\r\n" {
                        return Err(Malformed::BulkEnd);
                    }
                    self.args.push(self.at as u32..end as u32);
                    self.at = end + 2;
                    self.stage = Stage::Length { args_left };
                }
                Stage::Skip { bytes_left: 0, args_left } => {
                    self.at = 0;
                    self.stage = Stage::SkipEnd { args_left };
                }
                Stage::Skip { bytes_left, args_left } => {
                    let bytes = bytes_left.min(input.len());
                    if bytes == 0 {
                        return Ok(Progress::Incomplete { bytes_needed: 1 });
                    }
                    self.skipped += bytes;
                    self.stage = Stage::Skip { bytes_left: bytes_left - bytes, args_left };
                    return Ok(Progress::Skip { bytes });
                }
                Stage::SkipEnd { args_left } => {
                    let Some(end) = input.get(..2) else { return Ok(Progress::Incomplete { bytes_needed: 2 }) };
                    if end != b"\r\n" {
                        return Err(Malformed::BulkEnd);
                    }
                    self.at = 2;
                    self.stage = Stage::Length { args_left };
                }
                Stage::Inline => {
                    if !self.parse_inline_line(input, bounds)? {
                        return Ok(Progress::Incomplete { bytes_needed: input.len() + 1 });
                    }
                    self.stage = Stage::Complete;
                }
                Stage::Complete => return Ok(Progress::Complete { frame_bytes: self.at }),
                Stage::Skipped => return Ok(Progress::Skipped { bytes: self.at }),
            }
        }
    }

    /// Returns whether a request has started but is not complete.
    pub(crate) fn is_within_request(&self) -> bool {
        !matches!(self.stage, Stage::Start | Stage::Complete | Stage::Skipped)
    }

    /// Returns how many bytes of the current request were skipped.
    pub(crate) fn skipped(&self) -> usize {
        self.skipped
    }

    /// Returns whether the current request is skipped for its number of arguments.
    pub(super) fn has_too_many_args(&self) -> bool {
        self.has_too_many_args
    }

    /// Returns the complete request. `frame` is its bytes, still in the read buffer.
    pub(crate) fn request<'a>(&'a self, frame: &'a [u8]) -> Request<'a> {
        assert!(self.stage == Stage::Complete);
        let bytes = if self.is_inline { &self.inline } else { frame };
        Request { bytes, shared: None, args: &self.args }
    }

    /// Returns the complete request, whose `frame` was split off a read buffer of `buffer_bytes`. That buffer stays
    /// allocated as long as any slice of `frame` does.
    pub(crate) fn shared_request<'a>(&'a self, frame: &'a Bytes, buffer_bytes: usize) -> Request<'a> {
        let request = self.request(frame);
        let slice_bytes_min = buffer_bytes.div_ceil(SLICE_SHARE);
        let shared = (!self.is_inline).then_some(Buffer { frame, slice_bytes_min });
        Request { shared, ..request }
    }

    /// Consumes the complete or skipped request, so that the next byte starts a new one.
    pub(crate) fn take(&mut self) {
        assert_matches!(self.stage, Stage::Complete | Stage::Skipped);
        self.skipped = 0;
        self.args.clear();
        self.args.shrink_to(ARGS_KEPT);
        self.inline.clear();
        self.at = 0;
        self.is_inline = false;
        self.stage = Stage::Start;
    }

    fn start(&mut self, first: u8) -> Result<(), Malformed> {
        self.is_inline = first != b'*';
        match first {
            b'*' => Ok(()),
            // The content type of a TLS handshake record.
            0x16 => Err(Malformed::Tls),
            b'\t' | b'\r' | b'\n' | b' '..=b'~' => {
                self.stage = Stage::Inline;
                Ok(())
            }
            first => Err(Malformed::Binary { first }),
        }
    }

    /// Looks for the end of the line and splits it into arguments. Returns false if the line is still incomplete.
    fn parse_inline_line(&mut self, input: &[u8], bounds: Bounds) -> Result<bool, Malformed> {
        let too_long = Malformed::FrameTooLong { bytes_max: bounds.frame_bytes_max.min(INLINE_BYTES_MAX) };
        let bytes_max = bounds.frame_bytes_max.min(INLINE_BYTES_MAX);
        let Some(found) = memchr::memchr(b'\n', &input[self.at..]) else {
            self.at = input.len();
            return if input.len() >= bytes_max { Err(too_long) } else { Ok(false) };
        };
        let end = self.at + found;
        if end >= bytes_max {
            return Err(too_long);
        }
        self.at = end + 1;
        let line = input[..end].strip_suffix(b"\r").unwrap_or(&input[..end]);
        if is_http(line) {
            return Err(Malformed::Http);
        }
        self.split(line, bounds)?;
        Ok(true)
    }

    /// Splits a line into arguments as Redis does: spaces separate, quotes group, and `\n \r \t \b \a \xHH` are escapes
    /// within double quotes.
    fn split(&mut self, line: &[u8], bounds: Bounds) -> Result<(), Malformed> {
        let mut rest = line.trim_ascii_start();
        while !rest.is_empty() {
            if self.args.len() == bounds.args_max {
                return Err(Malformed::TooManyArgs { args_max: bounds.args_max });
            }
            let start = self.inline.len() as u32;
            rest = parse_word(rest, &mut self.inline)?.trim_ascii_start();
            self.args.push(start..self.inline.len() as u32);
        }
        Ok(())
    }
}

/// Maximum size of an inline command.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// Returns whether a line is an HTTP request line or header.
fn is_http(line: &[u8]) -> bool {
    let starts = |prefix: &[u8]| line.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
    let last = line.rsplit(|&byte| byte == b' ').next().unwrap_or(line);
    starts(b"POST ") || starts(b"Host:") || (last.starts_with(b"HTTP/") && last.len() < line.len())
}

/// Parses a decimal number followed by CR LF, starting at `at`. Returns the number and the next offset, or `None` if
/// the line is incomplete.
#[inline]
fn parse_length_line(input: &[u8], at: usize) -> Result<Option<(i64, usize)>, ()> {
    let digit = |byte: u8| i64::from(byte - b'0');
    match input[at..] {
        [a @ b'0'..=b'9', b'\r', b'\n', ..] => Ok(Some((digit(a), at + 3))),
        [a @ b'0'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', ..] => Ok(Some((10 * digit(a) + digit(b), at + 4))),
        _ => parse_long_length_line(input, at),
    }
}

fn parse_long_length_line(input: &[u8], at: usize) -> Result<Option<(i64, usize)>, ()> {
    let line = &input[at..input.len().min(at + LENGTH_LINE_BYTES_MAX)];
    let (is_negative, digits) = match line.split_first() {
        Some((b'-', digits)) => (true, digits),
        Some(_) | None => (false, line),
    };
    let mut value = 0i64;
    for (index, &byte) in digits.iter().enumerate() {
        match byte {
            b'0'..=b'9' => {
                let digit = i64::from(byte - b'0');
                value = value.checked_mul(10).and_then(|value| value.checked_add(digit)).ok_or(())?;
            }
            b'\r' if index > 0 => {
                let next = at + usize::from(is_negative) + index + 1;
                return match input.get(next) {
                    Some(b'\n') => Ok(Some((if is_negative { -value } else { value }, next + 1))),
                    Some(_) => Err(()),
                    None => Ok(None),
                };
            }
            _ => return Err(()),
        }
    }
    if line.len() == LENGTH_LINE_BYTES_MAX { Err(()) } else { Ok(None) }
}

/// Appends the first word of `line` to `out` and returns what follows it.
fn parse_word<'a>(line: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8], Malformed> {
    let mut rest = line;
    while let Some((&byte, after)) = rest.split_first() {
        match byte {
            b'"' => return expect_word_end(double_quoted(after, out)?),
            b'\'' => return expect_word_end(single_quoted(after, out)?),
            byte if byte.is_ascii_whitespace() => break,
            byte => out.push(byte),
        }
        rest = after;
    }
    Ok(rest)
}

/// Checks that a closing quote is followed by whitespace or the end of the line.
fn expect_word_end(rest: &[u8]) -> Result<&[u8], Malformed> {
    match rest.first() {
        Some(byte) if !byte.is_ascii_whitespace() => Err(Malformed::Quotes),
        Some(_) | None => Ok(rest),
    }
}

fn double_quoted<'a>(mut rest: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8], Malformed> {
    loop {
        if let Some((byte, after)) = hex_escape(rest) {
            out.push(byte);
            rest = after;
            continue;
        }
        match rest {
            [b'"', after @ ..] => return Ok(after),
            [b'\\', escaped, after @ ..] => {
                out.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                });
                rest = after;
            }
            [byte, after @ ..] => {
                out.push(*byte);
                rest = after;
            }
            [] => return Err(Malformed::Quotes),
        }
    }
}

fn single_quoted<'a>(mut rest: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8], Malformed> {
    loop {
        match rest {
            [b'\'', after @ ..] => return Ok(after),
            [b'\\', b'\'', after @ ..] => {
                out.push(b'\'');
                rest = after;
            }
            [byte, after @ ..] => {
                out.push(*byte);
                rest = after;
            }
            [] => return Err(Malformed::Quotes),
        }
    }
}

/// Parses a leading `\xHH` escape. Returns its byte and the remaining input.
fn hex_escape(rest: &[u8]) -> Option<(u8, &[u8])> {
    let [b'\\', b'x', high, low, after @ ..] = rest else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    Some(((digit(*high)? << 4 | digit(*low)?) as u8, after))
}

/// One complete request, whose arguments can be borrowed or taken as owned bytes.
///
/// An owned argument is copied if it is smaller than a quarter of the read buffer that it would keep allocated.
/// Otherwise it is a slice of that buffer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request<'a> {
    bytes: &'a [u8],
    shared: Option<Buffer<'a>>,
    args: &'a [Range<u32>],
}

#[derive(Clone, Copy, Debug)]
struct Buffer<'a> {
    frame: &'a Bytes,
    slice_bytes_min: usize,
}

/// A slice may keep a read buffer allocated only if it covers at least 1/`SLICE_SHARE` of it.
pub(super) const SLICE_SHARE: usize = 4;
/// A key that outlives its request keeps the value next to it allocated, so only small pairs are copied together.
const JOINT_COPY_BYTES_MAX: usize = 512;

impl<'a> Request<'a> {
    /// Returns the number of arguments, including the command name. An empty line has none.
    pub(crate) fn len(&self) -> usize {
        self.args.len()
    }

    /// Returns whether the request has no arguments.
    pub(crate) fn is_empty(&self) -> bool {
        self.args.is_empty()
    }

    /// Returns the size of the whole request in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Borrows an argument.
    pub(crate) fn arg(&self, index: usize) -> &'a [u8] {
        &self.bytes[self.range(index)]
    }

    /// Borrows an argument, or returns `None` if there is none at `index`.
    pub(crate) fn arg_if(&self, index: usize) -> Option<&'a [u8]> {
        (index < self.len()).then(|| self.arg(index))
    }

    /// Returns the request without its first `count` arguments.
    pub(super) fn skip(&self, count: usize) -> Self {
        Self { args: &self.args[count..], ..*self }
    }

    /// Returns an argument as owned bytes.
    pub(crate) fn own(&self, index: usize) -> Bytes {
        let range = self.range(index);
        match self.shared {
            Some(shared) if range.len() >= shared.slice_bytes_min => shared.frame.slice(range),
            Some(_) | None => Bytes::copy_from_slice(&self.bytes[range]),
        }
    }

    /// Returns two consecutive arguments as owned bytes. Small ones share one allocation.
    pub(crate) fn own_two(&self, first: usize) -> (Bytes, Bytes) {
        let (one, two) = (self.range(first), self.range(first + 1));
        let bytes = two.end - one.start;
        if self.shared.is_some_and(|shared| bytes >= shared.slice_bytes_min.min(JOINT_COPY_BYTES_MAX)) {
            return (self.own(first), self.own(first + 1));
        }

        // Copying the few framing bytes between them is cheaper than a second allocation.
        let mut rest = Bytes::copy_from_slice(&self.bytes[one.start..two.end]);
        let head = rest.split_to(one.len());
        rest.advance(two.start - one.end);
        (head, rest)
    }

    /// Returns all bytes of the request as owned bytes, in which [`Self::range`] finds the arguments.
    pub(super) fn own_all(&self) -> Bytes {
        self.shared.map_or_else(|| Bytes::copy_from_slice(self.bytes), |shared| shared.frame.clone())
    }

    pub(super) fn range(&self, index: usize) -> Range<usize> {
        let Range { start, end } = self.args[index];
        start as usize..end as usize
    }
}

#[cfg(test)]
mod tests;
