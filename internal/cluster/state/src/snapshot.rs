//! Writes and reads snapshots: the whole state at one log index, as a byte stream.
//!
//! Layout: magic `JACOSNAP`, format version (u32), incarnation ID (u64); then frames, each a length (u32) and a
//! protobuf message: the header, the records by kind and key, the committed requests by index, and the audit events by
//! position; then the CRC-32 (u32) of everything before it; then the end of the stream. Integers are little-endian. The
//! encoding is canonical: a state has exactly one byte representation.
//!
//! Reading yields the complete state or an error. Each length in the stream is checked before memory is allocated for
//! it.

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use crate::audit::{AuditLog, AuditRecord, MAX_AUDIT_EVENTS};
use crate::machine::StateMachine;
use crate::record::Record;
use crate::request::{CommittedRequest, RequestTable, horizon};
use crate::stored::{StoredAudit, StoredHeader, StoredRecord, StoredRequest, token};
use crate::transaction::MAX_TRANSACTION_BYTES;
use crate::view::{Contents, View};

const MAGIC: &[u8; 8] = b"JACOSNAP";
/// Version of the snapshot format that this code writes, and the newest it reads.
pub const SNAPSHOT_FORMAT: u32 = 1;
/// The maximum frame size. A frame's content comes from a single transaction, and the margin covers the fields that the
/// state machine adds.
const MAX_FRAME_BYTES: usize = MAX_TRANSACTION_BYTES + 64 * 1024;
/// The size of the write and read buffers in bytes.
const BUFFER_BYTES: usize = 64 * 1024;

/// A snapshot's incarnation ID, log position and size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The cluster's incarnation ID, which changes with each restore or recovery. 0 before the cluster is initialized.
    pub incarnation: u64,
    /// Log index of the last entry in it.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The size of the whole snapshot in bytes.
    pub bytes: u64,
}

/// Why a snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The bytes do not start with a snapshot header.
    #[error("the data is not a JACO snapshot")]
    NotASnapshot,
    /// A newer version wrote the snapshot.
    #[error(
        "the snapshot has format version {found}, but this jacod supports only up to version {supported}; upgrade \
         jacod"
    )]
    NewerFormat {
        /// The snapshot's format version.
        found: u32,
        /// The newest supported format version.
        supported: u32,
    },
    /// The snapshot has a field that this version does not recognize.
    #[error("the snapshot contains an unsupported {what} field; upgrade jacod")]
    Unknown {
        /// Which part.
        what: &'static str,
    },
    /// The snapshot ends prematurely.
    #[error("the snapshot is truncated")]
    Truncated,
    /// The snapshot is corrupt.
    #[error("the snapshot is corrupt: {reason}")]
    Corrupt {
        /// What is wrong with the snapshot.
        reason: String,
    },
    /// Reading from the stream failed.
    #[error("cannot read the snapshot")]
    Io(#[source] io::Error),
}

fn corrupt(reason: impl Into<String>) -> SnapshotError {
    SnapshotError::Corrupt { reason: reason.into() }
}

/// Writes a view as a snapshot, in chunks of about 64 KiB, and flushes the writer. The caller must sync it to disk.
///
/// # Errors
/// Those of the writer. The bytes written up to that point are unusable.
pub fn write_snapshot(view: &View, writer: impl Write) -> io::Result<SnapshotHeader> {
    let contents = &*view.0;
    let incarnation = view.incarnation();
    let mut sink =
        Sink { writer, buffer: Vec::with_capacity(2 * BUFFER_BYTES), crc: crc32fast::Hasher::new(), written: 0 };
    sink.buffer.extend_from_slice(MAGIC);
    sink.buffer.extend_from_slice(&SNAPSHOT_FORMAT.to_le_bytes());
    sink.buffer.extend_from_slice(&incarnation.to_le_bytes());
    sink.frame(&StoredHeader {
        index: contents.index,
        term: contents.term,
        now_ms: contents.now_ms,
        records: contents.kinds.values().map(|records| records.len() as u64).sum(),
        requests: contents.requests.len() as u64,
        audit: contents.audit.len() as u64,
    })?;
    for record in view.records() {
        sink.frame(&stored_record(record))?;
    }
    for request in contents.requests.iter() {
        sink.frame(&stored_request(request))?;
    }
    for event in contents.audit.iter() {
        sink.frame(&stored_audit(event))?;
    }
    let bytes = sink.finish()?;
    Ok(SnapshotHeader { incarnation, index: contents.index, term: contents.term, bytes })
}

