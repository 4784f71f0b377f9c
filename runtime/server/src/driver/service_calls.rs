//! HTTP and gRPC requests: takes them from the service's queue as admission control allows, and returns the responses.

use std::collections::BTreeMap;
use std::time::Instant;

use quorate_core::io::effect::{ClientResponse, Outcome};
use quorate_core::io::input::Input;
use quorate_core::types::time::Duration;
use quorate_core::types::version::Version;
use tokio::sync::{mpsc, oneshot};

use super::Driver;
use crate::frontend::CallOrigin;
use crate::service::Call;

/// The longest timeout that the node accepts.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct ServiceCalls {
    queue: mpsc::Receiver<Call>,
    in_flight: BTreeMap<u64, oneshot::Sender<ClientResponse>>,
    last_sequence: u64,
}

impl ServiceCalls {
    pub(super) fn new(queue: mpsc::Receiver<Call>) -> Self {
        Self { queue, in_flight: BTreeMap::new(), last_sequence: 0 }
    }

    pub(super) fn complete(&mut self, sequence: u64, response: ClientResponse) {
        let reply = self.in_flight.remove(&sequence).expect("the node answers each call once");
        // The client may have given up.
        let _ = reply.send(response);
    }
}

impl Driver {
    /// Returns how many queued calls may be submitted now. Like a RESP connection, the queue may always have one in
    /// flight, so that it does not starve.
    pub(super) fn service_calls_due(&self) -> usize {
        let ServiceCalls { queue, in_flight, .. } = &self.service_calls;
        queue.len().min(self.request_quota().max(usize::from(in_flight.is_empty())))
    }

    pub(super) fn submit_service_calls(&mut self) {
        for _ in 0..self.service_calls_due() {
            let (mut request, deadline, reply) = match self.service_calls.queue.try_recv() {
                Ok(Call::Request { request, deadline, reply }) => (request, deadline, reply),
                Ok(Call::Register { reply }) => {
                    // The client may have given up.
                    let _ = reply.send(self.frontend.next_client_id());
                    continue;
                }
                Err(_) => return,
            };
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            let timeout = left.map(|left| Duration::from_micros(left.as_micros() as u64).min(TIMEOUT_MAX));
            request.set_timeout(timeout);
            if reply.is_closed() || timeout == Some(Duration::ZERO) {
                let shed = Outcome::Overloaded { retry_after: Duration::ZERO };
                // The client may have given up.
                let _ = reply.send(ClientResponse::of(shed, Version::ABSENT));
                continue;
            }
            self.service_calls.last_sequence += 1;
            let sequence = self.service_calls.last_sequence;
            self.service_calls.in_flight.insert(sequence, reply);
            match self.frontend.refusal(&request) {
                Some(response) => self.service_calls.complete(sequence, response),
                None => self.feed(Input::Client { call: CallOrigin::Service.call_id(sequence), request }),
            }
        }
    }
}
