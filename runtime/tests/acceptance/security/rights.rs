//! Every command, HTTP method and gRPC call against every combination of rights.

use std::collections::BTreeSet;

use quorate_server::grpc::proto::compare_and_set_request::Condition;
use quorate_server::grpc::proto::{
    AddRequest, BatchGetRequest, CompareAndSetRequest, DeleteRequest, ExpireRequest, GetRequest, IncrementRequest,
    PutRequest, RangeRequest, RegisterRequest, ScanRequest,
};

use super::members;
use super::users::{ALL_KEYS, PASSWORD, certificate_user, password_user};
use crate::support::client::{assert_refused, run_grpc};
use crate::support::pki::Ca;
use crate::support::{Client, Node, Reply, Resp, wait_until};
use Need::{Admin, Login, Nothing, Read, ReadWrite, Scripts, Write};

/// What a request requires of its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    Nothing,
    Login,
    Read,
    Write,
    ReadWrite,
    Admin,
    Scripts,
}

/// The key that requests use. It holds `1` before each of them.
const KEY: &str = "app:k";
/// Replaces [`KEY`] in conditional writes, which need a chain keyspace.
const CHAIN_KEY: &str = "cas:app:k";

/// Each user's name and rights, and the needs beyond a login that these meet.
const USERS: [(&str, &str, &[Need]); 7] = [
    ("none", "", &[]),
    ("reader", "read = ['app:', 'cas:app:']", &[Read]),
    ("writer", "write = ['app:', 'cas:app:']", &[Write]),
    ("app", "read = ['app:', 'cas:app:']\nwrite = ['app:', 'cas:app:']", &[Read, Write, ReadWrite]),
    ("neighbour", "read = ['apple:', 'cas:apple:']\nwrite = ['apple:', 'cas:apple:']", &[]),
    ("admin", "admin = true", &[Admin]),
    ("scripter", "scripts = true", &[Scripts]),
];

/// `K` stands for the key, `P` for the password and `C` for a client id. A request whose result depends on the value reveals it, and so needs both rights.
const COMMANDS: &[(Need, &[&str])] = &[
    (Nothing, &["AUTH none P", "HELLO 2 AUTH none P", "QUIT", "RESET"]),
    (Login, &["HELLO 2", "PING", "ECHO x", "ACL WHOAMI", "CLIENT ID", "SELECT 0", "READONLY", "READWRITE", "ASKING"]),
    (Login, &["INFO", "COMMAND COUNT", "CONFIG GET save", "SCAN 0", "DBSIZE", "TIME", "CLUSTER INFO"]),
    (Login, &["KEYS *", "Q.SCAN 0", "CLIENT LIST"]),
    (Admin, &["FLUSHDB x", "FLUSHALL x", "SLOWLOG LEN", "CLIENT KILL ID 1"]),
    (Login, &["Q.REGISTER", "Q.CONSISTENCY", "Q.SESSION", "Q.CLUSTER", "Q.EPOCH"]),
    (Login, &["ROLE", "Q.OVERLAP", "Q.GOAWAY"]),
    (Scripts, &["EVAL return 0", "EVAL_RO return 0", "EVALSHA x 0", "EVALSHA_RO x 0", "SCRIPT EXISTS x"]),
    (Read, &["MEMORY USAGE K", "Q.RANGE app:{k}"]),
    (ReadWrite, &["Q.ADD K 1 ID C 1"]),
    (Read, &["GET K", "EXISTS K", "MGET K", "STRLEN K", "TYPE K", "TTL K", "PTTL K", "Q.GET K", "Q.SIBLINGS K"]),
    (Read, &["Q.VERSION K", "Q.HELD K", "Q.MISSED K", "Q.WAITSYNC K 30000", "Q.EXPLAIN K"]),
    (Write, &["SET K 2", "MSET K 2", "DEL K", "UNLINK K", "SETEX K 900 2", "PSETEX K 900000 2", "Q.PUT K 2"]),
    (Write, &["Q.DEL K", "EXPIRE K 900", "PEXPIRE K 900000", "EXPIREAT K 1", "PEXPIREAT K 1", "PERSIST K"]),
    (ReadWrite, &["SETNX K 2", "GETSET K 2", "GETDEL K", "DELEX K IFEQ 1", "APPEND K 2", "Q.CAS K 1 2"]),
    (Read, &["GETRANGE K 0 1", "SUBSTR K 0 1", "GETBIT K 0", "BITCOUNT K", "BITPOS K 1", "TOUCH K"]),
    (Read, &["EXPIRETIME K", "PEXPIRETIME K", "WATCH cas:app:k"]),
    (Login, &["MULTI", "EXEC", "DISCARD", "UNWATCH"]),
    (ReadWrite, &["GETEX K EX 900", "EXPIRE K 900 NX", "INCRBYFLOAT K 0.5", "SETRANGE K 0 2", "SETBIT K 6 1"]),
    (ReadWrite, &["MSETNX K 2"]),
    (ReadWrite, &["INCR K", "DECR K", "INCRBY K 2", "DECRBY K 2"]),
    (ReadWrite, &["SET K 2 GET", "SET K 2 NX", "SET K 2 XX", "SET K 2 IFEQ 1"]),
    (
        Admin,
        &[
            "Q.REPAIR",
            "Q.EPOCH NEXT",
            "Q.ADMIT n9",
            "Q.RECOVER COPIES",
            "Q.REJOIN n9",
            "Q.REMOVE n9",
            "Q.UPGRADE 9",
            "Q.AMEND 1 x",
        ],
    ),
];

