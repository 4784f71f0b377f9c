//! The benchmark's clients: they send requests, measure latency and record the history.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::task::LocalSet;

use super::Bench;
use super::preload::{fill, is_tls_refusal};
use super::timer::PreciseTimer;
use crate::shared::console::{self, Console};
use crate::shared::exit::{Exit, Failure, OrExit, error_message};
use crate::shared::workload::{KeyRange, Request, RequestGenerator, name_of};
use crate::store::access::Access;
use crate::store::history_writer::{ClientName, OpOutcome, Operation, Recorder};
use crate::store::interrupt::interrupted;
use quorate_server::client::{Connection, Reply, Verb};
use quorate_server::tls::Socket;

/// Delay before a client retries a failed connection.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after which a request counts as unanswered.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// The results of a benchmark.
pub(super) struct BenchResults {
    /// Read latencies, in nanoseconds. `writes` uses the same unit.
    pub(super) reads: Histogram<u64>,
    pub(super) writes: Histogram<u64>,
    pub(super) answered: u64,
    /// The number of reads that found no value.
    pub(super) missing: u64,
    /// The number of error replies.
    pub(super) errors: u64,
    pub(super) first_error: Option<String>,
    /// The number of requests without a reply, because the connection broke.
    pub(super) unanswered: u64,
    /// The number of values read that no client could have written.
    pub(super) wrong_values: u64,
    /// In an open loop, the number of scheduled requests that were never sent.
    pub(super) unsent: u64,
    pub(super) unreachable: bool,
    pub(super) elapsed: Duration,
    /// The exit code of the signal that stopped the benchmark early, if any.
    pub(super) stopped: Option<Exit>,
}

struct SharedState {
    measured: BenchResults,
    recorder: Option<Recorder>,
    connected: bool,
}

/// A request in flight.
struct InFlight {
    request: Request,
    /// The scheduled send time; in a closed loop, the actual send time.
    due: Instant,
    invoked_us: u64,
    /// The request's slot in the pipeline. In a history, overlapping operations must belong to different clients.
    lane: usize,
}

pub(super) async fn run(bench: &Bench, console: &Console) -> Result<BenchResults, Failure> {
    let histogram = || Histogram::new_with_bounds(1_000, 600_000_000_000, 3).expect("the histogram bounds are valid");
    let measured = BenchResults {
        reads: histogram(),
        writes: histogram(),
        answered: 0,
        missing: 0,
        errors: 0,
        first_error: None,
        unanswered: 0,
        wrong_values: 0,
        unsent: 0,
        unreachable: false,
        elapsed: bench.time,
        stopped: None,
    };
    let access = bench.access.load()?;
    let recorder = RefCell::new(bench.record.as_deref().map(console::create).transpose()?.map(Recorder::new));
    if bench.mix.reads > 0 && !bench.no_fill {
        fill(bench, &access, &recorder, console).await?;
    }
    let recorder = recorder.into_inner();
    let shared = Rc::new(RefCell::new(SharedState { measured, recorder, connected: false }));
    let key_range = KeyRange::new(bench.keys);
    let begin = Instant::now() + bench.warmup;
    let end = Rc::new(Cell::new(begin + bench.time));
    let timer = PreciseTimer::start().or_exit(Exit::Io)?;
    let mut tasks = LocalSet::new();
    for number in 0..bench.clients {
        let generator = RequestGenerator::new(&bench.request_options(), number, Rc::clone(&key_range));
        let (access, shared) = (access.clone(), Rc::clone(&shared));
        let client = Client::new(bench, number, access, generator, shared, timer.clone(), (begin, Rc::clone(&end)));
        tasks.spawn_local(client.run());
    }
    let mut progress = console.progress((bench.warmup + bench.time).as_secs().max(1), "bench");
    let started = Instant::now();
    let (observed, until) = (Rc::clone(&shared), Rc::clone(&end));
    tasks.spawn_local(async move {
        while Instant::now() < until.get() {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let shared = observed.borrow();
            let answered = shared.measured.answered;
            progress.update(started.elapsed().as_secs(), || format!("{answered} answered"));
        }
        progress.end();
    });
    tokio::select! {
        () = &mut tasks => {}
        exit = interrupted() => {
            end.set(end.get().min(Instant::now()));
            {
                let measured = &mut shared.borrow_mut().measured;
                (measured.stopped, measured.elapsed) = (Some(exit), end.get().saturating_duration_since(begin));
            }
            tasks.await;
        }
    }
    let shared = Rc::into_inner(shared).expect("all client tasks have finished").into_inner();
    if let Some(mut recorder) = shared.recorder {
        recorder.flush().or_exit(Exit::Io)?;
    }
    Ok(BenchResults { unreachable: !shared.connected, ..shared.measured })
}

