//! Encodes transactions for the network, the log and the state machine.
//!
//! In this form, record kinds are numbers and bodies are bytes, so commands from a newer version can be applied even if
//! their kinds and bodies are unknown. A command with an unknown check or field is rejected as unreadable, because it
//! must not be applied partially.
//!
//! Layout of an entry: magic `JTXN`, format version (u16), incarnation ID (u64), time (u64), then the protobuf message.
//! Integers are little-endian. There is no checksum here, because the log has its own.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use jaco_types::{Actor, Kind};
use prost::Message;

use crate::propose::ProposeError;
use crate::record::size_of_record;
use crate::stored::{
    CheckVariant, StoredAuditEvent, StoredCheck, StoredKey, StoredPut, StoredRequestId, StoredTransaction,
    StoredVersion, StoredWrite, WriteVariant, token,
};
use crate::transaction::{
    AuditEvent, Check, Growth, MAX_TRANSACTION_BYTES, MAX_TRANSACTION_WRITES, RequestId, Transaction, Write,
};
use crate::view::View;

const MAGIC: &[u8; 4] = b"JTXN";
/// Version of the entry format that this code writes, and the newest it reads.
pub const ENTRY_FORMAT: u16 = 1;
const PREFIX_BYTES: usize = MAGIC.len() + 2 + 8 + 8;

/// An encoded transaction that is complete, within the limits, and ready for the log.
#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    message: StoredTransaction,
    /// The size of the encoded message in bytes.
    size: usize,
    /// Copied from the transaction. `None` for a decoded command.
    growth: Option<Growth>,
}

impl Command {
    /// Returns the name and the payload of each audit event.
    pub fn audit_events(&self) -> impl Iterator<Item = (&str, &std::collections::BTreeMap<String, String>)> {
        self.stored().audit.iter().map(|event| (event.event.as_str(), &event.payload))
    }

    /// Encodes a transaction and checks the limits.
    ///
    /// # Errors
    /// [`ProposeError::TooLarge`] above 10,000 writes or 1 MiB, and [`ProposeError::Unencodable`] if a record cannot be
    /// encoded.
    pub fn new(transaction: Transaction) -> Result<Command, ProposeError> {
        let writes = transaction.writes.len();
        if writes > MAX_TRANSACTION_WRITES {
            return Err(ProposeError::TooLarge { unit: "writes", size: writes, limit: MAX_TRANSACTION_WRITES });
        }
        let message = StoredTransaction {
            request_id: transaction
                .request_id
                .map(|id| StoredRequestId { base_index: id.base_index, token: Bytes::copy_from_slice(&id.token) }),
            actor: transaction.actor.as_str().to_owned(),
            checks: transaction.checks.into_iter().map(stored_check).collect(),
            writes: transaction.writes.into_iter().map(stored_write).collect::<Result<_, _>>()?,
            audit: transaction.audit.into_iter().map(stored_event).collect(),
            reply: transaction.reply,
        };
        let size = message.encoded_len();
        if size > MAX_TRANSACTION_BYTES {
            return Err(ProposeError::TooLarge { unit: "bytes", size, limit: MAX_TRANSACTION_BYTES });
        }
        Ok(Command { message, size, growth: transaction.growth })
    }

    /// Rejects a transaction that has a [`Growth`] and would grow the store beyond `quota` bytes.
    ///
    /// A retry of a committed request passes, because it writes nothing and only returns the original reply.
    ///
    /// # Errors
    /// [`ProposeError::QuotaExceeded`].
    pub fn check_quota(&self, view: impl FnOnce() -> View, quota: u64) -> Result<(), ProposeError> {
        let Some(Growth { follow_up_bytes, exempt_bytes }) = self.growth else {
            return Ok(());
        };
        let view = view();
        let used = view.record_bytes();
        // This upper bound is cheaper than the exact size, and sufficient for most transactions.
        let upper_bound = (self.size as u64).saturating_add(follow_up_bytes);
        if used.saturating_add(upper_bound) <= quota
            || self.request_id().is_some_and(|id| view.commit_of(&id).is_some())
        {
            return Ok(());
        }
        let added = self.added_bytes(&view).saturating_add(follow_up_bytes);
        if added <= exempt_bytes || used.saturating_add(added) <= quota {
            return Ok(());
        }
        Err(ProposeError::QuotaExceeded { used, added, quota })
    }

