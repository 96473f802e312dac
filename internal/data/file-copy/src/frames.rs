//! Splits a stream into frames, each a four-byte big-endian length followed by the payload.
//!
//! A body is any number of frames followed by an empty one, so a broken connection is never mistaken for the end of a
//! body.

use std::io::{self, Cursor, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::entry::invalid;

/// The maximum frame size. It is large enough for a project's file list.
pub const MAX_FRAME_BYTES: usize = 32 << 20;

pub(crate) fn write_frame(output: &mut impl Write, content: &[u8]) -> io::Result<()> {
    output.write_all(&u32::try_from(content.len()).map_err(io::Error::other)?.to_be_bytes())?;
    output.write_all(content)
}

/// Decodes the length prefix of a frame. A length above `max_bytes` is `InvalidData`.
pub fn frame_length(header: [u8; 4], max_bytes: usize) -> io::Result<usize> {
    let length = u32::from_be_bytes(header) as usize;
    if length > max_bytes {
        return Err(invalid("the frame is too large"));
    }
    Ok(length)
}

/// Reads a frame whose content is at most `max_bytes` long.
pub fn read_frame(input: &mut impl Read, max_bytes: usize) -> io::Result<Vec<u8>> {
    let mut header = [0; 4];
    input.read_exact(&mut header)?;
    let mut content = vec![0; frame_length(header, max_bytes)?];
    input.read_exact(&mut content).map(|()| content)
}

pub(crate) fn write_json(output: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    write_frame(output, &serde_json::to_vec(value)?)
}

/// Returns `None` at the end of the input.
pub(crate) fn read_json<T: DeserializeOwned>(input: &mut impl Read) -> io::Result<Option<T>> {
    let mut first = [0];
    if input.read(&mut first)? == 0 {
        return Ok(None);
    }
    Ok(Some(serde_json::from_slice(&read_frame(&mut first.chain(input), MAX_FRAME_BYTES)?)?))
}

pub(crate) struct BodyReader<R> {
    input: R,
    frame: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<R: Read> BodyReader<R> {
    pub(crate) fn new(input: R) -> Self {
        BodyReader { input, frame: Cursor::default(), has_ended: false }
    }
}

impl<R: Read> Read for BodyReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.has_ended && self.frame.position() == self.frame.get_ref().len() as u64 {
            self.frame = Cursor::new(read_frame(&mut self.input, MAX_FRAME_BYTES)?);
            self.has_ended = self.frame.get_ref().is_empty();
        }
        self.frame.read(buffer)
    }
}

/// Writes the frames of a body, but not the empty frame that ends it.
pub(crate) struct BodyWriter<W>(pub(crate) W);

impl<W: Write> Write for BodyWriter<W> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        if !buffer.is_empty() {
            write_frame(&mut self.0, buffer)?;
        }
        Ok(buffer.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A truncated body must never look complete.
    #[test]
    fn fuzz_archive_frames() {
        jaco_fuzz::fuzz([b"\0\0\0\x02ab\0\0\0\x01c\0\0\0\0rest"], |data| {
            let mut rest = data;
            if BodyReader::new(&mut rest).read_to_end(&mut Vec::new()).is_ok() {
                let cut = &data[..data.len() - rest.len() - 1];
                assert!(BodyReader::new(cut).read_to_end(&mut Vec::new()).is_err());
            }
        });
    }
}