fn stored_record(record: &Record) -> StoredRecord {
    StoredRecord { kind: record.kind, key: record.key.to_string(), version: record.version, body: record.body.clone() }
}

fn stored_request(request: &CommittedRequest) -> StoredRequest {
    StoredRequest {
        index: request.index,
        time_ms: request.time_ms,
        token: Bytes::copy_from_slice(&request.token),
        reply: request.reply.clone(),
    }
}

fn stored_audit(event: &AuditRecord) -> StoredAudit {
    StoredAudit {
        time_ms: event.time_ms,
        raft_index: event.raft_index,
        sequence: event.sequence,
        identity: event.identity.clone(),
        event: event.event.clone(),
        payload: event.payload.clone(),
    }
}

struct Sink<W> {
    writer: W,
    buffer: Vec<u8>,
    crc: crc32fast::Hasher,
    written: u64,
}

impl<W: Write> Sink<W> {
    fn frame(&mut self, message: &impl Message) -> io::Result<()> {
        let length = message.encoded_len();
        if length > MAX_FRAME_BYTES {
            return Err(io::Error::other(format!(
                "frame size of {length} bytes exceeds the limit of {MAX_FRAME_BYTES}"
            )));
        }
        let length_prefix = u32::try_from(length).map_err(io::Error::other)?;
        self.buffer.extend_from_slice(&length_prefix.to_le_bytes());
        message.encode_raw(&mut self.buffer);
        if self.buffer.len() >= BUFFER_BYTES { self.drain() } else { Ok(()) }
    }

    fn drain(&mut self) -> io::Result<()> {
        self.crc.update(&self.buffer);
        self.writer.write_all(&self.buffer)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    fn finish(mut self) -> io::Result<u64> {
        self.drain()?;
        self.writer.write_all(&self.crc.finalize().to_le_bytes())?;
        self.writer.flush()?;
        Ok(self.written + 4)
    }
}

/// Reads a snapshot to the end of the stream.
///
/// # Errors
/// See [`SnapshotError`]. An incomplete snapshot yields no state at all.
pub fn read_snapshot(reader: impl Read) -> Result<(StateMachine, SnapshotHeader), SnapshotError> {
    let mut source =
        Source { reader: io::BufReader::with_capacity(BUFFER_BYTES, reader), crc: crc32fast::Hasher::new(), read: 0 };
    let incarnation = source.prefix()?;
    let header: StoredHeader = source.frame("header")?;
    let mut contents =
        Contents { index: header.index, term: header.term, now_ms: header.now_ms, ..Contents::default() };
    read_records(&mut source, &header, &mut contents)?;
    contents.requests = read_requests(&mut source, &header)?;
    contents.audit = read_audit(&mut source, &header)?;
    let bytes = source.finish()?;
    let machine = StateMachine::from_contents(contents);
    if machine.view().incarnation() != incarnation {
        return Err(corrupt("its incarnation ID does not match its cluster record"));
    }
    Ok((machine, SnapshotHeader { incarnation, index: header.index, term: header.term, bytes }))
}

fn read_records<R: Read>(
    source: &mut Source<R>,
    header: &StoredHeader,
    contents: &mut Contents,
) -> Result<(), SnapshotError> {
    let mut last: Option<(u32, Arc<str>)> = None;
    for _ in 0..header.records {
        let stored: StoredRecord = source.frame("record")?;
        let position = (stored.kind, Arc::<str>::from(stored.key.as_str()));
        if last.as_ref().is_some_and(|last| *last >= position) {
            return Err(corrupt("its records are out of order"));
        }
        if stored.version > header.index {
            return Err(corrupt("a record is newer than the snapshot"));
        }
        let record = Record::new(stored.kind, position.1.clone(), stored.version, stored.body);
        contents.insert(record);
        last = Some(position);
    }
    Ok(())
}

fn read_requests<R: Read>(source: &mut Source<R>, header: &StoredHeader) -> Result<RequestTable, SnapshotError> {
    let mut requests = RequestTable::default();
    for _ in 0..header.requests {
        let stored: StoredRequest = source.frame("request")?;
        let token = token(&stored.token).ok_or_else(|| corrupt("a request token is not 16 bytes long"))?;
        let in_order = requests.newest().is_none_or(|newest| newest < stored.index);
        let in_window = stored.index > horizon(header.index) && stored.index <= header.index;
        if !in_order || !in_window || requests.contains(&token) {
            return Err(corrupt("its request IDs are out of order"));
        }
        requests.insert(CommittedRequest { index: stored.index, time_ms: stored.time_ms, token, reply: stored.reply });
    }
    Ok(requests)
}

fn read_audit<R: Read>(source: &mut Source<R>, header: &StoredHeader) -> Result<AuditLog, SnapshotError> {
    if header.audit > MAX_AUDIT_EVENTS as u64 {
        return Err(corrupt("its audit events exceed the retention limit"));
    }
    let mut audit = AuditLog::default();
    for _ in 0..header.audit {
        let stored: StoredAudit = source.frame("audit event")?;
        let position = (stored.raft_index, stored.sequence);
        if audit.newest().is_some_and(|newest| newest >= position) || stored.raft_index > header.index {
            return Err(corrupt("its audit events are out of order"));
        }
        audit.push(Arc::new(AuditRecord {
            time_ms: stored.time_ms,
            raft_index: stored.raft_index,
            sequence: stored.sequence,
            identity: stored.identity,
            event: stored.event,
            payload: stored.payload,
        }));
    }
    Ok(audit)
}

struct Source<R> {
    reader: R,
    crc: crc32fast::Hasher,
    read: u64,
}

impl<R: Read> Source<R> {
    fn exact(&mut self, buffer: &mut [u8]) -> Result<(), SnapshotError> {
        self.reader.read_exact(buffer).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => SnapshotError::Truncated,
            _ => SnapshotError::Io(error),
        })?;
        self.crc.update(buffer);
        self.read += buffer.len() as u64;
        Ok(())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SnapshotError> {
        let mut bytes = [0; N];
        self.exact(&mut bytes)?;
        Ok(bytes)
    }