impl Need {
    fn key(self) -> &'static str {
        if self == ReadWrite { CHAIN_KEY } else { KEY }
    }
}

struct Fixture {
    ca: Ca,
    node: Node,
    /// The connection of a user with access to all keys.
    owner: Resp,
}

impl Fixture {
    /// The users of [`USERS`] can log in with a password or with a certificate.
    fn start() -> Self {
        let (ca, [mut node]) = (Ca::new(), members());
        ca.secure(&mut node);
        let users = USERS.map(|(name, rights, _)| password_user(name, &format!("certificate = true\n{rights}")));
        let others = certificate_user("owner", ALL_KEYS) + &password_user("password-only", ALL_KEYS);
        node.set_file("auth.users_file", &(users.concat() + &others));
        node.set_file("auth.admin_token_file", "the-token");
        node.start();
        let owner = ca.user("owner").resp(&node.addresses).unwrap();
        Self { ca, node, owner }
    }

    fn resp(&self, user: &str) -> Resp {
        self.ca.user(user).resp(&self.node.addresses).unwrap()
    }

    /// Makes a request without a login and as each user. `codes` are the protocol's for "no login" and "no right".
    fn check(
        &mut self,
        (label, need): (&str, Need),
        codes: [&str; 2],
        request: impl Fn(&Client, &Node) -> Result<(), String>,
    ) {
        let mut cases = vec![("no login", self.ca.anonymous(), (need != Nothing).then_some((codes[0], "")))];
        for (name, _, met) in USERS {
            let cause = match need {
                _ if matches!(need, Nothing | Login) || met.contains(&need) => None,
                Admin => Some("does not have the admin right"),
                Scripts => Some("does not have the scripts right"),
                Read => Some("may not read this key"),
                ReadWrite if met.contains(&Write) => Some("may not read this key"),
                _ => Some("may not write this key"),
            };
            let refusal = cause.map(|cause| (codes[1], cause));
            cases.push((name, self.ca.anonymous().with_login(name, PASSWORD), refusal));
            // A certificate gives the same rights as a password.
            cases.extend((name == "reader").then(|| (name, self.ca.user(name), refusal)));
        }
        let key = need.key();
        self.owner.try_run(&format!("SET {key} 1")).unwrap();
        for (name, client, refusal) in cases {
            match (request(&client, &self.node), refusal) {
                (Ok(()), None) if matches!(need, Write | ReadWrite) => {
                    drop(self.owner.try_run(&format!("SET {key} 1")).unwrap())
                }
                (Ok(()), None) => {}
                // The arguments of the admin commands are chosen so that the cluster does not change.
                (Err(error), None) if need == Admin && error.starts_with("ERR") => {}
                (Err(error), None) if error.ends_with("without MULTI") || error.starts_with("NOSCRIPT") => {}
                // A response to HEAD has no body.
                (Err(error), Some((code, cause)))
                    if error.starts_with(code) && (error.contains(cause) || label == "HEAD") =>
                {
                    let state = ["GET", "TTL"].map(|command| self.owner.try_run(&format!("{command} {key}")).unwrap());
                    assert_eq!(state, ["1", "-1"], "{label} as {name} was refused, but changed the key");
                }
                (result, _) => panic!("{label} as {name}: expected the refusal {refusal:?}, got {result:?}"),
            }
        }
    }
}

