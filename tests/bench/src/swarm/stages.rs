//! Breaks down the duration of an apply, using the timestamps that Docker and the cluster recorded. Only
//! [`Trace::read`] does I/O.
//!
//! A step is the work for one replica. Docker records an event after it has done the work, so a stage marks the end of
//! an API call.

use jaco_lab::Lab;

use super::service::MONITOR_PERIOD;
use crate::clock::{Span, parse_time};
use crate::engine_api::{Event, events};
use crate::progress;
use crate::replicas::{RUNNING, Replica, replicas};
use crate::report::Milestone;

/// The recorded timestamps of one `jaco apply --wait`.
pub(super) struct Trace {
    command: Span,
    /// The revision's timestamp, which is taken before the commit.
    revision_at: Option<f64>,
    /// When a new container first responded, if a client was polling.
    responded_at: Option<f64>,
    /// The Docker events since the start of the command, oldest first.
    events: Vec<Event>,
    replicas: Vec<Replica>,
}

/// The work for one replica. Its times are wall-clock times.
struct Step {
    first_event_at: f64,
    started_at: f64,
    milestones: Vec<Milestone>,
}

impl Trace {
    /// Reads the trace of a command that has just exited. An error is only printed, because the round's result does not
    /// depend on the trace.
    pub(super) fn read(lab: &Lab, command: Span, responded_at: Option<f64>) -> Option<Trace> {
        let read = || -> anyhow::Result<Trace> {
            let events = events(lab.hosts(), command.begun)?;
            let history = lab.host(1).jaco_json(&["history", "bench"])?;
            let revision_at = parse_time(&history["revisions"][0]["applied_at"]);
            Ok(Trace { command, revision_at, responded_at, events, replicas: replicas(lab.host(1))? })
        };
        read().inspect_err(|error| progress(&format!("    cannot read the stages: {error:#}"))).ok()
    }

    /// Returns the stages of the command and of its first step, relative to the start of the command.
    pub(super) fn since_command(&self) -> Vec<Milestone> {
        let mut milestones = known(&[
            ("revision created, before commit", self.revision_at),
            ("first response", self.responded_at),
            ("command exited", Some(self.command.ended)),
        ]);
        milestones.extend(self.steps().into_iter().take(1).flat_map(|step| step.milestones));
        since(self.command.begun, &milestones)
    }

    /// Returns the stages between the container starts of two steps, relative to the end of the earlier step's monitor
    /// period.
    pub(super) fn between_steps(&self) -> Vec<Milestone> {
        let steps = self.steps();
        let mut all = Vec::new();
        for (position, step) in steps.iter().enumerate() {
            let mut milestones: Vec<Milestone> =
                step.milestones.iter().filter(|milestone| milestone.at > step.started_at).copied().collect();
            if let Some(next) = steps.get(position + 1) {
                milestones.extend(next.milestones.iter().filter(|milestone| milestone.at <= next.started_at).copied());
                milestones.push(Milestone { stage: "first Docker call of the next step", at: next.first_event_at });
            } else {
                milestones.push(Milestone { stage: "command exited, after the last step", at: self.command.ended });
            }
            all.extend(since(step.started_at + MONITOR_PERIOD.as_secs_f64(), &milestones));
        }
        all
    }

