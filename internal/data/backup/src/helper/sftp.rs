//! Inserts disk syncs between SFTP requests, so that a repository survives a power failure.
//!
//! restic writes each file under a temporary name and renames it, but never requests a sync over SFTP. After a power
//! failure, an index could reference an empty pack that later backups would rely on. A prune might also have deleted
//! the pack that held that data before.

use std::io::{self, Write};

/// A request starts with a four-byte length and a one-byte type.
const HEADER_BYTES: usize = 5;
/// The request types that remove or rename a file. restic renames through a protocol extension if the server supports
/// it.
const COMMIT_TYPES: [u8; 3] = [13, 18, 200];

/// Forwards requests to the server, and syncs the disk before each request that removes or renames a file.
pub(super) struct SyncingWriter<W, S> {
    server: W,
    sync: S,
    header: Vec<u8>,
    /// The remaining bytes of the current request after its header.
    remaining: usize,
}

impl<W, S> SyncingWriter<W, S> {
    pub(super) fn new(server: W, sync: S) -> Self {
        SyncingWriter { server, sync, header: Vec::new(), remaining: 0 }
    }
}

impl<W: Write, S: FnMut() -> io::Result<()>> Write for SyncingWriter<W, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.remaining > 0 {
            let count = self.server.write(&bytes[..bytes.len().min(self.remaining)])?;
            self.remaining -= count;
            return Ok(count);
        }
        let count = bytes.len().min(HEADER_BYTES - self.header.len());
        self.header.extend_from_slice(&bytes[..count]);
        if let Some(&[length @ .., kind]) = self.header.first_chunk::<HEADER_BYTES>() {
            if COMMIT_TYPES.contains(&kind) {
                (self.sync)()?;
            }
            self.server.write_all(&std::mem::take(&mut self.header))?;
            self.remaining = (u32::from_be_bytes(length) as usize).saturating_sub(1);
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.server.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    struct Server<'a>(&'a RefCell<Vec<u8>>);

    impl Write for Server<'_> {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.borrow_mut().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn disk_is_synced_before_each_rename_or_removal_for_any_chunk_size() {
        let write = [0, 0, 0, 7, 6, 0, 0, 0, 1, 13, 200];
        let requests = [&write[..], &[0, 0, 0, 2, 200, 9], &write, &[0, 0, 0, 1, 13]].concat();
        for piece in 1..requests.len() {
            let (received, mut synced_at) = (RefCell::new(Vec::new()), Vec::new());
            let sync = || {
                synced_at.push(received.borrow().len());
                Ok(())
            };
            let mut order = SyncingWriter::new(Server(&received), sync);
            requests.chunks(piece).for_each(|piece| order.write_all(piece).unwrap());
            assert_eq!((synced_at, &*received.borrow()), (vec![11, 28], &requests));
        }
    }
}
