//! A run that its caller steps through, and whose requests come from the caller's front ends.
//!
//! Only the inputs passed to [`LiveRun::submit`] influence the cluster. They are recorded, so the finished plan replays
//! in any build, without the front ends and their clients.

use crate::exemption::Exemption;
use crate::oracle::{Property, Violation};
use crate::report::Report;
use crate::run::{build_report, catch_panic};
use crate::world::frontend::schedule_next;
use crate::world::frontend_calls::FrontendCalls;
use crate::world::{Hosts, World};
use quorate_core::io::effect::ClientResponse;
use quorate_core::io::storage_op::{StoreOp, StoreOutcome};
use quorate_core::types::config::BootstrapConfig;
use quorate_core::types::id::{CallId, Key, NodeId, StoreToken};
use quorate_core::types::time::{Instant, Now};
use quorate_core::types::version::Record;
use quorate_core::{Input, Node};
use quorate_traces::{FrontendEnd, FrontendInput, FrontendPlan, Plan};
use std::sync::Arc;

/// A run in progress. Nodes are zero-based indexes, and times are in microseconds.
#[derive(Debug)]
pub struct LiveRun {
    world: World,
}

/// A running process.
#[derive(Clone, Copy, Debug)]
pub struct LiveProcess<'a> {
    /// Its node.
    pub node: &'a Node,
    /// The number of earlier processes on its machine.
    pub generation: u32,
    /// A paused process takes no input.
    pub is_paused: bool,
}

/// What the clients of a run have found.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// The properties that they have tested.
    pub checked: Vec<Property>,
    /// The exemptions that have excused a failure.
    pub exemptions: Vec<Exemption>,
    /// The coverage points that the front ends have reached.
    pub coverage_points: Vec<&'static str>,
    /// The first violation.
    pub violation: Option<(Property, String)>,
}

/// The inputs and the result of a finished run.
#[derive(Clone, Debug)]
pub struct Recording {
    plan: Arc<Plan>,
    frontend: Arc<FrontendPlan>,
    inputs: Arc<Vec<FrontendInput>>,
}

impl LiveRun {
    /// Starts a plan of [`super::internal::Deployment::frontend_plan`]. What an earlier run has recorded in it is ignored.
    ///
    /// # Errors
    /// Describes why the plan is invalid.
    pub fn new(plan: &Plan) -> Result<Self, String> {
        let mut world = World::new(&without_recording(plan))?;
        let calls = world.cx.frontend.as_mut().ok_or("the plan is not that of a run through the request path")?;
        calls.responses = Some(Vec::new());
        Ok(Self { world })
    }

    /// Returns the cluster's initial members and keyspaces.
    pub fn bootstrap(&self) -> &BootstrapConfig {
        &self.hosts().bootstrap
    }

    /// Returns whether a node has panicked.
    pub fn is_over(&self) -> bool {
        self.world.is_over()
    }

    /// Returns the time of the cluster's next event.
    pub fn next_event_at(&self) -> Option<u64> {
        self.world.cx.queue.peek().map(|(at, _)| at)
    }

    /// Runs all events up to and including the time `until`.
    pub fn advance(&mut self, until: u64) {
        let result = catch_panic(self.world.cx.plan.shape.seed, || {
            while !self.is_over() && self.next_event_at().is_some_and(|at| at <= until) {
                self.world.step();
            }
        });

        let cx = &mut self.world.cx;
        cx.violations.extend(result.err().map(|violation| Violation { at: cx.now, ..*violation }));
        cx.now = cx.now.max(until);
    }