#[test]
fn every_command_needs_its_rights() {
    let mut fixture = Fixture::start();
    wait_until("the new cluster has finalized its version", || fixture.owner.try_run("Q.SCAN 0").is_ok());
    let cases = || COMMANDS.iter().flat_map(|(need, lines)| lines.iter().map(|line| (*line, *need)));
    let expected: BTreeSet<_> = cases().map(|(line, _)| line.split(' ').next().unwrap().to_lowercase()).collect();
    let listed: BTreeSet<_> = fixture.owner.try_run("COMMAND LIST").unwrap().split(' ').map(str::to_owned).collect();
    assert_eq!(listed, expected, "every command needs an entry in COMMANDS");
    for (line, need) in cases() {
        let words = line.split(' ').map(|word| match word {
            "K" => need.key(),
            "P" => PASSWORD,
            other => other,
        });
        let command = words.collect::<Vec<_>>().join(" ");
        let call = |client: &Client, node: &Node| {
            let mut resp = client.resp(&node.addresses)?;
            let id = if command.contains(" C ") { resp.try_run("Q.REGISTER")? } else { String::new() };
            resp.try_run(&command.replace(" C ", &format!(" {id} "))).map(drop)
        };
        fixture.check((line, need), ["NOAUTH", "NOPERM"], call);
    }
    assert!(fixture.node.metric("quorate_auth_denied_total") > 0.0);
    fixture.node.wait_for_log("auth.denied");
}

#[test]
fn every_http_method_needs_its_rights() {
    let mut fixture = Fixture::start();
    for (method, headers, need) in [
        ("GET", &[][..], Read),
        ("HEAD", &[], Read),
        ("PUT", &[], Write),
        ("DELETE", &[], Write),
        ("PUT", &["If-Match: *"], ReadWrite),
        ("DELETE", &["If-Match: *"], ReadWrite),
    ] {
        let (path, body) = (format!("/v1/kv/{}", need.key()), if method == "PUT" { "2" } else { "" });
        let call = |client: &Client, node: &Node| client.http(&node.addresses, method, &path, headers, body).map(drop);
        fixture.check((method, need), ["401", "403"], call);
    }
}

