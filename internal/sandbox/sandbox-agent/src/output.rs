//! Runs a command and forwards its output to the attached clients.

use std::fs::File;
use std::io::{self, PipeReader, Read};
use std::net::TcpStream;
use std::os::fd::{AsFd, OwnedFd};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::messages::{Failure, Selector, Start, Stream};
use crate::processes::{Process, Processes};
use crate::{system, wire};

/// If a background child keeps the output open after the command exits, draining stops after this idle time or this
/// many reads. The reads cover more than a pipe or a terminal can buffer.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_DRAIN_READS: usize = 64;

/// The agent's ends of a command's output streams. `None` for a stream that has closed.
struct Outputs([Option<(Stream, Arc<File>)>; 2]);

/// Returns when the command has exited and its output has closed.
pub(crate) fn run(processes: &Processes, start: Start, client: &Arc<TcpStream>) -> Result<(), Failure> {
    let (streams, input, mut outputs) =
        open_streams(&start).map_err(|error| Failure::of("the output streams", &error))?;
    let (process, exited) = processes.spawn(start, streams, input)?;
    drop(process.attach(client));
    outputs.follow(processes, &process, &exited, client);
    for _ in 0..MAX_DRAIN_READS {
        if !outputs.forward(&process, Some(DRAIN_TIMEOUT)) {
            break;
        }
    }
    process.finish();
    // A background child would get SIGPIPE if nothing read its output.
    while outputs.forward(&process, None) {}
    Ok(())
}

/// Returns the command's standard streams, and the agent's ends of its input and output.
fn open_streams(start: &Start) -> io::Result<([Stdio; 3], Option<Arc<File>>, Outputs)> {
    if let Some(size) = start.terminal {
        let (master, slave) = system::open_terminal(size)?;
        let master = Arc::new(master);
        let streams = [slave.try_clone()?.into(), slave.try_clone()?.into(), slave.into()];
        return Ok((streams, Some(Arc::clone(&master)), Outputs([Some((Stream::Terminal, master)), None])));
    }
    let file = |descriptor: OwnedFd| Arc::new(File::from(descriptor));
    let ((stdin, input), (output, stdout), (errors, stderr)) = (io::pipe()?, io::pipe()?, io::pipe()?);
    let outputs = Outputs([Some((Stream::Stdout, file(output.into()))), Some((Stream::Stderr, file(errors.into())))]);
    let (stdin, input) = if start.has_input { (stdin.into(), Some(file(input.into()))) } else { (Stdio::null(), None) };
    Ok(([stdin, stdout.into(), stderr.into()], input, outputs))
}

impl Outputs {
    /// Forwards output until the process exits.
    fn follow(&mut self, processes: &Processes, process: &Process, exited: &PipeReader, client: &TcpStream) {
        let process_timeout = process.start.timeout_ms.map(Duration::from_millis);
        let mut deadline = process_timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        let mut client = process.start.sends_sighup.then(|| client.as_fd());
        loop {
            let [first, second] = self.descriptors();
            let remaining = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            let [first, second, has_exited, has_disconnected] =
                system::readable([first, second, Some(exited.as_fd()), client], remaining);
            self.read([first, second], process);
            if has_exited {
                return;
            }
            if has_disconnected {
                client = None;
                drop(processes.signal(&Selector::Pid(process.pid), system::SIGHUP));
            }
            if deadline.take_if(|deadline| *deadline <= Instant::now()).is_some() {
                processes.kill_without_children(process);
            }
        }
    }

    /// Waits for output and forwards it. Returns false if all streams have closed, or nothing arrived in time.
    fn forward(&mut self, process: &Process, timeout: Option<Duration>) -> bool {
        if self.0.iter().all(Option::is_none) {
            return false;
        }
        let ready = system::readable(self.descriptors(), timeout);
        self.read(ready, process);
        ready.contains(&true)
    }

    fn descriptors(&self) -> [Option<std::os::fd::BorrowedFd<'_>>; 2] {
        self.0.each_ref().map(|output| output.as_ref().map(|(_, file)| file.as_fd()))
    }

    fn read(&mut self, ready: [bool; 2], process: &Process) {
        let mut chunk = [0; wire::CHUNK_BYTES];
        for (output, _) in self.0.iter_mut().zip(ready).filter(|(_, is_ready)| *is_ready) {
            let Some((stream, file)) = output else { continue };
            match (&**file).read(&mut chunk) {
                Ok(count @ 1..) => process.publish(*stream, chunk.get(..count).unwrap_or_default()),
                // A terminal reports EOF as an error.
                Ok(0) | Err(_) => *output = None,
            }
        }
    }
}
