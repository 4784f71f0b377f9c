//! The client side of a RESP2 connection. It implements enough of the protocol to talk to Quorate and to Redis.

use std::io;
use std::time::Duration;

use redis_protocol::resp2::decode::decode;
use redis_protocol::resp2::types::OwnedFrame;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Join, ReadHalf, Sink, WriteHalf};
use tokio::net::TcpStream;

use super::tls_errors::explain;

/// A decoded RESP2 reply.
pub type Reply = OwnedFrame;

/// Maximum reply size: enough for a page of a scan that ends with the largest set of siblings.
const REPLY_BYTES_MAX: usize = 32 << 20;
/// Maximum depth of arrays in a reply. The decoder is recursive, so deeper ones could overflow the stack.
const REPLY_DEPTH_MAX: usize = 64;
/// The space for one read, which can hold many replies.
const READ_BYTES: usize = 16 << 10;
/// The framing of an argument takes no more, unless it has gigabytes.
const FRAMING_BYTES: usize = 14;

/// A RESP2 connection. Requests may be pipelined; replies arrive in request order.
#[derive(Debug)]
pub struct Connection<S = TcpStream> {
    stream: S,
    output: Vec<u8>,
    input: Vec<u8>,
    /// The number of bytes of `input` that have been decoded.
    consumed: usize,
    /// Set if a call was abandoned, because the next reply may belong to that call.
    is_poisoned: bool,
}

impl Connection {
    /// Connects to `address` within `timeout`.
    ///
    /// # Errors
    /// Returns the connection error, or `TimedOut`.
    pub async fn open(address: &str, timeout: Duration) -> io::Result<Self> {
        Ok(Self::over(dial(address, timeout).await?))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// Wraps an established stream.
    pub const fn over(stream: S) -> Self {
        Connection { stream, output: Vec::new(), input: Vec::new(), consumed: 0, is_poisoned: false }
    }

    /// Queues a request for the next [`Connection::flush`].
    pub fn push(&mut self, arguments: &[&[u8]]) {
        encode(&mut self.output, arguments);
    }

    /// Sends the queued requests.
    ///
    /// # Errors
    /// Returns the I/O error if the write fails.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.stream.write_all(&self.output).await.map_err(explain)?;
        self.output.clear();
        // TLS may hold back the end of the data.
        self.stream.flush().await
    }

    /// Reads the next reply.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the data is not a valid reply.
    pub async fn read(&mut self) -> io::Result<Reply> {
        loop {
            let pending = &self.input[self.consumed..];
            if is_too_deep(pending) {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the reply's arrays are nested too deeply"));
            }
            let decoded =
                decode(pending).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
            if let Some((reply, length)) = decoded {
                self.consumed += length;
                if self.consumed == self.input.len() {
                    self.input.clear();
                    self.consumed = 0;
                }
                return Ok(reply);
            }
            if pending.len() > REPLY_BYTES_MAX {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "the reply exceeds the maximum size"));
            }
            self.input.drain(..self.consumed);
            self.consumed = 0;
            self.input.reserve(READ_BYTES);
            if self.stream.read_buf(&mut self.input).await.map_err(explain)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Sends one request and waits for its reply.
    ///
    /// After an error, or if the future is dropped before it completes, all later calls fail, because the next reply
    /// could belong to this request.
    ///
    /// # Errors
    /// Fails like [`Connection::read`], on a timeout, or if an earlier call was abandoned.
    pub async fn call(&mut self, arguments: &[&[u8]], timeout: Duration) -> io::Result<Reply> {
        if self.is_poisoned {
            return Err(io::Error::new(
                io::ErrorKind::NotConnected,
                "the connection is unusable because an earlier call was abandoned",
            ));
        }
        self.is_poisoned = true;
        self.push(arguments);
        let exchange = async {
            self.flush().await?;
            self.read().await
        };
        let result = tokio::time::timeout(timeout, exchange).await;
        let reply = result.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        self.is_poisoned = false;
        Ok(reply)
    }

    /// Splits an idle connection into one that only reads, and the stream for its requests.
    pub(crate) fn split(self) -> (Connection<Join<ReadHalf<S>, Sink>>, WriteHalf<S>) {
        let Self { stream, output, input, consumed, is_poisoned } = self;
        let (reader, writer) = tokio::io::split(stream);
        let stream = tokio::io::join(reader, tokio::io::sink());
        (Connection { stream, output, input, consumed, is_poisoned }, writer)
    }

    /// Sends `AUTH`. Returns the server's error message if the password is rejected.
    ///
    /// # Errors
    /// The same as for [`Connection::call`].
    pub async fn authenticate(&mut self, password: &[u8], timeout: Duration) -> io::Result<Option<String>> {
        self.log_in(None, password, timeout).await
    }

    /// Like [`Connection::authenticate`], as the named user instead of `default`.
    ///
    /// # Errors
    /// The same as for [`Connection::call`].
    pub async fn log_in(
        &mut self,
        user: Option<&str>,
        password: &[u8],
        timeout: Duration,
    ) -> io::Result<Option<String>> {
        let arguments: Vec<&[u8]> =
            [Some(&b"AUTH"[..]), user.map(str::as_bytes), Some(password)].into_iter().flatten().collect();
        match self.call(&arguments, timeout).await? {
            Reply::Error(message) => Ok(Some(message)),
            _ => Ok(None),
        }
    }