struct Client {
    address: String,
    access: Access,
    /// One client name per pipeline slot.
    lanes: Vec<ClientName>,
    level: Option<String>,
    generator: RequestGenerator,
    size: usize,
    pipeline: usize,
    schedule: Option<Schedule>,
    timer: PreciseTimer,
    shared: Rc<RefCell<SharedState>>,
    begin: Instant,
    end: Rc<Cell<Instant>>,
}

/// The send times of an open-loop client: evenly spaced, with a different offset for each client.
struct Schedule {
    started: Instant,
    offset: Duration,
    interval: Duration,
    sent: u32,
}

impl Schedule {
    fn next(&self) -> Instant {
        self.started + self.offset + self.interval * self.sent
    }
}

impl Client {
    fn new(
        bench: &Bench,
        number: u32,
        access: Access,
        generator: RequestGenerator,
        shared: Rc<RefCell<SharedState>>,
        timer: PreciseTimer,
        (begin, end): (Instant, Rc<Cell<Instant>>),
    ) -> Self {
        let schedule = (bench.rate > 0).then(|| Schedule {
            started: begin - bench.warmup,
            offset: Duration::from_secs_f64(f64::from(number) / bench.rate as f64),
            interval: Duration::from_secs_f64(f64::from(bench.clients) / bench.rate as f64)
                .max(Duration::from_nanos(1)),
            sent: 0,
        });
        Client {
            address: bench.addr[number as usize % bench.addr.len()].clone(),
            lanes: (0..bench.pipeline).map(|lane| ClientName::new(format!("c{number}/{lane}"))).collect(),
            level: bench.level.clone(),
            access,
            generator,
            size: bench.size as usize,
            pipeline: bench.pipeline as usize,
            schedule,
            timer,
            shared,
            begin,
            end,
        }
    }

    /// Sends requests until the end time, reconnecting if the connection breaks.
    async fn run(mut self) {
        while Instant::now() < self.end.get() {
            match self.connect().await {
                Ok(mut connection) => {
                    self.shared.borrow_mut().connected = true;
                    while Instant::now() < self.end.get() {
                        let Err(error) = self.batch(&mut connection).await else { continue };
                        if is_tls_refusal(&error) {
                            self.shared.borrow_mut().measured.first_error.get_or_insert_with(|| error.to_string());
                            tokio::time::sleep(RECONNECT_DELAY).await;
                        }
                        break;
                    }
                }
                Err(failure) => {
                    self.shared.borrow_mut().measured.first_error.get_or_insert_with(|| error_message(&failure.error));
                    tokio::time::sleep(RECONNECT_DELAY).await;
                }
            }
        }
        if let Some(schedule) = &self.schedule {
            let left = self.end.get().saturating_duration_since(schedule.next().max(self.begin));
            let unsent = &mut self.shared.borrow_mut().measured.unsent;
            *unsent = unsent.saturating_add(left.div_duration_f64(schedule.interval) as u64);
        }
    }

    async fn connect(&self) -> Result<Connection<Socket>, Failure> {
        let mut connection = self.access.open(&self.address, CONNECT_TIMEOUT).await.or_exit(Exit::Unreachable)?;
        self.access.log_in(&mut connection, CONNECT_TIMEOUT).await?;
        if self.pipeline > 1 {
            connection.allow_overlap(CONNECT_TIMEOUT).await.or_exit(Exit::Unreachable)?;
        }
        Ok(connection)
    }

