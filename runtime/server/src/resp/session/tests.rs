use super::*;
use crate::observe::metrics::Metrics;
use crate::resp::HostRequest;
use crate::secret::Secret;
use crate::security::Security;
use crate::service::token::Tokens;
use crate::view::{Cluster, ClusterView, MemberView, NodeStats};
use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::cluster::Change;
use quorate_core::io::effect::{Outcome, Unavailable};
use quorate_core::io::input::{Command as NodeCommand, KeyRequest, Lifetime};
use quorate_core::types::config::{BootstrapConfig, Member};
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::WallTime;
use quorate_core::types::version::{CausalContext, Content, Summary, Values, Version};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

mod batches;
mod combine;
mod conditional;
mod limits;
mod memory;
mod multi_key;
mod order;
mod read_order;
mod shared_version;
mod siblings;

pub(in crate::resp) fn endpoint(password: Option<&str>, limits: SessionLimits) -> Endpoint {
    let ids = [1, 2, 3].map(NodeId);
    let members = ids.map(|id| Member::new(id, "z", format!("r{id}")));
    let keyspace = |prefix: &'static str, mode| Keyspace::new(Bytes::from_static(prefix.as_bytes()), mode, [3, 2, 2]);
    let modes = [("", Mode::Lww), ("reg/", Mode::Register), ("sib/", Mode::Siblings), ("cas/", Mode::Chain)];
    let keyspaces = modes.map(|(prefix, mode)| keyspace(prefix, mode)).to_vec();
    let bootstrap = BootstrapConfig::checked(ClusterId(1), members.to_vec(), 16, 3, keyspaces).unwrap();
    let views = ids.map(|id| MemberView {
        id,
        name: format!("{id}"),
        host: "127.0.0.1".to_owned(),
        port: 7000 + id.0 as u16,
        peer: format!("127.0.0.1:{}", 8000 + id.0),
        peer_port: 8000 + id.0 as u16,
        admin: String::new(),
    });
    let view = ClusterView::new("test".to_owned(), NodeId(1), bootstrap, views.to_vec());
    let metrics = Arc::new(Metrics::new("0", "0", "0"));
    let (cluster, security) =
        (Rc::new(Cluster::new(view, metrics)), Security::with_password(password.map(Secret::new)));
    Endpoint {
        room: Cell::new(usize::MAX),
        announce_cluster: true,
        orders_pipelines: false,
        ..Endpoint::new(cluster, security, tokens(), limits, 0)
    }
}

fn tokens() -> Tokens {
    Tokens::of("test", None)
}

pub(in crate::resp) fn at(micros: u64) -> Now {
    Now { monotonic: Instant::from_micros(micros), wall: WallTime::from_micros(1_700_000_000_000_000 + micros) }
}

impl HostCall {
    fn node_request(&self) -> &KeyRequest {
        let HostRequest::Node(request) = &self.request else { panic!("these tests make no calls to the host") };
        request.as_key().expect("these tests make no scans")
    }
}

/// A session backed by a mock node, which stores keys in a map and responds only when the test says so. Its requests
/// may overlap, which is the harder case.
struct TestSession {
    session: Session,
    store: BTreeMap<Bytes, Bytes>,
    in_flight: Vec<HostCall>,
    clock: u64,
}

fn session_of(endpoint: Endpoint) -> Session {
    let arrival = Arrival { peer: "127.0.0.1:5".to_owned(), ..Arrival::default() };
    Session::new(Rc::new(endpoint), Remote::default(), 7, arrival, at(0))
}

