use super::*;
use crate::observe::metrics::Metrics;
use crate::resp::CallRequest;
use crate::resp::token::Tokens;
use crate::secret::Secret;
use crate::view::{Cluster, ClusterView, Figures, MemberView};
use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::cluster::Change;
use quorate_core::io::effect::{Outcome, Unavailable};
use quorate_core::io::input::{ClientRequest, Command as NodeCommand, Lifetime};
use quorate_core::types::config::{Founding, Member};
use quorate_core::types::id::{ClusterId, NodeId};
use quorate_core::types::keyspace::{Keyspace, Mode};
use quorate_core::types::time::WallTime;
use quorate_core::types::version::{CausalContext, Content, Summary, Values, Version};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;

mod conditional;
mod limits;
mod siblings;

fn endpoint(password: Option<&str>, limits: SessionLimits) -> Rc<Endpoint> {
    let ids = [1, 2, 3].map(NodeId);
    let members = ids.map(|id| Member::new(id, "z", format!("r{id}")));
    let keyspace = |prefix: &'static str, mode| Keyspace::new(Bytes::from_static(prefix.as_bytes()), mode, [3, 2, 2]);
    let keyspaces = vec![keyspace("", Mode::Lww), keyspace("reg/", Mode::Register), keyspace("sib/", Mode::Siblings)];
    let founding = Founding::checked(ClusterId(1), members.to_vec(), 16, 3, keyspaces).unwrap();
    let views = ids.map(|id| MemberView {
        id,
        name: format!("{id}"),
        host: "127.0.0.1".to_owned(),
        port: 7000 + id.0 as u16,
        peer: format!("127.0.0.1:{}", 8000 + id.0),
        peer_port: 8000 + id.0 as u16,
        admin: String::new(),
    });
    let view = ClusterView::new("test".to_owned(), NodeId(1), founding, views.to_vec());
    let metrics = Arc::new(Metrics::new("0", "0", "0"));
    let (cluster, password) = (Rc::new(Cluster::new(view, metrics)), password.map(Secret::new));
    Rc::new(Endpoint {
        cluster,
        limits: Cell::new(limits),
        occupied: Cell::new(0),
        last_client: Cell::new(None),
        refuses_siblings: false,
        buries_siblings: false,
        room: Cell::new(usize::MAX),
        wants_comparison: Cell::new(false),
        proposes: RefCell::new(None),
        password,
        tokens: tokens(),
        announce_cluster: true,
    })
}

fn tokens() -> Tokens {
    Tokens::of("test", None)
}

fn at(micros: u64) -> Now {
    Now { monotonic: Instant::from_micros(micros), wall: WallTime::from_micros(1_700_000_000_000_000 + micros) }
}

impl SessionCall {
    fn of_node(&self) -> &ClientRequest {
        let CallRequest::Node(request) = &self.request else { panic!("these tests make no calls to the host") };
        request
    }
}

/// A session backed by a mock node, which stores keys in a map and responds only when the test says so.
struct Bench {
    session: Session,
    store: BTreeMap<Bytes, Bytes>,
    open: Vec<SessionCall>,
    clock: u64,
}

