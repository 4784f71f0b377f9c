//! The client of Quorate, Redis and Kvrocks. It checks every reply.

use crate::workload::{Request, VALUE_BYTES, digits, large_value};
use anyhow::{Result, ensure};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const VALUE_HEADER: &[u8] = b"$100\r\n";
const LARGE_VALUE_HEADER: &[u8] = b"$1000\r\n";
/// Waits for one replica, which makes two copies, as at W = 2.
const WAIT: &[u8] = b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n";
const TIMEOUT: &[u8] = b"(indeterminate)";

/// How many pipelines have been repeated.
pub static TIMED_OUT_PIPELINES: AtomicU64 = AtomicU64::new(0);

pub struct Client {
    stream: TcpStream,
    prefix: &'static [u8; 4],
    waits: bool,
    has_large_values: bool,
    buffer: Vec<u8>,
    expected: Vec<u8>,
}

impl Client {
    /// With `waits`, each pipeline of writes ends with a `WAIT`.
    pub async fn connect(port: u16, prefix: &'static [u8; 4], waits: bool, has_large_values: bool) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, prefix, waits, has_large_values, buffer: Vec::new(), expected: Vec::new() })
    }

    /// Sends the requests as one pipeline, and again after each timeout of a large write.
    pub async fn send(&mut self, requests: &[Request]) -> Result<()> {
        loop {
            match self.send_once(requests).await {
                Err(_) if self.has_large_values && self.buffer.windows(TIMEOUT.len()).any(|part| part == TIMEOUT) => {
                    TIMED_OUT_PIPELINES.fetch_add(1, Relaxed);
                    *self = Self::connect(self.stream.peer_addr()?.port(), self.prefix, self.waits, true).await?;
                }
                result => return result,
            }
        }
    }

    async fn send_once(&mut self, requests: &[Request]) -> Result<()> {
        requests.iter().for_each(|request| self.encode(request));
        let waits = self.waits && !matches!(requests, [Request::Get { .. }, ..]);
        self.buffer.extend_from_slice(if waits { WAIT } else { b"" });
        self.stream.write_all(&self.buffer).await?;
        self.buffer.clear();
        while self.buffer.len() < self.expected.len() + usize::from(waits) * b":1\r\n".len() {
            ensure!(self.stream.read_buf(&mut self.buffer).await? > 0, "the server closed the connection");
            let (replies, copies) = self.buffer.split_at(self.buffer.len().min(self.expected.len()));
            let is_expected =
                self.expected.starts_with(replies) && [b":1\r\n", b":2\r\n"].iter().any(|ok| ok.starts_with(copies));
            ensure!(is_expected, "unexpected reply: {}", self.buffer.escape_ascii());
        }
        self.buffer.clear();
        self.expected.clear();
        Ok(())
    }

    fn encode(&mut self, request: &Request) {
        let append = |out: &mut Vec<u8>, parts: &[&[u8]]| parts.iter().for_each(|part| out.extend_from_slice(part));
        let put_value = |out: &mut Vec<u8>, value| match self.has_large_values {
            true => append(out, &[LARGE_VALUE_HEADER, &large_value(value), b"\r\n"]),
            false => append(out, &[VALUE_HEADER, &digits::<VALUE_BYTES>(value), b"\r\n"]),
        };
        let (command, key, values, reply): (&[u8], _, &[u64], &[u8]) = match *request {
            Request::Put { key, value } => (b"*3\r\n$3\r\nSET", key, &[value], b"+OK\r\n"),
            Request::Swap { key, old, new } => (b"*4\r\n$5\r\nQ.CAS", key, &[old, new], b":1\r\n"),
            Request::Get { key } => {
                put_value(&mut self.expected, key);
                (b"*2\r\n$3\r\nGET", key, &[], b"")
            }
        };
        append(&mut self.buffer, &[command, b"\r\n$14\r\n", self.prefix, &digits::<10>(key), b"\r\n"]);
        values.iter().for_each(|value| put_value(&mut self.buffer, *value));
        self.expected.extend_from_slice(reply);
    }
}
