//! TCP relays between the demo's nodes, which allow network partitions without root privileges.
//!
//! Each node is configured with the address of a dedicated relay for each of its peers. A relay forwards bytes in both
//! directions, and checks the state of the direction before each chunk:
//!
//! - *open*: data is forwarded;
//! - *stalled*: nothing is forwarded and neither end is notified, as with packet loss; pending data is delivered after
//!   healing;
//! - *severed*: existing connections are closed and new ones are closed immediately, as when a host refuses
//!   connections.
//!
//! A link may also have a delay, for which the relay holds each chunk. This does not limit the bandwidth.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use quorate_server::client::dial;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_local;
use tokio::time::Instant;

/// The state of one direction of a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Flow {
    #[default]
    Open,
    Stalled,
    Severed,
}

/// The state of all directions.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Flows {
    nodes: usize,
    states: Vec<Flow>,
}

impl Flows {
    fn get(&self, from: usize, to: usize) -> Flow {
        self.states[from * self.nodes + to]
    }
}

/// All links of a cluster. Node indices start at 0.
#[derive(Debug)]
pub(super) struct Links {
    state: watch::Sender<Flows>,
    /// The port that `from` dials to reach `to`, at index `from * nodes + to`.
    ports: Vec<u16>,
    nodes: usize,
}

impl Links {
    /// Starts one relay for each ordered pair of nodes. `peer_ports` are the ports on which the nodes will listen, and
    /// `delay` gives the one-way delay between two nodes.
    pub(super) async fn start(peer_ports: &[u16], delay: impl Fn(usize, usize) -> Duration) -> io::Result<Self> {
        let nodes = peer_ports.len();
        let (state, _) = watch::channel(Flows { nodes, states: vec![Flow::Open; nodes * nodes] });
        let mut ports = vec![0; nodes * nodes];
        for from in 0..nodes {
            for to in (0..nodes).filter(|to| *to != from) {
                let listener = TcpListener::bind("127.0.0.1:0").await?;
                ports[from * nodes + to] = listener.local_addr()?.port();
                let relay = Relay {
                    from,
                    to,
                    target: format!("127.0.0.1:{}", peer_ports[to]),
                    delay: delay(from, to),
                    state: state.subscribe(),
                };
                spawn_local(Rc::new(relay).accept(listener));
            }
        }
        Ok(Links { state, ports, nodes })
    }

    /// Returns the port that `from` dials to reach `to`.
    pub(super) fn port(&self, from: usize, to: usize) -> u16 {
        assert_ne!(from, to, "a node has no link to itself");
        self.ports[from * self.nodes + to]
    }

    /// Sets the state of one direction.
    pub(super) fn set(&self, from: usize, to: usize, flow: Flow) {
        self.state.send_modify(|flows| flows.states[from * flows.nodes + to] = flow);
    }

    /// Sets both directions of every link between two groups to `flow`.
    pub(super) fn cut(&self, left: &[usize], right: &[usize], flow: Flow) {
        for &a in left {
            for &b in right {
                self.set(a, b, flow);
                self.set(b, a, flow);
            }
        }
    }

    /// Sets both directions of every link between `inside` and the other nodes to `flow`.
    pub(super) fn isolate(&self, inside: &[usize], flow: Flow) {
        let outside: Vec<usize> = (0..self.nodes).filter(|node| !inside.contains(node)).collect();
        self.cut(inside, &outside, flow);
    }

    /// Opens all links.
    pub(super) fn heal(&self) {
        self.state.send_modify(|flows| flows.states.fill(Flow::Open));
    }

    /// Returns the directions that are not open.
    pub(super) fn closed(&self) -> Vec<(usize, usize, Flow)> {
        let flows = self.state.borrow();
        let pairs = (0..self.nodes).flat_map(|from| (0..self.nodes).map(move |to| (from, to)));
        pairs.map(|(from, to)| (from, to, flows.get(from, to))).filter(|(.., flow)| *flow != Flow::Open).collect()
    }
}