impl Bench {
    fn new() -> Self {
        Self::with(None, SessionLimits::default())
    }
    fn with(password: Option<&str>, limits: SessionLimits) -> Self {
        let endpoint = endpoint(password, limits);
        endpoint.cluster.set_figures(Figures { keys: 12, is_ready: true, ..Figures::default() });
        let session = Session::new(endpoint, 7, "127.0.0.1:5".to_owned(), at(0));
        Self { session, store: BTreeMap::new(), open: Vec::new(), clock: 0 }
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
        self.session.advance(now, &mut self.open);
    }
    /// Makes the mock node respond to the in-flight call at `index`.
    fn answer_one(&mut self, place: usize) {
        let call = self.open.remove(place);
        let (sequence, ClientRequest { key, command, .. }) = (call.sequence, call.of_node().clone());
        let outcome = match command {
            NodeCommand::Get { .. } => self
                .store
                .get(key.bytes())
                .cloned()
                .map_or(Outcome::Missing, |value| Outcome::Values(Values::one(value))),
            NodeCommand::Put { value, .. } => {
                self.store.insert(key.bytes().clone(), value);
                Outcome::Stored
            }
            NodeCommand::Delete { .. } => {
                self.store.remove(key.bytes());
                Outcome::Stored
            }
            NodeCommand::Expire { .. } if self.store.contains_key(key.bytes()) => Outcome::Stored,
            NodeCommand::Expire { .. } => Outcome::Missing,
            NodeCommand::Attempt(attempt) => {
                let there = self.store.get(key.bytes()).cloned();
                let held = there.clone().map(|value| (version(), Content::Value(value)));
                match attempt.on(held.as_ref(), 1 << 20) {
                    None => Outcome::Unmet { held: there },
                    Some(Content::Value(value)) => {
                        self.store.insert(key.bytes().clone(), value);
                        Outcome::Changed { before: there }
                    }
                    Some(Content::Tombstone) => {
                        self.store.remove(key.bytes());
                        Outcome::Changed { before: there }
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
        self.session.complete(now, sequence, response, &mut self.open);
    }
    fn answer_all(&mut self) {
        while !self.open.is_empty() {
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
    fn say(&mut self, line: &str) -> String {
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
fn keys_are_set_got_counted_and_deleted() {
    let mut bench = Bench::new();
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
        ("get \"\"", "-ERR a key has 1 to 4096 bytes, not 0"),
        ("mget a \"\"", "-ERR a key has 1 to 4096 bytes, not 0"),
    ] {
        assert_eq!(bench.say(line), expected, "{line}");
    }
}

#[test]
fn a_command_that_cannot_be_kept_names_what_can() {
    let mut bench = Bench::new();
    for (line, expected) in [
        ("set k v ex 0", "-ERR invalid expire time in 'set' command"),
        ("set k v px soon", "-ERR value is not an integer or out of range"),
        ("set k v ex 9223372036854775807", "-ERR invalid expire time in 'set' command"),
        ("set k v ex", "-ERR syntax error"),
        ("set k v ex 10 px 10", "-ERR syntax error"),
        ("expire k 10 nx", "-ERR EXPIRE NX is a conditional write, which is not supported; check with PTTL first"),
        ("set k v level one", "-ERR SET does not support LEVEL; use Q.PUT"),
        ("set k v wrong", "-ERR syntax error"),
        ("setrange k 1 v", "-ERR 'setrange' is not supported: chain keyspaces support INCRBY"),
        ("expiretime k", "-ERR 'expiretime' is not supported: nodes report only the remaining TTL"),
        ("nonsense\\x01 k", "-ERR unknown command 'nonsense\\\\x01'"),
        ("config set save 1", "-ERR settings cannot be changed with CONFIG"),
        ("cluster meet 1.2.3.4 5", "-ERR CLUSTER commands cannot change the membership"),
        ("select 1", "-ERR DB index is out of range"),
        ("client kill x", "-ERR unknown subcommand"),
        ("multi", "-ERR 'multi' is not supported: there are no transactions"),
    ] {
        let said = bench.say(line);
        assert!(said.starts_with(expected), "{line}: {said}");
        assert_eq!(bench.store.len(), 0, "nothing was executed");
    }
}

#[test]
fn own_commands_show_versions_and_levels() {
    let mut bench = Bench::new();
    let token_of = |key: &str| tokens().encode(key.as_bytes(), &context());
    let token = token_of("k");
    assert_eq!(bench.say("q.put k v"), format!("$124 {token}"));
    assert_eq!(
        bench.say("q.get k meta level quorum"),
        format!(
            "*14 $6 values *1 $1 v $7 version $10 17.n2.i9.4 $3 ctx $124 {token} $5 level $6 quorum $4 acks :2 \
             $3 via *2 $2 n1 $2 n3 $6 age_ms :1700000000000"
        )
    );
    bench.say("hello 3");
    let token = token_of("none");
    assert_eq!(
        bench.say("q.get none meta"),
        format!(
            "%7 $6 values *0 $7 version $10 17.n2.i9.4 $3 ctx $124 {token} $5 level $3 r=2 $4 acks :2 \
             $3 via *2 $2 n1 $2 n3 $6 age_ms :1700000000000"
        )
    );
    let token = token_of("reg/k");
    assert_eq!(
        bench.say(&format!("q.del reg/k ctx {token} meta")),
        format!("%4 $7 version $10 17.n2.i9.4 $3 ctx $124 {token} $5 level $12 linearizable $4 acks :2")
    );
    assert_eq!(bench.say("q.get none"), "_");
    let held = "%4 $7 version $10 17.n2.i9.4 $6 values :1 $5 bytes :1 $6 age_ms :1700000000000";
    assert_eq!(bench.say("q.held k"), held);
    assert_eq!(bench.say("q.siblings k level one"), "*1 $1 v");
    assert_eq!(
        (bench.say("q.siblings none"), bench.say("q.version none")),
        ("*0".to_owned(), "$10 17.n2.i9.4".to_owned())
    );
    assert_eq!(bench.say("q.siblings k w 1"), "-ERR W applies only to writes; use R for a read");
}

#[test]
fn whoever_wants_copies_compared_is_heard_by_the_driver() {
    let mut bench = Bench::new();
    let wishes = |bench: &Bench| bench.session.exchange.endpoint.wants_comparison.take();
    assert!(!wishes(&bench));
    assert_eq!((bench.say("q.repair"), wishes(&bench), wishes(&bench)), ("+OK".to_owned(), true, false));
}

#[test]
fn whoever_asks_for_the_next_epoch_has_the_cluster_decide_on_nothing() {
    let mut bench = Bench::new();
    let proposed = |bench: &Bench| bench.session.exchange.endpoint.proposes.take();
    assert_eq!((bench.say("q.epoch"), proposed(&bench)), (":1".to_owned(), None));
    assert_eq!((bench.say("q.epoch next"), proposed(&bench)), (":1".to_owned(), Some(Change::Nothing)));
    // A pending real proposal is not replaced by the no-op.
    let leaves = Change::Leave { node: NodeId(3), is_lost: false };
    bench.session.exchange.endpoint.proposes.replace(Some(leaves.clone()));
    bench.say("q.epoch next");
    assert_eq!(proposed(&bench), Some(leaves));
    assert!(bench.say("q.epoch last").starts_with("-ERR syntax error"));
}

#[test]
fn a_set_replaces_what_its_own_connection_has_seen_where_keys_have_siblings() {
    let mut bench = Bench::new();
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
        bench.feed(format!("{line}\r\n").as_bytes());
        let NodeCommand::Put { context, .. } = &bench.open[0].of_node().command else { panic!("{line}") };
        assert_eq!(*context, seen, "{line}");
        bench.answer_all();
    }
    for (line, seen) in [("del k", None), ("del sib/new", Some(context()))] {
        bench.feed(format!("{line}\r\n").as_bytes());
        bench.answer_one(0);
        let NodeCommand::Delete { context, .. } = &bench.open[0].of_node().command else { panic!("{line}") };
        assert_eq!(*context, seen, "{line}: the delete uses the context of the preceding read");
        bench.answer_all();
    }
}

#[test]
fn how_long_a_value_lasts_reaches_the_node_as_a_span() {
    let lasting = |micros| Some(Lifetime::For(Duration::from_micros(micros)));
    // In these tests, the node's wall clock starts at 1,700,000,000 s.
    for (line, expected) in [
        ("set k v", Some(Lifetime::Forever)),
        ("set k v ex 10", lasting(10_000_000)),
        ("set k v PX 10", lasting(10_000)),
        ("setex k 10 v", lasting(10_000_000)),
        ("psetex k 10 v", lasting(10_000)),
        ("q.put k v ttl 10", lasting(10_000)),
        ("set k v keepttl", Some(Lifetime::AsBefore)),
        ("set k v exat 1700000010", lasting(9_999_990)),
        // An expiry in the past turns the write into a delete.
        ("set k v pxat 1699999999999", None),
    ] {
        let mut bench = Bench::new();
        bench.feed(format!("{line}\r\n").as_bytes());
        let command = &bench.open[0].of_node().command;
        let lasts = if let NodeCommand::Put { lasts, .. } = command { Some(*lasts) } else { None };
        assert_eq!(lasts, expected, "{line}");
    }
    for (line, after) in [
        ("expire k 10", Some(10_000_000)),
        ("pexpire k 10", Some(10_000)),
        ("expireat k 1700000010", Some(9_999_990)),
        ("pexpireat k 1700000010000", Some(9_999_990)),
        ("persist k", None),
    ] {
        let mut bench = Bench::new();
        bench.feed(format!("{line}\r\n").as_bytes());
        let after = after.map(Duration::from_micros);
        assert_eq!(bench.open[0].of_node().command, NodeCommand::Expire { after }, "{line}");
    }
}

#[test]
fn how_long_a_value_lasts_is_told() {
    let mut bench = Bench::new();
    for line in ["ttl k", "pttl k"] {
        assert_eq!(bench.say(line), ":-2", "{line}");
    }
    assert_eq!(
        (bench.say("expire k 5"), bench.say("persist k"), bench.say("expire k -1")),
        (":0".into(), ":0".into(), ":0".into())
    );
    bench.say("set k v");
    assert_eq!((bench.say("ttl k"), bench.say("expire k 5")), (":-1".into(), ":1".into()));
    for (micros, ttl, pttl) in [(1, ":0", ":1"), (1_400_000, ":1", ":1400"), (9_999_990, ":10", ":10000")] {
        for (line, expected) in [("ttl k", ttl), ("pttl k", pttl)] {
            bench.feed(format!("{line}\r\n").as_bytes());
            let call = bench.open.remove(0).sequence;
            let outcome = Outcome::Values(Values::one(Bytes::from_static(b"v")));
            let lasts = Some(Duration::from_micros(micros));
            let (now, response) = (bench.now(), ClientResponse { lasts, ..ClientResponse::of(outcome, version()) });
            bench.session.complete(now, call, response, &mut bench.open);
            assert_eq!(bench.written(), format!("{expected}\r\n"), "{line}");
        }
    }
    // An expiry that is not in the future deletes the key and reports whether it existed.
    assert_eq!((bench.say("expire k 0"), bench.say("get k")), (":1".into(), "$-1".into()));
}

#[test]
fn options_reach_the_node() {
    let mut bench = Bench::new();
    let name = tokens().name_write(b"k", version(), Some(b"v"));
    bench.feed(format!("q.put k v w 2 id me 7 version {name} timeout 250\r\n").as_bytes());
    let ClientRequest { id, timeout, consistency, command, .. } = bench.open[0].of_node();
    assert_eq!(id.as_ref().unwrap().sequence, 7);
    assert_eq!(*timeout, Some(Duration::from_millis(250)));
    assert_eq!(*consistency, quorate_core::types::keyspace::Consistency::Homes(2));
    let value = Bytes::from_static(b"v");
    assert_eq!(
        *command,
        NodeCommand::Put { value, lasts: Lifetime::Forever, context: None, presented: Some(version()) }
    );
}

#[test]
fn a_connection_has_levels_of_its_own_for_keys_that_have_levels() {
    use quorate_core::types::keyspace::{Consistency, Regional};
    let mut bench = Bench::new();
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
        let said = bench.say(&format!("q.consistency {line}"));
        assert!(said.starts_with(expected), "{line}: {said}");
    }
    let local = Consistency::Regional(Regional::LocalQuorum);
    for (line, expected) in [
        ("get k", local),
        ("mget k", local),
        ("set k v", Consistency::Homes(2)),
        ("expire k 9", Consistency::Homes(2)),
        ("q.put k v level one", Consistency::One),
        ("set reg/k v", Consistency::Keyspace),
        ("q.get k r 1", Consistency::Homes(1)),
        ("get reg/k", Consistency::Keyspace),
    ] {
        bench.feed(format!("{line}\r\n").as_bytes());
        assert_eq!(bench.open.last().unwrap().of_node().consistency, expected, "{line}");
        bench.answer_one(0);
    }
    // `DEL` uses the read level for its read step and the write level for its delete step.
    bench.feed(b"del k\r\n");
    assert_eq!(bench.open[0].of_node().consistency, local);
    bench.answer_one(0);
    assert_eq!(bench.open[0].of_node().consistency, Consistency::Homes(2));
    bench.answer_one(0);
}

#[test]
fn a_session_asks_for_what_it_has_seen_and_goes_on_elsewhere() {
    let mut bench = Bench::new();
    let seen = |bench: &Bench| match &bench.open[0].of_node().command {
        NodeCommand::Get { context, .. } | NodeCommand::Put { context, .. } => context.clone(),
        other => panic!("{other:?}"),
    };
    bench.say("q.session");
    bench.say("q.held k");
    bench.feed(b"get k\r\n");
    assert_eq!(seen(&bench), None, "Q.HELD does not count as a read");
    bench.answer_all();
    let mut bench = Bench::new();
    bench.say("get k");
    bench.feed(b"get k\r\n");
    assert_eq!(seen(&bench), None, "contexts are not remembered outside a session");
    bench.answer_all();
    bench.written();
    bench.say("q.session");
    bench.say("set k v");
    let token = bench.say("q.session").split(' ').next_back().unwrap().to_owned();
    let mut other = Bench::new();
    assert_eq!(other.say(&format!("q.session token {token}")), "+OK");
    for bench in [&mut bench, &mut other] {
        for line in ["get k", "mget k", "set k w"] {
            bench.feed(format!("{line}\r\n").as_bytes());
            assert_eq!(seen(bench), Some(context()), "{line}");
            bench.answer_all();
        }
    }
    other.written();
    assert!(other.say("q.session token q3ab").starts_with("-ERR invalid TOKEN"));
}

#[test]
fn a_key_is_explained_without_asking_anybody() {
    let mut bench = Bench::new();
    let told = bench.say("q.explain {foo}.a");
    for words in ["\"\" lww n=3 r=2 w=2", ":12182", "127.0.0.1:7002", "default", "up"] {
        assert!(told.contains(words), "{words}: {told}");
    }
    assert!(bench.open.is_empty());
}

#[test]
fn replies_leave_in_the_order_of_their_requests() {
    let mut bench = Bench::new();
    bench.session.exchange.read_charge = 10;
    bench.store.insert(Bytes::from_static(b"a"), Bytes::from_static(b"1"));
    bench.store.insert(Bytes::from_static(b"b"), Bytes::from_static(b"2"));
    bench.feed(b"get a\r\nping\r\nget b\r\nmget a b\r\nbad\r\nset c 3\r\n");
    assert_eq!(bench.open.len(), 5);
    for place in [4, 3, 2, 1] {
        bench.answer_one(place);
        assert_eq!(bench.written(), "", "the first request is not answered yet");
    }
    bench.answer_one(0);
    assert_eq!(
        bench.written(),
        "$1\r\n1\r\n+PONG\r\n$1\r\n2\r\n*2\r\n$1\r\n1\r\n$1\r\n2\r\n-ERR unknown command 'bad'\r\n+OK\r\n"
    );
}

#[test]
fn a_request_never_overtakes_one_for_the_same_key() {
    for (lines, calls_at_once) in [
        // A read must see the write before it, and must not see the write after it.
        ("set k 1\r\nget k\r\n", 1),
        ("get k\r\nset k 1\r\n", 1),
        ("mset j 0 k 1\r\nmget k\r\n", 2),
        // One coordinator's timestamps order lww writes, but not writes to a register.
        ("set k 1\r\nset k 2\r\n", 2),
        ("set reg/k 1\r\nset reg/k 2\r\n", 1),
        ("get k\r\nget k\r\n", 2),
        ("set k 1\r\nget j\r\n", 2),
        // `DEL` both reads and writes, so it is ordered against earlier and later requests.
        ("set k 1\r\ndel k\r\n", 1),
        ("del k\r\nset k 1\r\n", 1),
        ("del k\r\ndel j\r\n", 2),
        // Within one request, only the last write of a key is sent, and only one delete.
        ("mset reg/k 1 reg/k 2\r\n", 1),
        ("del k k\r\n", 1),
    ] {
        let mut bench = Bench::new();
        bench.feed(lines.as_bytes());
        assert_eq!(bench.open.len(), calls_at_once, "{lines:?}");
        bench.answer_all();
        assert!(bench.session.waiting_calls().is_empty() && bench.session.wants_input(), "{lines:?}");
    }
}

#[test]
fn a_deletion_reads_then_deletes_and_says_how_far_it_came() {
    let mut bench = Bench::new();
    bench.store.insert(Bytes::from_static(b"a"), Bytes::from_static(b"1"));
    bench.feed(b"del a b\r\n");
    bench.answer_one(0);
    let commands: Vec<_> = bench.open.iter().map(|call| call.of_node().command.clone()).collect();
    assert_eq!(
        commands,
        [
            NodeCommand::Get { context: None, newest_only: false },
            NodeCommand::Delete { context: None, presented: None }
        ]
    );
    let mut waiting = bench.session.waiting_calls();
    waiting.sort_unstable();
    let mut open: Vec<_> = bench.open.iter().map(|call| call.sequence).collect();
    open.sort_unstable();
    assert_eq!(waiting, open);
    let sequence = bench.open.remove(0).sequence;
    bench.finish(sequence, Outcome::Unavailable(Unavailable::TimedOut { have: 1, need: 2 }));
    bench.answer_all();
    assert_eq!(bench.written(), "-QUORUM have 1 need 2 (timed out) (key 2 of 2; 1 deleted)\r\n");
}

#[test]
fn an_unknown_end_is_told_with_the_name_of_the_write() {
    let mut bench = Bench::new();
    for (line, value) in [("set k v", Some(&b"v"[..])), ("q.del k", None)] {
        bench.feed(format!("{line}\r\n").as_bytes());
        let sequence = bench.open.remove(0).sequence;
        bench.finish(sequence, Outcome::Unknown);
        let name = tokens().name_write(b"k", version(), value);
        assert_eq!(bench.written(), format!("-QUORUM have 2 need 2 (indeterminate) version={name}\r\n"));
    }
}

#[test]
fn strangers_may_only_greet() {
    let mut bench = Bench::with(Some("pw"), SessionLimits::default());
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
        assert_eq!(bench.say(line), expected, "{line}");
    }
    assert!(bench.say("hello 3").starts_with("-NOAUTH HELLO must be called"));
    assert!(bench.say("hello 3 auth default pw setname me").starts_with("%7 $6 server $5 redis"));
    assert_eq!(bench.say("client getname"), "$2 me");
    assert!(bench.say("hello 4").starts_with("-NOPROTO"));
    let mut stranger = Bench::with(Some("pw"), SessionLimits::default());
    stranger.feed(b"*9\r\n");
    assert!(stranger.written().starts_with("-ERR Protocol error: invalid multibulk length"));
    assert_eq!(stranger.session.close(), Close::AfterOutput);
    let mut open = Bench::new();
    assert!(open.say("auth pw").starts_with("-ERR AUTH called without any password"));
}

#[test]
fn no_byte_after_a_broken_request_is_executed() {
    let mut bench = Bench::new();
    bench.feed(b"set a 1\r\nPOST / HTTP/1.1\r\nHost: x\r\n\r\nset b 2\r\n");
    bench.answer_all();
    let expected = "+OK\r\n-ERR this port speaks the Redis protocol, not HTTP; nothing was executed\r\n";
    assert_eq!(bench.written(), expected);
    assert_eq!(bench.session.close(), Close::AfterOutput);
    bench.feed(b"set c 3\r\n");
    assert_eq!(bench.store.len(), 1);
}

#[test]
fn replies_can_be_turned_off() {
    let mut bench = Bench::new();
    assert_eq!(bench.say("client reply skip"), "");
    assert_eq!(bench.say("set k v"), "");
    assert_eq!(bench.say("get k"), "$1 v");
    assert_eq!(bench.say("client reply off"), "");
    assert_eq!(bench.say("set k w"), "");
    assert_eq!(bench.say("ping"), "");
    assert_eq!(bench.say("client reply on"), "+OK");
    assert_eq!(bench.say("get k"), "$1 w");
}

#[test]
fn the_cluster_is_told_with_reachable_homes_first() {
    let mut bench = Bench::new();
    let slots = bench.say("cluster slots");
    assert!(slots.starts_with("*16 ") || slots.starts_with("*15 "), "{slots}");
    let nodes = bench.say("cluster nodes").replace("\n", "|");
    assert!(nodes.contains("127.0.0.1:7001@8001 myself,master - 0 0 1 connected 0-"), "{nodes}");
    assert!(nodes.contains("127.0.0.1:7002@8002 master - 0 0 2 connected "), "{nodes}");
    bench.session.exchange.endpoint.cluster.set_peers([(NodeId(2), Default::default())].into_iter());
    let text = bench.session.exchange.endpoint.cluster.metrics.encode();
    assert!(text.contains(r#"quorate_cluster_partitions{health="quorum"} 16"#), "{text}");
    assert!(text.contains("quorate_cluster_failures_tolerated 0"), "{text}");
    let nodes = bench.say("cluster nodes");
    assert!(nodes.contains("127.0.0.1:7002@8002 master,fail - 0 0 2 disconnected\n"), "{nodes}");
    assert_eq!(bench.say("cluster keyslot foo"), ":12182");
    assert_eq!(bench.say("cluster myid"), format!("$40 {}", bench.session.exchange.endpoint.cluster.view().hex_id(0)));
    assert!(bench.say("cluster info").contains("cluster_state:ok"));
    assert_eq!(bench.say("cluster countkeysinslot 16384"), "-ERR Invalid slot");
    assert_eq!(bench.say("cluster countkeysinslot 7"), ":1");
    assert!(bench.say("cluster shards").contains("$4 role $6 master"));
}

#[test]
fn a_refused_transaction_is_refused_whole() {
    let mut bench = Bench::new();
    assert!(bench.say("multi").contains("transaction=False"), "the first error names the workaround");
    for inside in ["set a 1", "get a", "ping", "nonsense", "q.put a 1", "mset a 1 b 2", "set a", "multi"] {
        let answer = bench.say(inside);
        assert!(answer.starts_with("-ERR") && bench.store.is_empty(), "{inside}: {answer}");
    }
    assert!(bench.say("exec").starts_with("-EXECABORT"));
    assert_eq!(bench.say("ping"), "+PONG", "EXEC ends the rejected transaction");
    assert!(bench.say("exec").starts_with("-ERR 'exec' is not supported"));
    assert!(bench.say("MULTI").starts_with("-ERR 'multi' is not supported"));
    assert_eq!(bench.say("discard"), "+OK");
    assert_eq!(bench.say("ping"), "+PONG");
    assert!(bench.say("multi").starts_with("-ERR"));
    assert_eq!(bench.say("reset"), "+RESET");
    assert_eq!(bench.say("ping"), "+PONG", "RESET ends the rejected transaction");
}

#[test]
fn the_server_tells_of_itself() {
    let mut bench = Bench::new();
    let info = bench.say("info");
    for line in ["redis_mode:cluster", "cluster_enabled:1", "role:master", "loading:0", "# Quorate", "members:3"] {
        assert!(info.contains(line), "{line} in {info}");
    }
    assert!(!bench.say("info keyspace").contains("role:master"));
    assert_eq!(bench.say("dbsize"), ":12");
    assert_eq!(bench.say("config get save appendonly"), "*4 $10 appendonly $3 yes $4 save $0");
    assert_eq!(bench.say("command count"), format!(":{}", commands::COMMANDS.len()));
    assert!(bench.say("command info get nope").starts_with("*2 *10 $3 get :2 *2 +readonly +fast :1 :1 :1"));
    assert!(bench.say("command docs set").contains("$7 summary"));
    assert!(bench.say("time").starts_with("*2 $10 1700000000"));
    assert_eq!(bench.say("client id"), ":7");
    assert!(bench.say("client info").contains("addr=127.0.0.1:5"));
    assert_eq!(bench.say("quit"), "+OK");
    assert_eq!(bench.session.close(), Close::AfterOutput);
}

#[test]
fn ended_requests_are_counted() {
    let mut bench = Bench::new();
    bench.say("get none");
    bench.say("q.put k v level one");
    bench.say("del k");
    let metrics = bench.session.exchange.endpoint.cluster.metrics.clone();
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
    fn a_pipeline_reads_like_one_request_at_a_time(
        lines in lines(), cut in 1usize..40, picks in prop::collection::vec(any::<prop::sample::Index>(), 200),
    ) {
        let mut alone = Bench::new();
        let mut expected = String::new();
        for line in &lines {
            alone.feed(format!("{line}\r\n").as_bytes());
            alone.answer_all();
            expected += &alone.written();
        }
        let mut bench = Bench::new();
        let stream: String = lines.iter().map(|line| format!("{line}\r\n")).collect();
        let mut bytes = stream.as_bytes();
        let mut seen = String::new();
        let mut picks = picks.into_iter().cycle();
        while !bytes.is_empty() || !bench.open.is_empty() || bench.session.is_blocked() {
            if !bytes.is_empty() && bench.session.wants_input() {
                let step = cut.min(bytes.len());
                bench.feed(&bytes[..step]);
                bytes = &bytes[step..];
            } else if bench.open.is_empty() {
                bench.advance();
            }
            // The node applies writes to one lww key in order, so only the oldest call of each key may complete next.
            let ready: Vec<usize> = (0..bench.open.len())
                .filter(|&place| bench.open[..place].iter().all(|call| call.of_node().key != bench.open[place].of_node().key))
                .collect();
            if let (false, Some(pick)) = (ready.is_empty(), picks.next()) {
                bench.answer_one(*pick.get(&ready));
                bench.advance();
            }
            seen += &bench.written();
        }
        prop_assert_eq!(seen, expected);
        prop_assert_eq!(bench.session.exchange.in_flight_bytes, 0);
        prop_assert_eq!(bench.session.exchange.held_bytes, 0);
        prop_assert!(bench.session.exchange.marks.is_empty());
    }

    #[test]
    fn any_bytes_leave_the_session_whole(bytes in prop::collection::vec(any::<u8>(), 0..400), cut in 1usize..50) {
        let mut bench = Bench::new();
        for piece in bytes.chunks(cut) {
            bench.feed(piece);
            bench.answer_all();
        }
        prop_assert_eq!(bench.session.exchange.held_bytes, 0);
    }
}
