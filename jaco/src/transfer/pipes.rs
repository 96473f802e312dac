//! Lets blocking code read and write a call's chunks as a byte stream.

use std::io::{self, Cursor, Read, Write};

use tokio::sync::mpsc;

use super::CHUNK_BYTES;

/// Reads chunks in order, and reaches EOF when their sender is dropped.
pub(super) struct ChunkReader {
    chunks: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl ChunkReader {
    pub(super) fn new(chunks: mpsc::Receiver<Vec<u8>>) -> Self {
        ChunkReader { chunks, current: Cursor::default() }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64
            && let Some(chunk) = self.chunks.blocking_recv()
        {
            self.current = Cursor::new(chunk);
        }
        self.current.read(buffer)
    }
}

/// Sends each write as a chunk of at most [`CHUNK_BYTES`] bytes.
pub(super) struct ChunkWriter(pub(super) mpsc::Sender<Vec<u8>>);

impl Write for ChunkWriter {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let chunk = &buffer[..buffer.len().min(CHUNK_BYTES)];
        self.0.blocking_send(chunk.to_vec()).map(|()| chunk.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
