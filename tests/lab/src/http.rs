//! Sends HTTP requests, each on a new connection, and reads the complete response.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::Context;

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// Status code.
    pub status: u16,
    /// Header lines as sent.
    pub head: String,
    /// Body.
    pub body: String,
}

/// Sends a GET request for a path, with `domain` as the `Host` header.
pub fn get(address: SocketAddr, domain: &str, path: &str) -> anyhow::Result<Reply> {
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(5)).context("connect")?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: {domain}\r\nConnection: close\r\n\r\n")?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).context("read")?;
    let text = String::from_utf8_lossy(&bytes);
    let (head, body) = text.split_once("\r\n\r\n").context("no end of the header")?;
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).context("no status")?;
    let chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    let body = if chunked { decode_chunked(body)? } else { body.to_owned() };
    Ok(Reply { status, head: head.to_owned(), body })
}

/// Decodes a chunked body. Fails if the final chunk is missing.
fn decode_chunked(mut rest: &str) -> anyhow::Result<String> {
    let mut body = String::new();
    loop {
        let (size, after) = rest.split_once("\r\n").context("a chunk without its size")?;
        let size = usize::from_str_radix(size, 16).context("a chunk's size")?;
        if size == 0 {
            return Ok(body);
        }
        body += after.get(..size).context("the body is truncated")?;
        rest = after.get(size + 2..).context("the body is truncated")?;
    }
}

/// Like [`get`], but for use with [`crate::eventually`]: returns the response if it has this status, and a description
/// of the outcome otherwise.
pub fn try_get(address: SocketAddr, domain: &str, path: &str, status: u16) -> Result<Reply, String> {
    match get(address, domain, path) {
        Ok(reply) if reply.status == status => Ok(reply),
        Ok(reply) => Err(format!("status {}: {}", reply.status, reply.body)),
        Err(error) => Err(format!("{error:#}")),
    }
}