impl TestSession {
    fn new() -> Self {
        Self::with(None, SessionLimits::default())
    }
    fn with(password: Option<&str>, limits: SessionLimits) -> Self {
        let endpoint = endpoint(password, limits);
        endpoint.cluster.set_stats(NodeStats { keys: 12, is_ready: true, ..NodeStats::default() });
        let session = session_of(endpoint);
        Self { session, store: BTreeMap::new(), in_flight: Vec::new(), clock: 0 }
    }
    /// Replaces the session by one whose endpoint has other settings. The keys and the cluster view stay.
    fn reconnect_with(&mut self, change: impl FnOnce(&mut Endpoint)) {
        let Endpoint { cluster, limits, .. } = &*self.session.exchange.endpoint;
        let mut endpoint = Endpoint { cluster: Rc::clone(cluster), ..endpoint(None, limits.get()) };
        change(&mut endpoint);
        self.session = session_of(endpoint);
    }
    fn now(&mut self) -> Now {
        self.clock += 10;
        at(self.clock)
    }
    /// Delivers bytes as a socket would: into the read buffer, as far as it has space.
    fn feed(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() && self.session.wants_input() {
            let buffer = self.session.read_buffer();
            let room = (buffer.capacity() - buffer.len()).min(bytes.len());
            assert!(room > 0);
            buffer.extend_from_slice(&bytes[..room]);
            bytes = &bytes[room..];
            self.advance();
        }
    }
    fn advance(&mut self) {
        let now = self.now();
        self.session.execute_requests(now, &mut self.in_flight);
    }
    /// Makes the mock node respond to the in-flight call at `index`.
    fn answer_one(&mut self, index: usize) {
        let call = self.in_flight.remove(index);
        let (sequence, KeyRequest { key, command, .. }) = (call.sequence, call.node_request().clone());
        let outcome = match command {
            NodeCommand::Get { .. } | NodeCommand::GetMetadata { .. } => self
                .store
                .get(key.bytes())
                .cloned()
                .map_or(Outcome::Missing, |value| Outcome::Values(Values::one(value))),
            NodeCommand::Remove { .. } => self.store.remove(key.bytes()).map_or(Outcome::Missing, |_| Outcome::Stored),
            NodeCommand::Put { value, .. } | NodeCommand::PutAt { value, .. } => {
                self.store.insert(key.bytes().clone(), value);
                Outcome::Stored
            }
            NodeCommand::Delete { .. } => {
                self.store.remove(key.bytes());
                Outcome::Stored
            }
            NodeCommand::Expire { .. } if self.store.contains_key(key.bytes()) => Outcome::Stored,
            NodeCommand::Expire { .. } => Outcome::Missing,
            NodeCommand::Transaction(_) => Outcome::Unmet { held: None },
            NodeCommand::Attempt(attempt) => {
                let current = self.store.get(key.bytes()).cloned();
                let held = current.clone().map(|value| (version(), Content::Value(value)));
                match attempt.evaluate(held.as_ref(), 1 << 20) {
                    None => Outcome::Unmet { held: current },
                    Some(Content::Value(value)) => {
                        self.store.insert(key.bytes().clone(), value);
                        Outcome::Changed { before: current }
                    }
                    Some(Content::Tombstone) => {
                        self.store.remove(key.bytes());
                        Outcome::Changed { before: current }
                    }
                }
            }
        };
        self.finish(sequence, outcome);
    }
    fn finish(&mut self, sequence: u64, outcome: Outcome) {
        let via = [1, 3].map(NodeId).to_vec();
        let response = ClientResponse { context: context(), acks: 2, via, ..ClientResponse::of(outcome, version()) };
        let now = self.now();
        self.session.on_response(now, sequence, response, &mut self.in_flight);
    }
    fn answer_all(&mut self) {
        while !self.in_flight.is_empty() {
            self.answer_one(0);
            self.advance();
        }
    }
    fn written(&mut self) -> String {
        let mut written = Vec::new();
        let output = self.session.output();
        while output.has_remaining() {
            let chunk = output.chunk().to_vec();
            output.advance(chunk.len());
            written.extend(chunk);
        }
        String::from_utf8_lossy(&written).into_owned()
    }
    /// Sends an inline command and returns its reply, with line endings replaced by spaces.
    fn run(&mut self, line: &str) -> String {
        self.feed(format!("{line}\r\n").as_bytes());
        self.answer_all();
        self.written().replace("\r\n", " ").trim_end().to_owned()
    }
}

fn version() -> Version {
    "17.n2.i9.4".parse().unwrap()
}
fn context() -> CausalContext {
    CausalContext::of(Summary::of(version()))
}

fn encoded(args: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        bytes.extend(format!("${}\r\n", arg.len()).bytes());
        bytes.extend(*arg);
        bytes.extend(b"\r\n");
    }
    bytes
}

#[test]
fn basic_key_commands_reply_like_redis() {
    let mut test = TestSession::new();
    for (line, expected) in [
        ("get k", "$-1"),
        ("SET k hello", "+OK"),
        ("get k", "$5 hello"),
        ("strlen k", ":5"),
        ("strlen none", ":0"),
        ("type k", "+string"),
        ("type none", "+none"),
        ("mset a 1 b 2 c 3", "+OK"),
        ("mget a none b", "*3 $1 1 $-1 $1 2"),
        ("exists a b none a", ":3"),
        ("del a none", ":1"),
        ("unlink b c", ":2"),
        ("exists a b c", ":0"),
        ("mset a 1 b", "-ERR wrong number of arguments for 'mset' command"),
        ("get", "-ERR wrong number of arguments for 'get' command"),
        ("get \"\"", "-ERR a key must be 1 to 4096 bytes long, but this one has 0 bytes"),
        ("mget a \"\"", "-ERR a key must be 1 to 4096 bytes long, but this one has 0 bytes"),
    ] {
        assert_eq!(test.run(line), expected, "{line}");
    }
}

