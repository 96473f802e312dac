//! Encodes snapshot tags, and builds the list of a repository's backups from them. Does no I/O.
//!
//! A backup consists of one snapshot per part (the volumes of one deployment on one node), followed by one snapshot of
//! the cluster state. restic keeps a snapshot even if it could not read every file, so a part is valid only if the
//! cluster state snapshot lists it.
//!
//! The tags are a stored format. Snapshots of another format or cluster are never read or deleted.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{DeploymentName, RecoveryRecipient, SavedVolume, ServiceName, UserError};
use serde::Deserialize;

use crate::error::BackupError;
use crate::restic::ResticOutput;

const FORMAT: &str = "jaco-format=1";
/// Marks a new snapshot that could not be restored. The snapshot is treated as absent, but a damaged cluster state
/// snapshot still makes the parts that it lists valid.
pub(crate) const DAMAGED_TAG: &str = "jaco-damaged";

/// An entry of `restic snapshots --json`.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Snapshot {
    id: String,
    time: String,
    #[serde(default)]
    hostname: String,
    #[serde(default)]
    tags: Vec<String>,
}

impl Snapshot {
    fn is_damaged(&self) -> bool {
        self.tags.iter().any(|tag| tag == DAMAGED_TAG)
    }

    fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.tags.iter().filter_map(move |tag| tag.strip_prefix("jaco-")?.strip_prefix(name)?.strip_prefix('='))
    }

    fn value<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.values(name).next()
    }

    fn time_ms(&self) -> Option<u64> {
        self.time.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
    }
}

/// The backups of one cluster in a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Catalog {
    /// Newest first.
    pub(crate) backups: Vec<Backup>,
    /// The parts of failed or unfinished runs, each with its timestamp.
    pub(crate) unconfirmed: Vec<(String, u64)>,
    /// The deployment that created each volume according to the tags, by snapshot and then by volume.
    creators: BTreeMap<String, BTreeMap<String, DeploymentName>>,
    /// See [`ResticOutput::omission`].
    omission: Option<String>,
}

/// The result of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// The ID of the cluster state snapshot.
    pub snapshot: String,
    /// The run ID.
    pub(crate) run: String,
    /// The ID of the recovery key that decrypts its cluster state.
    pub(crate) key_id: String,
    /// When the cluster state was copied, in milliseconds since the Unix epoch.
    pub taken_at_ms: u64,
    /// Whether the backup contains every image.
    pub is_complete: bool,
    /// The deployments whose volumes the backup contains.
    pub deployments: BTreeMap<DeploymentName, SavedDeployment>,
}

impl Backup {
    /// Returns the time at which the last data in the backup was captured.
    pub fn ended_at_ms(&self) -> u64 {
        self.deployments.values().map(SavedDeployment::taken_at_ms).fold(self.taken_at_ms, u64::max)
    }
}

/// The volumes of one deployment in a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedDeployment {
    /// Whether the backup contains all the volumes that it should.
    pub is_complete: bool,
    /// The revision that was active at backup time, or 0 for a deleted deployment.
    pub revision: u64,
    /// The volumes, each with its snapshot ID. Never empty.
    pub volumes: Vec<(String, SavedVolume)>,
}

impl SavedDeployment {
    /// Returns the backup time. The backup contains nothing that was written later.
    pub fn taken_at_ms(&self) -> u64 {
        self.volumes.iter().map(|(_, volume)| volume.saved_at_ms).max().unwrap_or(0)
    }

    pub(crate) fn snapshots(&self) -> BTreeSet<&String> {
        self.volumes.iter().map(|(snapshot, _)| snapshot).collect()
    }
}

/// Builds the snapshot tags of one run.
#[derive(Debug, Clone)]
pub(crate) struct Tags {
    /// The ID of the cluster's first recovery key, because a full cluster restore has nothing but a key to identify the
    /// cluster by.
    pub(crate) cluster: String,
    /// The ID of its current recovery key, if that is another one.
    pub(crate) key: Option<String>,
    pub(crate) run: String,
}

impl Tags {
    pub(crate) fn new(recovery: &RecoveryRecipient, run: String) -> Tags {
        let first = recovery.previous_ids.first();
        Tags { cluster: first.cloned().unwrap_or_else(|| recovery.id()), key: first.map(|_| recovery.id()), run }
    }

