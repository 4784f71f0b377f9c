//! The benchmark's clients: they send requests, measure latency and record the history.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::task::LocalSet;

use super::Bench;
use super::preload::fill;
use super::timer::Pace;
use super::workload::{Drawer, Known, Request, name_of};
use crate::cli::console::{self, Console};
use crate::cli::error_reply::authenticate;
use crate::cli::exit::{Exit, Failure, OrExit, words};
use crate::cli::history_writer::{Ending, Names, Operation, Recorder};
use crate::cli::interrupt::interrupted;
use quorate_server::client::{Connection, Reply, Verb};

/// Delay before a client retries a failed connection.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);
const CONNECT_PATIENCE: Duration = Duration::from_secs(1);
/// Time after which a request counts as unanswered.
const PATIENCE: Duration = Duration::from_secs(30);

/// The results of a benchmark.
pub(super) struct Measured {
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

struct Progress {
    measured: Measured,
    recorder: Option<Recorder>,
    connected: bool,
}

/// A request in flight.
struct Sent {
    request: Request,
    /// The scheduled send time; in a closed loop, the actual send time.
    due: Instant,
    invoked_us: u64,
    /// The request's slot in the pipeline. In a history, overlapping operations must belong to different clients.
    lane: usize,
}

pub(super) async fn run(bench: &Bench, console: &Console) -> Result<Measured, Failure> {
    let histogram = || Histogram::new_with_bounds(1_000, 600_000_000_000, 3).expect("the histogram bounds are valid");
    let measured = Measured {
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
    let password = bench.password.read()?.map(Rc::from);
    let recorder = RefCell::new(bench.record.as_deref().map(console::create).transpose()?.map(Recorder::new));
    if bench.mix.reads > 0 && !bench.no_fill {
        fill(bench, password.as_deref(), &recorder, console).await?;
    }
    let recorder = recorder.into_inner();
    let shared = Rc::new(RefCell::new(Progress { measured, recorder, connected: false }));
    let known = Known::new(bench.keys);
    let begin = Instant::now() + bench.warmup;
    let end = Rc::new(Cell::new(begin + bench.time));
    let pace = Pace::start().or_exit(Exit::Io)?;
    let mut tasks = LocalSet::new();
    for number in 0..bench.clients {
        let drawer = Drawer::new(bench, number, Rc::clone(&known));
        let (password, shared) = (password.clone(), Rc::clone(&shared));
        let client = Client::new(bench, number, password, drawer, shared, pace.clone(), (begin, Rc::clone(&end)));
        tasks.spawn_local(client.run());
    }
    let mut progress = console.progress((bench.warmup + bench.time).as_secs().max(1), "bench");
    let started = Instant::now();
    let (watched, until) = (Rc::clone(&shared), Rc::clone(&end));
    tasks.spawn_local(async move {
        while Instant::now() < until.get() {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let shared = watched.borrow();
            let answered = shared.measured.answered;
            progress.at(started.elapsed().as_secs(), || format!("{answered} answered"));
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
    Ok(Measured { unreachable: !shared.connected, ..shared.measured })
}

struct Client {
    address: String,
    password: Option<Rc<[u8]>>,
    /// One client name per pipeline slot.
    lanes: Vec<Names>,
    level: Option<String>,
    drawer: Drawer,
    size: usize,
    pipeline: usize,
    schedule: Option<Schedule>,
    pace: Pace,
    shared: Rc<RefCell<Progress>>,
    begin: Instant,
    end: Rc<Cell<Instant>>,
}

/// The send times of an open-loop client: evenly spaced, with a different offset for each client.
struct Schedule {
    started: Instant,
    first: Duration,
    every: Duration,
    sent: u32,
}

impl Schedule {
    fn next(&self) -> Instant {
        self.started + self.first + self.every * self.sent
    }
}

impl Client {
    fn new(
        bench: &Bench,
        number: u32,
        password: Option<Rc<[u8]>>,
        drawer: Drawer,
        shared: Rc<RefCell<Progress>>,
        pace: Pace,
        (begin, end): (Instant, Rc<Cell<Instant>>),
    ) -> Self {
        let schedule = (bench.rate > 0).then(|| Schedule {
            started: begin - bench.warmup,
            first: Duration::from_secs_f64(f64::from(number) / bench.rate as f64),
            every: Duration::from_secs_f64(f64::from(bench.clients) / bench.rate as f64),
            sent: 0,
        });
        Client {
            address: bench.addr[number as usize % bench.addr.len()].clone(),
            lanes: (0..bench.pipeline).map(|lane| Names::new(format!("c{number}/{lane}"))).collect(),
            level: bench.level.clone(),
            password,
            drawer,
            size: bench.size as usize,
            pipeline: bench.pipeline as usize,
            schedule,
            pace,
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
                        if self.batch(&mut connection).await.is_err() {
                            break;
                        }
                    }
                }
                Err(failure) => {
                    self.shared.borrow_mut().measured.first_error.get_or_insert_with(|| words(&failure.error));
                    tokio::time::sleep(RECONNECT_PAUSE).await;
                }
            }
        }
        if let Some(schedule) = &self.schedule {
            let left = self.end.get().saturating_duration_since(schedule.next().max(self.begin));
            self.shared.borrow_mut().measured.unsent += (left.as_secs_f64() / schedule.every.as_secs_f64()) as u64;
        }
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        let mut connection = Connection::open(&self.address, CONNECT_PATIENCE).await.or_exit(Exit::Unreachable)?;
        if let Some(password) = &self.password {
            authenticate(&mut connection, password, CONNECT_PATIENCE).await?;
        }
        Ok(connection)
    }

    /// Sends the requests that are due, up to the pipeline depth, and reads their replies.
    async fn batch(&mut self, connection: &mut Connection) -> std::io::Result<()> {
        self.drawer.begin_batch();
        let mut batch = Vec::with_capacity(self.pipeline);
        match &mut self.schedule {
            None => (0..self.pipeline).for_each(|_| batch.push(Instant::now())),
            Some(schedule) => {
                self.pace.until(schedule.next().min(self.end.get())).await;
                let now = Instant::now();
                while batch.len() < self.pipeline && schedule.next() <= now && schedule.next() < self.end.get() {
                    batch.push(schedule.next());
                    schedule.sent += 1;
                }
            }
        }
        let sent: Vec<Sent> =
            batch.into_iter().enumerate().map(|(lane, due)| self.send(connection, due, lane)).collect();
        let patience = tokio::time::timeout(PATIENCE, connection.flush()).await;
        let mut broken = patience.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        for sent in sent {
            if broken.is_ok() {
                let reply = tokio::time::timeout(PATIENCE, connection.read()).await;
                match reply.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into())) {
                    Ok(reply) => {
                        self.drawer.ended(&sent.request);
                        self.answered(&sent, &reply);
                        continue;
                    }
                    Err(error) => broken = Err(error),
                }
            }
            self.drawer.ended(&sent.request);
            self.unanswered(&sent);
        }
        broken
    }

