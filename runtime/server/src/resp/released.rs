//! The calls of a session in the released types, for hosts outside this crate.

use quorate_core::io::effect::ClientResponse;
use quorate_core::io::input::ClientRequest;
use quorate_core::types::id::Key;
use quorate_core::types::time::Now;
use quorate_node::v2::client::RequestKind;

use super::exchange::{HostCall, HostRequest, ScanRequest};
use super::session::Session;

/// One call from a session to the node or the host.
#[derive(Debug, PartialEq, Eq)]
pub struct SessionCall {
    /// Unique within its connection and never reused; the second half of the core's `CallId`.
    pub sequence: u64,
    /// The request.
    pub request: CallRequest,
}

/// The target and content of a session's call.
#[derive(Debug, PartialEq, Eq)]
pub enum CallRequest {
    /// A request to the node. Its response must be returned through `Session::complete`.
    Node(ClientRequest),
    /// A request to the host for a page of local keys. The result is returned through `Session::listed`.
    Keys(ScanRequest),
    /// A request to the host for the replicas that missed a write of this key. The result is returned the same way.
    Missed(Key),
}

impl Session {
    /// Executes every complete request that the limits allow, and appends the resulting calls to `calls`.
    pub fn advance(&mut self, now: Now, calls: &mut Vec<SessionCall>) {
        let mut issued = Vec::new();
        self.execute_requests(now, &mut issued);
        calls.extend(issued.into_iter().map(|call| self.release(call)));
    }

    /// Completes a call with the node's response, and may append follow-up calls. Must be called once per call.
    pub fn complete(&mut self, now: Now, sequence: u64, response: ClientResponse, calls: &mut Vec<SessionCall>) {
        let kind = self.released_calls.remove(&sequence).unwrap_or(RequestKind::Plain);
        let mut issued = Vec::new();
        self.on_response(now, sequence, kind.read(response), &mut issued);
        calls.extend(issued.into_iter().map(|call| self.release(call)));
    }

    fn release(&mut self, HostCall { sequence, request }: HostCall) -> SessionCall {
        let request = match request {
            HostRequest::Node(request) => {
                self.released_calls.insert(sequence, RequestKind::of(&request));
                CallRequest::Node(request.into())
            }
            HostRequest::Keys(wanted) => CallRequest::Keys(wanted),
            HostRequest::Missed(key) => CallRequest::Missed(key),
            HostRequest::Script(_) => unreachable!("a session of such a host has no script cache"),
        };
        SessionCall { sequence, request }
    }
}