    /// Sends `Q.OVERLAP`, for a caller whose pipelined requests need no order across keys.
    ///
    /// # Errors
    /// The same as for [`Connection::call`].
    pub async fn allow_overlap(&mut self, timeout: Duration) -> io::Result<()> {
        // Redis and releases up to 0.5.0 refuse the command, which costs at most speed. Any other cause of a refusal
        // also fails the next request.
        self.call(&[b"Q.OVERLAP"], timeout).await.map(drop)
    }
}

/// Returns whether the first reply in `input`, which may be incomplete, exceeds [`REPLY_DEPTH_MAX`].
fn is_too_deep(mut input: &[u8]) -> bool {
    // For each open array, the number of elements that have not started.
    let mut open: Vec<usize> = Vec::new();
    while let Some(end) = input.windows(2).position(|pair| pair == b"\r\n") {
        let (line, rest) = (&input[..end], &input[end + 2..]);
        let number = line.get(1..).and_then(|digits| str::from_utf8(digits).ok()?.parse::<isize>().ok());
        let length = number.and_then(|number| usize::try_from(number).ok());
        input = rest;
        if let Some(elements) = open.last_mut() {
            *elements -= 1;
        }
        match (line.first(), length) {
            (Some(b'*'), Some(_)) if open.len() == REPLY_DEPTH_MAX => return true,
            (Some(b'*'), Some(elements)) => open.push(elements),
            (Some(b'$'), Some(bytes)) => input = rest.get(bytes.saturating_add(2)..).unwrap_or_default(),
            _ => {}
        }
        while open.pop_if(|elements| *elements == 0).is_some() {}
        if open.is_empty() {
            break;
        }
    }
    false
}

/// Opens a TCP connection to `address` within `timeout`.
///
/// # Errors
/// Returns the connection error, or `TimedOut`.
pub async fn dial(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let connecting = tokio::time::timeout(timeout, TcpStream::connect(address)).await;
    let stream = connecting.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    // If nothing listens on a port in the ephemeral range, the kernel may connect the socket to itself.
    if stream.local_addr()? == stream.peer_addr()? {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Encodes a request as an array of bulk strings.
pub fn encode(output: &mut Vec<u8>, arguments: &[&[u8]]) {
    let line = |output: &mut Vec<u8>, kind: u8, number: usize| {
        output.push(kind);
        let places = (0..=number.checked_ilog10().unwrap_or(0)).rev();
        output.extend(places.map(|place| b'0' + (number / 10usize.pow(place) % 10) as u8));
        output.extend_from_slice(b"\r\n");
    };
    output.reserve(arguments.iter().map(|argument| argument.len() + FRAMING_BYTES).sum());
    line(output, b'*', arguments.len());
    for argument in arguments {
        line(output, b'$', argument.len());
        output.extend_from_slice(argument);
        output.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_encoded_as_array_of_bulk_strings() {
        let mut output = Vec::new();
        encode(&mut output, &[b"SET", b"k", b""]);
        assert_eq!(output, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$0\r\n\r\n");
    }

    #[test]
    fn deeply_nested_reply_is_refused() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let read = |reply: String| {
            runtime.block_on(Connection::over(tokio::io::join(reply.as_bytes(), tokio::io::sink())).read())
        };
        for level in ["*1\r\n", "*2\r\n:1\r\n", "*3\r\n$-1\r\n$4\r\n*1\r\n\r\n"] {
            assert!(read(level.repeat(REPLY_DEPTH_MAX) + ":1\r\n").is_ok(), "{level:?}");
            for depth in [REPLY_DEPTH_MAX + 1, 100_000] {
                let error = read(level.repeat(depth) + ":1\r\n").unwrap_err();
                assert!(error.to_string().contains("nested too deeply"), "{level:?}: {error}");
            }
        }
        assert!(read(format!("*1000\r\n{}", "*1\r\n*0\r\n".repeat(1_000))).is_ok());
    }

    #[test]
    fn fragmented_replies_are_reassembled() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let server = tokio::spawn(async move {
                let (mut stream, _) = listener.accept().await.unwrap();
                for byte in b"+OK\r\n$-1\r\n*2\r\n$1\r\na\r\n:7\r\n-ERR no\r\n" {
                    stream.write_all(&[*byte]).await.unwrap();
                    tokio::task::yield_now().await;
                }
            });
            let mut connection = Connection::open(&address, Duration::from_secs(5)).await.unwrap();
            assert_eq!(connection.read().await.unwrap(), Reply::SimpleString(b"OK".to_vec()));
            assert_eq!(connection.read().await.unwrap(), Reply::Null);
            let array = Reply::Array(vec![Reply::BulkString(b"a".to_vec()), Reply::Integer(7)]);
            assert_eq!(connection.read().await.unwrap(), array);
            assert_eq!(connection.read().await.unwrap(), Reply::Error("ERR no".to_string()));
            server.await.unwrap();
            assert_eq!(connection.read().await.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        });
    }

    #[test]
    fn late_reply_is_not_returned_to_next_call() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (client_end, mut server_end) = tokio::io::duplex(1 << 10);
            let mut connection = Connection::over(client_end);
            server_end.write_all(b"+one\r\n").await.unwrap();
            let first = connection.call(&[b"GET", b"1"], Duration::from_secs(5)).await;
            assert_eq!(first.unwrap(), Reply::SimpleString(b"one".to_vec()));
            let second = connection.call(&[b"GET", b"2"], Duration::from_millis(5)).await;
            assert_eq!(second.unwrap_err().kind(), io::ErrorKind::TimedOut);
            server_end.write_all(b"+two\r\n").await.unwrap();
            let third = connection.call(&[b"GET", b"3"], Duration::from_secs(5)).await;
            assert_eq!(third.unwrap_err().kind(), io::ErrorKind::NotConnected);
        });
    }
}