#[test]
fn every_grpc_call_needs_its_rights() {
    let calls = [
        ("Get", Read),
        ("BatchGet", Read),
        ("Put", Write),
        ("Delete", Write),
        ("CompareAndSet", ReadWrite),
        ("Increment", ReadWrite),
        ("Expire", Write),
        ("Scan", Login),
        ("Range", Read),
        ("Register", Login),
        ("Add", ReadWrite),
    ];
    let service = include_str!("../../../server/proto/quorate/v1/kv.proto").lines();
    let declared: BTreeSet<_> =
        service.filter_map(|line| line.trim().strip_prefix("rpc ")?.split('(').next()).collect();
    assert_eq!(declared, calls.map(|(name, _)| name).into(), "every call needs an entry");
    let mut fixture = Fixture::start();
    for (name, need) in calls {
        fixture.check((name, need), ["Unauthenticated", "PermissionDenied"], |client, node| {
            let (mut kv, key, value) = (client.grpc(&node.addresses)?, need.key().into(), "2".into());
            match name {
                "Get" => run_grpc(kv.get(GetRequest { key, ..Default::default() })).map(drop),
                "BatchGet" => {
                    run_grpc(kv.batch_get(BatchGetRequest { keys: vec![key], ..Default::default() })).map(drop)
                }
                "Put" => run_grpc(kv.put(PutRequest { key, value, ..Default::default() })).map(drop),
                "Delete" => run_grpc(kv.delete(DeleteRequest { key, ..Default::default() })).map(drop),
                "CompareAndSet" => {
                    let condition = Some(Condition::ExpectedValue("1".into()));
                    run_grpc(kv.compare_and_set(CompareAndSetRequest { key, value, condition, ..Default::default() }))
                        .map(drop)
                }
                "Increment" => run_grpc(kv.increment(IncrementRequest { key, delta: None })).map(drop),
                "Expire" => run_grpc(kv.expire(ExpireRequest { key, ttl_ms: 900_000, ..Default::default() })).map(drop),
                "Scan" => run_grpc(kv.scan(ScanRequest::default())).map(drop),
                "Range" => {
                    run_grpc(kv.range(RangeRequest { prefix: "app:{k}".into(), ..Default::default() })).map(drop)
                }
                "Register" => run_grpc(kv.register(RegisterRequest {})).map(drop),
                "Add" => {
                    let client_id = run_grpc(kv.register(RegisterRequest {}))?.client_id;
                    run_grpc(kv.add(AddRequest { key, delta: 1, client_id, sequence: 1 })).map(drop)
                }
                other => panic!("no request for {other}"),
            }
        });
    }
}

#[test]
fn one_forbidden_key_refuses_the_whole_request() {
    let mut fixture = Fixture::start();
    fixture.owner.try_run(&format!("MSET {KEY} 1 private 1")).unwrap();
    let mut app = fixture.resp("app");
    for (line, cause) in [
        (format!("MSET {KEY} 2 private 2"), "may not write"),
        (format!("DEL {KEY} private"), "may not write"),
        (format!("UNLINK {KEY} private"), "may not write"),
        (format!("MGET {KEY} private"), "may not read"),
        (format!("EXISTS {KEY} private"), "may not read"),
    ] {
        assert_refused(app.try_run(&line), cause);
        assert_eq!(fixture.owner.try_run(&format!("MGET {KEY} private")).unwrap(), "1 1", "{line}");
    }
    // A value is not a key.
    app.try_run(&format!("MSET {KEY} private app:other private")).unwrap();

    let mut kv = fixture.ca.user("app").grpc(&fixture.node.addresses).unwrap();
    let keys = vec![KEY.into(), "private".into()];
    assert_refused(run_grpc(kv.batch_get(BatchGetRequest { keys, ..Default::default() })), "may not read");
}

#[test]
fn scan_lists_only_readable_keys() {
    let mut fixture = Fixture::start();
    fixture.owner.try_run(&format!("MSET {KEY} 1 apple:k 1 private 1")).unwrap();
    for (user, expected) in [
        ("owner", &[KEY, "apple:k", "private"][..]),
        ("reader", &[KEY]),
        ("neighbour", &["apple:k"]),
        ("writer", &[]),
        ("admin", &[]),
    ] {
        let (mut resp, mut cursor, mut keys) = (fixture.resp(user), "0".to_owned(), Vec::new());
        loop {
            let reply = resp.try_run(&format!("SCAN {cursor}")).unwrap();
            let mut words = reply.split_whitespace().map(str::to_owned);
            cursor = words.next().unwrap();
            keys.extend(words);
            if cursor == "0" {
                break;
            }
        }
        keys.sort();
        assert_eq!(keys, expected, "{user}");
        assert_eq!(resp.try_run("DBSIZE").unwrap(), expected.len().to_string(), "{user}");
        assert_eq!(resp.try_run("KEYS *").unwrap().split_whitespace().count(), expected.len(), "{user}");
    }
}