    /// Returns a machine's process, unless it is down.
    pub fn process(&self, node: usize) -> Option<LiveProcess<'_>> {
        let host = &self.hosts().all[node];
        Some(LiveProcess {
            node: &host.running()?.node,
            generation: host.generation,
            is_paused: host.paused_until.is_some(),
        })
    }

    /// Reads a machine's clocks.
    pub fn clock(&self, node: usize) -> Now {
        self.hosts().all[node].clock.read(self.world.cx.now)
    }

    /// Returns the time at which a machine's monotonic clock reaches `deadline`.
    pub fn time_of(&self, node: usize, deadline: Instant) -> u64 {
        self.hosts().all[node].clock.real_time_of(deadline, self.world.cx.now)
    }

    /// Returns whether the transport of `node` takes `peer` to be reachable.
    pub fn reaches(&self, node: usize, peer: usize) -> bool {
        self.hosts().is_link_up(node, peer)
    }

    /// Gives a node an input. Its process may crash meanwhile.
    pub fn submit(&mut self, node: usize, input: Input) {
        let at = self.world.cx.now;
        let input = FrontendInput { at, n: NodeId(node as u32 + 1), input: Box::new(input) };
        Arc::make_mut(&mut self.calls().inputs).push(input);
        schedule_next(&mut self.world.cx);
        self.advance(at);
    }

    /// Reads from the storage of a running node.
    pub fn read(&mut self, node: usize, token: StoreToken, op: StoreOp) -> Option<StoreOutcome> {
        assert!(!matches!(op, StoreOp::Apply { .. }), "a write would be missing from the recording");
        self.world.hosts.all[node].running_mut()?.store.submit(token, op)
    }

    /// Takes the responses since the last call, with their nodes.
    pub fn take_responses(&mut self) -> Vec<(usize, CallId, ClientResponse)> {
        self.calls().responses.replace(Vec::new()).expect("a live run keeps its responses")
    }

    /// Takes the records that replicas have stored, or chains have committed, since the last call, with their times. The first call starts to
    /// collect them.
    pub fn take_stored_records(&mut self) -> Vec<(u64, Key, Record)> {
        std::mem::take(&mut self.calls().stored.get_or_insert_default().records)
    }

    /// Ends the run. `traffic` is a hash of the bytes on the clients' connections.
    pub fn finish(mut self, findings: Findings, traffic: u64) -> (Recording, Report) {
        let at = self.world.cx.now;
        let plan = Arc::clone(&self.world.cx.plan);
        let calls = self.calls();
        let violation = findings.violation.map(|(property, message)| (property.name().to_owned(), message));
        let end = FrontendEnd { at, responses: calls.response_digest.value(), traffic, violation };
        Arc::make_mut(&mut calls.plan).end = Some(end);
        let recording = Recording { plan, frontend: Arc::clone(&calls.plan), inputs: Arc::clone(&calls.inputs) };

        schedule_next(&mut self.world.cx);
        self.advance(at);

        findings.coverage_points.into_iter().for_each(|point| self.world.cx.count_event(point));
        let oracles = &mut self.world.cx.oracles;
        for property in findings.checked {
            oracles.checked.insert(property);
        }
        for exemption in findings.exemptions {
            oracles.exemptions.apply(exemption);
        }
        let report = build_report(&recording.plan, self.world);
        (recording, report)
    }

    fn hosts(&self) -> &Hosts {
        &self.world.hosts
    }

    fn calls(&mut self) -> &mut FrontendCalls {
        self.world.cx.frontend.as_mut().expect("the plan has been checked")
    }
}

impl Recording {
    /// Returns the plan that was run.
    pub fn live_plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the plan that replays the run.
    pub fn to_plan(&self) -> Plan {
        Plan {
            frontend: Some(FrontendPlan::clone(&self.frontend)),
            frontend_inputs: self.inputs.to_vec(),
            ..Plan::clone(&self.plan)
        }
    }
}

fn without_recording(plan: &Plan) -> Plan {
    let frontend = plan.frontend.clone().map(|frontend| FrontendPlan { end: None, ..frontend });
    Plan { frontend, frontend_inputs: Vec::new(), application: Vec::new(), ..plan.clone() }
}