    fn with(&self, extra: impl IntoIterator<Item = String>) -> Vec<String> {
        let common = [FORMAT.to_owned(), format!("jaco-cluster={}", self.cluster), format!("jaco-backup={}", self.run)];
        common.into_iter().chain(self.key.iter().map(|id| format!("jaco-key={id}"))).chain(extra).collect()
    }

    pub(crate) fn for_part(
        &self,
        part: u32,
        deployment: &DeploymentName,
        revision: u64,
        volumes: &[SavedVolume],
    ) -> Vec<String> {
        let volume_tag = |saved: &SavedVolume| {
            let writers = Vec::from_iter(saved.writers.iter().map(|(service, number)| format!("{service}:{number}")));
            format!("jaco-volume={};{};{};{}", saved.volume, escape(&saved.source), saved.bytes, writers.join("+"))
        };
        let own =
            [format!("jaco-part={part}"), format!("jaco-deployment={deployment}"), format!("jaco-revision={revision}")];
        self.with(own.into_iter().chain(volumes.iter().map(volume_tag)))
    }

    /// For each deployment, `parts` gives whether its backup is complete, and the IDs of the parts that succeeded.
    pub(crate) fn for_cluster_state<'a>(
        &self,
        is_complete: bool,
        parts: impl Iterator<Item = (&'a DeploymentName, bool, &'a [u32])>,
    ) -> Vec<String> {
        let completeness = |is_complete| if is_complete { "whole" } else { "partial" };
        let deployment_tags = parts.map(|(deployment, is_complete, numbers)| {
            let numbers = Vec::from_iter(numbers.iter().map(u32::to_string)).join("+");
            format!("jaco-has={deployment};{};{numbers}", completeness(is_complete))
        });
        self.with([format!("jaco-store={}", completeness(is_complete))].into_iter().chain(deployment_tags))
    }
}

/// Returns the tag that records which deployment created a volume, according to its label at backup time.
pub(crate) fn creator_tag(volume: &str, creator: &DeploymentName) -> String {
    format!("jaco-maker={volume};{creator}")
}

fn parse_creators(part: &Snapshot) -> BTreeMap<String, DeploymentName> {
    let read = |tag: &str| {
        let (volume, creator) = tag.split_once(';')?;
        Some((volume.to_owned(), DeploymentName::new(creator).ok()?))
    };
    part.values("maker").filter_map(read).collect()
}