#[test]
fn rejected_command_names_an_alternative() {
    let mut test = TestSession::new();
    for (line, expected) in [
        ("set k v ex 0", "-ERR invalid expire time in 'set' command"),
        ("set k v px soon", "-ERR value is not an integer or out of range"),
        ("set k v ex 9223372036854775807", "-ERR invalid expire time in 'set' command"),
        ("set k v ex", "-ERR syntax error"),
        ("set k v ex 10 px 10", "-ERR syntax error"),
        ("expire k 10 ifeq", "-ERR Unsupported option ifeq"),
        ("set k v level one", "-ERR SET does not support LEVEL; use Q.PUT"),
        ("set k v wrong", "-ERR syntax error"),
        ("rename a b", "-ERR 'rename' is not supported: no command is atomic across keys"),
        ("nonsense\\x01 k", "-ERR unknown command 'nonsense\\\\x01'"),
        ("config set save 1", "-ERR settings cannot be changed with CONFIG"),
        ("cluster meet 1.2.3.4 5", "-ERR CLUSTER commands cannot change the membership"),
        ("select 1", "-ERR DB index is out of range"),
        ("client pause x", "-ERR unknown subcommand"),
    ] {
        let reply = test.run(line);
        assert!(reply.starts_with(expected), "{line}: {reply}");
        assert_eq!(test.store.len(), 0, "nothing was executed");
    }
}

#[test]
fn quorate_commands_report_versions_and_levels() {
    let mut test = TestSession::new();
    let token_of = |key: &str| tokens().encode(key.as_bytes(), &context());
    let token = token_of("k");
    assert_eq!(test.run("q.put k v"), format!("$124 {token}"));
    assert_eq!(
        test.run("q.get k meta level quorum"),
        format!(
            "*14 $6 values *1 $1 v $7 version $10 17.n2.i9.4 $3 ctx $124 {token} $5 level $6 quorum $4 acks :2 \
             $3 via *2 $2 n1 $2 n3 $6 age_ms :1700000000000"
        )
    );
    test.run("hello 3");
    let token = token_of("none");
    assert_eq!(
        test.run("q.get none meta"),
        format!(
            "%7 $6 values *0 $7 version $10 17.n2.i9.4 $3 ctx $124 {token} $5 level $3 r=2 $4 acks :2 \
             $3 via *2 $2 n1 $2 n3 $6 age_ms :1700000000000"
        )
    );
    let token = token_of("reg/k");
    assert_eq!(
        test.run(&format!("q.del reg/k ctx {token} meta")),
        format!("%4 $7 version $10 17.n2.i9.4 $3 ctx $124 {token} $5 level $12 linearizable $4 acks :2")
    );
    assert_eq!(test.run("q.get none"), "_");
    let held = "%4 $7 version $10 17.n2.i9.4 $6 values :1 $5 bytes :1 $6 age_ms :1700000000000";
    assert_eq!(test.run("q.held k"), held);
    assert_eq!(test.run("q.siblings k level one"), "*1 $1 v");
    assert_eq!(
        (test.run("q.siblings none"), test.run("q.version none")),
        ("*0".to_owned(), "$10 17.n2.i9.4".to_owned())
    );
    assert_eq!(test.run("q.siblings k w 1"), "-ERR W applies only to writes; use R for a read");
}

#[test]
fn operator_commands_reach_the_node_once_and_in_order() {
    use quorate_core::Input;
    let mut test = TestSession::new();
    let replies = ["q.epoch", "q.repair", "q.epoch next"].map(|command| test.run(command));
    assert_eq!(replies, [":1", "+OK", ":1"]);

    let inputs = test.session.exchange.endpoint.inputs.take();
    assert!(matches!(inputs[..], [Input::Compare, Input::Propose { change: Change::Nothing }]), "{inputs:?}");
    assert!(test.run("q.epoch last").starts_with("-ERR syntax error"));
}

#[test]
fn set_in_siblings_keyspace_uses_connection_context() {
    let mut test = TestSession::new();
    test.reconnect_with(|endpoint| endpoint.allows_non_atomic_multi = true);
    for (line, seen) in [
        ("set k a", None),
        ("set k b", None),
        ("set sib/k a", None),
        ("set sib/k b", Some(context())),
        ("mset sib/k c sib/other d", Some(context())),
        // `Q.PUT` uses only the context that the client passes explicitly.
        ("q.put sib/k e", None),
        ("set sib/new f", None),
    ] {
        test.feed(format!("{line}\r\n").as_bytes());
        let NodeCommand::Put { context, .. } = &test.in_flight[0].node_request().command else { panic!("{line}") };
        assert_eq!(*context, seen, "{line}");
        test.answer_all();
    }
}

