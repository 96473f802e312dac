//! Checks the replication protocol in every reachable state of a model, with stateright.
//!
//! The number of faults is unlimited. The tests named `exhaustive_…` take minutes, so they have their own suite.

#![cfg(test)]

mod cluster;
mod drbd;
mod rules;
mod symmetry;

use jaco_replication::{Advice, Status};
use jaco_types::CopyContent;
use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::cluster::{Cluster, Event, node};
use crate::drbd::{HOSTS, Violation};
use crate::rules::Rule;
use crate::symmetry::canonical;

const SAFE: &str = "no acknowledged write is lost";
const RECOVERS: &str = "the pair serves in sync once the faults end";
const SURVIVES: &str = "a pair in sync survives the loss of either node";

#[derive(Debug, Clone, Copy)]
struct Faults {
    /// Whether a commit may time out, and be applied later.
    late_commits: bool,
    /// Whether disks fail. The second copy's disk does not fail until the first has been repaired.
    disks: bool,
    /// Whether hosts are restored from snapshots or lose their files, with the same limit.
    restores: bool,
    /// Whether the standby may be replaced. Its host also plays the new standby, with whatever the old one left behind.
    /// A third host would make the model too large.
    replacements: bool,
    checks_recovery: bool,
    removed: Option<Rule>,
}

impl Model for Faults {
    type State = Cluster;
    type Action = Event;

    fn init_states(&self) -> Vec<Cluster> {
        let new = Cluster::new(self.removed);
        // A counterexample is found much sooner from a pair that is in sync.
        vec![canonical(if self.removed.is_some() { settle(&new, None).unwrap() } else { new })]
    }

    fn actions(&self, cluster: &Cluster, events: &mut Vec<Event>) {
        if cluster.hosts.violation.is_some() {
            return;
        }
        // Host 0 is always the primary.
        let replace = Event::Decide(0, Advice { replacement: Some(node(1)), ..Advice::default() });
        events.extend(self.replacements.then_some(replace));
        events.push(Event::Decide(0, Advice { is_peer_hung: true, ..Advice::default() }));
        events.extend([Event::Cut, Event::Connect, Event::Resync]);
        for host in 0..HOSTS {
            let advice = [
                Advice::default(),
                Advice { is_peer_down: true, ..Advice::default() },
                Advice { should_hand_over: true, should_take_over: true, ..Advice::default() },
            ];
            events.extend(advice.map(|advice| Event::Decide(host, advice)));
            let for_host = [
                Event::Continue,
                Event::DecideWithoutQuorum,
                Event::DaemonCrash,
                Event::LateCommit,
                Event::Write,
                Event::PingTimeout,
                Event::PowerFailure,
            ];
            events.extend(for_host.map(|event| event(host)));
            events.extend(self.late_commits.then_some(Event::CommitTimeout(host)));
            if cluster.damaged.is_some_and(|damaged| damaged != host) || cluster.hosts.hosts[host].files.is_none() {
                continue;
            }
            events
                .extend((self.disks && !cluster.hosts.has_unlabeled_writes(host)).then_some(Event::DiskFailure(host)));
            // The restore of the only usable copy is not recoverable.
            let is_redundant = cluster.pair.state.is_in_sync() && cluster.hosts.is_repaired();
            let has_data = cluster.pair.primary.content != CopyContent::New;
            if self.restores && has_data && (is_redundant || !self.checks_recovery) {
                events.extend([false, true].map(|was_alone| Event::Restore { host, was_alone }));
                events.push(Event::FilesLost(host));
            }
        }
    }

    fn next_state(&self, cluster: &Cluster, event: Event) -> Option<Cluster> {
        Some(cluster.after(event)).filter(|next| next != cluster).map(canonical)
    }

    fn properties(&self) -> Vec<Property<Faults>> {
        vec![
            Property::always(SAFE, |faults: &Faults, cluster: &Cluster| match cluster.hosts.violation {
                // Without one of its rules, the protocol must fail by losing data.
                Some(Violation::InvalidAction) => faults.removed.is_some(),
                violation => violation.is_none(),
            }),
            Property::always(RECOVERS, |faults: &Faults, cluster| !faults.checks_recovery || recovers(cluster)),
            Property::always(SURVIVES, |faults: &Faults, cluster| !faults.checks_recovery || survives(cluster)),
        ]
    }
}

/// Runs the cluster without further faults until nothing changes. The `dead` host stays off.
fn settle(cluster: &Cluster, dead: Option<usize>) -> Option<Cluster> {
    let mut cluster = *cluster;
    for _ in 0..100 {
        let before = cluster;
        for host in (0..HOSTS).filter(|host| Some(*host) != dead) {
            let decide = Event::Decide(host, Advice { is_peer_down: dead.is_some(), ..Advice::default() });
            let proceed = Event::Continue(host);
            let events = [Event::PingTimeout(host), proceed, decide, proceed, Event::Resync, Event::Connect];
            cluster = events.into_iter().fold(cluster, Cluster::after);
        }
        if cluster == before {
            return Some(cluster);
        }
    }
    None
}

