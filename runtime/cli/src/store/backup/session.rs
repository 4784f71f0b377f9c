//! Blocking connections to a cluster, with retries, backoff and failover between its members.
//!
//! Sessions are spread over the members' advertised addresses. After a failure, a session alternates between the
//! addresses on the command line and the next member. A `Link` keeps every request within the cluster.

use std::time::{Duration, Instant};

use quorate_server::client::{Reply, reply_text};
use tokio::runtime::Runtime;

use super::failure;
use super::jobs::Jobs;
use super::link::{Link, Request, unusable};
use crate::shared::exit::{Exit, Failure, OrExit};
use crate::shared::units::format_duration;
use crate::store::error_reply::{connection_failure, reply_failure};
use crate::store::same_cluster::OTHER_CLUSTER;
use crate::store::transfer::cluster::{Cluster, is_transient, with_address};
use crate::store::transfer::layout::Layout;

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// How much longer than the node the client waits, so that it receives the node's explanation of a timeout.
const REPLY_MARGIN: Duration = Duration::from_secs(1);

/// One worker's connection.
pub(super) struct Session<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) jobs: &'a Jobs,
    /// The layout according to the node that was connected last.
    pub(super) layout: Layout,
    /// The last time at which a write to a key with siblings was left with an unknown outcome.
    pub(super) indeterminate_at: Option<Instant>,
    link: Option<Link>,
    /// Selects the address. It grows with each failure.
    turn: usize,
    runtime: Runtime,
}

impl<'a> Session<'a> {
    /// Creates sessions, which connect when they are first used.
    pub(super) fn several(cluster: &'a Cluster, count: usize, jobs: &'a Jobs) -> Result<Vec<Self>, Failure> {
        let session = |number: usize| {
            let (layout, turn, runtime) = (cluster.layout.clone(), 2 * number, runtime()?);
            Ok(Self { cluster, jobs, layout, indeterminate_at: None, link: None, turn, runtime })
        };
        (0..count).map(session).collect()
    }