#[test]
fn expiry_reaches_the_node_as_a_duration() {
    let lifetime_of = |micros| Some(Lifetime::For(Duration::from_micros(micros)));
    // In these tests, the node's wall clock starts at 1,700,000,000 s.
    for (line, expected) in [
        ("set k v", Some(Lifetime::Forever)),
        ("set k v ex 10", lifetime_of(10_000_000)),
        ("set k v PX 10", lifetime_of(10_000)),
        ("setex k 10 v", lifetime_of(10_000_000)),
        ("psetex k 10 v", lifetime_of(10_000)),
        ("q.put k v ttl 10", lifetime_of(10_000)),
        ("set k v keepttl", Some(Lifetime::AsBefore)),
        ("set k v exat 1700000010", lifetime_of(9_999_990)),
        // An expiry in the past turns the write into a delete.
        ("set k v pxat 1699999999999", None),
    ] {
        let mut test = TestSession::new();
        test.feed(format!("{line}\r\n").as_bytes());
        let command = &test.in_flight[0].node_request().command;
        let lifetime = if let NodeCommand::Put { ttl: lifetime, .. } = command { Some(*lifetime) } else { None };
        assert_eq!(lifetime, expected, "{line}");
    }
    for (line, after) in [
        ("expire k 10", Some(10_000_000)),
        ("pexpire k 10", Some(10_000)),
        ("expireat k 1700000010", Some(9_999_990)),
        ("pexpireat k 1700000010000", Some(9_999_990)),
        ("persist k", None),
    ] {
        let mut test = TestSession::new();
        test.feed(format!("{line}\r\n").as_bytes());
        let after = after.map(Duration::from_micros);
        assert_eq!(test.in_flight[0].node_request().command, NodeCommand::Expire { after }, "{line}");
    }
}

#[test]
fn ttl_and_pttl_report_remaining_time() {
    let mut test = TestSession::new();
    for line in ["ttl k", "pttl k"] {
        assert_eq!(test.run(line), ":-2", "{line}");
    }
    assert_eq!(
        (test.run("expire k 5"), test.run("persist k"), test.run("expire k -1")),
        (":0".into(), ":0".into(), ":0".into())
    );
    test.run("set k v");
    assert_eq!((test.run("ttl k"), test.run("expire k 5")), (":-1".into(), ":1".into()));
    for (micros, ttl, pttl) in [(1, ":0", ":1"), (1_400_000, ":1", ":1400"), (9_999_990, ":10", ":10000")] {
        for (line, expected) in [("ttl k", ttl), ("pttl k", pttl)] {
            test.feed(format!("{line}\r\n").as_bytes());
            let call = test.in_flight.remove(0).sequence;
            let outcome = Outcome::Values(Values::one(Bytes::from_static(b"v")));
            let lifetime = Some(Duration::from_micros(micros));
            let (now, response) =
                (test.now(), ClientResponse { ttl: lifetime, ..ClientResponse::of(outcome, version()) });
            test.session.on_response(now, call, response, &mut test.in_flight);
            assert_eq!(test.written(), format!("{expected}\r\n"), "{line}");
        }
    }
    // An expiry that is not in the future deletes the key and reports whether it existed.
    assert_eq!((test.run("expire k 0"), test.run("get k")), (":1".into(), "$-1".into()));
}

#[test]
fn options_reach_the_node() {
    let mut test = TestSession::new();
    let name = tokens().retry_token(b"k", version(), Some(b"v"));
    test.feed(format!("q.put k v w 2 id me 7 version {name} timeout 250\r\n").as_bytes());
    let KeyRequest { id, timeout, consistency, command, .. } = test.in_flight[0].node_request();
    assert_eq!(id.as_ref().unwrap().sequence, 7);
    assert_eq!(*timeout, Some(Duration::from_millis(250)));
    assert_eq!(*consistency, quorate_core::types::keyspace::Consistency::Replicas(2));
    let value = Bytes::from_static(b"v");
    assert_eq!(*command, NodeCommand::Put { value, ttl: Lifetime::Forever, context: None, presented: Some(version()) });
}

