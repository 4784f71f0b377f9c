//! The operator of a plan with operator steps. It runs the core's procedures, as `quorate cluster` does.
//!
//! It first gives the plan's commands. Once the faults have healed, it also follows the advice of `cluster status`,
//! and knows nothing more than which machines are gone. The cluster must then become healthy, and every command end.
//!
//! | file | contents |
//! |---|---|
//! | steps.rs | the command for each step of a plan |
//! | fleet.rs | the hosts' part: names, reports, instructions and builds |
//! | checks.rs | the oracles for commands and for committed changes |
//! | recovery.rs | the oracle for chains that a forced recovery puts back into service |

mod checks;
mod fleet;
mod recovery;
mod steps;

use super::context::Context;
use super::event::Event;
use super::machine::hosts::Hosts;
use crate::oracle::{Observation, Property};
use crate::rng::{Purpose, Stream};
use fleet::Fleet;
use quorate_core::cluster::{Amendment, ClusterState, ClusterVersion};
use quorate_core::operator::{Advice, Command, Obstacle, Outcome, Procedure, Survey, Timeouts, advice};
use quorate_core::types::config::Config;
use quorate_core::types::id::Epoch;
use quorate_core::types::time::Instant;
use quorate_traces::{OperatorAction, OperatorStep, Plan};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The number of polls for which advice must stay the same before it is followed.
const STEADY_POLLS: u32 = 4;
/// Abandoned machines return at one poll in this many: some before the operator removes them, and some after.
const RETURN_ODDS: u64 = 4;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Operations {
    #[serde(with = "crate::as_json")]
    steps: Arc<Vec<OperatorStep>>,
    next_step: usize,
    fleet: Fleet,
    timeouts: Timeouts,
    running: Vec<RunningCommand>,
    /// The last advice, and for how many polls it has been given.
    advice: (Vec<Advice>, u32),
    /// Whether a destroyed machine is replaced by an empty one even if the cluster could do without.
    has_spares: bool,
    is_done: bool,
    rng: Stream,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct RunningCommand {
    command: Command,
    procedure: Procedure,
    /// The machine that the tool runs beside. It reaches no node that a network partition separates from this one.
    origin: usize,
    interrupt_at: Option<u64>,
    /// The first epoch at which the cluster was in the requested state, since the command began.
    happened_at: Option<Epoch>,
    obstacle: Option<String>,
}

impl Operations {
    /// Returns the operator of a plan, if it has steps.
    pub(super) fn new(cx: &mut Context, plan: &Plan) -> Result<Option<Self>, String> {
        let steps = &plan.operator[..];
        if steps.is_empty() {
            return Ok(None);
        }
        steps::prepare(cx, steps)?;
        let shape = &cx.plan.shape;
        let percent = (100 * shape.timeouts.election).div_ceil(Config::default().election_timeout.as_micros());
        let mut rng = Stream::new(shape.seed, Purpose::Operations, 2);
        Ok(Some(Self {
            fleet: Fleet::new(steps, super::machine::host::newest_build(plan)),
            steps: Arc::new(steps.to_vec()),
            next_step: 0,
            timeouts: Timeouts::default().scaled(percent),
            running: Vec::new(),
            advice: (Vec::new(), 0),
            has_spares: rng.one_in(3),
            is_done: false,
            rng,
        }))
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done
    }

    /// Takes the steps that are due, and polls every command once. `cluster` is the latest committed metadata.
    pub(super) fn step(&mut self, cx: &mut Context, hosts: &mut Hosts, cluster: &ClusterState) {
        cx.schedule_at(cx.now + self.timeouts.poll.as_micros(), 0, Event::ServiceStep);
        if !hosts.is_bootstrapped() {
            return;
        }
        self.fleet.run_housekeeping(cx, hosts);
        while let Some(step) = self.steps.get(self.next_step).filter(|step| step.at <= cx.now).cloned() {
            self.next_step += 1;
            match (steps::command_of(&step, &self.fleet, &cx.layout), step.action) {
                (Some(command), _) => self.start(cx, hosts, command, step.within),
                (None, OperatorAction::Install(node, version)) if step.at > 0 => {
                    self.fleet.install(cx, hosts, node.0 as usize - 1, ClusterVersion(version));
                }
                (None, OperatorAction::Destroy(node)) => self.fleet.destroy(cx, hosts, node.0 as usize - 1),
                (None, OperatorAction::Abandon(node)) => self.fleet.abandon(cx, hosts, node.0 as usize - 1),
                // The others have shaped the fleet before the run.
                (None, _) => {}
            }
        }
        self.record_outcomes(hosts, cluster);
        let Self { running, fleet, .. } = self;
        running.retain_mut(|command| command.poll(cx, hosts, fleet));
        if cx.now > cx.plan.shape.phases.heal_at && self.next_step == self.steps.len() && !self.is_done {
            self.restore_health(cx, hosts, cluster);
        }
    }

    /// Checks a committed change.
    pub(super) fn on_committed(
        &mut self,
        cx: &mut Context,
        hosts: &Hosts,
        before: &ClusterState,
        after: &ClusterState,
    ) {
        if after.epoch() > before.epoch() {
            checks::check_change(cx, hosts, &self.fleet, before, after);
            recovery::check_recovered_chains(cx, hosts, &self.fleet, [before, after]);
        }
        self.record_outcomes(hosts, after);
    }

    fn record_outcomes(&mut self, hosts: &Hosts, cluster: &ClusterState) {
        for running in self.running.iter_mut().filter(|running| running.happened_at.is_none()) {
            running.happened_at =
                checks::has_happened(&running.command, hosts, &self.fleet, cluster).then(|| cluster.epoch());
        }
    }

    fn start(&mut self, cx: &mut Context, hosts: &Hosts, command: Command, within: Option<u64>) {
        if !self.running.is_empty() {
            cx.count_event("operator: two commands run at once");
        }
        self.running.push(RunningCommand {
            procedure: Procedure::new(command.clone(), self.timeouts),
            command,
            origin: self.rng.below(hosts.len() as u64) as usize,
            interrupt_at: within.map(|within| cx.now.saturating_add(within)),
            happened_at: None,
            obstacle: None,
        });
    }

    fn restore_health(&mut self, cx: &mut Context, hosts: &mut Hosts, cluster: &ClusterState) {
        // The traffic of moves is no message storm.
        hosts.healed = (cx.now, hosts.sent);
        (0..hosts.len()).for_each(|node| self.fleet.install(cx, hosts, node, self.fleet.newest_build));
        let advised = self.fleet.survey(hosts, 0).as_ref().map_or_default(advice);
        let polls = if advised == self.advice.0 { self.advice.1 + 1 } else { 0 };
        self.advice = (advised.clone(), polls);
        if polls >= STEADY_POLLS {
            advised.iter().for_each(|step| self.follow(cx, hosts, cluster, step));
        }
        let has_majority = !advised.iter().any(|step| matches!(step, Advice::Recover(Obstacle::NoMajority { .. })));
        if self.fleet.has_abandoned_machines() && has_majority && self.rng.one_in(RETURN_ODDS) {
            self.fleet.bring_back(cx, hosts, self.rng.pick(&[1, usize::MAX]));
        }
        cx.mark_checked(Property::AdviceCompletes);
        let problem = checks::health_problem(hosts, &self.fleet, cluster);
        self.is_done =
            problem.is_none() && advised.is_empty() && self.running.is_empty() && !self.fleet.has_abandoned_machines();
        if self.is_done && hosts.has_default_counts {
            checks::check_default_counts(cx, cluster);
        }
        let phases = &cx.plan.shape.phases;
        if !self.is_done && phases.live_within.is_some_and(|within| cx.now > phases.heal_at + within / 2) {
            let waiting: Vec<_> = self.running.iter().map(|running| (&running.command, &running.obstacle)).collect();
            let reason = format!(
                "following the advice of cluster status has not ended: {}; the advice is {advised:?}, and the waiting commands are {waiting:?}",
                problem.as_deref().unwrap_or("the cluster is healthy")
            );
            cx.observe(Observation::OperationFailed { property: Property::AdviceCompletes, reason });
        }
    }

    fn follow(&mut self, cx: &mut Context, hosts: &mut Hosts, cluster: &ClusterState, step: &Advice) {
        match (step, step.command()) {
            (Advice::Restart(name), _) if self.has_spares => self.fleet.provide_spare(cx, hosts, cluster, name),
            (Advice::Stop { name, .. }, _) => self.fleet.stop_joiner(cx, hosts, cluster, name),
            (Advice::SeparateCluster(name), _) => self.fleet.give_up_recovery(cx, hosts, cluster, name),
            // Advice about a member that is down applies only if it is gone.
            (_, Some(_)) if self.fleet.is_restarting(hosts) => {}
            (_, Some(command)) => {
                let is_recovery = |command: &Command| matches!(command, Command::Recover(_));
                // Recovering through two members at once would make two clusters.
                let is_under_way = |other: &Command| *other == command || is_recovery(other) && is_recovery(&command);
                if !self.running.iter().any(|running| is_under_way(&running.command)) {
                    let within = self.rng.one_in(4).then(|| self.rng.below(2 * self.timeouts.detection.as_micros()));
                    self.start(cx, hosts, command, within);
                }
            }
            (_, None) => {}
        }
    }
}

impl RunningCommand {
    /// Returns whether the command continues.
    fn poll(&mut self, cx: &mut Context, hosts: &mut Hosts, fleet: &mut Fleet) -> bool {
        if self.interrupt_at.is_some_and(|at| cx.now >= at) {
            self.report(cx, "is interrupted", String::new);
            return false;
        }
        let Some(survey) = fleet.survey(hosts, self.origin) else { return true };
        match self.procedure.poll(Instant::from_micros(cx.now), &survey) {
            Outcome::Waiting(progress) => {
                self.obstacle = progress.obstacle.map(|obstacle| obstacle.to_string());
                for order in &progress.orders {
                    let reply = fleet.deliver(cx, hosts, (&survey, self.origin), order);
                    self.procedure.on_reply(order, reply);
                }
                return true;
            }
            Outcome::Done
                if self.happened_at.is_some()
                    || checks::precedes_latest_change(&self.command, hosts, fleet, &survey) =>
            {
                self.on_done(cx, hosts, &survey)
            }
            Outcome::Refused(refusal) => self.report(cx, "is refused", || format!(": {refusal}")),
            outcome => {
                let reason =
                    format!("{:?} ended as {outcome:?}, but the cluster was never in that state", self.command);
                cx.observe(Observation::OperationFailed { property: Property::CommandOutcome, reason });
            }
        }
        false
    }

    fn on_done(&self, cx: &mut Context, hosts: &Hosts, survey: &Survey) {
        cx.mark_checked(Property::CommandOutcome);
        if let Some(node) = self.happened_at.and_then(|at| checks::uninformed_member(&self.command, at, hosts, survey))
        {
            let reason = format!("{:?} has succeeded, but the member {node} has not applied it", self.command);
            cx.observe(Observation::OperationFailed { property: Property::CommandOutcome, reason });
        }
        self.report(cx, "succeeds", String::new);
        if let Command::Amend { amendments, .. } = &self.command
            && let [Amendment::SetLevels { prefix, r, w, .. }] = &amendments[..]
        {
            cx.keys.update(|info| {
                if info.keyspace.prefix == prefix {
                    (info.keyspace.r, info.keyspace.w) = (*r, *w);
                }
            });
        }
    }

    fn report(&self, cx: &mut Context, ending: &str, detail: impl FnOnce() -> String) {
        cx.count_event(format!("operator: {} {ending}", steps::name_of(&self.command)));
        cx.record_action(|_| {
            crate::action::Action::by_node(self.origin, format!("{:?} {ending}{}", self.command, detail()))
        });
    }
}
