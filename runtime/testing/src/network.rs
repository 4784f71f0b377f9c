//! The connections between clients and nodes. As in TCP, each direction delivers a prefix of its bytes, in order.
//!
//! A client acts at Tokio's time, which has steps of a millisecond. A node acts at the cluster's time, which has steps of
//! a microsecond and is never ahead. All times here are the cluster's.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::types::id::NodeId;
use quorate_sim::internal::CLIENTS_START;
use quorate_traces::{ConnectionFault, ConnectionFaultKind, Connections, Latency, Plan};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::journal::{Journal, Origin};
use crate::random::{Purpose, Random};
use crate::traffic::{Side, Write};

/// The unread replies that a connection holds before its node must wait, without and with a split.
const WINDOW_BYTES: usize = 256 << 10;
const SPLIT_WINDOW_BYTES: usize = 300;
/// The longest pause between the pieces of a split write, in microseconds.
const PIECE_GAP_MAX: u64 = 400;

#[derive(Debug)]
pub(crate) struct Network {
    /// Tokio's time at [`CLIENTS_START`].
    start: Instant,
    /// Tells the host that it has work before its next timer.
    pub(crate) wakeup: Arc<Notify>,
    links: Mutex<Links>,
}

/// One end of the connection with this number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    pub(crate) link: usize,
    pub(crate) side: Side,
}

#[derive(Debug)]
pub(crate) struct Links {
    /// The time of the last delivery.
    pub(crate) now: u64,
    pub(crate) traffic: Vec<Write>,
    /// Only an application test has one, and only until it ends.
    pub(crate) journal: Option<Journal>,
    all: Vec<Link>,
    /// The packets in flight with their receivers, by time and number.
    arrivals: BTreeMap<(u64, u64), (End, Packet)>,
    packets: u64,
    faults: Vec<ConnectionFault>,
    latency_max: u64,
    random: Random,
}

#[derive(Debug)]
struct Link {
    node: usize,
    machine: u32,
    /// Whether a fault has reset it. It then carries nothing more.
    is_cut: bool,
    /// By receiving side.
    pipes: [Pipe; 2],
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Pipe {
    last_arrival: u64,
    arrived: BytesMut,
    /// The bytes that are in flight, or have arrived and were not read.
    unread: usize,
    is_finished: bool,
    is_reset: bool,
    is_reader_gone: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Debug)]
enum Packet {
    Open,
    Data(Bytes),
    Finish,
    Reset,
}

impl Network {
    /// Must be called within the run's Tokio runtime.
    pub(crate) fn new(plan: &Plan) -> Arc<Self> {
        let latency_max = if let Latency::Uniform { max, .. } = plan.shape.net.client_latency { max } else { 500 };
        let links = Links {
            now: 0,
            traffic: Vec::new(),
            journal: None,
            all: Vec::new(),
            arrivals: BTreeMap::new(),
            packets: 0,
            faults: plan.connection_faults.clone(),
            latency_max,
            random: Random::new(plan.shape.seed, Purpose::Network),
        };
        Arc::new(Self { start: Instant::now(), wakeup: Arc::default(), links: Mutex::new(links) })
    }

    /// Returns the clients' time.
    pub(crate) fn now(&self) -> u64 {
        CLIENTS_START + self.start.elapsed().as_micros() as u64
    }

    pub(crate) fn instant_of(&self, at: u64) -> Instant {
        self.start + Duration::from_micros(at.saturating_sub(CLIENTS_START))
    }

    pub(crate) fn links(&self) -> MutexGuard<'_, Links> {
        lock(&self.links)
    }

    /// Gives the journal, if there is one, and the clients' time to `update`.
    pub(crate) fn journal<T>(&self, update: impl FnOnce(&mut Journal, u64) -> T) -> Option<T> {
        self.links().journal.as_mut().map(|journal| update(journal, self.now()))
    }
}