    fn send(&mut self, connection: &mut Connection, due: Instant, lane: usize) -> Sent {
        let request = self.drawer.next();
        let key = request.key.as_bytes();
        match (&request.value, &self.level) {
            (None, None) => connection.push(&[b"GET", key]),
            (Some(value), None) => connection.push(&[b"SET", key, value]),
            (None, Some(level)) => connection.push(&[b"Q.GET", key, b"LEVEL", level.as_bytes()]),
            (Some(value), Some(level)) => connection.push(&[b"Q.PUT", key, value, b"LEVEL", level.as_bytes()]),
        }
        let invoked_us = self.shared.borrow().recorder.as_ref().map_or(0, Recorder::now_us);
        Sent { request, due, invoked_us, lane }
    }

    fn answered(&mut self, sent: &Sent, reply: &Reply) {
        let now = Instant::now();
        let shared = &mut *self.shared.borrow_mut();
        let found = match (&sent.request.value, reply) {
            (_, Reply::Error(text)) => Err(text.clone()),
            (None, reply) => Ok(ReadBack::of(reply, self.size)),
            (Some(_), _) => Ok(ReadBack::Nothing),
        };
        if now >= self.begin && sent.due >= self.begin && sent.due < self.end.get() {
            let measured = &mut shared.measured;
            match &found {
                Ok(found) => {
                    measured.answered += 1;
                    measured.missing += u64::from(sent.request.value.is_none() && *found == ReadBack::Nothing);
                    measured.wrong_values += u64::from(*found == ReadBack::Wrong);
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
            (Ok(_), _) => Ending::Ok,
            (Err(_), None) => Ending::Fail,
            // The error text is not interpreted here, and an error may come after the write was already forwarded.
            (Err(_), Some(_)) => Ending::Unknown,
        };
        let value = match (&sent.request.value, &found) {
            (Some(written), _) => name_of(written, self.size).map(str::as_bytes),
            (None, Ok(ReadBack::Name(name))) => Some(name.as_bytes()),
            (None, Ok(ReadBack::Wrong)) => Some(b"(a value that nobody wrote)".as_slice()),
            (None, Ok(ReadBack::Nothing) | Err(_)) => None,
        };
        Self::record(&mut shared.recorder, &mut self.lanes[sent.lane], self.level.as_deref(), sent, value, ending);
    }

    fn unanswered(&mut self, sent: &Sent) {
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
            Ending::Unknown,
        );
    }

    fn record(
        recorder: &mut Option<Recorder>,
        names: &mut Names,
        level: Option<&str>,
        sent: &Sent,
        value: Option<&[u8]>,
        ending: Ending,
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
            ending: if is_read && ending == Ending::Unknown { Ending::Fail } else { ending },
            version: None,
            via: None,
            level,
        });
        if ending == Ending::Unknown && !is_read {
            names.renew();
        }
    }
}

/// The result of a read.
#[derive(PartialEq, Eq)]
enum ReadBack {
    Nothing,
    Name(String),
    Wrong,
}

impl ReadBack {
    fn of(reply: &Reply, size: usize) -> Self {
        match reply {
            Reply::Null => ReadBack::Nothing,
            Reply::BulkString(bytes) => {
                name_of(bytes, size).map_or(ReadBack::Wrong, |name| ReadBack::Name(name.to_string()))
            }
            // `Q.GET` replies with an array; search it for the value.
            Reply::Array(items) => {
                let found = items.iter().map(|item| ReadBack::of(item, size));
                found.into_iter().find(|found| matches!(found, ReadBack::Name(_))).unwrap_or(ReadBack::Nothing)
            }
            Reply::SimpleString(_) | Reply::Integer(_) | Reply::Error(_) => ReadBack::Wrong,
        }
    }
}