#[test]
fn connection_levels_apply_only_to_keyspaces_with_levels() {
    use quorate_core::types::keyspace::{Consistency, Regional};
    let mut test = TestSession::new();
    for (line, expected) in [
        ("", "*4 $4 read $8 keyspace $5 write $8 keyspace"),
        ("all", "*4 $4 read $3 all $5 write $3 all"),
        ("read Local_Quorum", "*4 $4 read $12 local_quorum $5 write $3 all"),
        ("most", "-LEVEL 'most' is unknown; expected one of one, two,"),
        ("write 0", "-LEVEL R and W must be a number of replicas from 1 to 255"),
        ("read one write", "-ERR READ and WRITE must each be followed by a level"),
        ("one two", "-ERR Q.CONSISTENCY expects one level for both reads and writes, or"),
        ("write 2", "*4 $4 read $12 local_quorum $5 write $1 2"),
        ("", "*4 $4 read $12 local_quorum $5 write $1 2"),
    ] {
        let reply = test.run(&format!("q.consistency {line}"));
        assert!(reply.starts_with(expected), "{line}: {reply}");
    }
    let local = Consistency::Regional(Regional::LocalQuorum);
    for (line, expected) in [
        ("get k", local),
        ("mget k", local),
        ("set k v", Consistency::Replicas(2)),
        ("expire k 9", Consistency::Replicas(2)),
        ("del k", Consistency::Replicas(2)),
        ("q.put k v level one", Consistency::One),
        ("set reg/k v", Consistency::Keyspace),
        ("q.get k r 1", Consistency::Replicas(1)),
        ("get reg/k", Consistency::Keyspace),
    ] {
        test.feed(format!("{line}\r\n").as_bytes());
        assert_eq!(test.in_flight.last().unwrap().node_request().consistency, expected, "{line}");
        test.answer_one(0);
    }
}

#[test]
fn session_passes_its_contexts_and_resumes_on_another_connection() {
    let mut test = TestSession::new();
    let seen = |test: &TestSession| match &test.in_flight[0].node_request().command {
        NodeCommand::Get { context, .. } | NodeCommand::Put { context, .. } => context.clone(),
        other => panic!("{other:?}"),
    };
    test.run("q.session");
    test.run("q.held k");
    test.feed(b"get k\r\n");
    assert_eq!(seen(&test), None, "Q.HELD does not count as a read");
    test.answer_all();
    let mut test = TestSession::new();
    test.run("get k");
    test.feed(b"get k\r\n");
    assert_eq!(seen(&test), None, "contexts are not remembered outside a session");
    test.answer_all();
    test.written();
    test.run("q.session");
    test.run("set k v");
    let token = test.run("q.session").split(' ').next_back().unwrap().to_owned();
    let mut other = TestSession::new();
    assert_eq!(other.run(&format!("q.session token {token}")), "+OK");
    for test in [&mut test, &mut other] {
        for line in ["get k", "mget k", "set k w"] {
            test.feed(format!("{line}\r\n").as_bytes());
            assert_eq!(seen(test), Some(context()), "{line}");
            test.answer_all();
        }
    }
    other.written();
    assert!(other.run("q.session token q3ab").starts_with("-ERR invalid TOKEN"));
}

#[test]
fn q_explain_makes_no_call_to_the_node() {
    let mut test = TestSession::new();
    let reply = test.run("q.explain {foo}.a");
    for expected in ["\"\" lww n=3 r=2 w=2", ":12182", "127.0.0.1:7002", "default", "up"] {
        assert!(reply.contains(expected), "{expected}: {reply}");
    }
    assert!(test.in_flight.is_empty());
}

#[test]
fn replies_are_written_in_request_order() {
    let mut test = TestSession::new();
    test.session.exchange.read_bytes_estimate = 10;
    test.store.insert(Bytes::from_static(b"a"), Bytes::from_static(b"1"));
    test.store.insert(Bytes::from_static(b"b"), Bytes::from_static(b"2"));
    test.store.insert(Bytes::from_static(b"x"), Bytes::from_static(b"1"));
    test.store.insert(Bytes::from_static(b"y"), Bytes::from_static(b"2"));
    test.feed(b"get a\r\nping\r\nget b\r\nmget x y\r\nbad\r\nset c 3\r\n");
    assert_eq!(test.in_flight.len(), 5);
    for index in [4, 3, 2, 1] {
        test.answer_one(index);
        assert_eq!(test.written(), "", "the first request is not answered yet");
    }
    test.answer_one(0);
    assert_eq!(
        test.written(),
        "$1\r\n1\r\n+PONG\r\n$1\r\n2\r\n*2\r\n$1\r\n1\r\n$1\r\n2\r\n-ERR unknown command 'bad'\r\n+OK\r\n"
    );
}

