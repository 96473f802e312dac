//! Computes SHA-256 digests of streams with `ring`, which has assembly for CPUs without SHA instructions.

use std::io::{self, BufReader, Read, Write};

use ring::digest::{Context, SHA256};

/// A reader or writer that counts and hashes the bytes that pass through it.
pub struct Hashing<T> {
    /// The wrapped reader or writer.
    pub inner: T,
    /// The number of bytes so far.
    pub bytes: u64,
    hash: Context,
}

impl<T> Hashing<T> {
    /// Wraps a reader or writer.
    pub fn new(inner: T) -> Self {
        Hashing { inner, bytes: 0, hash: Context::new(&SHA256) }
    }

    /// The digest of the bytes so far.
    pub fn digest(&self) -> [u8; 32] {
        let mut digest = [0; 32];
        digest.copy_from_slice(self.hash.clone().finish().as_ref());
        digest
    }

    /// The digest in lowercase hex.
    pub fn hex(&self) -> String {
        hex::encode(self.digest())
    }

    fn record(&mut self, buffer: &[u8], count: usize) -> usize {
        self.hash.update(buffer.get(..count).unwrap_or(buffer));
        self.bytes += count as u64;
        count
    }
}

impl<R: Read> Read for Hashing<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer).map(|count| self.record(buffer, count))
    }
}

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.inner.write(buffer).map(|count| self.record(buffer, count))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Hashes the rest of a stream.
pub fn sha256(content: impl Read) -> io::Result<Hashing<io::Sink>> {
    let mut hashed = Hashing::new(io::sink());
    io::copy(&mut BufReader::with_capacity(64 << 10, content), &mut hashed).map(|_| hashed)
}
