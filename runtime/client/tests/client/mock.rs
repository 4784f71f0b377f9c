//! A cluster that answers greetings and lookups itself, and passes every other request to the test.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate_client::Client;
use quorate_client::internal::connection::{Connection, Reply};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};

pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Clone, Copy)]
pub(crate) struct Settings {
    pub(crate) nodes: usize,
    /// What the nodes report to a connection whose `Q.OVERLAP` they have not accepted.
    pub(crate) ordered_pipelines: Option<u8>,
    pub(crate) knows_overlap: bool,
    /// Whether the members advertise addresses that never answer.
    pub(crate) is_forwarded: bool,
}

pub(crate) const ONE_NODE: Settings =
    Settings { nodes: 1, ordered_pipelines: Some(1), knows_overlap: true, is_forwarded: false };
pub(crate) const TWO_NODES: Settings = Settings { nodes: 2, ..ONE_NODE };

pub(crate) struct Mock {
    requests: mpsc::UnboundedReceiver<Request>,
    shared: Arc<Shared>,
    _silent: Vec<TcpListener>,
}

/// A request that waits for its reply. Dropping it closes its connection.
pub(crate) struct Request {
    pub(crate) words: Vec<String>,
    pub(crate) node: usize,
    pub(crate) connection: u64,
    reply: oneshot::Sender<String>,
}

struct Shared {
    settings: Settings,
    advertised: Vec<String>,
    fingerprint: AtomicU64,
    connections: AtomicU64,
    client_ids: AtomicU64,
    is_first_node_hung: AtomicBool,
    requests: mpsc::UnboundedSender<Request>,
}

impl Mock {
    /// Returns the cluster, and a client whose requests do not time out.
    pub(crate) async fn start(settings: Settings) -> (Self, Client) {
        let (listeners, given) = listen(settings.nodes).await;
        let (_silent, advertised) =
            if settings.is_forwarded { listen(settings.nodes).await } else { (Vec::new(), given.clone()) };
        let (sender, requests) = mpsc::unbounded_channel();
        let shared = Arc::new(Shared {
            settings,
            advertised,
            fingerprint: 0.into(),
            connections: 0.into(),
            client_ids: 0.into(),
            is_first_node_hung: false.into(),
            requests: sender,
        });
        for (node, listener) in listeners.into_iter().enumerate() {
            let shared = Arc::clone(&shared);
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(Arc::clone(&shared).serve(node, stream));
                }
            });
        }
        (Self { requests, shared, _silent }, Client::builder(given).timeout(HOUR).connect().await.unwrap())
    }

    pub(crate) async fn next(&mut self) -> Request {
        tokio::time::timeout(Duration::from_secs(60), self.requests.recv()).await.expect("a request arrives").unwrap()
    }

    /// Returns the next request with this command. A slow machine can cause repeats of earlier ones, which are refused.
    pub(crate) async fn next_of(&mut self, command: &str) -> Request {
        loop {
            match self.next().await {
                request if request.words[0] == command => return request,
                repeat => repeat.answer("-TRYAGAIN\r\n"),
            }
        }
    }

    /// Makes the first node stop answering greetings and lookups, and the others report it as silent.
    pub(crate) fn hang_first_node(&self) {
        self.shared.is_first_node_hung.store(true, Ordering::Relaxed);
    }

    /// Makes the nodes report another cluster.
    pub(crate) fn replace_cluster(&self) {
        self.shared.fingerprint.fetch_add(1, Ordering::Relaxed);
    }
}

impl Request {
    pub(crate) fn answer(self, reply: &str) {
        // The client may have closed the connection.
        let _ = self.reply.send(reply.to_owned());
    }

    /// Answers a `Q.GET` or `Q.PUT`.
    pub(crate) fn answer_with_value(self, value: &str) {
        self.answer(&map(&[("values", array(&[text(value)])), ("version", text("7.n0")), ("ctx", text(""))]));
    }

    /// Answers a `Q.GET` with siblings, and these fields for their TTLs.
    pub(crate) fn answer_with_siblings(self, count: usize, ttls: &[(&str, u64)]) {
        let mut fields = vec![("values", array(&vec![text("v"); count])), ("version", text("7.n0")), ("ctx", text(""))];
        fields.extend(ttls.iter().map(|(name, millis)| (*name, format!(":{millis}\r\n"))));
        self.answer(&map(&fields));
    }