#[test]
fn request_never_overtakes_earlier_one_on_same_key() {
    for (lines, calls_at_once) in [
        // A read must see the write before it, and must not see the write after it.
        ("set k 1\r\nget k\r\n", 1),
        ("get k\r\nset k 1\r\n", 1),
        ("mset j 0 k 1\r\nmget k\r\n", 1),
        ("set k 1\r\nset k 2\r\n", 1),
        ("set reg/k 1\r\nset reg/k 2\r\n", 1),
        ("watch cas/k\r\nget cas/k\r\n", 1),
        ("get k\r\nget k\r\n", 1),
        ("set k 1\r\nget j\r\n", 2),
        // `DEL` both reads and writes, so it is ordered against earlier and later requests.
        ("set k 1\r\ndel k\r\n", 1),
        ("del k\r\nset k 1\r\n", 1),
        ("del k\r\ndel j\r\n", 2),
        // Within one request, only the last write of a key is sent, and only one delete.
        ("mset reg/k 1 reg/k 2\r\n", 1),
        ("del k k\r\n", 1),
    ] {
        let mut test = TestSession::new();
        test.feed(lines.as_bytes());
        assert_eq!(test.in_flight.len(), calls_at_once, "{lines:?}");
        test.answer_all();
        assert!(test.session.waiting_calls().is_empty() && test.session.wants_input(), "{lines:?}");
    }
}

#[test]
fn del_reports_partial_progress() {
    let mut test = TestSession::new();
    test.store.insert(Bytes::from_static(b"a"), Bytes::from_static(b"1"));
    test.feed(b"del a b\r\n");
    test.answer_one(0);
    let commands: Vec<_> = test.in_flight.iter().map(|call| call.node_request().command.clone()).collect();
    assert_eq!(commands, [NodeCommand::Remove { context: None }]);
    let mut waiting = test.session.waiting_calls();
    waiting.sort_unstable();
    let mut open: Vec<_> = test.in_flight.iter().map(|call| call.sequence).collect();
    open.sort_unstable();
    assert_eq!(waiting, open);
    let sequence = test.in_flight.remove(0).sequence;
    test.finish(sequence, Outcome::Unavailable(Unavailable::TimedOut { have: 1, need: 2 }));
    test.answer_all();
    assert_eq!(
        test.written(),
        "-QUORUM have 1 need 2 (timed out; this key is unchanged); other keys may have changed (indeterminate) (key 2 of 2; 1 deleted)\r\n"
    );
}

#[test]
fn absolute_expiry_time_needs_a_confirmed_clock() {
    let mut test = TestSession::new();
    test.session.exchange.endpoint.clock.set(quorate_core::types::time::ClockStatus::Unconfirmed);
    for line in ["set k v exat 4000000000", "set k v exat 1", "expireat k 1"] {
        assert!(test.run(line).starts_with("-TRYAGAIN no majority has confirmed"), "{line}");
    }
    assert_eq!(test.run("set k v ex 9"), "+OK");
}

#[test]
fn indeterminate_write_returns_retry_token() {
    let mut test = TestSession::new();
    for (line, value) in [("set k v", Some(&b"v"[..])), ("q.del k", None)] {
        test.feed(format!("{line}\r\n").as_bytes());
        let sequence = test.in_flight.remove(0).sequence;
        test.finish(sequence, Outcome::Unknown);
        let name = tokens().retry_token(b"k", version(), value);
        assert_eq!(test.written(), format!("-QUORUM have 2 need 2 (indeterminate) version={name}\r\n"));
    }
}

#[test]
fn unauthenticated_client_can_only_run_handshake_commands() {
    let mut test = TestSession::with(Some("pw"), SessionLimits::default());
    for (line, expected) in [
        ("get k", "-NOAUTH Authentication required."),
        ("nonsense", "-NOAUTH Authentication required."),
        ("auth wrong", "-WRONGPASS invalid username-password pair or user is disabled."),
        ("auth default wrong", "-WRONGPASS invalid username-password pair or user is disabled."),
        ("auth other pw", "-WRONGPASS invalid username-password pair or user is disabled."),
        ("auth pw", "+OK"),
        ("get k", "$-1"),
        ("reset", "+RESET"),
        ("get k", "-NOAUTH Authentication required."),
    ] {
        assert_eq!(test.run(line), expected, "{line}");
    }
    assert!(test.run("hello 3").starts_with("-NOAUTH HELLO must be called"));
    assert!(test.run("hello 3 auth default pw setname me").starts_with("%7 $6 server $5 redis"));
    assert_eq!(test.run("client getname"), "$2 me");
    assert!(test.run("hello 4").starts_with("-NOPROTO"));
    let mut unauthenticated = TestSession::with(Some("pw"), SessionLimits::default());
    unauthenticated.feed(b"*9\r\n");
    assert!(unauthenticated.written().starts_with("-ERR Protocol error: invalid multibulk length"));
    assert_eq!(unauthenticated.session.close(), Close::AfterOutput);
    let mut open = TestSession::new();
    assert!(open.run("auth pw").starts_with("-ERR AUTH <password> called without any password"));
}

