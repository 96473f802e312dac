//! Applies the retention policy to select the snapshots to delete. Does no I/O.
//!
//! Invariants:
//! - A partial backup never causes the deletion of a complete backup, or of the last backup of a volume.
//! - The passage of time alone deletes nothing. The policy counts only the periods (such as days) that have a backup,
//!   so a deleted deployment's backups are kept.

use std::collections::BTreeSet;

use jaco_state::View;
use jaco_types::{BackupSettings, Retention};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use crate::catalog::Catalog;
use crate::copies;

/// How long a volume snapshot (a *part*) is kept if no cluster state snapshot lists it. It may belong to a run that is
/// still in progress, for example in a restored cluster.
const UNCONFIRMED_TTL_MS: u64 = 2 * 24 * 3600 * 1000;

/// The properties of a backup that the retention policy considers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    time_ms: u64,
    is_complete: bool,
}

/// Returns the snapshots to delete. Cluster state snapshots come first, so that an interrupted deletion leaves no
/// backup that appears complete.
pub(crate) fn expired_snapshots(view: &View, catalog: &Catalog, settings: &BackupSettings, now_ms: u64) -> Vec<String> {
    let kept_parts = kept_parts(view, catalog, settings, now_ms);
    let candidate = Vec::from_iter(
        catalog.backups.iter().map(|backup| Candidate { time_ms: backup.taken_at_ms, is_complete: backup.is_complete }),
    );
    let kept_stores = kept_positions(&candidate, settings.policy(None).keep, now_ms);
    let mut expired_stores = Vec::new();
    let mut expired_parts = Vec::new();
    for (position, backup) in catalog.backups.iter().enumerate() {
        let parts = Vec::from_iter(backup.deployments.values().flat_map(|saved| saved.snapshots()));
        let is_kept_by_policy = kept_stores.contains(&position);
        // A part is valid only together with its cluster state snapshot.
        let confirms_kept_part = parts.iter().any(|part| kept_parts.contains(part));
        if !is_kept_by_policy && !confirms_kept_part {
            expired_stores.push(backup.snapshot.clone());
        }
        expired_parts.extend(parts.into_iter().filter(|part| !kept_parts.contains(part)).cloned());
    }
    let newest = catalog.backups.first().map_or(0, |backup| backup.taken_at_ms).min(now_ms);
    let abandoned = catalog.unconfirmed.iter().filter(|(_, time_ms)| time_ms + UNCONFIRMED_TTL_MS < newest);
    expired_stores.into_iter().chain(expired_parts).chain(abandoned.map(|(id, _)| id.clone())).collect()
}

/// Returns the volume snapshots to keep, either under their deployment's policy or as the last backup of a copy.
fn kept_parts<'c>(
    view: &'c View,
    catalog: &'c Catalog,
    settings: &BackupSettings,
    now_ms: u64,
) -> BTreeSet<&'c String> {
    let mut kept = BTreeSet::new();
    for name in catalog.deployments() {
        let all = Vec::from_iter(catalog.backups_of(name));
        let candidate = Vec::from_iter(
            all.iter().map(|saved| Candidate { time_ms: saved.taken_at_ms(), is_complete: saved.is_complete }),
        );
        let positions = kept_positions(&candidate, settings.policy(Some(name)).keep, now_ms);
        kept.extend(positions.into_iter().filter_map(|position| all.get(position)).flat_map(|saved| saved.snapshots()));
    }
    // A volume that was excluded or lost with its node is in no newer backup. Keep its last backup as long as its
    // record exists.
    for copy in copies::with_data(view) {
        // Also keep a backup for which it is uncertain which deployment created the volume. A restore rejects it, but
        // it may be the only backup, and restic can still read it.
        for name in copy.writers.iter().map(|writer| &writer.deployment).chain([&copy.deployment]) {
            let last = catalog.backups_of(name).find_map(|saved| copies::find_in(view, copy, name, saved));
            kept.extend(last.map(|found| found.snapshot));
        }
        let corrected = copies::corrected_by_backup(view, catalog, copy);
        let copy = corrected.as_ref().unwrap_or(copy);
        kept.extend(copies::find_newest(view, catalog, copy, None).map(|found| found.snapshot));
    }
    kept
}

/// `backups` is sorted newest first. The policy is also applied to the complete backups on their own.
fn kept_positions(backups: &[Candidate], keep: Retention, now_ms: u64) -> BTreeSet<usize> {
    // A timestamp in the future comes from a wrong clock. Such a backup is kept, and does not count toward the policy's
    // limits.
    let (future, past): (Vec<_>, Vec<_>) =
        backups.iter().copied().enumerate().partition(|(_, candidate)| candidate.time_ms > now_ms);
    let complete = Vec::from_iter(past.iter().copied().filter(|(_, candidate)| candidate.is_complete));
    let mut kept = BTreeSet::from_iter(future.into_iter().map(|(position, _)| position));
    kept.extend(by_policy(&past, keep));
    kept.extend(by_policy(&complete, keep));
    kept
}

