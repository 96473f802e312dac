//! Sends JSON messages over a Unix stream socket, each with a length prefix and optional file descriptors.
//!
//! Neither function is cancel-safe: a connection is unusable after a send or receive on it was dropped.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::Interest;
use tokio::net::UnixStream;

/// Twice the largest routing table that the daemon caches on disk.
const MAX_MESSAGE_BYTES: usize = 128 << 20;
const MAX_DESCRIPTORS: usize = 16;

pub(crate) const NO_DESCRIPTORS: &[OwnedFd] = &[];

/// A received message that has not been parsed yet.
pub(crate) struct Frame {
    json: Vec<u8>,
    pub(crate) descriptors: Vec<OwnedFd>,
}

impl Frame {
    /// The error has only the position, because serde's own message may quote a secret.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> io::Result<T> {
        serde_json::from_slice(&self.json).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("unsupported message, at byte {}", error.column()))
        })
    }
}

pub(crate) async fn send(stream: &UnixStream, message: &impl Serialize, descriptors: &[impl AsFd]) -> io::Result<()> {
    let json = serde_json::to_vec(message)?;
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    let bytes = [length.to_be_bytes().as_slice(), json.as_slice()].concat();
    let (mut rest, mut descriptors) = (bytes.as_slice(), descriptors);
    while !rest.is_empty() {
        let sent = stream.async_io(Interest::WRITABLE, || send_some(stream, rest, descriptors)).await?;
        (rest, descriptors) = (rest.get(sent..).unwrap_or_default(), &[]);
    }
    Ok(())
}

fn send_some(stream: &UnixStream, bytes: &[u8], descriptors: &[impl AsFd]) -> io::Result<usize> {
    let descriptors = Vec::from_iter(descriptors.iter().map(AsFd::as_fd));
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() && !control.push(SendAncillaryMessage::ScmRights(&descriptors)) {
        return Err(io::Error::other("too many file descriptors for one message"));
    }
    Ok(sendmsg(stream, &[IoSlice::new(bytes)], &mut control, SendFlags::NOSIGNAL)?)
}

pub(crate) async fn receive(stream: &UnixStream) -> io::Result<Frame> {
    let (mut length, mut descriptors) = ([0; 4], Vec::new());
    fill(stream, &mut length, &mut descriptors).await?;
    let length = u32::from_be_bytes(length) as usize;
    if length > MAX_MESSAGE_BYTES {
        return Err(io::Error::other(format!("a message of {length} bytes exceeds the limit of {MAX_MESSAGE_BYTES}")));
    }
    let mut json = vec![0; length];
    fill(stream, &mut json, &mut descriptors).await?;
    Ok(Frame { json, descriptors })
}

/// Reads exactly the buffer's length, so that the descriptors of the next message stay with that message.
async fn fill(stream: &UnixStream, mut buffer: &mut [u8], descriptors: &mut Vec<OwnedFd>) -> io::Result<()> {
    while !buffer.is_empty() {
        let received = stream.async_io(Interest::READABLE, || receive_some(stream, buffer, descriptors)).await?;
        buffer = buffer.get_mut(received..).unwrap_or_default();
    }
    Ok(())
}

fn receive_some(stream: &UnixStream, buffer: &mut [u8], descriptors: &mut Vec<OwnedFd>) -> io::Result<usize> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = recvmsg(stream, &mut [IoSliceMut::new(buffer)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }
    if received.flags.contains(ReturnFlags::CTRUNC) || descriptors.len() > MAX_DESCRIPTORS {
        return Err(io::Error::other("cannot receive all file descriptors of a message"));
    }
    if received.bytes == 0 {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the process closed the connection"));
    }
    Ok(received.bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn descriptors_stay_with_their_message_even_after_one_that_exceeds_the_socket_buffer() {
        let (sender, receiver) = UnixStream::pair().unwrap();
        let messages = [("a".repeat(4 << 20), 1), ("b".to_owned(), 0), ("c".to_owned(), 2)];
        let sending = async {
            for (text, count) in &messages {
                let files = Vec::from_iter((0..*count).map(|_| tempfile::tempfile().unwrap()));
                send(&sender, text, &files).await.unwrap();
            }
        };
        let receiving = async {
            for (text, count) in &messages {
                let frame = receive(&receiver).await.unwrap();
                assert!(frame.parse::<String>().unwrap() == *text);
                assert_eq!(frame.descriptors.len(), *count);
            }
        };
        tokio::join!(sending, receiving);
    }

    #[tokio::test]
    async fn errors_quote_no_content_and_an_oversized_message_is_not_read() {
        let (sender, receiver) = UnixStream::pair().unwrap();
        send(&sender, &"secret", NO_DESCRIPTORS).await.unwrap();
        let error = receive(&receiver).await.unwrap().parse::<u32>().unwrap_err();
        assert_eq!(error.to_string(), "unsupported message, at byte 8");
        sender.try_write(&[255; 4]).unwrap();
        assert!(receive(&receiver).await.err().unwrap().to_string().contains("exceeds the limit"));
    }
}