    /// Returns the number of bytes by which the command would grow the view's records, or 0 if it would shrink them.
    fn added_bytes(&self, view: &View) -> u64 {
        let mut sizes = BTreeMap::new();
        for (kind, key, body) in self.written() {
            sizes.insert((kind, key), body.map_or(0, |body| size_of_record(key, body)));
        }
        let replaced = sizes.keys().filter_map(|(kind, key)| view.record(*kind, key)).map(|record| record.size());
        let replaced: u64 = replaced.sum();
        sizes.values().sum::<u64>().saturating_sub(replaced)
    }

    /// Returns the size of the encoded transaction in bytes.
    pub fn encoded_len(&self) -> usize {
        self.size
    }

    /// Returns the number of writes.
    pub fn writes(&self) -> usize {
        self.message.writes.len()
    }

    /// Returns whether every write is a delete. Such a command frees space, so it is accepted even when log space is
    /// low.
    pub fn only_deletes(&self) -> bool {
        self.message.writes.iter().all(|write| matches!(write.variant, Some(WriteVariant::Delete(_))))
    }

    /// Returns the identity or daemon component that proposed the command.
    pub fn actor(&self) -> Actor {
        Actor::from(self.message.actor.as_str())
    }

    /// Returns the kind number, key and body of each write, in order. A delete has no body. The leader uses this to
    /// authorize a forwarded command.
    pub fn written(&self) -> impl Iterator<Item = (u32, &str, Option<&Bytes>)> {
        self.message.writes.iter().filter_map(|write| match &write.variant {
            Some(WriteVariant::Put(put)) => Some((put.kind, put.key.as_str(), Some(&put.body))),
            Some(WriteVariant::Delete(target)) => Some((target.kind, target.key.as_str(), None)),
            None => None,
        })
    }

    /// Returns the checks in typed form, skipping those for kinds that this version does not recognize.
    pub fn checks(&self) -> impl Iterator<Item = Check> {
        (0..self.message.checks.len()).filter_map(|position| self.check(position))
    }

    /// Returns whether the command checks the term. Only the leader may propose such a command, so it is never
    /// forwarded.
    pub fn is_leader_only(&self) -> bool {
        self.message.checks.iter().any(|check| matches!(check.variant, Some(CheckVariant::Term(_))))
    }

    /// Encodes an [`Entry`] with this command.
    pub fn encode_entry(&self, stamp: Stamp) -> Bytes {
        let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + self.encoded_len());
        bytes.put_slice(MAGIC);
        bytes.put_u16_le(ENTRY_FORMAT);
        bytes.put_u64_le(stamp.incarnation);
        bytes.put_u64_le(stamp.time_ms);
        // `encode` would only add an error for a buffer that is too small, and this one grows.
        self.message.encode_raw(&mut bytes);
        bytes.freeze()
    }

    /// Returns the check at this position in typed form, or `None` if there is none or this version does not recognize
    /// its kind.
    pub fn check(&self, position: usize) -> Option<Check> {
        let known_kind = |kind: u32| Kind::from_number(kind);
        match self.message.checks.get(position)?.variant.as_ref()? {
            CheckVariant::Absent(target) => {
                known_kind(target.kind).map(|kind| Check::Absent { kind, key: target.key.clone() })
            }
            CheckVariant::Version(target) => known_kind(target.kind).map(|kind| Check::Version {
                kind,
                key: target.key.clone(),
                version: target.version,
            }),
            CheckVariant::Term(term) => Some(Check::Term(*term)),
        }
    }

    /// Returns the error for a failed check at this position. If this version does not recognize the check, the outcome
    /// counts as unknown.
    pub fn check_failed(&self, position: usize, index: u64) -> ProposeError {
        match self.check(position) {
            Some(failed) => ProposeError::CheckFailed { failed, index },
            None => ProposeError::OutcomeUnknown,
        }
    }

    /// Returns the request ID, which is set if the client may retry the request.
    pub fn request_id(&self) -> Option<RequestId> {
        let id = self.message.request_id.as_ref()?;
        Some(RequestId { base_index: id.base_index, token: token(&id.token)? })
    }

    pub(crate) fn stored(&self) -> &StoredTransaction {
        &self.message
    }

    fn decode(bytes: Bytes) -> Result<Command, EntryError> {
        let input_len = bytes.len();
        let message =
            StoredTransaction::decode(bytes).map_err(|error| EntryError::Malformed { reason: error.to_string() })?;
        if message.checks.iter().any(|check| check.variant.is_none()) {
            return Err(EntryError::Unknown { what: "check" });
        }
        if message.writes.iter().any(|write| write.variant.is_none()) {
            return Err(EntryError::Unknown { what: "write" });
        }
        // The decoder skips unknown fields, so the message is then shorter than the bytes that it was decoded from.
        if message.encoded_len() != input_len {
            return Err(EntryError::Unknown { what: "field" });
        }
        if message.request_id.as_ref().is_some_and(|id| token(&id.token).is_none()) {
            return Err(EntryError::Malformed { reason: "a request token is not 16 bytes long".to_owned() });
        }
        Ok(Command { message, size: input_len, growth: None })
    }
}

