//! Receives webhook notifications.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::Value;

use crate::idle::wait;

/// A request with a JSON body.
#[derive(Debug, Clone)]
pub(crate) struct Message {
    pub(crate) path: String,
    pub(crate) at: Instant,
    pub(crate) body: Value,
}

#[derive(Default)]
pub(crate) struct Inbox(Mutex<Vec<Message>>);

impl Inbox {
    /// Receives messages while `work` runs.
    pub(crate) fn during<T>(
        listener: &TcpListener,
        work: impl FnOnce(&Inbox) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        listener.set_nonblocking(true)?;
        let (inbox, is_over) = (Inbox::default(), AtomicBool::new(false));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    match listener.accept() {
                        Ok((stream, _)) => drop(inbox.take(&stream)),
                        Err(_) => wait(Duration::from_millis(50)),
                    }
                }
            });
            let result = work(&inbox);
            is_over.store(true, Ordering::Relaxed);
            result
        })
    }

    /// Returns the messages received so far, oldest first.
    pub(crate) fn messages(&self) -> Vec<Message> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn take(&self, stream: &TcpStream) -> anyhow::Result<()> {
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        let mut reader = BufReader::new(stream);
        let head = Vec::from_iter(reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()));
        let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let body = serde_json::from_reader(reader.take(length.context("no length")?))?;
        let path = head.first().and_then(|line| line.split(' ').nth(1)).context("no path")?.to_owned();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(Message { path, at: Instant::now(), body });
        Ok((&mut &*stream).write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n")?)
    }
}
