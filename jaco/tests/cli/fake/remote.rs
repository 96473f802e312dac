//! Serves the fake daemon over TLS on a loopback port.

use super::*;

/// A fake daemon's TLS listener for remote clients. Dropping this closes it.
pub struct Remote {
    pub address: std::net::SocketAddr,
    /// The CA certificate, in PEM format.
    pub ca: String,
    /// The CA fingerprint.
    pub fingerprint: String,
    /// An operator's certificate and key, in PEM format.
    pub operator: (String, String),
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Remote {
    /// Serves a fake daemon over TLS, with a certificate for its real address.
    pub fn start(fake: &Fake) -> Remote {
        Remote::of_node(fake, "n1", "127.0.0.1")
    }

    /// Like [`Self::start`], with a certificate for this hostname and address.
    pub fn of_node(fake: &Fake, hostname: &str, address: &str) -> Remote {
        let (ca, acceptor) = tls::acceptor(hostname, address);
        let (stop, stopped) = oneshot::channel();
        let (ready, is_ready) = std::sync::mpsc::channel();
        let service = Service(fake.script.clone());
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
                ready.send(listener.local_addr().unwrap()).unwrap();
                let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener)
                    .then(move |stream| tls::accept(acceptor.clone(), stream));
                tokio::select! {
                    result = router(&service).serve_with_incoming(incoming) => result.unwrap(),
                    _ = stopped => {}
                }
            });
        });
        let address = is_ready.recv().unwrap();
        let fingerprint = ca.fingerprint().to_string();
        let operator = tls::operator(&ca, "ci", (0, 365));
        let ca = ca.certificate().to_pem();
        Remote { address, ca, fingerprint, operator, stop: Some(stop), thread: Some(thread) }
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        if let (Some(stop), Some(thread)) = (self.stop.take(), self.thread.take()) {
            stop.send(()).ok();
            thread.join().ok();
        }
    }
}