/// The relay that `from` dials to reach `to`.
struct Relay {
    from: usize,
    to: usize,
    target: String,
    /// The delay in each direction.
    delay: Duration,
    state: watch::Receiver<Flows>,
}

/// Timeout for a relay's connection to the real peer.
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of chunks in transit in one direction of a delayed link, above which the relay stops reading.
const CHUNKS_IN_TRANSIT_MAX: usize = 1_024;

impl Relay {
    async fn accept(self: Rc<Self>, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((inbound, _)) => {
                    spawn_local(Rc::clone(&self).connect(inbound));
                }
                // Most likely out of file descriptors. The dialling node retries, so keep accepting.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }

    async fn connect(self: Rc<Self>, inbound: tokio::net::TcpStream) {
        let (forward, backward) = ((self.from, self.to), (self.to, self.from));
        let mut state = self.state.clone();
        // While a direction is stalled, the handshake packets count as lost, so do not connect yet.
        if !wait_until_open(&mut state, forward).await || !wait_until_open(&mut state, backward).await {
            return;
        }
        let Ok(outbound) = dial(&self.target, DIAL_TIMEOUT).await else { return };
        if inbound.set_nodelay(true).is_err() {
            return;
        }
        let (inbound_read, inbound_write) = inbound.into_split();
        let (outbound_read, outbound_write) = outbound.into_split();
        // Close the whole connection when either direction ends.
        tokio::select! {
            () = forward_bytes(inbound_read, outbound_write, self.state.clone(), forward, self.delay) => {}
            () = forward_bytes(outbound_read, inbound_write, self.state.clone(), backward, self.delay) => {}
        }
    }
}

/// Waits while a direction is stalled. Returns `true` if it is open and `false` if it is severed.
async fn wait_until_open(state: &mut watch::Receiver<Flows>, (from, to): (usize, usize)) -> bool {
    let settled = state.wait_for(|flows| flows.get(from, to) != Flow::Stalled).await;
    settled.is_ok_and(|flows| flows.get(from, to) == Flow::Open)
}

/// Forwards one direction until it is severed or either end closes.
async fn forward_bytes(
    read: OwnedReadHalf,
    mut write: OwnedWriteHalf,
    mut state: watch::Receiver<Flows>,
    pair: (usize, usize),
    delay: Duration,
) {
    let (sender, mut in_transit) = mpsc::channel(if delay.is_zero() { 1 } else { CHUNKS_IN_TRANSIT_MAX });
    let reading = read_chunks(read, sender, state.clone(), pair);
    let receive = async {
        reading.await;
        // The chunks that were read before the end of the stream are still delivered.
        std::future::pending().await
    };
    let deliver = async {
        while let Some((read_at, chunk)) = in_transit.recv().await {
            // Even a timer that is already due can take a millisecond.
            if !delay.is_zero() {
                tokio::time::sleep_until(read_at + delay).await;
            }
            if !wait_until_open(&mut state, pair).await || write.write_all(&chunk).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = receive => {}
        () = deliver => {}
    }
}

/// Reads one direction until it is severed or closed, and queues each chunk with the time of its arrival.
async fn read_chunks(
    mut read: OwnedReadHalf,
    in_transit: mpsc::Sender<(Instant, Vec<u8>)>,
    mut state: watch::Receiver<Flows>,
    pair: (usize, usize),
) {
    let mut buffer = vec![0; 64 << 10];
    loop {
        if !wait_until_open(&mut state, pair).await {
            return;
        }
        let length = tokio::select! {
            biased;
            changed = state.changed() => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
            length = read.read(&mut buffer) => match length {
                Ok(0) | Err(_) => return,
                Ok(length) => length,
            },
        };
        if in_transit.send((Instant::now(), buffer[..length].to_vec())).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpStream;
    use tokio::time::timeout;

    const SHORT: Duration = Duration::from_millis(150);

    async fn echo_listener() -> (u16, tokio::task::JoinHandle<()>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let echo = spawn_local(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                spawn_local(async move {
                    let (mut read, mut write) = stream.split();
                    let _ = tokio::io::copy(&mut read, &mut write).await;
                });
            }
        });
        (port, echo)
    }

    fn run(test: impl Future<Output = ()>) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        tokio::task::LocalSet::new().block_on(&runtime, test);
    }

