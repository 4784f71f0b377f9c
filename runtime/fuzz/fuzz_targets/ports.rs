//! Fuzz target for everything that the server reads from a socket.
//!
//! It runs a one-node cluster in this process, on loopback. The first byte selects the port, and whether the rest is
//! sent as it is or wrapped so that it passes the outer framing. Two modes feed the decoders of the clients instead.
#![no_main]

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, LazyLock, mpsc};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use libfuzzer_sys::fuzz_target;
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::NodeId;
use quorate_core::wire::{Hello, Names};
use quorate_fuzz::seeds;
use quorate_server::admin::{self, Status};
use quorate_server::client::{Connection, Connector, GrpcChannel};
use quorate_server::config::Config;
use quorate_server::observe::metrics::Metrics;
use quorate_server::peer::Invitation;
use quorate_server::process::{Serving, serve};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Runtime};
use tonic::codegen::{Service, http};

const RESP: u8 = 0;
const HTTP: u8 = 1;
const HTTP2: u8 = 2;
const GRPC_MESSAGE: u8 = 3;
const PEER_HANDSHAKE: u8 = 4;
const INVITATION: u8 = 5;
const RESP_REPLY: u8 = 6;
const METHODS: [&str; 7] = ["Get", "BatchGet", "Put", "Delete", "CompareAndSet", "Increment", "Expire"];
/// An input may leave the server waiting for more, which is not a fault.
const TIMEOUT: Duration = Duration::from_millis(200);

struct Node {
    client: SocketAddr,
    peer: SocketAddr,
    admin: SocketAddr,
    grpc: SocketAddr,
    bootstrap: BootstrapConfig,
}

static NODE: LazyLock<Node> = LazyLock::new(start_node);
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Builder::new_current_thread().enable_all().build().unwrap());

fuzz_target!(init: seeds::write(add_seeds), |data: &[u8]| {
    let Some((&mode, data)) = data.split_first() else { return };
    let node = &*NODE;
    let _ = RUNTIME.block_on(async { tokio::time::timeout(TIMEOUT, send(node, mode % 7, data)).await });
});

