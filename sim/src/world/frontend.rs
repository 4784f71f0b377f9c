//! The events of a run whose requests come from the server's front end.
//!
//! One input is queued at a time, behind all other events of its time. A live run and its replay thus have the same events.

use super::context::Context;
use super::event::Event;
use super::machine::hosts::Hosts;
use crate::oracle::{Property, Violation};
use quorate_core::Input;
use quorate_core::io::input::Request;
use quorate_traces::Plan;

/// Refuses a plan that mixes recorded inputs with a workload of the simulator's own.
pub(super) fn check(plan: &Plan) -> Result<(), String> {
    let has_own_workload =
        plan.ops.len() + plan.scans.len() + plan.triggers.len() + plan.operator.len() + plan.outages.len() > 0;
    match &plan.frontend {
        None if !plan.frontend_inputs.is_empty() => Err("frontend-input needs the step frontend".to_owned()),
        Some(_) if has_own_workload => {
            Err("a plan with the step frontend cannot have operations, scans, triggers, outages or an operator"
                .to_owned())
        }
        Some(_) | None => Ok(()),
    }
}

/// Queues the next input or else the end, if the run has one.
pub(crate) fn schedule_next(cx: &mut Context) {
    let Some(calls) = &cx.frontend else { return };
    let (at, event) = match (calls.inputs.get(calls.delivered), &calls.plan.end) {
        (Some(next), _) => (next.at, Event::FrontendInput { index: calls.delivered as u32, node: next.n.0 - 1 }),
        (None, Some(end)) => (end.at, Event::FrontendEnd { traffic: end.traffic }),
        (None, None) => return,
    };
    cx.queue.set_external(at.max(cx.now), event);
}

pub(super) fn on_input(cx: &mut Context, hosts: &mut Hosts, index: u32, node: usize) {
    let calls = cx.frontend.as_mut().expect("only such a run has this event");
    let input = calls.input(index);
    calls.delivered += 1;

    // In a replay that has diverged, the process may be down or paused.
    if hosts.all[node].running().is_some() && hosts.all[node].paused_until.is_none() {
        if let Input::Client { call, request: Request::Key(request) } = &input {
            calls.on_request(cx.now, index, (node, *call), request);
            // The keyspaces of such a run never change, so any node's metadata will do.
            if let Some(cluster) = hosts.all[node].cluster() {
                cx.add_key(&request.key, cluster);
            }
        }
        hosts.feed_input(cx, node, input);
    }
    schedule_next(cx);
}

/// Reports the violation that the clients have found, if the run is the one in which they found it.
pub(super) fn on_end(cx: &mut Context) {
    let Some(calls) = cx.frontend.as_ref().filter(|calls| calls.matches_recording()) else { return };
    let Some((name, message)) = calls.plan.end.as_ref().and_then(|end| end.violation.as_ref()) else { return };

    let property = Property::from_name(name).unwrap_or(Property::ApplicationTest);
    let note = if calls.responses.is_none() { " (as recorded: a replay runs only the nodes)" } else { "" };
    let words = format!("{message}{note}");
    cx.violations.push(Violation { property, key: None, words, at: cx.now, ops: Vec::new() });
}
