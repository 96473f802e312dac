//! Encodes and decodes the frames between daemon and helper: one byte for the kind, four for the length, then the
//! payload.

use std::io::{self, Read};

use bytes::{Buf, Bytes, BytesMut};
use jaco_file_copy::{frame_length, read_frame};

const HEADER_BYTES: usize = 5;
const MAX_CONTENT_BYTES: usize = 16 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// To the helper, as the first frame: the request as JSON.
    Request = 1,
    /// In both directions: SFTP connection data.
    Tunnel,
    /// To the helper: no more tunnel data follows.
    TunnelEnd,
    /// The child's standard output.
    Stdout,
    /// The child's standard error.
    Stderr,
    /// The bytes that the child has read and written so far, as two 64-bit numbers.
    IoCounters,
    /// The child's exit code. This is the last frame.
    Exited,
}

pub(crate) fn encode(kind: Kind, content: &[u8]) -> Vec<u8> {
    let length = u32::try_from(content.len()).unwrap_or(u32::MAX);
    [&[kind as u8][..], &length.to_be_bytes(), content].concat()
}

fn decode_kind(kind: u8) -> io::Result<Kind> {
    use Kind::{Exited, IoCounters, Request, Stderr, Stdout, Tunnel, TunnelEnd};
    let kinds = [Request, Tunnel, TunnelEnd, Stdout, Stderr, IoCounters, Exited];
    kinds.into_iter().find(|known| *known as u8 == kind).ok_or_else(|| io::Error::other("invalid frame"))
}

pub(crate) fn read(input: &mut impl Read) -> io::Result<(Kind, Vec<u8>)> {
    let mut kind = [0];
    input.read_exact(&mut kind)?;
    Ok((decode_kind(kind[0])?, read_frame(input, MAX_CONTENT_BYTES)?))
}

/// Removes the first frame from a buffer, if it is complete.
pub(crate) fn take(buffer: &mut BytesMut) -> io::Result<Option<(Kind, Bytes)>> {
    let Some(&[kind, length @ ..]) = buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
    let (kind, length) = (decode_kind(kind)?, frame_length(length, MAX_CONTENT_BYTES)?);
    if buffer.len() < HEADER_BYTES + length {
        return Ok(None);
    }
    buffer.advance(HEADER_BYTES);
    Ok(Some((kind, buffer.split_to(length).freeze())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_is_its_kind_its_big_endian_length_and_its_content() {
        assert_eq!(encode(Kind::Stdout, b"ab"), b"\x04\0\0\0\x02ab");
        assert_eq!(read(&mut &b"\x04\0\0\0\x02ab"[..]).unwrap(), (Kind::Stdout, b"ab".to_vec()));
        assert!(take(&mut BytesMut::from(&b"\x04\x01\0\0\0"[..])).unwrap().is_none(), "16 MiB are allowed");
        assert!(take(&mut BytesMut::from(&b"\x04\x01\0\0\x01"[..])).is_err());
    }

    #[test]
    fn fuzz_helper_frames() {
        jaco_fuzz::fuzz([encode(Kind::Stdout, b"text"), encode(Kind::TunnelEnd, b"")], |data| {
            let mut rest = BytesMut::from(data);
            let frame = take(&mut rest).ok().flatten().map(|(kind, content)| (kind, content.to_vec()));
            assert_eq!(frame, read(&mut &*data).ok());
            assert!(frame.is_none_or(|(kind, content)| [encode(kind, &content), rest.to_vec()].concat() == data));
        });
    }
}
