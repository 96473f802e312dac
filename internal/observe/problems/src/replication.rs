//! Derives the state and the problems of replicated volumes from their records and their nodes' reports. Does no I/O.

use std::collections::BTreeMap;

use jaco_proto::v1::replicated_copy_status::Wait;
use jaco_proto::v1::{self, ReplicatedCopyStatus};
use jaco_state::View;
use jaco_types::{
    CopyContent, Node, NodeId, NodeOperation, NodeStatus, PairState, ReplicatedVolume, ReplicationPhase, size_text,
};

use crate::DetectionInputs;
use crate::problem::{Kind, Problem};

/// How long a difference between the copies is reported after it was repaired.
const MISMATCH_PERIOD_MS: u64 = 24 * 3_600_000;

/// Returns the replicated volumes. One that no longer exists is listed while it has a diverged copy.
pub fn replicated_volumes(view: &View, vitals: &BTreeMap<NodeId, v1::Vitals>) -> Vec<v1::ReplicatedVolume> {
    let is_listed =
        |record: &&ReplicatedVolume| record.phase != ReplicationPhase::Removed || !record.diverged.is_empty();
    let mut volumes =
        Vec::from_iter(view.list().filter(is_listed).map(|record| Volume { view, vitals, record }.describe()));
    volumes.sort_by_cached_key(|volume| (volume.deployment.clone(), volume.source.clone()));
    volumes
}

pub(crate) fn find(view: &View, inputs: &DetectionInputs) -> Vec<Problem> {
    let of_record = |record: &ReplicatedVolume| {
        let volume = Volume { view, vitals: &inputs.vitals, record };
        let state = || volume.unavailable().or_else(|| volume.degraded(inputs.now_ms));
        let own = (record.phase != ReplicationPhase::Removed).then(|| state().into_iter().chain(volume.nearly_full()));
        let problems =
            own.into_iter().flatten().chain(record.diverged.iter().filter_map(|node| volume.diverged(*node)));
        Vec::from_iter(problems.map(|problem| Problem { deployment: Some(record.deployment.clone()), ..problem }))
    };
    view.list().flat_map(of_record).collect()
}

struct Volume<'a> {
    view: &'a View,
    vitals: &'a BTreeMap<NodeId, v1::Vitals>,
    record: &'a ReplicatedVolume,
}