fn stored_check(check: Check) -> StoredCheck {
    let variant = match check {
        Check::Absent { kind, key } => CheckVariant::Absent(StoredKey { kind: kind as u32, key }),
        Check::Version { kind, key, version } => {
            CheckVariant::Version(StoredVersion { kind: kind as u32, key, version })
        }
        Check::Term(term) => CheckVariant::Term(term),
    };
    StoredCheck { variant: Some(variant) }
}

fn stored_write(write: Write) -> Result<StoredWrite, ProposeError> {
    let variant = match write {
        Write::Put(entity) => {
            let kind = entity.kind();
            let key = entity.key();
            match entity.encode() {
                Ok(body) => WriteVariant::Put(StoredPut { kind: kind as u32, key, body: body.into() }),
                Err(error) => return Err(ProposeError::Unencodable { kind, key, reason: error.to_string() }),
            }
        }
        Write::Delete { kind, key } => WriteVariant::Delete(StoredKey { kind: kind as u32, key }),
    };
    Ok(StoredWrite { variant: Some(variant) })
}

fn stored_event(event: AuditEvent) -> StoredAuditEvent {
    StoredAuditEvent { event: event.event, payload: event.payload }
}

/// The metadata that the leader adds to a command when it writes it to the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stamp {
    /// The cluster's incarnation ID, which changes with each restore or recovery. 0 before its first `ClusterMeta`.
    pub incarnation: u64,
    /// The leader's cluster time, milliseconds since the Unix epoch.
    pub time_ms: u64,
}

/// A stamped command: the payload of a log entry, and of a forwarded proposal (whose stamp the leader replaces).
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    /// The leader's stamp.
    pub stamp: Stamp,
    /// The command.
    pub command: Command,
}

/// Why an entry cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The bytes do not start with an entry header.
    #[error("the data is not a JACO log entry")]
    NotAnEntry,
    /// A newer version wrote the entry.
    #[error(
        "the log entry has format version {found}, but this jacod supports only up to version {supported}; upgrade \
         jacod"
    )]
    NewerFormat {
        /// The entry's format version.
        found: u16,
        /// The newest supported format version.
        supported: u16,
    },
    /// This version does not recognize part of the entry, and must not apply the rest without it.
    #[error("the log entry contains a {what} that this version does not support; upgrade jacod")]
    Unknown {
        /// Which part.
        what: &'static str,
    },
    /// The entry is corrupt.
    #[error("the log entry is corrupt: {reason}")]
    Malformed {
        /// What is wrong with the entry.
        reason: String,
    },
}

impl Entry {
    /// Encodes the entry for storage.
    pub fn encode(&self) -> Bytes {
        self.command.encode_entry(self.stamp)
    }

    /// Returns the encoded size in bytes.
    pub fn encoded_len(&self) -> usize {
        PREFIX_BYTES + self.command.encoded_len()
    }

    /// Decodes a stored entry. Record bodies are slices of the input, not copies.
    pub fn decode(mut bytes: Bytes) -> Result<Entry, EntryError> {
        if bytes.len() < PREFIX_BYTES || !bytes.starts_with(MAGIC) {
            return Err(EntryError::NotAnEntry);
        }
        bytes.advance(MAGIC.len());
        match bytes.get_u16_le() {
            ENTRY_FORMAT => {}
            0 => return Err(EntryError::Malformed { reason: "invalid format version 0".to_owned() }),
            found => return Err(EntryError::NewerFormat { found, supported: ENTRY_FORMAT }),
        }
        let stamp = Stamp { incarnation: bytes.get_u64_le(), time_ms: bytes.get_u64_le() };
        Ok(Entry { stamp, command: Command::decode(bytes)? })
    }
}

#[cfg(test)]
mod tests;