#[test]
fn connection_has_the_user_of_its_last_login() {
    let fixture = Fixture::start();
    let mut resp = fixture.resp("reader");
    for (line, is_ok, user) in [
        ("PING".to_owned(), true, "reader"),
        (format!("AUTH writer {PASSWORD}"), true, "writer"),
        ("AUTH app wrong".to_owned(), false, "writer"),
        ("HELLO 2 AUTH app wrong".to_owned(), false, "writer"),
        (format!("AUTH owner {PASSWORD}"), false, "writer"),
        (format!("HELLO 2 AUTH app {PASSWORD}"), true, "app"),
        ("RESET".to_owned(), true, "reader"),
    ] {
        match resp.try_run(&line) {
            result if is_ok => drop(result.unwrap()),
            result => assert_refused(result, "WRONGPASS"),
        }
        assert_eq!(resp.try_run("ACL WHOAMI").unwrap(), user, "{line}");
    }
    let (client, addresses) = (fixture.ca.user("password-only"), &fixture.node.addresses);
    client.assert_refused(addresses, "no user with certificate = true");
    client.with_login("password-only", PASSWORD).assert_served(addresses);
}

#[test]
fn large_write_can_be_pipelined_behind_auth() {
    let mut fixture = Fixture::start();
    let mut resp = fixture.ca.anonymous().resp(&fixture.node.addresses).unwrap();
    // The first login of a user waits for a hash, and the request exceeds the limit that applies until then.
    let replies = resp.pipeline([format!("AUTH app {PASSWORD}"), format!("SET {KEY} {}", "x".repeat(500_000))]);
    assert_eq!(replies, [Reply::ok(), Reply::ok()]);
    assert_eq!(fixture.owner.try_run(&format!("STRLEN {KEY}")).unwrap(), "500000");
}

#[test]
fn admin_pages_under_a_host_name_need_the_token_or_the_admin_right() {
    let Fixture { ca, node, .. } = &Fixture::start();
    let host = "Host: db1.example";
    let get = |client: &Client, path, headers: &[&str]| client.http(&node.addresses, "GET", path, headers, "");
    let login = |user, password| ca.anonymous().with_login(user, password);
    for path in ["/v1/status", "/v1/members", "/v1/ring", "/v1/metadata", "/v1/epochs", "/v1/events", "/ui/"] {
        get(&ca.anonymous(), path, &[host, "Authorization: Bearer the-token"]).unwrap();
        for client in
            [login("anyone", "the-token"), login("app", "the-token"), login("admin", PASSWORD), ca.user("admin")]
        {
            get(&client, path, &[host]).unwrap();
        }
        for (client, cause) in [
            (ca.anonymous(), "401 admin token required"),
            (login("anyone", "wrong"), "401 WRONGPASS invalid admin token"),
            (login("app", PASSWORD), "403 NOPERM user app does not have the admin right"),
            (ca.user("app"), "403 NOPERM user app does not have the admin right"),
        ] {
            assert_refused(get(&client, path, &[host]), cause);
        }
    }
    assert_refused(get(&login("admin", "wrong"), "/v1/status", &[host]), "401 WRONGPASS");
    assert_refused(get(&ca.anonymous(), "/v1/kv/k", &["Authorization: Bearer the-token"]), "401 WRONGPASS");
    for path in ["/livez", "/readyz", "/metrics"] {
        get(&ca.anonymous(), path, &[host]).unwrap();
    }
}