fn primary_status(cluster: &Cluster) -> Option<Status> {
    cluster.status(cluster.pair.primary.node.0 as usize, Advice::default())
}

/// An operator is needed only if the primary's copy is gone, and the standby lost its attachment before it could take over.
fn recovers(cluster: &Cluster) -> bool {
    settle(cluster, None).is_some_and(|end| match primary_status(&end) {
        Some(Status::Serving) => end.pair.state.is_in_sync(),
        status => matches!(status, Some(Status::Restored | Status::Missing)),
    })
}

/// Also covers a power failure at any point of a handover.
fn survives(cluster: &Cluster) -> bool {
    if !cluster.pair.state.is_in_sync() || !cluster.hosts.is_repaired() {
        return true;
    }
    [cluster.pair.primary.node, cluster.pair.standby.node].into_iter().all(|lost| {
        let dead = lost.0 as usize;
        let end = settle(&cluster.after(Event::PowerFailure(dead)), Some(dead));
        end.is_some_and(|end| end.pair.primary.node != lost && primary_status(&end) == Some(Status::Serving))
    })
}

/// Returns the first property that does not hold, with a short run that violates it. In each line, host 0 is the current
/// primary.
fn counterexample(faults: Faults) -> Option<(&'static str, String)> {
    let checker = faults.checker().threads(2).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{faults:?}: {} states", checker.unique_state_count());
    let (property, path) = checker.discoveries().into_iter().next()?;
    let last = format!("{:#?}", path.last_state());
    let events = path.into_vec().into_iter().filter_map(|(cluster, event)| Some(cluster.describe(event?)));
    Some((property, format!("{}\n{last}", Vec::from_iter(events).join("\n"))))
}

fn assert_holds(faults: Faults) {
    if let Some((property, run)) = counterexample(faults) {
        panic!("violated: {property}\n{run}");
    }
}

const NO_DAMAGE: Faults = Faults {
    late_commits: false,
    disks: false,
    restores: false,
    replacements: false,
    checks_recovery: false,
    removed: None,
};
const LATE_COMMITS: Faults = Faults { late_commits: true, ..NO_DAMAGE };
const DISKS: Faults = Faults { disks: true, ..NO_DAMAGE };
const RESTORES: Faults = Faults { restores: true, ..NO_DAMAGE };

#[test]
fn crashes_and_partitions_lose_no_write_and_need_no_operator() {
    assert_holds(Faults { checks_recovery: true, ..NO_DAMAGE });
}

#[test]
fn exhaustive_failed_disks_restores_and_late_commits_lose_no_write() {
    assert_holds(Faults { late_commits: true, disks: true, restores: true, ..NO_DAMAGE });
}

#[test]
fn exhaustive_failed_disks_and_restores_need_no_operator() {
    assert_holds(Faults { disks: true, restores: true, checks_recovery: true, ..NO_DAMAGE });
}

#[test]
fn exhaustive_replacing_the_standby_loses_no_write() {
    assert_holds(Faults { replacements: true, checks_recovery: true, ..LATE_COMMITS });
}

#[test]
fn removing_any_safety_rule_loses_a_write() {
    let rules = [
        (Rule::CheckVersion, NO_DAMAGE),
        (Rule::CommitBeforeResuming, NO_DAMAGE),
        (Rule::DisconnectBeforeAlone, DISKS),
        (Rule::TakeOverOnlyInSync, NO_DAMAGE),
        (Rule::DisconnectBeforeTakeover, DISKS),
        (Rule::CheckDiskBeforeTakeover, DISKS),
        (Rule::SeePeerUpToDate, NO_DAMAGE),
        (Rule::StateNamesAttachment, DISKS),
        (Rule::ConnectionNamesAttachment, RESTORES),
        (Rule::CommitUnchangedPair, Faults { disks: true, ..LATE_COMMITS }),
        (Rule::DistrustReattachedPrimary, DISKS),
        (Rule::KillBeforeResuming, NO_DAMAGE),
        (Rule::OnlyStandbyDiscards, NO_DAMAGE),
        (Rule::NeverPromoteRestoredCopy, RESTORES),
        (Rule::ResetRestoredStandby, RESTORES),
        (Rule::SuspendWithoutData, DISKS),
    ];
    let is_needed =
        |(rule, faults): &(Rule, Faults)| counterexample(Faults { removed: Some(*rule), ..*faults }).is_some();
    let unneeded = Vec::from_iter(rules.into_iter().filter(|rule| !is_needed(rule)).map(|(rule, _)| rule));
    assert_eq!(unneeded, []);
}