    /// Returns the argument that follows an option.
    pub(crate) fn option(&self, name: &str) -> Option<String> {
        self.words.iter().skip_while(|word| *word != name).nth(1).cloned()
    }
}

impl Shared {
    async fn serve(self: Arc<Self>, node: usize, stream: TcpStream) {
        let connection = self.connections.fetch_add(1, Ordering::Relaxed);
        let (reader, mut writer) = stream.into_split();
        let (replies, mut in_order) = mpsc::unbounded_channel::<oneshot::Receiver<String>>();
        tokio::spawn(async move {
            while let Some(reply) = in_order.recv().await {
                writer.write_all(reply.await.ok()?.as_bytes()).await.ok()?;
            }
            Some(())
        });

        let mut reader = Connection::over(tokio::io::join(reader, tokio::io::sink()));
        let mut unanswered = Vec::new();
        let mut ordered_pipelines = self.settings.ordered_pipelines;
        while let Ok(Reply::Array(words)) = reader.read().await {
            let (reply, receiver) = oneshot::channel();
            if replies.send(receiver).is_err() {
                return;
            }
            let words = words.into_iter().map(|word| match word {
                Reply::BulkString(bytes) => String::from_utf8(bytes).unwrap(),
                other => panic!("{other:?} is not an argument"),
            });
            let request = Request { words: words.collect(), node, connection, reply };
            match &request.words[0][..] {
                _ if node == 0 && self.is_first_node_hung.load(Ordering::Relaxed) => unanswered.push(request),
                "Q.OVERLAP" if self.settings.knows_overlap => {
                    ordered_pipelines = Some(0);
                    request.answer(&text("OK"));
                }
                "Q.OVERLAP" => request.answer("-ERR unknown command 'Q.OVERLAP'\r\n"),
                "Q.CLUSTER" => request.answer(&self.report(ordered_pipelines)),
                "Q.GOAWAY" | "Q.CONSISTENCY" | "Q.EXPLAIN" => request.answer(&text("OK")),
                "Q.REGISTER" => request.answer(&text(&self.client_ids.fetch_add(1, Ordering::Relaxed).to_string())),
                _ => self.requests.send(request).unwrap(),
            }
        }
    }

    fn report(&self, ordered_pipelines: Option<u8>) -> String {
        let number = |number: u8| format!(":{number}\r\n");
        let members = self.advertised.iter().enumerate().map(|(node, address)| {
            let is_silent = node == 0 && self.is_first_node_hung.load(Ordering::Relaxed);
            map(&[
                ("name", text(address)),
                ("address", text(address)),
                ("region", text("")),
                ("state", text(if is_silent { "silent" } else { "up" })),
                ("leaving", number(0)),
            ])
        });
        let keyspace = |prefix, mode| map(&[("prefix", text(prefix)), ("mode", text(mode))]);
        let mut fields = vec![
            ("members", array(&Vec::from_iter(members))),
            ("seen_by", text(&self.advertised[0])),
            ("epoch", number(1)),
            ("fingerprint", text(&self.fingerprint.load(Ordering::Relaxed).to_string())),
            ("partition_count", number(1)),
            (
                "keyspaces",
                array(&[
                    keyspace("", "lww"),
                    keyspace("sib:", "siblings"),
                    keyspace("lin:", "register"),
                    keyspace("cas:", "chain"),
                ]),
            ),
        ];
        fields.extend(ordered_pipelines.map(|flag| ("ordered_pipelines", number(flag))));
        map(&fields)
    }
}

async fn listen(count: usize) -> (Vec<TcpListener>, Vec<String>) {
    let listeners = futures::future::try_join_all((0..count).map(|_| TcpListener::bind("127.0.0.1:0"))).await.unwrap();
    let addresses = listeners.iter().map(|listener| listener.local_addr().unwrap().to_string()).collect();
    (listeners, addresses)
}

fn text(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

fn array(items: &[String]) -> String {
    format!("*{}\r\n{}", items.len(), items.concat())
}

fn map(fields: &[(&str, String)]) -> String {
    array(&Vec::from_iter(fields.iter().flat_map(|(name, value)| [text(name), value.clone()])))
}