    /// Sends the requests that are due, up to the pipeline depth, and reads their replies.
    async fn batch(&mut self, connection: &mut Connection<Socket>) -> std::io::Result<()> {
        self.generator.begin_batch();
        let mut batch = Vec::with_capacity(self.pipeline);
        match &mut self.schedule {
            None => (0..self.pipeline).for_each(|_| batch.push(Instant::now())),
            Some(schedule) => {
                self.timer.sleep_until(schedule.next().min(self.end.get())).await;
                let now = Instant::now();
                while batch.len() < self.pipeline && schedule.next() <= now && schedule.next() < self.end.get() {
                    batch.push(schedule.next());
                    schedule.sent += 1;
                }
            }
        }
        let sent: Vec<InFlight> =
            batch.into_iter().enumerate().map(|(lane, due)| self.send(connection, due, lane)).collect();
        let flushed = tokio::time::timeout(REPLY_TIMEOUT, connection.flush()).await;
        let mut status = flushed.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        for sent in sent {
            if status.is_ok() {
                let reply = tokio::time::timeout(REPLY_TIMEOUT, connection.read()).await;
                match reply.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into())) {
                    Ok(reply) => {
                        self.generator.on_completed(&sent.request);
                        self.on_reply(&sent, &reply);
                        continue;
                    }
                    Err(error) => status = Err(error),
                }
            }
            self.generator.on_completed(&sent.request);
            self.on_no_reply(&sent);
        }
        status
    }

    fn send(&mut self, connection: &mut Connection<Socket>, due: Instant, lane: usize) -> InFlight {
        let request = self.generator.next();
        let key = request.key.as_bytes();
        match (&request.value, &self.level) {
            (None, None) => connection.push(&[b"GET", key]),
            (Some(value), None) => connection.push(&[b"SET", key, value]),
            (None, Some(level)) => connection.push(&[b"Q.GET", key, b"LEVEL", level.as_bytes()]),
            (Some(value), Some(level)) => connection.push(&[b"Q.PUT", key, value, b"LEVEL", level.as_bytes()]),
        }
        let invoked_us = self.shared.borrow().recorder.as_ref().map_or(0, Recorder::now_us);
        InFlight { request, due, invoked_us, lane }
    }

    fn on_reply(&mut self, sent: &InFlight, reply: &Reply) {
        let now = Instant::now();
        let shared = &mut *self.shared.borrow_mut();
        let found = match (&sent.request.value, reply) {
            (_, Reply::Error(text)) => Err(text.clone()),
            (None, reply) => Ok(ReadResult::from_reply(reply, self.size)),
            (Some(_), _) => Ok(ReadResult::Nothing),
        };
        if now >= self.begin && sent.due >= self.begin && sent.due < self.end.get() {
            let measured = &mut shared.measured;
            match &found {
                Ok(found) => {
                    measured.answered += 1;
                    measured.missing += u64::from(sent.request.value.is_none() && *found == ReadResult::Nothing);
                    measured.wrong_values += u64::from(*found == ReadResult::Wrong);
                    let latency = now.saturating_duration_since(sent.due).as_nanos() as u64;
                    let histogram =
                        if sent.request.value.is_some() { &mut measured.writes } else { &mut measured.reads };
                    histogram.saturating_record(latency);
                }
                Err(text) => {
                    measured.errors += 1;
                    measured.first_error.get_or_insert_with(|| text.clone());
                }
            }
        }
        let ending = match (&found, &sent.request.value) {
            (Ok(_), _) => OpOutcome::Ok,
            (Err(_), None) => OpOutcome::Fail,
            // The error text is not interpreted here, and an error may come after the write was already forwarded.
            (Err(_), Some(_)) => OpOutcome::Unknown,
        };
        let value = match (&sent.request.value, &found) {
            (Some(written), _) => name_of(written, self.size).map(str::as_bytes),
            (None, Ok(ReadResult::Name(name))) => Some(name.as_bytes()),
            (None, Ok(ReadResult::Wrong)) => Some(b"(a value that no client wrote)".as_slice()),
            (None, Ok(ReadResult::Nothing) | Err(_)) => None,
        };
        Self::record(&mut shared.recorder, &mut self.lanes[sent.lane], self.level.as_deref(), sent, value, ending);
    }

    fn on_no_reply(&mut self, sent: &InFlight) {
        let shared = &mut *self.shared.borrow_mut();
        if Instant::now() >= self.begin {
            shared.measured.unanswered += 1;
        }
        let written = sent.request.value.as_deref().and_then(|written| name_of(written, self.size));
        let value = written.map(str::as_bytes);
        Self::record(
            &mut shared.recorder,
            &mut self.lanes[sent.lane],
            self.level.as_deref(),
            sent,
            value,
            OpOutcome::Unknown,
        );
    }

    fn record(
        recorder: &mut Option<Recorder>,
        names: &mut ClientName,
        level: Option<&str>,
        sent: &InFlight,
        value: Option<&[u8]>,
        ending: OpOutcome,
    ) {
        let Some(recorder) = recorder else { return };
        let is_read = sent.request.value.is_none();
        recorder.add(&Operation {
            client: names.current(),
            verb: if is_read { Verb::Get } else { Verb::Put },
            key: &sent.request.key,
            expected: None,
            value,
            invoked_us: sent.invoked_us,
            returned_us: recorder.now_us(),
            ending: if is_read && ending == OpOutcome::Unknown { OpOutcome::Fail } else { ending },
            version: None,
            via: None,
            level,
        });
        if ending == OpOutcome::Unknown && !is_read {
            names.renew();
        }
    }
}

/// The result of a read.
#[derive(PartialEq, Eq)]
enum ReadResult {
    Nothing,
    Name(String),
    Wrong,
}

impl ReadResult {
    fn from_reply(reply: &Reply, size: usize) -> Self {
        match reply {
            Reply::Null => ReadResult::Nothing,
            Reply::BulkString(bytes) => {
                name_of(bytes, size).map_or(ReadResult::Wrong, |name| ReadResult::Name(name.to_string()))
            }
            // `Q.GET` replies with an array; search it for the value.
            Reply::Array(items) => {
                let found = items.iter().map(|item| ReadResult::from_reply(item, size));
                found.into_iter().find(|found| matches!(found, ReadResult::Name(_))).unwrap_or(ReadResult::Nothing)
            }
            Reply::SimpleString(_) | Reply::Integer(_) | Reply::Error(_) => ReadResult::Wrong,
        }
    }
}