    /// Repeats `attempt` on other members until it succeeds, fails for good, or the time for retries has passed.
    pub(super) fn retry<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<T, Failure>) -> Result<T, Failure> {
        let (started, mut backoff, mut refusal) = (Instant::now(), BACKOFF_MIN, None);
        loop {
            self.jobs.check()?;
            let cause = match attempt(self) {
                Err(cause) if is_transient(&cause) => with_address(self.address(), cause),
                result => {
                    if backoff > BACKOFF_MIN {
                        self.jobs.set_obstacle(None);
                    }
                    return result;
                }
            };
            // A node's own explanation says more than a failure to connect to another node.
            if cause.exit == Exit::Temporary {
                refusal = Some(cause.error.to_string());
            }
            if started.elapsed() >= self.cluster.settings.retry_for {
                let cause = refusal.map_or(cause, |refusal| failure(Exit::Temporary, refusal));
                let waited = format_duration(started.elapsed());
                return Err(failure(cause.exit, format!("gave up after {waited} (--retry-for): {}", cause.error)));
            }
            self.jobs.set_obstacle(Some(cause.error.to_string()));
            (self.link, self.turn) = (None, self.turn + 1);
            std::thread::sleep(backoff);
            backoff = BACKOFF_MAX.min(2 * backoff);
        }
    }

    /// Sends one request, once. An error reply is a failure.
    pub(super) fn call(&mut self, request: Request<'_>) -> Result<Reply, Failure> {
        accepted(self.pipeline(&[request])?.into_iter().next().expect("each request has a reply"))
    }

    /// Sends the requests without waiting in between, once, and returns the replies.
    ///
    /// A node refuses a keyspace's local level if its region has no replicas of that keyspace. Such a request is sent
    /// again at `each_quorum`, because there may be no region that has replicas of all keyspaces.
    pub(super) fn pipeline(&mut self, requests: &[Request<'_>]) -> Result<Vec<Reply>, Failure> {
        let mut replies = self.with_link(async |link| link.send(requests).await)?;
        let is_remote = |reply: &Reply| matches!(reply, Reply::Error(message) if message.starts_with("LEVEL ") && message.contains("each_quorum"));
        let (refused, again): (Vec<&mut Reply>, Vec<Request<'_>>) = replies
            .iter_mut()
            .zip(requests)
            .filter(|(reply, _)| is_remote(reply))
            .map(|(reply, request)| (reply, [&request[..], &[b"LEVEL", b"each_quorum"]].concat()))
            .unzip();
        if !again.is_empty() {
            let later = self.with_link(async |link| link.send(&again).await)?;
            refused.into_iter().zip(later).for_each(|(refused, later)| *refused = later);
        }
        Ok(replies)
    }

    /// Reconnects, which updates [`Self::layout`].
    pub(super) fn refresh(&mut self) -> Result<(), Failure> {
        self.link = Some(self.retry(Self::connect)?);
        Ok(())
    }

    /// Returns a node's wall-clock time in Unix milliseconds.
    pub(super) fn now_ms(&mut self) -> Result<u64, Failure> {
        let Reply::Array(parts) = self.retry(|session| accepted(session.with_link(Link::time)?))? else {
            return Err(unexpected("TIME"));
        };
        let part = |at: usize| reply_text(parts.get(at)?)?.parse::<u64>().ok();
        let millis = || part(0)?.checked_mul(1_000)?.checked_add(part(1)? / 1_000);
        millis().ok_or_else(|| unexpected("TIME"))
    }

    /// Runs `exchange` on the current link or a new one, and keeps the link unless that fails.
    fn with_link<T>(&mut self, exchange: impl AsyncFnOnce(&mut Link) -> Result<T, Failure>) -> Result<T, Failure> {
        let mut link = match self.link.take() {
            Some(link) => link,
            None => self.connect()?,
        };
        let result = self.runtime.block_on(exchange(&mut link))?;
        self.link = Some(link);
        Ok(result)
    }

    fn address(&self) -> &str {
        let (given, members, index) = (&self.cluster.settings.addresses, &self.layout.members, self.turn / 2);
        if self.cluster.uses_advertised && self.turn.is_multiple_of(2) {
            &members[index % members.len()].address
        } else {
            &given[index % given.len()]
        }
    }

    fn connect(&mut self) -> Result<Link, Failure> {
        let (mut connection, layout) = match self.runtime.block_on(self.cluster.settings.connect(self.address())) {
            Ok(connected) => connected,
            Err(cause) if cause.exit == Exit::Permission && self.address() == self.cluster.first_address => {
                return Err(with_address(self.address(), cause));
            }
            // Another member may have room for the connection, a newer release, a valid certificate or this user.
            Err(cause) => return Err(Failure { exit: Exit::Unreachable, ..cause }),
        };
        let expected = &self.cluster.layout;
        if layout.summary != expected.summary {
            return Err(unusable(OTHER_CLUSTER));
        }
        // Each node has its own users file.
        if expected.reads_all_keys && !layout.reads_all_keys {
            return Err(unusable("this node does not let the user read all keys"));
        }
        // The requests of a batch are on different keys, and need no order.
        self.runtime.block_on(connection.allow_overlap(self.cluster.settings.timeout)).map_err(connection_failure)?;
        let link =
            Link::new(connection, &layout, &self.cluster.incarnations, self.cluster.settings.timeout + REPLY_MARGIN)?;
        self.layout = layout;
        Ok(link)
    }
}

/// Turns an error reply into a failure.
pub(super) fn accepted(reply: Reply) -> Result<Reply, Failure> {
    match reply {
        Reply::Error(message) => Err(reply_failure(&message)),
        reply => Ok(reply),
    }
}

pub(super) fn unexpected(command: &str) -> Failure {
    Failure::usage(format!("unexpected reply to {command}; check that the address is a Quorate node"))
}

pub(super) fn runtime() -> Result<Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().or_exit(Exit::Io)
}