#[test]
fn nothing_after_a_protocol_error_is_executed() {
    let mut test = TestSession::new();
    test.feed(b"set a 1\r\nPOST / HTTP/1.1\r\nHost: x\r\n\r\nset b 2\r\n");
    test.answer_all();
    let expected = "+OK\r\n-ERR this port speaks the Redis protocol, not HTTP; nothing was executed\r\n";
    assert_eq!(test.written(), expected);
    assert_eq!(test.session.close(), Close::AfterOutput);
    test.feed(b"set c 3\r\n");
    assert_eq!(test.store.len(), 1);
}

#[test]
fn replies_can_be_turned_off() {
    let mut test = TestSession::new();
    assert_eq!(test.run("client reply skip"), "");
    assert_eq!(test.run("set k v"), "");
    assert_eq!(test.run("get k"), "$1 v");
    assert_eq!(test.run("client reply off"), "");
    assert_eq!(test.run("set k w"), "");
    assert_eq!(test.run("ping"), "");
    assert_eq!(test.run("client reply on"), "+OK");
    assert_eq!(test.run("get k"), "$1 w");
}

#[test]
fn cluster_topology_lists_reachable_replicas_first() {
    let mut test = TestSession::new();
    let slots = test.run("cluster slots");
    assert!(slots.starts_with("*16 ") || slots.starts_with("*15 "), "{slots}");
    let nodes = test.run("cluster nodes").replace("\n", "|");
    assert!(nodes.contains("127.0.0.1:7001@8001 myself,master - 0 0 1 connected 0-"), "{nodes}");
    assert!(nodes.contains("127.0.0.1:7002@8002 master - 0 0 2 connected "), "{nodes}");
    test.session.exchange.endpoint.cluster.set_peers([(NodeId(2), Default::default())].into_iter());
    let text = test.session.exchange.endpoint.cluster.metrics.encode();
    assert!(text.contains(r#"quorate_cluster_partitions{health="quorum"} 16"#), "{text}");
    assert!(text.contains("quorate_cluster_failures_tolerated 0"), "{text}");
    let nodes = test.run("cluster nodes");
    assert!(nodes.contains("127.0.0.1:7002@8002 master,fail - 0 0 2 disconnected\n"), "{nodes}");
    assert_eq!(test.run("cluster keyslot foo"), ":12182");
    assert_eq!(test.run("cluster myid"), format!("$40 {}", test.session.exchange.endpoint.cluster.view().hex_id(0)));
    assert!(test.run("cluster info").contains("cluster_state:ok"));
    assert_eq!(test.run("cluster countkeysinslot 16384"), "-ERR Invalid slot");
    assert!(test.run("cluster shards").contains("$4 role $6 master"));
}

#[test]
fn transaction_across_keys_is_rejected_as_a_whole() {
    let mut test = TestSession::new();
    assert_eq!(test.run("multi"), "+OK");
    for inside in ["set a 1", "get a", "ping", "q.put a 1", "mset a 1 b 2"] {
        assert_eq!(test.run(inside), "+QUEUED");
    }
    let refusal = test.run("exec");
    assert!(refusal.starts_with("-EXECABORT") && refusal.contains("redis.non_atomic_multi"), "{refusal}");
    assert!(test.store.is_empty());
    assert_eq!(test.run("ping"), "+PONG", "EXEC ends the rejected transaction");
}

#[test]
fn non_atomic_transaction_has_one_call_in_flight_at_a_time() {
    let mut test = TestSession::new();
    test.reconnect_with(|endpoint| endpoint.allows_non_atomic_multi = true);
    test.feed(b"multi\r\nset a 1\r\nset b 2\r\nget a\r\nexec\r\nping\r\n");
    for _ in 0..3 {
        assert_eq!(test.in_flight.len(), 1);
        test.answer_one(0);
        test.advance();
    }
    assert_eq!(test.written().replace("\r\n", " "), "+OK +QUEUED +QUEUED +QUEUED *3 +OK +OK $1 1 +PONG ");
}

#[test]
fn introspection_commands_describe_the_server() {
    let mut test = TestSession::new();
    let info = test.run("info");
    for line in ["redis_mode:cluster", "cluster_enabled:1", "role:master", "loading:0", "# Quorate", "members:3"] {
        assert!(info.contains(line), "{line} in {info}");
    }
    assert!(!test.run("info keyspace").contains("role:master"));
    assert!(test.run("info keyspace").contains("db0:keys=12,expires=0"));
    assert_eq!(test.run("config get save appendonly"), "*4 $10 appendonly $3 yes $4 save $0");
    assert_eq!(test.run("command count"), format!(":{}", commands::COMMANDS.len()));
    assert!(test.run("command info get nope").starts_with("*2 *10 $3 get :2 *2 +readonly +fast :1 :1 :1"));
    assert!(test.run("command docs set").contains("$7 summary"));
    assert!(test.run("time").starts_with("*2 $10 1700000000"));
    assert_eq!(test.run("client id"), ":7");
    assert!(test.run("client info").contains("addr=127.0.0.1:5"));
    assert_eq!(test.run("quit"), "+OK");
    assert_eq!(test.session.close(), Close::AfterOutput);
}

#[test]
fn completed_requests_are_counted() {
    let mut test = TestSession::new();
    test.run("get none");
    test.run("q.put k v level one");
    test.run("del k");
    let metrics = test.session.exchange.endpoint.cluster.metrics.clone();
    let text = metrics.encode();
    for line in [
        r#"quorate_requests_total{api="resp",op="get",level="keyspace",result="miss"} 1"#,
        r#"quorate_requests_total{api="resp",op="put",level="one",result="ok"} 1"#,
        r#"quorate_requests_total{api="resp",op="del",level="keyspace",result="ok"} 1"#,
    ] {
        assert!(text.contains(line), "{line} in {text}");
    }
}

/// Generates client commands on a few keys, so that they conflict.
fn lines() -> impl Strategy<Value = Vec<String>> {
    let line = prop_oneof![
        "get [abc]",
        "set [abc] [0-9]{1,3}",
        "del [abc] [abc]",
        "mget [abc] [abc] [abc]",
        "mset [abc] [0-9] [abc] [0-9]",
        "set reg/[ab] [0-9]",
        "get reg/[ab]",
        "exists [abc]",
        "ping",
        "nonsense",
        "hello [23]",
        "client reply (skip|on|off)",
    ];
    prop::collection::vec(line, 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    /// For any chunking of the input and any order of the node's responses, a pipelining client sees the same replies
    /// as one that waits for each reply before sending the next request.
    #[test]
    #[ignore = "slow"]
    fn pipelined_replies_match_sequential_replies(
        lines in lines(), chunk_bytes in 1usize..40, picks in prop::collection::vec(any::<prop::sample::Index>(), 200),
    ) {
        let mut sequential = TestSession::new();
        let mut expected = String::new();
        for line in &lines {
            sequential.feed(format!("{line}\r\n").as_bytes());
            sequential.answer_all();
            expected += &sequential.written();
        }
        let mut test = TestSession::new();
        let stream: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
        let mut bytes = stream.as_bytes();
        let mut seen = String::new();
        let mut picks = picks.into_iter().cycle();
        while !bytes.is_empty() || !test.in_flight.is_empty() || test.session.is_blocked() {
            if !bytes.is_empty() && test.session.wants_input() {
                let step = chunk_bytes.min(bytes.len());
                test.feed(&bytes[..step]);
                bytes = &bytes[step..];
            } else if test.in_flight.is_empty() {
                test.advance();
            }
            // The node applies writes to one lww key in order, so only the oldest call of each key may complete next.
            let ready: Vec<usize> = (0..test.in_flight.len())
                .filter(|&index| test.in_flight[..index].iter().all(|call| call.node_request().key != test.in_flight[index].node_request().key))
                .collect();
            if let (false, Some(pick)) = (ready.is_empty(), picks.next()) {
                test.answer_one(*pick.get(&ready));
                test.advance();
            }
            seen += &test.written();
        }
        prop_assert_eq!(seen, expected);
        prop_assert_eq!(test.session.exchange.in_flight_bytes, 0);
        prop_assert_eq!(test.session.exchange.held_bytes, 0);
        prop_assert!(test.session.exchange.marks.is_empty());
    }

    #[test]
    fn arbitrary_bytes_leave_session_consistent(bytes in prop::collection::vec(any::<u8>(), 0..400), chunk_bytes in 1usize..50) {
        let mut test = TestSession::new();
        for piece in bytes.chunks(chunk_bytes) {
            test.feed(piece);
            test.answer_all();
        }
        prop_assert_eq!(test.session.exchange.held_bytes, 0);
    }
}