    /// Checks the magic number and format version, and returns the incarnation ID.
    fn prefix(&mut self) -> Result<u64, SnapshotError> {
        match self.array::<8>() {
            Ok(magic) if magic == *MAGIC => {}
            Ok(_) | Err(SnapshotError::Truncated) => return Err(SnapshotError::NotASnapshot),
            Err(error) => return Err(error),
        }
        match u32::from_le_bytes(self.array()?) {
            SNAPSHOT_FORMAT => Ok(u64::from_le_bytes(self.array()?)),
            0 => Err(corrupt("invalid format version 0")),
            found => Err(SnapshotError::NewerFormat { found, supported: SNAPSHOT_FORMAT }),
        }
    }

    fn frame<M: Message + Default>(&mut self, what: &'static str) -> Result<M, SnapshotError> {
        let length = u32::from_le_bytes(self.array()?) as usize;
        if length > MAX_FRAME_BYTES {
            return Err(corrupt(format!("{what} size of {length} bytes exceeds the limit of {MAX_FRAME_BYTES}")));
        }
        let mut bytes = vec![0; length];
        self.exact(&mut bytes)?;
        let message =
            M::decode(Bytes::from(bytes)).map_err(|error| corrupt(format!("cannot decode {what}: {error}")))?;
        // The decoder skips unknown fields, so the message is then shorter than the bytes that it was decoded from.
        if message.encoded_len() == length { Ok(message) } else { Err(SnapshotError::Unknown { what }) }
    }

    /// Checks the checksum and the end of the stream, and returns the size of the snapshot.
    fn finish(mut self) -> Result<u64, SnapshotError> {
        let expected = self.crc.clone().finalize();
        if u32::from_le_bytes(self.array()?) != expected {
            return Err(corrupt("checksum mismatch"));
        }
        let mut byte = [0];
        match self.exact(&mut byte) {
            Err(SnapshotError::Truncated) => Ok(self.read),
            Ok(()) => Err(corrupt("unexpected data after the end of the snapshot")),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests;