async fn send(node: &Node, mode: u8, data: &[u8]) -> Option<()> {
    match mode {
        RESP => exchange(node.client, data).await,
        HTTP => exchange(node.admin, data).await,
        HTTP2 => exchange(node.grpc, &[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", data].concat()).await,
        GRPC_MESSAGE => call(node, data).await,
        PEER_HANDSHAKE => {
            let (&[from, extension_bytes], rest) = data.split_first_chunk()?;
            let (extension, rest) = rest.split_at_checked(extension_bytes.into())?;
            let (hello, applicant) = match from {
                0 => (Hello::anonymous(node.bootstrap.cluster()), String::new()),
                _ => (Hello::new(&node.bootstrap, NodeId(from.into()), NodeId(1)), "n9 a:1 a:2 - - - -".to_owned()),
            };
            let hello = hello.encode_with_extension(&Names { applicant, ..Names::default() }, extension.to_vec());
            exchange(node.peer, &[&hello[..], rest].concat()).await
        }
        INVITATION => ask_mock_seed(node, data).await,
        _ => {
            let mut connection = Connection::over(tokio::io::join(data, tokio::io::sink()));
            while connection.read().await.is_ok() {}
            None
        }
    }
}

/// Sends `request` on a new connection, and reads until the server closes it.
async fn exchange(address: SocketAddr, request: &[u8]) -> Option<()> {
    let mut stream = TcpStream::connect(address).await.expect("the node is running");
    stream.write_all(request).await.ok()?;
    stream.shutdown().await.ok()?;
    stream.read_to_end(&mut Vec::new()).await.ok().map(drop)
}

/// Makes a gRPC call. The input selects the method and `grpc-timeout`, and then is the message.
async fn call(node: &Node, data: &[u8]) -> Option<()> {
    let (&[method, timeout_bytes], rest) = data.split_first_chunk()?;
    let (timeout, message) = rest.split_at_checked(usize::from(timeout_bytes % 12))?;
    let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    let request = http::Request::post(format!("/quorate.v1.Kv/{}", METHODS[usize::from(method) % METHODS.len()]))
        .header("content-type", "application/grpc")
        .header("grpc-timeout", timeout)
        .body(tonic::body::Body::new(Full::new(Bytes::from(frame))));
    let mut channel = GrpcChannel::open(&Connector::default(), &node.grpc.to_string(), TIMEOUT).await.ok()?;
    channel.call(request.ok()?).await.ok()?.into_body().collect().await.ok().map(drop)
}

/// Fetches an invitation from a seed that answers with `json`.
async fn ask_mock_seed(node: &Node, json: &[u8]) -> Option<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.ok()?;
    let (address, names) = (listener.local_addr().ok()?.to_string(), Names::default());
    let seed = async {
        let (mut stream, _) = listener.accept().await.ok()?;
        // Field 5 of the offer announces cluster version 4. An empty step completes the handshake.
        let hello = Hello::new(&node.bootstrap, NodeId(1), NodeId(0)).encode_with_extension(&names, vec![5 << 3, 4]);
        stream.write_all(&[&hello[..], &[0, 0], &(json.len() as u32).to_le_bytes(), json].concat()).await.ok()?;
        Some(stream)
    };
    tokio::join!(Invitation::ask(&address, node.bootstrap.cluster(), &names), seed).0.ok().map(drop)
}

fn start_node() -> Node {
    let grpc = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let flags =
        ["storage.engine=memory", "cluster.bootstrap=true", "cluster.partitions=16", "node.data_dir=/nonexistent"];
    let mut flags = flags.map(String::from).to_vec();
    flags.extend(["client", "peer"].map(|port| format!("listen.{port}=127.0.0.1:0")));
    flags.push(format!("listen.grpc={grpc}"));
    let settings = Config::load(None, [], &flags).unwrap().check().unwrap();
    let (metrics, (sender, receiver)) = (Arc::new(Metrics::new("0", "0", "0")), mpsc::channel());
    let (status, bootstrap) =
        (Arc::new(Status::new(&settings, Arc::clone(&metrics), || 0).unwrap()), settings.bootstrap.clone());
    let started = move |serving: &Serving| {
        status.open_data(&serving.host);
        let admin = admin::spawn(admin::bind("127.0.0.1:0").unwrap(), status).unwrap();
        sender.send(Node { client: serving.client, peer: serving.peer, admin, grpc, bootstrap }).unwrap();
    };
    std::thread::spawn(move || serve(settings, metrics, started, std::future::pending::<()>()).map(drop).unwrap());
    receiver.recv().unwrap()
}

fn add_seeds(seeds: &seeds::Seeds) {
    for commands in [
        "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\nGET k\r\nMGET k j\r\nDEL k\r\nSET k v EX 10\r\nEXPIREAT k 99\r\n",
        "HELLO 3 AUTH default x SETNAME a\r\nACL WHOAMI\r\nCLIENT INFO\r\nCLUSTER SHARDS\r\nSCAN 0 MATCH [a-k]* COUNT 5\r\n",
        "Q.PUT sib:k v CTX q3ff LEVEL one TTL 5 META\r\nQ.CAS cas:k NIL 1\r\nINCRBY cas:k 7\r\nQ.SESSION TOKEN q300\r\n",
    ] {
        seeds.add(RESP, commands.as_bytes());
    }
    for head in [
        "PUT /v1/kv/cas:%ff?level=one HTTP/1.1\r\nIf-Match: W/\"a\", \"1.n1.i1.1\"\r\nX-Quorate-Context: q3ff",
        "GET /v1/kv/k HTTP/1.1\r\nIf-None-Match: *\r\nAuthorization: Basic YTpi\r\nX-Quorate-Retry-Token: 1.n1.i1.1.00",
        "GET /metrics HTTP/1.1\r\nAccept: application/openmetrics-text;q=0.5,text/plain",
    ] {
        // The second request keeps the connection from ending before the first is answered.
        seeds.add(
            HTTP,
            format!("{head}\r\nHost: localhost\r\nContent-Length: 1\r\n\r\nvGET /livez HTTP/1.1\r\n\r\n").as_bytes(),
        );
    }
    // Empty settings, then the headers of a POST on stream 1.
    seeds.add(HTTP2, b"\0\0\0\x04\0\0\0\0\0\0\0\x03\x01\x05\0\0\0\x01\x83\x86\x84");
    for method in 0..METHODS.len() as u8 {
        seeds.add(GRPC_MESSAGE, &[&[method, 3][..], b"99m\x0a\x05cas:k"].concat());
        seeds.add(GRPC_MESSAGE, &[&[method, 0][..], b"\x0a\x05cas:k\x12\x011\x28\x01"].concat());
    }
    // An offer with a nonce, then two empty steps.
    [0, 9].into_iter().for_each(|from| seeds.add(PEER_HANDSHAKE, &[from, 3, 0x0a, 1, 7, 0, 0, 0, 0]));
    let invitation =
        Invitation { bootstrap: NODE.bootstrap.clone(), members: vec![(1, "n1 a:1 a:2 -".to_owned())], free: 2 };
    seeds.add(INVITATION, &invitation.encode()[4..]);
    seeds.add(RESP_REPLY, b"+OK\r\n*2\r\n$1\r\na\r\n:7\r\n$-1\r\n-ERR no\r\n");
}
