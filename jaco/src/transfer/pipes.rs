//! Lets blocking code read and write a call's chunks as a byte stream.

use std::io::{self, Cursor, Read, Write};

use tokio::sync::mpsc;

use super::PIECE;

/// Reads chunks in order, and reaches EOF when their sender is dropped.
pub(super) struct PieceReader {
    pieces: mpsc::Receiver<Vec<u8>>,
    current: Cursor<Vec<u8>>,
}

impl PieceReader {
    pub(super) fn new(pieces: mpsc::Receiver<Vec<u8>>) -> Self {
        PieceReader { pieces, current: Cursor::default() }
    }
}

impl Read for PieceReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.position() == self.current.get_ref().len() as u64
            && let Some(piece) = self.pieces.blocking_recv()
        {
            self.current = Cursor::new(piece);
        }
        self.current.read(buffer)
    }
}

/// Sends each write as a chunk of at most [`PIECE`] bytes.
pub(super) struct PieceWriter(pub(super) mpsc::Sender<Vec<u8>>);

impl Write for PieceWriter {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        let piece = &buffer[..buffer.len().min(PIECE)];
        self.0.blocking_send(piece.to_vec()).map(|()| piece.len()).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