    async fn is_echoed(stream: &mut TcpStream, byte: u8) -> bool {
        stream.write_all(&[byte]).await.unwrap();
        let mut answer = [0];
        matches!(timeout(SHORT, stream.read_exact(&mut answer)).await, Ok(Ok(_))) && answer == [byte]
    }

    #[test]
    fn stalled_link_delays_data_until_healed() {
        run(async {
            let (port, _echo) = echo_listener().await;
            let links = Links::start(&[1, port], |_, _| Duration::ZERO).await.unwrap();
            let mut stream = TcpStream::connect(("127.0.0.1", links.port(0, 1))).await.unwrap();
            assert!(is_echoed(&mut stream, 1).await);
            links.cut(&[0], &[1], Flow::Stalled);
            assert_eq!(links.closed().len(), 2);
            assert!(!is_echoed(&mut stream, 2).await, "a stalled link forwards nothing");
            links.heal();
            let mut answer = [0];
            timeout(SHORT, stream.read_exact(&mut answer))
                .await
                .expect("pending data is delivered after healing")
                .unwrap();
            assert_eq!(answer, [2]);
        });
    }

    #[test]
    fn severed_link_closes_existing_and_new_connections() {
        run(async {
            let (port, _echo) = echo_listener().await;
            let links = Links::start(&[1, port], |_, _| Duration::ZERO).await.unwrap();
            let address = ("127.0.0.1", links.port(0, 1));
            let mut stream = TcpStream::connect(address).await.unwrap();
            assert!(is_echoed(&mut stream, 1).await);
            links.cut(&[0], &[1], Flow::Severed);
            assert_eq!(timeout(SHORT, stream.read(&mut [0])).await.expect("the connection is closed").unwrap_or(0), 0);
            let mut second = TcpStream::connect(address).await.unwrap();
            assert_eq!(timeout(SHORT, second.read(&mut [0])).await.expect("the connection is closed").unwrap_or(0), 0);
            links.heal();
            let mut third = TcpStream::connect(address).await.unwrap();
            assert!(is_echoed(&mut third, 3).await);
        });
    }

    #[test]
    fn delayed_link_keeps_the_order_and_overlaps_the_delays() {
        run(async {
            let (port, _echo) = echo_listener().await;
            let links = Links::start(&[1, port], |_, _| SHORT).await.unwrap();
            let mut stream = TcpStream::connect(("127.0.0.1", links.port(0, 1))).await.unwrap();
            stream.set_nodelay(true).unwrap();
            let (sent, mut answer) = ((0..100).collect::<Vec<u8>>(), [0; 100]);
            let mut last_sent = Instant::now();
            for &byte in &sent {
                tokio::time::sleep(Duration::from_millis(1)).await;
                last_sent = Instant::now();
                stream.write_all(&[byte]).await.unwrap();
            }
            stream.read_exact(&mut answer).await.unwrap();
            assert_eq!(answer[..], sent);
            assert!((2 * SHORT..50 * SHORT).contains(&last_sent.elapsed()), "{:?}", last_sent.elapsed());
        });
    }

    #[test]
    fn link_can_be_blocked_in_one_direction() {
        run(async {
            let (port, _echo) = echo_listener().await;
            let links = Links::start(&[1, port], |_, _| Duration::ZERO).await.unwrap();
            let mut stream = TcpStream::connect(("127.0.0.1", links.port(0, 1))).await.unwrap();
            assert!(is_echoed(&mut stream, 1).await);
            links.set(1, 0, Flow::Stalled);
            assert!(!is_echoed(&mut stream, 2).await, "the echo does not come back");
            links.heal();
            assert!(!is_echoed(&mut stream, 3).await, "the earlier echo arrives first");
        });
    }
}