/// Percent-encodes a tag value, because restic splits tags at commas and trims them.
fn escape(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/:".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}

fn unescape(text: &str) -> Option<String> {
    let mut pieces = text.split('%');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        let (digits, rest) = piece.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

fn read_volume(tag: &str, snapshot: &Snapshot) -> Option<SavedVolume> {
    let [volume, source, bytes, writers] = *Vec::from_iter(tag.split(';')).first_chunk()?;
    let writer = |text: &str| {
        let (service, number) = text.split_once(':')?;
        Some((ServiceName::new(service).ok()?, number.parse().ok()?))
    };
    Some(SavedVolume {
        // The name is used in paths, so validate it. Volumes and containers have the same naming rules.
        volume: jaco_types::ReplicaId::new(volume).ok()?.to_string(),
        source: unescape(source)?,
        host: snapshot.hostname.clone(),
        writers: writers.split_terminator('+').map(writer).collect::<Option<_>>()?,
        bytes: bytes.parse().ok()?,
        saved_at_ms: snapshot.time_ms()?,
    })
}

impl Catalog {
    /// `listing` is the output of `restic snapshots --json`. `key_id` is that of any recovery key that the cluster
    /// has made a backup with, or of its first one.
    pub(crate) fn read(listing: ResticOutput, key_id: &str) -> Result<Catalog, UserError> {
        let all: Option<Vec<Snapshot>> =
            serde_json::from_slice(&listing.output).map_err(BackupError::UnreadableList)?;
        let with_key = all.iter().flatten().find(|snapshot| snapshot.value("key") == Some(key_id));
        let cluster = with_key.and_then(|snapshot| snapshot.value("cluster")).unwrap_or(key_id);
        let is_of_cluster = |snapshot: &&Snapshot| {
            snapshot.tags.iter().any(|tag| tag == FORMAT) && snapshot.value("cluster") == Some(cluster)
        };
        let own = || all.iter().flatten().filter(is_of_cluster);
        let mut parts =
            BTreeMap::from_iter(own().filter_map(|part| Some(((part.value("backup")?, part.value("part")?), part))));
        let mut backups = Vec::from_iter(own().filter_map(|store| read_backup(store, &mut parts)));
        backups.sort_by_key(|backup| std::cmp::Reverse(backup.taken_at_ms));
        let unconfirmed = parts.values().filter_map(|part| Some((part.id.clone(), part.time_ms()?))).collect();
        let creators =
            own().map(|part| (part.id.clone(), parse_creators(part))).filter(|(_, creators)| !creators.is_empty());
        Ok(Catalog { backups, unconfirmed, creators: creators.collect(), omission: listing.omission })
    }

    /// Errors: `repository_unavailable` if the listing omits snapshots. If a cluster state snapshot is omitted, its
    /// parts would look like the leftovers of a failed run.
    pub(crate) fn check_complete(&self) -> Result<(), BackupError> {
        self.omission.clone().map_or(Ok(()), |cause| Err(BackupError::IncompleteList { cause }))
    }

    /// Returns the warning for a command that continues with an incomplete listing.
    pub(crate) fn warning(&self) -> Option<String> {
        let cause = self.omission.as_ref()?;
        Some(format!("restic could not list all snapshots ({cause}), so a newer backup may exist."))
    }

    /// Appends [`Catalog::warning`] to an error, which an unlisted backup may have caused.
    pub(crate) fn add_warning(&self, error: UserError) -> UserError {
        let Some(warning) = self.warning() else { return error };
        UserError { message: format!("{}. Also, {}", error.message, warning.trim_end_matches('.')), ..error }
    }

    /// Returns the deployment that created a backed-up volume, if the backup could read its label.
    pub(crate) fn creator(&self, snapshot: &str, volume: &str) -> Option<&DeploymentName> {
        self.creators.get(snapshot)?.get(volume)
    }

    /// Returns the backups of a deployment, newest first.
    pub(crate) fn backups_of<'a>(
        &'a self,
        deployment: &'a DeploymentName,
    ) -> impl Iterator<Item = &'a SavedDeployment> {
        self.backups.iter().filter_map(move |backup| backup.deployments.get(deployment))
    }

    /// Returns the deployments that have volumes in any backup.
    pub(crate) fn deployments(&self) -> BTreeSet<&DeploymentName> {
        self.backups.iter().flat_map(|backup| backup.deployments.keys()).collect()
    }
}

/// Parses a cluster state snapshot, and removes the parts that it lists from `parts`.
fn read_backup<'a>(store: &'a Snapshot, parts: &mut BTreeMap<(&'a str, &'a str), &'a Snapshot>) -> Option<Backup> {
    let run = store.value("backup")?;
    let is_complete = store.value("store")? == "whole" && !store.is_damaged();
    let mut read_deployment = |tag: &'a str| {
        let [name, completeness, numbers] = *Vec::from_iter(tag.split(';')).first_chunk()?;
        let mut saved = SavedDeployment { is_complete: completeness == "whole", revision: 0, volumes: Vec::new() };
        for number in numbers.split_terminator('+') {
            let is_damaged = parts.get(&(run, number)).is_some_and(|part| part.is_damaged());
            // The part is missing if an operator deleted it with `restic forget`.
            let Some(part) = (if is_damaged { None } else { parts.remove(&(run, number)) }) else {
                saved.is_complete = false;
                continue;
            };
            saved.revision = part.value("revision").and_then(|revision| revision.parse().ok()).unwrap_or(0);
            for tag in part.values("volume") {
                match read_volume(tag, part) {
                    Some(volume) => saved.volumes.push((part.id.clone(), volume)),
                    None => saved.is_complete = false,
                }
            }
        }
        if saved.volumes.is_empty() { None } else { Some((DeploymentName::new(name).ok()?, saved)) }
    };
    let deployments = store.values("has").filter_map(&mut read_deployment).collect();
    Some(Backup {
        run: run.to_owned(),
        key_id: store.value("key").or_else(|| store.value("cluster"))?.to_owned(),
        snapshot: store.id.clone(),
        taken_at_ms: store.time_ms()?,
        is_complete,
        deployments,
    })
}

#[cfg(test)]
mod tests {
    use jaco_testkit::{deployment_name, service_name};
    use serde_json::json;

    use super::*;