/// Takes backups with their positions, newest first, and returns the positions to keep.
fn by_policy(backups: &[(usize, Candidate)], keep: Retention) -> Vec<usize> {
    let newest = backups.first().map_or(0, |(_, candidate)| candidate.time_ms);
    let is_recent =
        |candidate: &Candidate| u128::from(newest.saturating_sub(candidate.time_ms)) <= keep.within.as_millis();
    let mut kept =
        Vec::from_iter(backups.iter().filter(|(_, candidate)| is_recent(candidate)).map(|(position, _)| *position));
    let mut keep_last_of = |count: u32, period: fn(Date) -> (i16, i16)| {
        let mut seen = BTreeSet::new();
        let last_per_period = backups.iter().filter(|(_, candidate)| seen.insert(period(date(candidate.time_ms))));
        kept.extend(last_per_period.take(count as usize).map(|(position, _)| *position));
    };
    keep_last_of(keep.daily, |date| (date.year(), date.day_of_year()));
    keep_last_of(keep.weekly, |date| (date.iso_week_date().year(), date.iso_week_date().week().into()));
    keep_last_of(keep.monthly, |date| (date.year(), date.month().into()));
    kept
}

fn date(time_ms: u64) -> Date {
    TimeZone::UTC.to_datetime(Timestamp::from_millisecond(time_ms.cast_signed()).unwrap_or_default()).date()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    const HOUR: u64 = 3_600_000;
    /// A Friday.
    const NEW_YEAR_2027: u64 = 1_798_761_600_000;

    #[test]
    fn last_backup_of_each_period_is_kept() {
        let keep = Retention { within: Duration::from_hours(2), daily: 2, weekly: 2, monthly: 3 };
        let hourly =
            Vec::from_iter((1..2000).map(|age| Candidate { time_ms: NEW_YEAR_2027 - age * HOUR, is_complete: true }));
        let kept = Vec::from_iter(kept_positions(&hourly, keep, NEW_YEAR_2027));
        assert_eq!(kept, [0, 1, 2, 24, 4 * 24, 31 * 24, 61 * 24]);
        assert_eq!(Vec::from_iter(kept_positions(&hourly, keep, NEW_YEAR_2027 + 9000 * HOUR)), kept, "a year later");
    }

    #[test]
    fn last_backup_of_a_volume_is_kept_even_if_its_owner_is_unknown() {
        use jaco_state::Store;
        use jaco_testkit::{backup_settings, cluster_store, deployed, deployment_name, deployment_spec, service};
        use jaco_types::{NodeId, SavedVolume, VolumeCopy, Writer};

        use crate::catalog::{Backup, SavedDeployment};

        let cluster = cluster_store(&["a"]);
        let mut copy = VolumeCopy::new("db-0".into(), NodeId(1), deployment_name("shop"), "db".into());
        copy.is_written = true;
        for name in ["app", "shop"] {
            let spec = deployment_spec(name, [("db", service("db:1", 1))]);
            cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
            copy.writers.insert(Writer {
                deployment: deployment_name(name),
                service: "db".parse().unwrap(),
                number: 0,
            });
        }
        cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
        let of_app = |volume: &str, saved_at_ms: u64| {
            let writers = [("db".parse().unwrap(), 0)].into();
            let host = "earlier".to_owned();
            let saved =
                SavedVolume { volume: volume.into(), source: volume.into(), host, writers, bytes: 1, saved_at_ms };
            let saved = SavedDeployment { is_complete: true, revision: 1, volumes: vec![(volume.to_owned(), saved)] };
            Backup {
                key_id: String::new(),
                snapshot: format!("store with {volume}"),
                run: volume.into(),
                taken_at_ms: saved_at_ms,
                is_complete: true,
                deployments: [(deployment_name("app"), saved)].into(),
            }
        };
        let mut catalog = Catalog::default();
        catalog.backups.push(of_app("files", NEW_YEAR_2027 - HOUR));
        catalog.backups.push(of_app("db-0", NEW_YEAR_2027 - 22 * HOUR));
        catalog.backups.push(of_app("cache", NEW_YEAR_2027 - 23 * HOUR));
        let mut settings = backup_settings("/backups");
        settings.cluster.keep_within_ms = Some(0);
        let expired = expired_snapshots(&cluster.store.view(), &catalog, &settings, NEW_YEAR_2027);
        assert_eq!(expired, ["store with cache", "cache"]);
    }

    proptest! {
        #[test]
        fn partial_and_future_backups_never_displace_a_complete_one(
            ages in prop::collection::btree_map(0..3000_u64, any::<bool>(), 1..60),
            (within, daily, weekly) in (0..50_u64, 0..4_u32, 0..3_u32),
        ) {
            let keep = Retention { within: Duration::from_hours(within), daily, weekly, monthly: 1 };
            let now_ms = NEW_YEAR_2027 - 500 * HOUR;
            let candidate = |(age, is_complete): (u64, bool)| Candidate { time_ms: NEW_YEAR_2027 - age * HOUR, is_complete };
            let all = Vec::from_iter(ages.into_iter().map(candidate));
            let complete = Vec::from_iter(all.iter().copied().filter(|candidate| candidate.is_complete && candidate.time_ms <= now_ms));
            let kept = |backups: &[Candidate]| {
                BTreeSet::from_iter(kept_positions(backups, keep, now_ms).into_iter().map(|position| backups[position]))
            };
            prop_assert!(kept(&complete).is_subset(&kept(&all)));
            prop_assert!(complete.first().is_none_or(|newest| kept(&all).contains(newest)));
        }
    }
}
