//! Requests to a node, each on a new connection: over RESP, over HTTP and with the `quorate` command.

use serde_json::Value;

use super::Node;
use crate::support::http::Response;
use crate::support::resp::{Reply, Resp};
use crate::support::{binary, stream};

/// The latest cluster version.
const CLUSTER_VERSION: f64 = 4.0;

impl Node {
    #[track_caller]
    pub(crate) fn resp(&self) -> Resp {
        self.monitor.resp(&self.addresses).unwrap()
    }

    #[track_caller]
    pub(crate) fn call(&self, arguments: &[&str]) -> Reply {
        self.resp().call(arguments)
    }

    /// Sends a command whose arguments are separated by spaces, and returns the reply as [`Reply`] displays it.
    #[track_caller]
    pub(crate) fn ask(&self, line: &str) -> String {
        self.resp().run(line).to_string()
    }

    /// Repeats a command until the node accepts the connection and the reply is not an error.
    #[track_caller]
    pub(crate) fn call_until_ok(&self, arguments: &[&[u8]]) -> Reply {
        self.wait_for_reply_that(arguments, |reply| !reply.is_error())
    }

    #[track_caller]
    pub(crate) fn wait_for_reply(&self, arguments: &[&str], wanted: &Reply) {
        self.wait_for_reply_that(arguments, |reply| reply == wanted);
    }

    /// Repeats a command until its reply is a string or an error that contains every text in `wanted`.
    #[track_caller]
    pub(crate) fn wait_for_reply_containing(&self, arguments: &[&str], wanted: &[&str]) {
        self.wait_for_reply_that(arguments, |reply| {
            let text = if reply.is_error() { reply.to_string() } else { reply.text() };
            wanted.iter().all(|part| text.contains(part))
        });
    }

    #[track_caller]
    fn wait_for_reply_that(&self, arguments: &[impl AsRef<[u8]>], is_wanted: impl Fn(&Reply) -> bool) -> Reply {
        self.poll(|| {
            let reply = self.monitor.resp(&self.addresses)?.try_call(arguments).map_err(|error| error.to_string())?;
            let command = arguments[0].as_ref().escape_ascii();
            if is_wanted(&reply) { Ok(reply) } else { Err(format!("{command} gets {:.2000}", reply.to_string())) }
        })
    }

    /// Sends an HTTP request without a body. `line` is its method and target.
    #[track_caller]
    pub(crate) fn http(&self, line: &str) -> Response {
        self.monitor.request(self.addresses.admin, line, &[], b"").unwrap()
    }

    /// Returns the body of the response to a GET request, whatever its status.
    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> String {
        self.http(&format!("GET {path}")).text()
    }

    #[track_caller]
    pub(crate) fn json(&self, path: &str) -> Value {
        self.get(path).parse().unwrap()
    }

    /// Returns the body of the response to a GET request, if the node is running and the request succeeds.
    pub(crate) fn page(&self, path: &str) -> Option<String> {
        self.monitor.http(&self.addresses, "GET", path, &[], "").ok()
    }

    /// Returns the sum of the series that match `selector`, which is `name` or `name{label="value",...}`.
    pub(crate) fn try_metric(&self, selector: &str) -> Option<f64> {
        let (name, labels) = selector.trim_end_matches('}').split_once('{').unwrap_or((selector, ""));
        let is_selected = |line: &&str| {
            line.split(['{', ' ']).next() == Some(name) && labels.split(',').all(|label| line.contains(label))
        };
        let value = |line: &str| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap();
        self.page("/metrics")?.lines().filter(is_selected).map(value).reduce(|sum, value| sum + value)
    }

    #[track_caller]
    pub(crate) fn metric(&self, selector: &str) -> f64 {
        let Some(value) = self.try_metric(selector) else { panic!("{} does not export {selector}", self.name) };
        value
    }

    /// Returns whether this node reports the member `name` as up.
    pub(crate) fn sees(&self, name: &str) -> bool {
        let report = self.json("/v1/members");
        report["members"].as_array().unwrap().iter().any(|member| member["name"] == name && member["state"] == "up")
    }

    /// Waits until the node's status report contains `text`.
    #[track_caller]
    pub(crate) fn wait_for_report(&self, text: &str) {
        let report = || self.page("/v1/status").filter(|report| report.contains(text));
        self.poll(|| report().ok_or_else(|| format!("the status lacks {text:?}")));
    }

    /// Waits until the client port accepts connections.
    #[track_caller]
    pub(crate) fn wait_until_listening(&self) {
        self.poll(|| stream::try_connect(self.addresses.client).map_err(|error| error.to_string()));
    }

    /// Waits until the node serves requests and sees all other members.
    #[track_caller]
    pub(crate) fn wait_until_healthy(&self) {
        self.poll(|| {
            let text = self.monitor.http(&self.addresses, "GET", "/readyz", &[], "")?;
            if text.lines().last() == Some("ok") { Ok(()) } else { Err(text) }
        });
    }

    /// Waits until the node has applied the latest cluster version, as a new cluster does by itself.
    #[track_caller]
    pub(crate) fn wait_until_finalized(&self) {
        self.poll(|| match self.try_metric("quorate_cluster_version") {
            Some(CLUSTER_VERSION) => Ok(()),
            version => Err(format!("the cluster version is {version:?}")),
        });
        assert_eq!(self.metric("quorate_disk_version"), CLUSTER_VERSION);
    }

    /// Runs `quorate LINE` with the node's client address, in its directory. Returns the exit code and output.
    #[track_caller]
    pub(crate) fn client_command(&self, line: &str) -> (i32, String) {
        binary::run_line(self.folder(), &format!("{line} --addr {}", self.addresses.client))
    }

    /// Runs `quorate cluster LINE` with the node's admin address. Returns the exit code and output.
    #[track_caller]
    pub(crate) fn cluster_command(&self, line: &str) -> (i32, String) {
        binary::run_line(self.folder(), &format!("cluster {line} --admin {}", self.addresses.admin))
    }
}
