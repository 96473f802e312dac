//! Identifies the owner of an anonymous volume or a modified project file, so that a new container can find that data.

use std::fmt;

use jiff::civil::DateTime;

use crate::{ReplicaIndex, ServiceName};

/// The replica and the path that identify an anonymous volume or a writable file mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataOwner {
    /// The replica's service.
    pub service: ServiceName,
    /// The replica within its service.
    pub index: OwnerIndex,
    /// Which of the replica's anonymous volumes or files this is.
    pub data: OwnedData,
}

impl DataOwner {
    /// The owner of the anonymous volume at this path of a replica's container.
    pub fn of_volume(service: ServiceName, index: ReplicaIndex, path: &str) -> Self {
        DataOwner { service, index: index.into(), data: OwnedData::AnonymousVolume(path.to_owned()) }
    }
}

/// The container that wrote the data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnerIndex {
    /// A replica's container. The replica's next container inherits the data.
    Replica(ReplicaIndex),
    /// The container of a `jaco run` or a standby replica, identified by its creation time in UTC, to the second. No
    /// container inherits its data.
    Run(DateTime),
}

impl OwnerIndex {
    /// The text form of [`OwnerIndex::Run`]. It is part of the stored format and of directory names.
    const RUN_FORMAT: &str = "run-%Y%m%d-%H%M%S";

    /// Creates the index for a run that was created at this time. Returns `None` if the time is out of range.
    pub fn of_run(created_at_ms: u64) -> Option<Self> {
        let time = jiff::Timestamp::from_second((created_at_ms / 1000).try_into().ok()?).ok()?;
        Some(OwnerIndex::Run(jiff::tz::Offset::UTC.to_datetime(time)))
    }

    /// Returns the replica index, unless the owner is a global replica or a run.
    pub fn number(&self) -> Option<u32> {
        match self {
            OwnerIndex::Replica(index) => index.number(),
            OwnerIndex::Run(_) => None,
        }
    }

    /// Whether this is [`OwnerIndex::Run`].
    pub fn is_run(&self) -> bool {
        matches!(self, OwnerIndex::Run(_))
    }
}

/// The stored format encodes a run as a hostname, so this conversion detects such hostnames.
impl From<ReplicaIndex> for OwnerIndex {
    fn from(index: ReplicaIndex) -> Self {
        let ReplicaIndex::Host(host) = &index else { return OwnerIndex::Replica(index) };
        let run = DateTime::strptime(Self::RUN_FORMAT, host.as_str()).ok().map(OwnerIndex::Run);
        // The parser also accepts numbers without leading zeros, which would not round-trip.
        run.filter(|run| run.to_string() == host.as_str()).unwrap_or(OwnerIndex::Replica(index))
    }
}

impl fmt::Display for OwnerIndex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OwnerIndex::Replica(index) => write!(f, "{index}"),
            OwnerIndex::Run(created) => write!(f, "{}", created.strftime(Self::RUN_FORMAT)),
        }
    }
}

/// The data of a [`DataOwner`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnedData {
    /// An anonymous volume, by its path in the container.
    AnonymousVolume(String),
    /// A file, by its path in the project.
    File(String),
    /// Data whose path is unknown. A backup from below feature level 7 records only that the replica had anonymous
    /// volumes or modified files.
    Unknown,
}

impl OwnedData {
    /// The placeholder path for [`OwnedData::Unknown`], used in names and in the stored format.
    pub const UNKNOWN_PATH: &str = "unknown";

    /// Returns the path as it appears in the name of a copy.
    pub fn path(&self) -> &str {
        match self {
            OwnedData::AnonymousVolume(path) | OwnedData::File(path) => path,
            OwnedData::Unknown => Self::UNKNOWN_PATH,
        }
    }

    /// Whether this is [`OwnedData::File`].
    pub fn is_file(&self) -> bool {
        matches!(self, OwnedData::File(_))
    }
}
