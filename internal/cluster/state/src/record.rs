//! Defines the records in the store, and the changes that a transaction makes to them.

use std::sync::Arc;

use bytes::Bytes;
use jaco_types::{Entity, Kind, NodeId, Stored};

use crate::audit::AuditRecord;

/// One version of a record: the bytes as written, and the entity that was decoded from them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The stored kind number, which may be known only to a newer version.
    pub kind: u32,
    /// The key, unique within the kind.
    pub key: Arc<str>,
    /// Log index of the transaction that last wrote it.
    pub version: u64,
    /// The bytes as written.
    pub body: Bytes,
    /// The decoded record, or `None` if this version does not recognize the kind or cannot decode the body.
    pub entity: Option<Entity>,
}

impl Record {
    /// Creates a record and decodes its body. A body that this version cannot decode is kept as raw bytes only.
    pub(crate) fn new(kind: u32, key: Arc<str>, version: u64, body: Bytes) -> Self {
        let entity = Kind::from_number(kind).and_then(|kind| Entity::decode(kind, &body).ok());
        Record { kind, key, version, body, entity }
    }

    /// Returns the record's contribution to the store size: the bytes of its key and body.
    pub fn size(&self) -> u64 {
        size_of_record(&self.key, &self.body)
    }

    pub(crate) fn assigned_node(&self) -> Option<NodeId> {
        self.entity.as_ref()?.assigned_node()
    }

    /// Returns the typed record, if it is of this type.
    pub fn entity<T: Stored>(&self) -> Option<&T> {
        self.entity.as_ref().and_then(T::from_entity)
    }
}

/// Returns the size in bytes of a record with this key and body.
pub(crate) fn size_of_record(key: &str, body: &[u8]) -> u64 {
    (key.len() + body.len()) as u64
}

/// The change that one transaction makes to one key. A key that is written twice in a transaction has one change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The stored kind number.
    pub kind: u32,
    /// The key.
    pub key: Arc<str>,
    /// The record before the transaction, or `None` if there was none.
    pub before: Option<Arc<Record>>,
    /// The record after the transaction, or `None` if it was deleted.
    pub after: Option<Arc<Record>>,
}

impl Change {
    /// Returns the kind, if this version recognizes it.
    pub fn known_kind(&self) -> Option<Kind> {
        Kind::from_number(self.kind)
    }

    /// Returns the typed record before the change, if it is of this type.
    pub fn before<T: Stored>(&self) -> Option<&T> {
        self.before.as_ref().and_then(|record| record.entity())
    }

    /// Returns the typed record after the change, if it is of this type.
    pub fn after<T: Stored>(&self) -> Option<&T> {
        self.after.as_ref().and_then(|record| record.entity())
    }
}

/// All changes of one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Log index of the transaction.
    pub index: u64,
    /// Cluster time of the transaction, milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Changes ordered by kind number and key; each key at most once.
    pub changes: Vec<Change>,
    /// Audit events of the transaction, in its order.
    pub audit: Vec<Arc<AuditRecord>>,
}

impl Batch {
    /// Returns whether a record of this kind changed. Control loops use this to decide whether to run.
    pub fn touches(&self, kind: Kind) -> bool {
        self.changes.iter().any(|change| change.kind == kind as u32)
    }

    /// Returns the batch's estimated memory usage in bytes, which limits the ring buffer of a [`crate::Hub`].
    pub(crate) fn estimated_bytes(&self) -> usize {
        // The overhead of the record struct, its reference counts and the decoded entity, which is about the size of
        // the body.
        const ITEM_OVERHEAD_BYTES: usize = 256;
        let record =
            |record: &Option<Arc<Record>>| record.as_ref().map_or(0, |record| record.body.len().saturating_mul(2));
        let changes = self
            .changes
            .iter()
            .map(|change| ITEM_OVERHEAD_BYTES + change.key.len() + record(&change.before) + record(&change.after));
        let audit = self.audit.iter().map(|event| ITEM_OVERHEAD_BYTES + event.text_len());
        ITEM_OVERHEAD_BYTES + changes.chain(audit).sum::<usize>()
    }
}