    /// Returns the steps, sorted by container start time.
    fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<Step> = self.replicas.iter().filter_map(|replica| self.step_of(replica)).collect();
        steps.sort_by(|one, other| one.started_at.total_cmp(&other.started_at));
        steps
    }

    /// Returns `None` for a replica that got no new container.
    fn step_of(&self, replica: &Replica) -> Option<Step> {
        let events: Vec<&Event> = self.events.iter().filter(|event| event.replica == replica.id).collect();
        let created = events.iter().find(|event| event.action == "create")?;
        let first = |action: &str, of_new: bool| {
            let mut found = events.iter().filter(|event| (event.container == created.container) == of_new);
            found.find(|event| event.action == action).map(|event| event.at)
        };
        let started_at = first("start", true)?;
        let began = replica.history.iter().find(|change| change.at >= self.command.begun);
        let running = replica.history.iter().find(|change| change.state == RUNNING && change.at >= created.at);
        let milestones = known(&[
            ("node began the step", began.map(|change| change.at)),
            ("old container renamed", first("rename", false)),
            ("created", Some(created.at)),
            ("started", Some(started_at)),
            ("running, before the node's report", running.map(|change| change.at)),
            ("old container signaled", first("kill", false)),
            ("old container stopped", first("die", false)),
            ("old container removed", first("destroy", false)),
        ]);
        Some(Step { first_event_at: events.first()?.at, started_at, milestones })
    }
}

fn known(times: &[(&'static str, Option<f64>)]) -> Vec<Milestone> {
    times.iter().filter_map(|&(stage, at)| Some(Milestone { stage, at: at? })).collect()
}

fn since(origin: f64, milestones: &[Milestone]) -> Vec<Milestone> {
    milestones.iter().map(|milestone| Milestone { at: milestone.at - origin, ..*milestone }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replicas::StateChange;

    /// Adds a start-first step that the node begins at this time.
    fn add_step(trace: &mut Trace, id: &str, begun: f64) {
        let events = [
            ("rename", "old", 0.125),
            ("create", "new", 0.25),
            ("start", "new", 0.5),
            ("kill", "old", 1.625),
            ("die", "old", 1.75),
            ("destroy", "old", 1.875),
        ];
        trace.events.extend(events.map(|(action, container, after)| Event {
            at: begun + after,
            action: action.to_owned(),
            container: container.to_owned(),
            replica: id.to_owned(),
        }));
        let history = [(RUNNING, 50.0), ("updating", begun), (RUNNING, begun + 1.5)];
        let replica = Replica {
            id: id.to_owned(),
            service: "web".to_owned(),
            host: "host1".to_owned(),
            started_at: None,
            history: history.map(|(state, at)| StateChange { state: state.to_owned(), at }).to_vec(),
            is_running: true,
        };
        trace.replicas.insert(0, replica);
    }

    fn rollout_of_two() -> Trace {
        let mut trace = Trace {
            command: Span { begun: 100.0, ended: 104.5 },
            revision_at: Some(100.125),
            responded_at: None,
            events: Vec::new(),
            replicas: Vec::new(),
        };
        add_step(&mut trace, "bench-web-1", 100.25);
        add_step(&mut trace, "bench-web-0", 102.25);
        trace
    }

    fn times(milestones: &[Milestone], stage: &str) -> Vec<f64> {
        milestones.iter().filter(|milestone| milestone.stage == stage).map(|milestone| milestone.at).collect()
    }

    #[test]
    fn the_first_step_counts_from_the_start_of_the_command() {
        let milestones = rollout_of_two().since_command();
        assert_eq!(times(&milestones, "revision created, before commit"), [0.125]);
        assert_eq!(times(&milestones, "node began the step"), [0.25]);
        assert_eq!(times(&milestones, "started"), [0.75]);
        assert_eq!(times(&milestones, "running, before the node's report"), [1.75]);
        assert_eq!(times(&milestones, "old container removed"), [2.125]);
        assert_eq!(times(&milestones, "command exited"), [4.5]);
        assert!(times(&milestones, "first response").is_empty());
    }

    #[test]
    fn later_stages_count_from_the_end_of_the_monitor_time_before() {
        let milestones = rollout_of_two().between_steps();
        assert_eq!(times(&milestones, "old container signaled"), [0.125, 0.125]);
        assert_eq!(times(&milestones, "first Docker call of the next step"), [0.625]);
        assert_eq!(times(&milestones, "started"), [1.0]);
        assert_eq!(times(&milestones, "command exited, after the last step"), [0.75]);
    }
}
