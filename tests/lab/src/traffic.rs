//! Sends requests in the background, to find out whether clients notice a change.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::ensure;

use crate::http::get;

/// The answers that a client received.
#[derive(Debug, Default)]
struct Answers {
    /// Requests with a good answer.
    good: usize,
    /// A description of every other answer and error.
    bad: Vec<String>,
}

/// Clients that send requests until [`Traffic::end_without_failure`].
pub struct Traffic {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Answers>>,
}

impl Traffic {
    /// Starts this number of clients, which open a new connection for each request.
    pub fn start(clients: usize, address: SocketAddr, domain: &str, path: &str) -> Traffic {
        let stop = Arc::new(AtomicBool::new(false));
        let clients = (0..clients)
            .map(|_| {
                let (stop, domain, path) = (Arc::clone(&stop), domain.to_owned(), path.to_owned());
                std::thread::spawn(move || send_requests(&stop, address, &domain, &path))
            })
            .collect();
        Traffic { stop, clients }
    }

    /// Ends the clients and returns the number of requests. Fails when one of them failed, or when there were none.
    pub fn end_without_failure(self) -> anyhow::Result<usize> {
        self.stop.store(true, Ordering::Release);
        let mut all = Answers::default();
        for client in self.clients {
            let answers = client.join().map_err(|_| anyhow::anyhow!("a client panicked"))?;
            all.good += answers.good;
            all.bad.extend(answers.bad);
        }
        let first = all.bad.first().cloned().unwrap_or_default();
        ensure!(
            all.bad.is_empty(),
            "{} of {} requests failed; first: {first}",
            all.bad.len(),
            all.bad.len() + all.good
        );
        ensure!(all.good > 0, "not one request was made");
        Ok(all.good)
    }
}

#[allow(clippy::disallowed_methods)] // The pace of a client, no waiting for anything.
fn send_requests(stop: &AtomicBool, address: SocketAddr, domain: &str, path: &str) -> Answers {
    let mut answers = Answers::default();
    while !stop.load(Ordering::Acquire) {
        match get(address, domain, path) {
            Ok(reply) if reply.status == 200 => answers.good += 1,
            Ok(reply) => answers.bad.push(format!("status {}: {}", reply.status, reply.body)),
            Err(error) => answers.bad.push(format!("{error:#}")),
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    answers
}
