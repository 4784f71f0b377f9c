//! The open RESP connections of a node, for `CLIENT LIST` and `CLIENT KILL`.
//!
//! Each session keeps its own entry up to date, and removes it when it ends.

use quorate_core::types::time::Instant;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Debug, Default)]
pub(crate) struct Registry {
    by_id: RefCell<BTreeMap<u64, Rc<Connection>>>,
    has_new_kills: Cell<bool>,
}

/// How a connection arrived.
#[derive(Clone, Debug, Default)]
pub(crate) struct Arrival {
    /// The client's address.
    pub(crate) peer: String,
    /// The address that it connected to; empty if it has none.
    pub(crate) local: String,
    /// Whether it used `listen.cluster_client`.
    pub(crate) is_on_cluster_listener: bool,
}

/// The part of a connection's state that other connections can see.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) id: u64,
    pub(super) arrival: Arrival,
    pub(super) connected_at: Instant,
    pub(super) identity: RefCell<Identity>,
    /// The name and the time of the latest command.
    pub(super) last_command: Cell<(&'static str, Instant)>,
    pub(super) input_bytes: Cell<usize>,
    pub(super) output_bytes: Cell<usize>,
    /// The number of commands queued since `MULTI`.
    pub(super) queued: Cell<Option<usize>>,
    pub(super) is_killed: Cell<bool>,
}

/// The settings of a connection that only its login and connection commands change.
#[derive(Debug, Default)]
pub(super) struct Identity {
    /// Empty before a login.
    pub(super) user: String,
    pub(super) name: String,
    pub(super) lib_name: String,
    pub(super) lib_version: String,
    pub(super) protocol: i64,
}

impl Registry {
    pub(super) fn add(&self, id: u64, arrival: Arrival, now: Instant) -> Rc<Connection> {
        let connection = Rc::new(Connection {
            id,
            arrival,
            connected_at: now,
            identity: RefCell::default(),
            last_command: Cell::new(("NULL", now)),
            input_bytes: Cell::new(0),
            output_bytes: Cell::new(0),
            queued: Cell::new(None),
            is_killed: Cell::new(false),
        });
        self.by_id.borrow_mut().insert(id, Rc::clone(&connection));
        connection
    }

    pub(super) fn remove(&self, id: u64) {
        self.by_id.borrow_mut().remove(&id);
    }

    /// Returns all connections, oldest first.
    pub(super) fn connections(&self) -> Vec<Rc<Connection>> {
        self.by_id.borrow().values().cloned().collect()
    }

    pub(super) fn kill(&self, connection: &Connection) {
        connection.is_killed.set(true);
        self.has_new_kills.set(true);
        self.remove(connection.id);
    }

    /// Returns whether a connection was killed since the last call.
    pub(crate) fn take_new_kills(&self) -> bool {
        self.has_new_kills.take()
    }
}

impl Connection {
    pub(super) fn age_seconds(&self, now: Instant) -> u64 {
        now.since(self.connected_at).as_micros() / 1_000_000
    }

    /// Returns the line of `CLIENT LIST` and `CLIENT INFO`.
    pub(super) fn line(&self, now: Instant) -> String {
        let Self { id, arrival: Arrival { peer, local, .. }, .. } = self;
        let Identity { user, name, lib_name, lib_version, protocol } = &*self.identity.borrow();
        let (command, at) = self.last_command.get();
        let (age, idle) = (self.age_seconds(now), now.since(at).as_micros() / 1_000_000);
        let (flags, queued) = self.queued.get().map_or(("N", -1), |queued| ("x", queued as i64));
        let (input, output) = (self.input_bytes.get(), self.output_bytes.get());
        format!(
            "id={id} addr={peer} laddr={local} name={name} age={age} idle={idle} flags={flags} db=0 sub=0 psub=0 \
             ssub=0 multi={queued} qbuf={input} omem={output} cmd={command} user={user} lib-name={lib_name} \
             lib-ver={lib_version} resp={protocol}\n"
        )
    }
}
