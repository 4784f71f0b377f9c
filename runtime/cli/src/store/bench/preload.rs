//! Preloads every key before the measurement, because a read that misses is faster than one that finds a value.

use std::cell::{Cell, RefCell};
use std::io;
use std::time::{Duration, Instant};

use futures::future::try_join_all;

use super::Bench;
use crate::shared::console::{Console, Progress};
use crate::shared::exit::{Exit, Failure};
use crate::shared::units::{format_duration, grouped};
use crate::shared::workload::{key, name, value};
use crate::store::access::Access;
use crate::store::error_reply::error_reply_exit;
use crate::store::history_writer::{ClientName, OpOutcome, Operation, Recorder};
use quorate_server::client::{Connection, Reply, Verb};
use quorate_server::tls::Socket;

/// Number of parallel writer connections.
const WRITERS: u32 = 16;
/// Maximum number of requests in flight per connection. `BATCH_BYTES` limits their total size.
const BATCH: usize = 64;
const BATCH_BYTES: usize = 1 << 20;
/// Time limit for writing one batch.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Writes all keys that the benchmark may read, and records the writes if there is a recorder.
pub(super) async fn fill(
    bench: &Bench,
    access: &Access,
    recorder: &RefCell<Option<Recorder>>,
    console: &Console,
) -> Result<(), Failure> {
    let started = Instant::now();
    let progress = RefCell::new(console.progress(bench.keys, "keys written"));
    let written = Cell::new(0);
    let writer = |number| Writer {
        bench,
        access,
        recorder,
        progress: &progress,
        written: &written,
        client: bench.clients + number,
        lanes: (0..BATCH).map(|lane| ClientName::new(format!("c{}/{lane}", bench.clients + number))).collect(),
        write_count: 0,
        connection: None,
    };
    try_join_all((0..WRITERS).map(|number| writer(number).write_share(number))).await?;
    progress.into_inner().end();
    console.note(format_args!("{} keys written in {}", grouped(bench.keys), format_duration(started.elapsed())));
    Ok(())
}

/// One connection that writes its share of the keys.
struct Writer<'a> {
    bench: &'a Bench,
    access: &'a Access,
    recorder: &'a RefCell<Option<Recorder>>,
    progress: &'a RefCell<Progress>,
    written: &'a Cell<u64>,
    /// The client number embedded in its values.
    client: u32,
    lanes: Vec<ClientName>,
    write_count: u64,
    connection: Option<Connection<Socket>>,
}

impl Writer<'_> {
    async fn write_share(mut self, number: u32) -> Result<(), Failure> {
        let batch_max = (BATCH_BYTES / self.bench.size as usize).clamp(1, BATCH);
        let mut share = (u64::from(number)..self.bench.keys).step_by(WRITERS as usize).peekable();
        while share.peek().is_some() {
            let batch: Vec<u64> = share.by_ref().take(batch_max).collect();
            let deadline = Instant::now() + BATCH_TIMEOUT;
            while let Err(reason) = self.write(&batch).await? {
                let exit = error_reply_exit(&reason);
                if exit != Exit::Temporary || Instant::now() > deadline {
                    let error = anyhow::anyhow!("cannot preload the keys: {reason}");
                    return Err(Failure { exit, error });
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            self.written.set(self.written.get() + batch.len() as u64);
            self.progress.borrow_mut().update(self.written.get(), String::new);
        }
        Ok(())
    }

    /// Writes the given keys. The inner error gives the reason if any write failed.
    async fn write(&mut self, numbers: &[u64]) -> Result<Result<(), String>, Failure> {
        let address = &self.bench.addr[self.client as usize % self.bench.addr.len()];
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => match self.connect(address).await? {
                Ok(connection) => connection,
                Err(error) if is_tls_refusal(&error) => return Err(tls_refusal(address, &error)),
                Err(error) => return Ok(Err(format!("{address}: {error}"))),
            },
        };
        let invoked_us = self.recorder.borrow().as_ref().map_or(0, Recorder::now_us);
        let names: Vec<String> = numbers
            .iter()
            .map(|number| {
                self.write_count += 1;
                let name = name(self.client, self.write_count);
                let written = value(&name, self.bench.size as usize);
                connection.push(&[b"SET", key(&self.bench.prefix, *number).as_bytes(), &written]);
                name
            })
            .collect();
        let (mut is_broken, mut first_error) = (connection.flush().await.is_err(), None);
        for (lane, (number, name)) in numbers.iter().zip(&names).enumerate() {
            let reply =
                if is_broken { None } else { tokio::time::timeout(BATCH_TIMEOUT, connection.read()).await.ok() };
            let reason = match reply {
                Some(Ok(Reply::Error(message))) => Some(message),
                Some(Ok(_)) => None,
                // A server refuses a client certificate only after the handshake.
                Some(Err(error)) if is_tls_refusal(&error) => return Err(tls_refusal(address, &error)),
                Some(Err(_)) | None => {
                    is_broken = true;
                    Some(format!("no reply from {address}"))
                }
            };
            self.record(lane, *number, name, invoked_us, reason.is_none());
            first_error = first_error.or(reason);
        }
        self.connection = (!is_broken).then_some(connection);
        Ok(first_error.map_or(Ok(()), Err))
    }

    /// Opens a connection for pipelines. The outer error is a failed login.
    async fn connect(&self, address: &str) -> Result<io::Result<Connection<Socket>>, Failure> {
        let mut connection = match self.access.open(address, BATCH_TIMEOUT).await {
            Ok(connection) => connection,
            Err(error) => return Ok(Err(error)),
        };
        self.access.log_in(&mut connection, BATCH_TIMEOUT).await?;
        Ok(connection.allow_overlap(BATCH_TIMEOUT).await.map(|()| connection))
    }

    fn record(&mut self, lane: usize, number: u64, value: &str, invoked_us: u64, is_written: bool) {
        if let Some(recorder) = &mut *self.recorder.borrow_mut() {
            recorder.add(&Operation {
                client: self.lanes[lane].current(),
                verb: Verb::Put,
                key: &key(&self.bench.prefix, number),
                expected: None,
                value: Some(value.as_bytes()),
                invoked_us,
                returned_us: recorder.now_us(),
                ending: if is_written { OpOutcome::Ok } else { OpOutcome::Unknown },
                version: None,
                via: None,
                level: None,
            });
        }
        if !is_written {
            self.lanes[lane].renew();
        }
    }
}

/// Returns whether TLS refused the connection, in which case a retry cannot succeed.
pub(super) fn is_tls_refusal(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::PermissionDenied
}

fn tls_refusal(address: &str, error: &io::Error) -> Failure {
    Failure { exit: Exit::Permission, error: anyhow::anyhow!("cannot preload the keys: {address}: {error}") }
}