    const PART: [&str; 7] = [
        "jaco-format=1",
        "jaco-cluster=c1",
        "jaco-backup=r1",
        "jaco-part=0",
        "jaco-deployment=shop",
        "jaco-revision=4",
        "jaco-volume=jaco_shop_data;./a%2C%20%22%C3%A4%22%3B%25;9;db:0+worker:1",
    ];
    const STORE: [&str; 5] =
        ["jaco-format=1", "jaco-cluster=c1", "jaco-backup=r1", "jaco-store=whole", "jaco-has=shop;whole;0"];

    fn volume() -> SavedVolume {
        SavedVolume {
            volume: "jaco_shop_data".into(),
            source: "./a, \"ä\";%".into(),
            host: "a".into(),
            writers: [(service_name("db"), 0), (service_name("worker"), 1)].into(),
            bytes: 9,
            saved_at_ms: 60_000,
        }
    }

    fn read(snapshots: &[&[&str]], cluster: &str) -> Catalog {
        let entry = |(id, tags)| json!({"id": format!("s{id}"), "time": "1970-01-01T01:01:00+01:00", "hostname": "a", "tags": tags});
        let output = json!(Vec::from_iter(snapshots.iter().enumerate().map(entry))).to_string().into();
        Catalog::read(ResticOutput { output, omission: None }, cluster).unwrap()
    }

    #[test]
    fn tag_format_is_stable() {
        let (tags, shop) = (Tags { cluster: "c1".into(), key: None, run: "r1".into() }, deployment_name("shop"));
        assert_eq!(tags.for_part(0, &shop, 4, &[volume()]), PART);
        assert_eq!(tags.for_cluster_state(true, [(&shop, true, &[0][..])].into_iter()), STORE);
        let saved = SavedDeployment { is_complete: true, revision: 4, volumes: vec![("s0".into(), volume())] };
        let backup = Backup {
            run: "r1".into(),
            key_id: "c1".into(),
            snapshot: "s1".into(),
            taken_at_ms: 60_000,
            is_complete: true,
            deployments: [(shop, saved)].into(),
        };
        assert_eq!(read(&[&PART, &STORE], "c1"), Catalog { backups: vec![backup], ..Catalog::default() });
    }

    #[test]
    fn any_recovery_key_of_a_cluster_finds_all_its_backups() {
        let rotated = RecoveryRecipient { public_key: "k3".into(), previous_ids: vec!["c1".into(), "k2".into()] };
        let newer = Tags::new(&rotated, "r2".into()).for_cluster_state(true, [].into_iter());
        assert_eq!(newer, ["jaco-format=1", "jaco-cluster=c1", "jaco-backup=r2", "jaco-key=k3", "jaco-store=whole"]);
        let newer = Vec::from_iter(newer.iter().map(String::as_str));
        for key_id in ["c1", "k3"] {
            let needed = read(&[&newer, &PART, &STORE], key_id).backups.into_iter().map(|backup| backup.key_id);
            assert_eq!(Vec::from_iter(needed), ["k3", "c1"]);
        }
    }

    #[test]
    fn creator_tag_format_is_stable() {
        let (tag, blog) = ("jaco-maker=jaco_shop_data;blog", deployment_name("blog"));
        assert_eq!(creator_tag("jaco_shop_data", &blog), tag);
        let catalog = read(&[&[&PART[..], &[tag]].concat(), &STORE], "c1");
        assert_eq!([catalog.creator("s0", "jaco_shop_data"), catalog.creator("s0", "other")], [Some(&blog), None]);
    }

    #[test]
    fn part_is_valid_only_if_the_cluster_state_snapshot_lists_it() {
        let catalog = read(&[&PART, &STORE[..4]], "c1");
        assert!(catalog.deployments().is_empty() && catalog.unconfirmed == [("s0".to_owned(), 60_000)]);
        let with_two = [&STORE[..4], &["jaco-has=shop;whole;0+1"]].concat();
        assert!(!read(&[&PART, &with_two], "c1").backups_of(&deployment_name("shop")).next().unwrap().is_complete);
    }

    #[test]
    fn foreign_snapshots_are_ignored() {
        assert_eq!(read(&[&PART, &STORE], "c2"), Catalog::default());
        assert_eq!(read(&[&PART[1..], &STORE[1..], &[]], "c1"), Catalog::default());
        assert_eq!(
            Catalog::read(ResticOutput { output: "null\n".into(), omission: None }, "c1"),
            Ok(Catalog::default())
        );
    }
}
