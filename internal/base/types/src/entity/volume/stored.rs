//! Converts a [`VolumeCopy`] to and from its stored format, which uses flags and sentinel values instead of enums.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::owner::{DataOwner, OwnedData, OwnerIndex};
use super::{CopyKind, CopyState, Divergence, VolumeCopy, Writer};
use crate::spec::serde_help::is_default;
use crate::{BlobId, DeploymentName, Hostname, NodeId, ReplicaIndex, ServiceName};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredCopy {
    volume: String,
    node: NodeId,
    deployment: DeploymentName,
    /// Starts with a slash only for a host path.
    source: String,
    #[serde(default, skip_serializing_if = "is_default")]
    generation: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    is_older: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    is_written: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    is_external: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    awaits_restore: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    seed: Option<BlobId>,
    #[serde(default, skip_serializing_if = "is_default")]
    writers: BTreeSet<Writer>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<StoredOwner>,
    /// Set only together with `is_older`.
    #[serde(default, skip_serializing_if = "is_default")]
    divergence: Option<Divergence>,
}

#[derive(Serialize, Deserialize)]
struct StoredOwner {
    service: ServiceName,
    index: OwnerIndex,
    path: String,
    #[serde(default, skip_serializing_if = "is_default")]
    is_file: bool,
}

impl Serialize for OwnerIndex {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            OwnerIndex::Replica(index) => index.serialize(serializer),
            OwnerIndex::Run(_) => {
                let host = Hostname::new(self.to_string()).map_err(serde::ser::Error::custom)?;
                ReplicaIndex::Host(host).serialize(serializer)
            }
        }
    }
}

impl<'de> Deserialize<'de> for OwnerIndex {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ReplicaIndex::deserialize(deserializer).map(OwnerIndex::from)
    }
}

impl From<StoredCopy> for VolumeCopy {
    fn from(stored: StoredCopy) -> Self {
        let kind = match stored.owner {
            Some(owner) => CopyKind::Unnamed(owner.into()),
            None if stored.source.starts_with('/') => CopyKind::HostPath,
            None if stored.is_external => CopyKind::External,
            None => CopyKind::Named,
        };
        let state = match (stored.is_older, stored.awaits_restore) {
            (true, _) => stored.divergence.map_or(CopyState::Outdated, CopyState::Diverged),
            (false, true) => CopyState::AwaitsRestore,
            (false, false) => CopyState::Valid,
        };
        let StoredCopy { volume, node, deployment, source, generation, is_written, seed, writers, .. } = stored;
        VolumeCopy { volume, node, deployment, source, kind, state, generation, is_written, seed, writers }
    }
}

impl From<VolumeCopy> for StoredCopy {
    fn from(copy: VolumeCopy) -> Self {
        StoredCopy {
            is_older: copy.is_superseded(),
            is_external: copy.is_external(),
            awaits_restore: copy.awaits_restore(),
            owner: copy.owner().map(StoredOwner::from),
            divergence: copy.divergence(),
            volume: copy.volume,
            node: copy.node,
            deployment: copy.deployment,
            source: copy.source,
            generation: copy.generation,
            is_written: copy.is_written,
            seed: copy.seed,
            writers: copy.writers,
        }
    }
}

impl From<StoredOwner> for DataOwner {
    fn from(StoredOwner { service, index, path, is_file }: StoredOwner) -> Self {
        let data = if is_file {
            OwnedData::File(path)
        } else if path == OwnedData::UNKNOWN_PATH {
            OwnedData::Unknown
        } else {
            OwnedData::AnonymousVolume(path)
        };
        DataOwner { service, index, data }
    }
}

impl From<&DataOwner> for StoredOwner {
    fn from(DataOwner { service, index, data }: &DataOwner) -> Self {
        StoredOwner {
            service: service.clone(),
            index: index.clone(),
            path: data.path().to_owned(),
            is_file: data.is_file(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes a record that ends in `rest`, as written by release 0.0.3, and checks that it encodes to the same bytes.
    fn decoded(rest: &str) -> VolumeCopy {
        let node = serde_json::to_string(&NodeId(7)).unwrap();
        let text = format!(r#"{{"volume":"v","node":{node},"deployment":"shop",{rest}}}"#);
        let copy: VolumeCopy = serde_json::from_str(&text).unwrap();
        assert_eq!(serde_json::to_string(&copy).unwrap(), text);
        copy
    }

    #[test]
    fn each_kind_and_state_keeps_its_stored_form() {
        let rows = [
            (r#""source":"data""#, CopyKind::Named, CopyState::Valid),
            (
                r#""source":"data","generation":2,"is_older":true,"is_written":true"#,
                CopyKind::Named,
                CopyState::Outdated,
            ),
            (r#""source":"data","is_written":true,"awaits_restore":true"#, CopyKind::Named, CopyState::AwaitsRestore),
            (
                r#""source":"data","is_older":true,"divergence":{"from_ms":1,"until_ms":2}"#,
                CopyKind::Named,
                CopyState::Diverged(Divergence { from_ms: Some(1), until_ms: 2 }),
            ),
            (r#""source":"data","is_external":true"#, CopyKind::External, CopyState::Valid),
            (r#""source":"/srv/db","is_written":true,"is_external":true"#, CopyKind::HostPath, CopyState::Valid),
        ];
        for (rest, kind, state) in rows {
            let copy = decoded(rest);
            assert_eq!((copy.kind, copy.state), (kind, state), "{rest}");
        }
    }

    #[test]
    fn each_owner_keeps_its_stored_form() {
        let owner = |rest: &str| {
            let copy = decoded(&format!(r#""source":"s","owner":{{"service":"db",{rest}}}"#));
            let DataOwner { index, data, .. } = copy.owner().unwrap().clone();
            (index, data)
        };
        let first = OwnerIndex::Replica(ReplicaIndex::Index(0));
        let host = |name| OwnerIndex::Replica(ReplicaIndex::Host(Hostname::new(name).unwrap()));
        let volume = OwnedData::AnonymousVolume("/data".into());
        assert_eq!(owner(r#""index":{"index":0},"path":"/data""#), (first.clone(), volume.clone()));
        assert_eq!(owner(r#""index":{"index":0},"path":"unknown""#), (first, OwnedData::Unknown));
        assert_eq!(
            owner(r#""index":{"host":"h1"},"path":"./a.db","is_file":true"#),
            (host("h1"), OwnedData::File("./a.db".into()))
        );
        let run = OwnerIndex::of_run(1_798_446_600_999).unwrap();
        assert_eq!(owner(r#""index":{"host":"run-20261228-083000"},"path":"/data""#), (run, volume.clone()));
        assert_eq!(
            owner(r#""index":{"host":"run-20261228-08300"},"path":"/data""#),
            (host("run-20261228-08300"), volume)
        );
    }
}