impl End {
    fn peer(self) -> Self {
        Self { side: self.side.other(), ..self }
    }
}

impl Links {
    /// Opens a connection, and returns the client's end.
    pub(crate) fn open(&mut self, now: u64, origin: &Origin, node: usize) -> End {
        let end = End { link: self.all.len(), side: Side::Client };
        self.all.push(Link { node, machine: origin.machine, is_cut: false, pipes: Default::default() });
        self.record(|journal| journal.on_open(end.link, origin.clone(), NodeId(node as u32 + 1)));
        self.send(now, end, Packet::Open);
        end
    }

    /// Sends as many bytes as the connection accepts, and returns their number.
    pub(crate) fn write(&mut self, now: u64, from: End, bytes: &[u8]) -> io::Result<usize> {
        if self.pipe(from).is_reset {
            return Err(ErrorKind::ConnectionReset.into());
        }
        let accepted = match self.window(from) {
            0 => return Err(ErrorKind::WouldBlock.into()),
            window => window.min(bytes.len()),
        };
        let mut bytes = Bytes::copy_from_slice(&bytes[..accepted]);
        self.traffic.push(Write { at: now, node: self.all[from.link].node, by: from.side, bytes: bytes.clone() });
        self.record(|journal| journal.on_write(now, from.link, from.side, &bytes));
        self.pipe(from.peer()).unread += accepted;

        let loss = match from.side {
            Side::Client => ConnectionFaultKind::LoseRequests,
            Side::Node => ConnectionFaultKind::LoseReplies,
        };
        let is_cut = self.fault_end(now, from, loss).is_some() && self.random.below(2) == 0;
        if is_cut {
            bytes.truncate(self.random.below(accepted as u64 + 1) as usize);
        }

        let is_split = self.fault_end(now, from, ConnectionFaultKind::Split).is_some();
        let mut at = now;
        while !bytes.is_empty() {
            let length = if is_split { 1 + self.random.below(bytes.len() as u64) as usize } else { bytes.len() };
            self.send(at, from, Packet::Data(bytes.split_to(length)));
            at += self.random.below(PIECE_GAP_MAX);
        }

        if is_cut {
            self.send(at, from, Packet::Reset);
            self.send(at, from.peer(), Packet::Reset);
            self.all[from.link].is_cut = true;
        }
        Ok(accepted)
    }

    pub(crate) fn poll_writable(&mut self, from: End, waker: &Waker) -> Poll<()> {
        if self.pipe(from).is_reset || self.window(from) > 0 {
            return Poll::Ready(());
        }
        self.pipe(from.peer()).writer = Some(waker.clone());
        Poll::Pending
    }

