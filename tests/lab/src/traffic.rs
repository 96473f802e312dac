//! Sends requests in the background, to detect whether a change affects clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::ensure;

use crate::http::get;

/// The results of one client's requests.
#[derive(Debug, Default)]
struct Results {
    /// The number of responses with status 200.
    good: usize,
    /// A description of every other response, and of every error.
    bad: Vec<String>,
}

/// Clients that send requests until [`Traffic::stop_and_check`].
pub struct Traffic {
    stop: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Results>>,
}

impl Traffic {
    /// Starts this many clients, each of which opens a new connection per request.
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

    /// Stops the clients and returns the number of requests. Fails if any request failed, or if none was sent.
    pub fn stop_and_check(self) -> anyhow::Result<usize> {
        self.stop.store(true, Ordering::Release);
        let mut all = Results::default();
        for client in self.clients {
            let results = client.join().map_err(|_| anyhow::anyhow!("a client panicked"))?;
            all.good += results.good;
            all.bad.extend(results.bad);
        }
        let first = all.bad.first().cloned().unwrap_or_default();
        ensure!(
            all.bad.is_empty(),
            "{} of {} requests failed; first: {first}",
            all.bad.len(),
            all.bad.len() + all.good
        );
        ensure!(all.good > 0, "no request was sent");
        Ok(all.good)
    }
}

#[allow(clippy::disallowed_methods)] // The sleep paces the client and does not wait for a condition.
fn send_requests(stop: &AtomicBool, address: SocketAddr, domain: &str, path: &str) -> Results {
    let mut results = Results::default();
    while !stop.load(Ordering::Acquire) {
        match get(address, domain, path) {
            Ok(reply) if reply.status == 200 => results.good += 1,
            Ok(reply) => results.bad.push(format!("status {}: {}", reply.status, reply.body)),
            Err(error) => results.bad.push(format!("{error:#}")),
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    results
}
