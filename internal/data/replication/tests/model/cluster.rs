//! Models the cluster: the pair in the store, each node's control loop, and the faults.
//!
//! Any event may come next, so a paused node or a partition is a run in which certain events do not occur for a while.
//! The advice is arbitrary, which covers all clocks and failure detectors.

use jaco_replication::{Action, Advice, Status, Step, Workload, action_without_quorum, next_step};
use jaco_types::{NodeId, Pair};

use crate::drbd::{HOSTS, Hosts};
use crate::rules::{Rule, step_without};

/// Where a node's control loop is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Agent {
    /// It has read the current pair.
    Deciding,
    /// The pair has changed since it was read.
    DecidingOnStale(Pair),
    Committing(Pair, Option<Action>),
    Acting(Action),
    /// The node was restored from a snapshot, and has not recorded that yet.
    Restored,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Event {
    /// The node observes its side, and chooses a step.
    Decide(usize, Advice),
    DecideWithoutQuorum(usize),
    /// The node commits, acts, or reads the pair again.
    Continue(usize),
    /// The node gives up on a commit that is still in flight.
    CommitTimeout(usize),
    LateCommit(usize),
    DaemonCrash(usize),
    Write(usize),
    Connect,
    Resync,
    Cut,
    PingTimeout(usize),
    PowerFailure(usize),
    DiskFailure(usize),
    /// The host boots without the volume's files.
    FilesLost(usize),
    Restore {
        host: usize,
        was_alone: bool,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Cluster {
    pub(crate) pair: Pair,
    pub(crate) hosts: Hosts,
    pub(crate) agents: [Agent; HOSTS],
    /// Proposals that will still succeed if no other commit comes first.
    pub(crate) in_flight: [Option<Pair>; HOSTS],
    /// The host whose disk has failed or was restored since the pair was last in sync.
    pub(crate) damaged: Option<usize>,
    removed: Option<Rule>,
}

pub(crate) fn node(host: usize) -> NodeId {
    NodeId(host as u64)
}

impl Cluster {
    pub(crate) fn new(removed: Option<Rule>) -> Cluster {
        let (pair, hosts) = (Pair::new(node(0), node(1)), Hosts::new(removed));
        Cluster { pair, hosts, agents: [Agent::Deciding; HOSTS], in_flight: [None; HOSTS], damaged: None, removed }
    }

    /// Returns why the node has nothing to do, if that is so.
    pub(crate) fn status(&self, host: usize, advice: Advice) -> Option<Status> {
        match next_step(self.pair, node(host), self.hosts.hosts[host].local(), advice) {
            Step::Wait(status) => Some(status),
            Step::Act(_) | Step::Commit(..) => None,
        }
    }

    /// Returns a line for a counterexample.
    pub(crate) fn describe(&self, event: Event) -> String {
        match event {
            Event::Continue(host) => format!("{event:?}: {:?}", self.agents[host]),
            Event::Decide(host, advice) if advice == Advice::default() => format!("Decide({host})"),
            _ => format!("{event:?}"),
        }
    }

    pub(crate) fn after(mut self, event: Event) -> Cluster {
        let before = self;
        match event {
            Event::Decide(host, advice) => self.decide(host, advice),
            Event::DecideWithoutQuorum(host) => {
                let action = action_without_quorum(self.hosts.hosts[host].local(), true);
                if let Some(action) = action.filter(|_| self.agents[host] == Agent::Deciding) {
                    self.agents[host] = Agent::Acting(action);
                }
            }
            Event::Continue(host) => self.proceed(host),
            Event::CommitTimeout(host) => self.abandon_commit(host),
            Event::LateCommit(host) => self.in_flight[host].into_iter().for_each(|pair| self.commit(pair)),
            Event::DaemonCrash(host) => {
                self.restart_agent(host);
                let workload = &mut self.hosts.hosts[host].workload;
                *workload = if *workload == Workload::Gone { Workload::Gone } else { Workload::Lingering };
            }
            Event::Write(host) => self.hosts.write(host),
            Event::Connect => self.hosts.connect(),
            Event::Resync => self.hosts.advance_resync(),
            Event::Cut => self.hosts.cut(),
            Event::PingTimeout(host) => self.hosts.time_out(host),
            Event::PowerFailure(host) => {
                self.restart_agent(host);
                self.hosts.fail_power(host);
            }
            Event::DiskFailure(host) => {
                self.hosts.fail_disk(host);
                self.damaged = Some(host);
            }
            Event::FilesLost(host) => {
                self.restart_agent(host);
                self.hosts.fail_power(host);
                (self.hosts.hosts[host].files, self.damaged) = (None, Some(host));
            }
            Event::Restore { host, was_alone } => {
                self.hosts.restore(host, was_alone);
                (self.agents[host], self.damaged) = (Agent::Restored, Some(host));
            }
        }
        if self == before {
            return self;
        }
        self.hosts.settle();
        if self.pair.state.is_in_sync() && self.hosts.is_repaired() && !self.agents.contains(&Agent::Restored) {
            self.damaged = None;
        }
        self
    }

    fn decide(&mut self, host: usize, advice: Advice) {
        let local = self.hosts.hosts[host].local();
        let (pair, is_stale) = match self.agents[host] {
            Agent::Deciding => (self.pair, false),
            Agent::DecidingOnStale(pair) => (pair, self.removed != Some(Rule::CheckVersion)),
            Agent::Committing(..) | Agent::Acting(_) | Agent::Restored => return,
        };
        self.agents[host] = match step_without(self.removed, pair, node(host), local, advice) {
            Step::Act(Action::Attach { .. }) if self.skips_reset(host) => {
                Agent::Acting(Action::Attach { reset: false })
            }
            Step::Act(action) => Agent::Acting(action),
            Step::Commit(pair, action) if !is_stale => Agent::Committing(pair, action),
            Step::Commit(..) | Step::Wait(_) => Agent::Deciding,
        };
    }

    fn skips_reset(&self, host: usize) -> bool {
        self.removed == Some(Rule::ResetRestoredStandby) && self.hosts.hosts[host].files.is_some()
    }

    fn proceed(&mut self, host: usize) {
        let mut next = None;
        match self.agents[host] {
            Agent::Deciding | Agent::DecidingOnStale(_) => {}
            Agent::Committing(pair, action) => {
                self.commit(pair);
                next = action;
            }
            Agent::Acting(action) => self.hosts.act(host, action),
            Agent::Restored => self.commit(self.pair.after_restore_of(node(host))),
        }
        self.agents[host] = next.map_or(Agent::Deciding, Agent::Acting);
    }

    /// Changes the version, so that all other proposals fail.
    fn commit(&mut self, pair: Pair) {
        for agent in &mut self.agents {
            *agent = match *agent {
                Agent::Deciding if pair != self.pair => Agent::DecidingOnStale(self.pair),
                Agent::Committing(..) => Agent::Deciding,
                other => other,
            };
        }
        (self.pair, self.in_flight) = (pair, [None; HOSTS]);
    }

    fn abandon_commit(&mut self, host: usize) {
        if let Agent::Committing(pair, _) = self.agents[host] {
            // A late commit of the same pair only makes other proposals fail, as a daemon crash does.
            self.in_flight[host] = Some(pair).filter(|pair| *pair != self.pair).or(self.in_flight[host]);
            self.agents[host] = Agent::Deciding;
        }
    }

    fn restart_agent(&mut self, host: usize) {
        if self.agents[host] != Agent::Restored {
            self.agents[host] = Agent::Deciding;
        }
    }
}
