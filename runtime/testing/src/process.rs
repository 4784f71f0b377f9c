//! One life of a task that the simulator may pause and kill, as its connections see it.
//!
//! A client runs tasks of its own, which Tokio keeps polling. So a pause takes effect at the sockets: they neither read
//! nor write until it ends, and after a kill never again.

use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use crate::network::{End, Network, lock};

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) machine: u32,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    is_stopped: bool,
    is_dead: bool,
    waiting: Vec<Waker>,
    connections: Vec<End>,
}

impl Process {
    pub(crate) fn new(name: String, machine: u32) -> Self {
        Self { name, machine, state: Mutex::default() }
    }

    pub(crate) fn add_connection(&self, end: End) {
        lock(&self.state).connections.push(end);
    }

    pub(crate) fn poll_running(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = lock(&self.state);
        if !state.is_stopped {
            return Poll::Ready(());
        }
        if !state.is_dead && !state.waiting.iter().any(|waker| waker.will_wake(cx.waker())) {
            state.waiting.push(cx.waker().clone());
        }
        Poll::Pending
    }

    pub(crate) fn is_dead(&self) -> bool {
        lock(&self.state).is_dead
    }

    pub(crate) fn pause(&self) {
        lock(&self.state).is_stopped = true;
    }

    pub(crate) fn resume(&self) {
        let mut state = lock(&self.state);
        state.is_stopped = false;
        state.waiting.drain(..).for_each(Waker::wake);
    }

    /// Closes the connections, as a kernel does. What they have sent still arrives.
    pub(crate) fn kill(&self, network: &Network) {
        let mut state = lock(&self.state);
        state.is_stopped = true;
        state.is_dead = true;
        network.journal(|journal, now| journal.on_kill(now, &self.name));
        for end in state.connections.drain(..) {
            network.links().close(network.now(), end);
        }
        network.wakeup.notify_one();
    }
}