    /// Takes up to `bytes_max` of the bytes that have arrived. None mean the end of the stream.
    pub(crate) fn poll_read(&mut self, end: End, waker: &Waker, bytes_max: usize) -> Poll<io::Result<BytesMut>> {
        let pipe = self.pipe(end);
        if !pipe.arrived.is_empty() || pipe.is_finished {
            let bytes = pipe.arrived.split_to(bytes_max.min(pipe.arrived.len()));
            pipe.unread -= bytes.len();
            wake(&mut pipe.writer);
            return Poll::Ready(Ok(bytes));
        }
        if pipe.is_reset {
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        pipe.reader = Some(waker.clone());
        Poll::Pending
    }

    /// Ends the bytes from one end.
    pub(crate) fn finish(&mut self, now: u64, from: End) {
        self.send(now, from, Packet::Finish);
    }

    /// Closes one end. As in TCP, data that it will never read resets the connection.
    pub(crate) fn close(&mut self, now: u64, end: End) {
        let pipe = self.pipe(end);
        pipe.is_reader_gone = true;
        let packet = if pipe.arrived.is_empty() { Packet::Finish } else { Packet::Reset };
        self.send(now, end, packet);
        if end.side == Side::Client {
            self.record(|journal| journal.on_end(now, end.link, Side::Client));
        }
    }

    pub(crate) fn next_arrival(&self) -> Option<u64> {
        self.arrivals.keys().next().map(|(at, _)| *at)
    }

    /// Delivers the packets that are due at `now`. Returns the new connections, with their nodes.
    pub(crate) fn deliver(&mut self, now: u64) -> Vec<(usize, End)> {
        self.now = now;
        let mut opened = Vec::new();
        while let Some(first) = self.arrivals.first_entry().filter(|first| first.key().0 <= now) {
            let (to, packet) = first.remove();
            self.record_arrival(to, &packet);
            let pipe = self.pipe(to);
            wake(&mut pipe.reader);
            match packet {
                Packet::Open => opened.push((self.all[to.link].node, to)),
                Packet::Data(_) if pipe.is_reader_gone => self.send(now, to, Packet::Reset),
                Packet::Data(bytes) => pipe.arrived.extend_from_slice(&bytes),
                Packet::Finish => pipe.is_finished = true,
                Packet::Reset => {
                    pipe.is_reset = true;
                    wake(&mut self.pipe(to.peer()).writer);
                }
            }
        }
        opened
    }

    fn record(&mut self, update: impl FnOnce(&mut Journal)) {
        if let Some(journal) = &mut self.journal {
            update(journal);
        }
    }

    fn record_arrival(&mut self, to: End, packet: &Packet) {
        let (now, is_read) = (self.now, !self.pipe(to).is_reader_gone);
        self.record(|journal| match packet {
            Packet::Data(bytes) if is_read => journal.on_arrival(now, to.link, to.side, bytes.len()),
            Packet::Finish | Packet::Reset if to.side == Side::Client => journal.on_end(now, to.link, Side::Node),
            Packet::Open | Packet::Data(_) | Packet::Finish | Packet::Reset => {}
        });
    }

    fn send(&mut self, now: u64, from: End, packet: Packet) {
        if self.all[from.link].is_cut {
            return;
        }
        let stall = match from.side {
            Side::Client => ConnectionFaultKind::StallRequests,
            Side::Node => ConnectionFaultKind::StallReplies,
        };
        let latency = 1 + self.latency_max - self.random.below(self.latency_max / 2 + 1);
        let earliest = self.fault_end(now, from, stall).unwrap_or(now) + latency;

        let pipe = self.pipe(from.peer());
        let at = earliest.max(pipe.last_arrival);
        pipe.last_arrival = at;
        self.packets += 1;
        self.arrivals.insert((at, self.packets), (from.peer(), packet));
    }

    /// Returns the number of bytes that one end may write now. Only nodes are held up.
    fn window(&mut self, from: End) -> usize {
        let size = match from.side {
            Side::Client => usize::MAX,
            Side::Node if self.fault_end(self.now, from, ConnectionFaultKind::Split).is_some() => SPLIT_WINDOW_BYTES,
            Side::Node => WINDOW_BYTES,
        };
        size.saturating_sub(self.pipe(from.peer()).unread)
    }

    /// Returns the end of a connection's current fault of this kind.
    fn fault_end(&self, now: u64, end: End, kind: ConnectionFaultKind) -> Option<u64> {
        let link = &self.all[end.link];
        let is_affected = |fault: &&ConnectionFault| match fault.of {
            Connections::All => true,
            Connections::Node(node) => node.0 as usize == link.node + 1,
            Connections::Machine(machine) => machine == link.machine,
            Connections::Between(machine, node) => machine == link.machine && node.0 as usize == link.node + 1,
        };
        let current = self.faults.iter().filter(|fault| fault.kind == kind && (fault.at..fault.until).contains(&now));
        current.filter(is_affected).map(|fault| fault.until).max()
    }

    /// Returns the direction that leads to an end.
    fn pipe(&mut self, to: End) -> &mut Pipe {
        &mut self.all[to.link].pipes[to.side as usize]
    }
}

/// Locks a mutex, also after the panic that fails a run.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}