impl Volume<'_> {
    fn nodes(&self) -> [NodeId; 2] {
        [self.record.pair.primary.node, self.record.pair.standby.node]
    }

    fn host(&self, node: NodeId) -> String {
        self.view.hostname(node).map_or_else(|| "a removed node".to_owned(), ToString::to_string)
    }

    fn is_responsive(&self, node: NodeId) -> bool {
        self.view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| !status.is_unresponsive())
    }

    fn are_both_responsive(&self) -> bool {
        self.nodes().into_iter().all(|node| self.is_responsive(node))
    }

    fn status(&self, node: NodeId) -> Option<&ReplicatedCopyStatus> {
        self.vitals.get(&node)?.replicated_copies.get(&self.record.number.into())
    }

    fn error(&self) -> Option<String> {
        let error = |node| self.status(node).map(|status| &status.error).filter(|error| !error.is_empty());
        self.nodes().into_iter().find_map(|node| Some(format!("on {}, {}", self.host(node), error(node)?)))
    }

    /// A standby's failure shows in the record only once the primary has held its writes.
    fn is_in_sync(&self) -> bool {
        self.record.pair.state.is_in_sync() && self.are_both_responsive()
    }

    fn is_syncing(&self) -> bool {
        matches!(self.record.pair.state, PairState::Syncing(_)) && self.are_both_responsive()
    }

    fn describe(&self) -> v1::ReplicatedVolume {
        let record = self.record;
        let [primary, standby] = self.nodes();
        let members =
            [(primary, "primary"), (standby, "standby")].into_iter().filter(|(node, _)| record.has_role(*node));
        let former = record.former_standby.filter(|node| !record.has_role(*node) && record.holds_data());
        let members = members.chain(former.map(|node| (node, "outdated")));
        let copies =
            members.chain(record.diverged.iter().map(|node| (*node, "diverged"))).filter_map(|(node, role)| {
                let host = self.view.hostname(node)?.to_string();
                Some(v1::replicated_volume::Copy { host, role: role.to_owned(), name: record.copy_name(node) })
            });
        let state = match record.phase {
            ReplicationPhase::Removed => "removed",
            ReplicationPhase::Enabling if !self.is_syncing() => "enabling",
            _ if self.unavailable().is_some() => "unavailable",
            ReplicationPhase::Disabling => "disabling",
            _ if self.is_in_sync() => "in_sync",
            _ if self.is_syncing() => "syncing",
            ReplicationPhase::Enabling | ReplicationPhase::Active => "degraded",
        };
        let status = self.status(primary).cloned().unwrap_or_default();
        let synced = status.out_of_sync_bytes.map(|bytes| record.size.saturating_sub(bytes) * 100 / record.size.max(1));
        v1::ReplicatedVolume {
            engine_name: record.volume.clone(),
            deployment: record.deployment.to_string(),
            source: record.source.clone(),
            state: state.to_owned(),
            copies: copies.collect(),
            size_bytes: record.size,
            free_bytes: status.free_bytes,
            percent: if state == "syncing" {
                synced.and_then(|percent| percent.try_into().ok())
            } else {
                status.copied_percent
            },
            error: self.error().unwrap_or_default(),
            is_sync: record.is_sync,
        }
    }

    fn unavailable(&self) -> Option<Problem> {
        let (name, pair) = (self.record.name(), self.record.pair);
        let [primary, standby] = self.nodes().map(|node| self.host(node));
        let take = |host: &str| {
            format!("`jaco volume use {name} --node {host}` continues without the writes that it may lack")
        };
        let filled = (pair.standby.content != CopyContent::New).then_some(pair.standby.node);
        let mut others = filled.into_iter().chain(self.record.former_standby);
        let fallback = match others.find(|node| self.status(*node).is_some_and(|own| own.is_usable)) {
            Some(node) => take(&self.host(node)),
            None => self.restore_advice(),
        };
        let wait = self.status(pair.primary.node).map(ReplicatedCopyStatus::wait);
        let (reason, advice) = match wait {
            _ if !self.record.holds_data() && self.is_responsive(pair.primary.node) => return None,
            _ if !self.record.holds_data() => (
                format!("{primary} stopped responding before the data was copied"),
                format!("bring back {primary} to lose nothing; otherwise, {}", self.restore_advice()),
            ),
            _ if !self.is_responsive(pair.primary.node) && pair.state.is_in_sync() => (
                format!("{primary} is not responding, and {standby} has not taken over"),
                format!("bring back either node to lose nothing; otherwise, {}", self.restore_advice()),
            ),
            _ if !self.is_responsive(pair.primary.node) => (
                format!("{primary} is not responding, and no other copy is in sync"),
                format!("bring back {primary} to lose nothing; otherwise, {fallback}"),
            ),
            Some(Wait::Takeover) if !self.is_responsive(pair.standby.node) => (
                format!("{standby} must take over from {primary}, but is not responding"),
                format!("bring back {standby} to lose nothing; otherwise, {}", take(&primary)),
            ),
            Some(Wait::Standby) => (
                format!("{primary} has restarted, and the copy on {standby} may be newer"),
                format!("bring back {standby} to lose nothing; otherwise, {}", take(&primary)),
            ),
            Some(Wait::FilesMissing) => (
                format!("its files on {primary} are gone, and no other copy is in sync"),
                format!("check the disk of /var/lib/jaco-volumes on {primary}; otherwise, {fallback}"),
            ),
            Some(Wait::RestoredFromSnapshot) => (
                format!("{primary} was restored from a snapshot, and no other copy is in sync"),
                format!("choose the newer copy with `jaco volume use {name} --node NODE`"),
            ),
            Some(Wait::Unspecified | Wait::Takeover) if self.status(pair.primary.node)?.free_bytes.is_none() => (
                self.error()?,
                format!(
                    "see `journalctl -u jaco` and `dmesg` on {primary}; if it cannot be repaired, {}",
                    if pair.state.is_in_sync() { self.restore_advice() } else { fallback }
                ),
            ),
            Some(Wait::Unspecified | Wait::Takeover | Wait::Serving) | None => return None,
        };
        let what = format!("volume {name} is unavailable: {reason}");
        Some(Problem { is_critical: true, ..Problem::new(Kind::VolumeUnavailable, name, &what, &advice) })
    }

    fn restore_advice(&self) -> String {
        let name = self.record.name();
        if self.is_responsive(self.record.pair.primary.node) {
            return format!("`jaco volume start-empty {name}` and then `jaco backup restore {name}` restores a backup");
        }
        "`jaco backup restore --missing` restores a backup".to_owned()
    }

    fn degraded(&self, now_ms: u64) -> Option<Problem> {
        let (name, [primary, standby]) = (self.record.name(), self.nodes());
        let host = self.host(standby);
        let has_mismatch =
            |own: &&ReplicatedCopyStatus| own.mismatched_bytes > 0 && now_ms < own.verified_at_ms + MISMATCH_PERIOD_MS;
        let (what, advice) = if let Some(error) = self.error() {
            (
                format!("cannot be kept replicated: {error}"),
                "JACO keeps retrying; see `journalctl -u jaco` and `dmesg` on that node".to_owned(),
            )
        } else if self.record.phase == ReplicationPhase::Disabling {
            return None;
        } else if self.view.hostname(standby).is_none() {
            (
                "has one copy, and no node can store another".to_owned(),
                "add a node with DRBD and enough disk space".to_owned(),
            )
        } else if !self.is_responsive(standby) {
            let advice = format!(
                "bring back {host}; after 10 minutes, another node with DRBD and enough disk space replaces it"
            );
            (format!("has one copy, because {host} is not responding"), advice)
        } else if !self.is_in_sync() || !self.record.holds_data() {
            let advice = "`jaco volume list` shows the progress; if there is none, see `journalctl -u jaco` and `dmesg` on \
                          both nodes";
            (format!("has one copy until it is copied to {host}"), advice.to_owned())
        } else if self.view.count::<Node>() < 3 {
            (
                "cannot fail over, because two nodes lose their quorum if one fails".to_owned(),
                "add a third node".to_owned(),
            )
        } else {
            let bytes = size_text(self.status(primary).filter(has_mismatch)?.mismatched_bytes);
            let advice = "the primary's data has replaced the standby's; check the disks and the memory of both nodes";
            (format!("had copies that differed in {bytes}"), advice.to_owned())
        };
        let is_rebooting = self.view.get::<NodeOperation>(&standby.to_string()).is_some_and(|drain| drain.is_reboot);
        let what = format!("volume {name} {what}");
        Some(Problem { is_expected: is_rebooting, ..Problem::new(Kind::VolumeDegraded, name, &what, &advice) })
    }

    fn nearly_full(&self) -> Option<Problem> {
        let (name, size) = (self.record.name(), self.record.size);
        let free = self.status(self.record.pair.primary.node)?.free_bytes.filter(|free| *free < size / 10)?;
        let what = format!("volume {name} is nearly full: {} of {} is free", size_text(free), size_text(size));
        let problem =
            Problem::new(Kind::DiskFull, name, &what, "increase its `size` in jaco.yaml; it grows once it is in sync");
        Some(Problem { is_critical: free < size / 50, ..problem })
    }

    fn diverged(&self, node: NodeId) -> Option<Problem> {
        let (name, host) = (self.record.name(), self.view.hostname(node)?);
        let what = format!("the copy of {name} on {host} has diverged: it may contain writes that no other copy has");
        let advice = format!(
            "to read it, mount a copy of /var/lib/jaco-volumes/{}/data; `jaco volume remove {name} --node {host}` deletes it",
            self.record.copy_name(node)
        );
        let problem = Problem::new(Kind::DataDiverged, format!("{name}@{host}"), &what, &advice);
        Some(Problem { is_expected: !self.is_responsive(node), ..problem })
    }
}
