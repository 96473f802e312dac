//! Accepts the daemon's connections, and dispatches each request to the responsible module.

use std::convert::Infallible;
use std::io;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, Builder};
use std::time::Duration;

use crate::files::Files;
use crate::messages::{Failure, Reply, Request};
use crate::ports::Ports;
use crate::processes::Processes;
use crate::watches::Watches;
use crate::{main_process, output, system, uploads, wire};

/// The delay after `accept` fails for lack of file descriptors or memory.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

struct Agent {
    files: Files,
    processes: Arc<Processes>,
    watches: Watches,
    ports: Ports,
}

/// Populates the home directory, starts the main process if there is a `command`, and then serves requests at
/// `address`. Returns only on error.
///
/// Each connection starts with the `greeting`, which identifies the container: when a container exits, another one may
/// get its address before the daemon notices.
pub fn serve(address: &str, greeting: &str, command: &[String]) -> io::Result<Infallible> {
    system::set_non_dumpable();
    let files = Files::at(PathBuf::from(std::env::var_os("HOME").unwrap_or_else(|| "/".into())));
    files.populate_home()?;
    let processes = Processes::new(files.clone())?;
    main_process::start(&processes, command)?;
    let agent = Arc::new(Agent { watches: Watches::new(files.clone()), files, processes, ports: Ports::default() });
    let listener = TcpListener::bind(address.parse::<std::net::SocketAddr>().map_err(io::Error::other)?)?;
    loop {
        let Ok((connection, _)) = listener.accept() else {
            thread::park_timeout(ACCEPT_RETRY_DELAY);
            continue;
        };
        drop(connection.set_nodelay(true));
        drop(wire::write(&connection, &greeting.to_owned()));
        let agent = Arc::clone(&agent);
        let connection = Arc::new(connection);
        let thread_connection = Arc::clone(&connection);
        if let Err(error) = Builder::new().spawn(move || agent.serve_connection(&thread_connection)) {
            drop(wire::write(
                &*connection,
                &Reply::Failed(Failure::of("cannot start a thread for the request", &error)),
            ));
            drop(connection.shutdown(Shutdown::Write));
        }
    }
}

impl Agent {
    fn serve_connection(&self, connection: &Arc<TcpStream>) {
        let mut connection_watches = Vec::new();
        while let Ok(request) = wire::read(&**connection) {
            let is_attached = matches!(&request, Request::Watch(watch) if watch.is_attached);
            let last = match self.handle(request, connection) {
                Ok(Some(last)) => last,
                Ok(None) => break,
                Err(failure) => Reply::Failed(failure),
            };
            if is_attached && let Reply::Watching(watch) = last {
                connection_watches.push(watch);
            }
            if wire::write(&**connection, &last).is_err() {
                break;
            }
        }
        connection_watches.into_iter().for_each(|watch| drop(self.watches.stop(watch)));
    }

    /// Returns the last reply, or `None` if the request has taken over the connection.
    fn handle(&self, request: Request, connection: &Arc<TcpStream>) -> Result<Option<Reply>, Failure> {
        let Agent { files, processes, watches, ports } = self;
        let mut send = |reply: Reply| wire::write(&**connection, &reply);
        let done = |()| Reply::Done;
        let last = match request {
            Request::Start(start) => return output::run(processes, start, connection).map(|()| None),
            Request::Attach(process) => return processes.find(&process)?.attach(connection).map(|()| None),
            Request::Connect(port) => return ports.relay(connection, port).map(|()| None),
            Request::Adopt(variables) => processes.set_owner_env(variables).map(done),
            Request::ListProcesses => Ok(processes.list().into_iter().try_for_each(send).map(done)?),
            Request::Input(process, bytes) => processes.find(&process)?.write(&bytes).map(done),
            Request::CloseInput(process) => processes.find(&process)?.close_input().map(done),
            Request::Resize(process, size) => processes.find(&process)?.resize(size).map(done),
            Request::Signal(process, signal) => processes.signal(&process, signal).map(done),
            Request::Stat(path) => files.entry(&files.resolve(&path)).map(Reply::Entry),
            Request::MakeDirectory(path) => files.create_directory(&path).map(Reply::Entry),
            Request::Move(from, to) => files.rename(&from, &to).map(Reply::Entry),
            Request::Merge(from, into) => uploads::merge(&files.resolve(&from), &files.resolve(&into)).map(done),
            Request::Remove(path) => files.remove(&path).map(done),
            Request::ListDirectory(path, depth) => files.list(&files.resolve(&path), depth, &mut send).map(done),
            Request::Read(path) => files.read(&path, send).map(done),
            Request::Write(path, metadata) => {
                let path = files.resolve(&path);
                uploads::write(&path, &metadata, connection)?;
                files.entry(&path).map(Reply::Entry)
            }
            // Discard the rest of an upload that has already failed. The daemon reads the failure reply when it next
            // checks.
            Request::Data(_) | Request::End => return Ok(io::copy(&mut &**connection, &mut io::sink()).map(|_| None)?),
            Request::Watch(watch) => watches.start(&watch).map(Reply::Watching),
            Request::Changes(watch, wait_ms) => {
                let changes = watches.changes(watch, Duration::from_millis(wait_ms.into()))?;
                Ok(changes.into_iter().try_for_each(send).map(done)?)
            }
            Request::Unwatch(watch) => watches.stop(watch).map(done),
        };
        last.map(Some)
    }
}
