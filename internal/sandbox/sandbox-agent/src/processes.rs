//! Starts processes, tracks the running ones, and reaps all children, as PID 1 must.
//!
//! Invariant: children are started, signaled and reaped only while the table is locked. A signal therefore never
//! reaches a process that has reused a PID, and the reaper cannot steal a child that the standard library waits for
//! after a failed start.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::Builder;
use std::time::Duration;

use crate::files::Files;
use crate::messages::{Exit, Failure, Reply, Selector, Start, Stream, TerminalSize, Variables};
use crate::{system, wire};

/// The maximum number of connections attached to one process.
const MAX_FOLLOWERS: usize = 16;
/// How long the reply to SIGKILL waits for the process to exit.
const KILL_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Processes {
    files: Files,
    table: Mutex<Table>,
    changed: Condvar,
}

#[derive(Default)]
struct Table {
    /// The running processes, each with a pipe that closes when the process exits.
    running: BTreeMap<u32, (Arc<Process>, PipeWriter)>,
    owner_env: Variables,
    spawn_count: u64,
}

pub(crate) struct Process {
    pub(crate) pid: u32,
    pub(crate) start: Start,
    /// The process's standard input or terminal.
    input: Mutex<Option<Arc<File>>>,
    /// The attached connections. `None` after the last output.
    followers: Mutex<Option<Vec<Arc<TcpStream>>>>,
    exit: OnceLock<Exit>,
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Processes {
    pub(crate) fn new(files: Files) -> io::Result<Arc<Processes>> {
        let processes = Arc::new(Processes { files, table: Mutex::default(), changed: Condvar::new() });
        let reaper = Arc::clone(&processes);
        Builder::new().spawn(move || reaper.reap_forever())?;
        Ok(processes)
    }

    fn reap_forever(&self) {
        loop {
            let spawn_count = locked(&self.table).spawn_count;
            if system::await_child().is_err() {
                drop(self.changed.wait_while(locked(&self.table), |table| table.spawn_count == spawn_count));
            }
            let mut table = locked(&self.table);
            while let Some((pid, status)) = system::reap() {
                if let Some((process, _)) = table.running.remove(&pid) {
                    process
                        .exit
                        .get_or_init(|| status.signal().map_or(Exit::Code(status.code().unwrap_or(-1)), Exit::Signal));
                }
            }
            self.changed.notify_all();
        }
    }

    pub(crate) fn set_owner_env(&self, variables: Variables) -> Result<(), Failure> {
        if let Some((name, _)) =
            variables.iter().find(|(name, value)| name.contains(['=', '\0']) || value.contains('\0'))
        {
            return Err(Failure::Invalid(format!(
                "invalid environment variable {name:?}: names must not contain `=` or NUL bytes, and values must not \
                 contain NUL bytes"
            )));
        }
        locked(&self.table).owner_env = variables;
        Ok(())
    }

    /// Starts a process with these standard streams. The returned pipe closes when the process exits.
    pub(crate) fn spawn(
        &self,
        start: Start,
        [stdin, stdout, stderr]: [Stdio; 3],
        input: Option<Arc<File>>,
    ) -> Result<(Arc<Process>, PipeReader), Failure> {
        let Some((program, arguments)) = start.command.split_first() else {
            return Err(Failure::Invalid("the command is empty".to_owned()));
        };
        let directory = self.files.resolve(&start.directory);
        if !directory.is_dir() {
            return Err(Failure::Invalid(format!("the directory {} does not exist", directory.display())));
        }
        let (exit_reader, exit_writer) = io::pipe()?;
        let mut table = locked(&self.table);
        let mut command = Command::new(program);
        command.args(arguments).current_dir(directory).envs(&table.owner_env).envs(&start.variables);
        command.stdin(stdin).stdout(stdout).stderr(stderr);
        system::isolate(&mut command, start.terminal.is_some());
        let pid = match command.spawn() {
            Ok(child) => child.id(),
            // Not `Missing`, which callers take to mean that a selected process does not exist.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(Failure::Invalid(format!("executable {program} not found in the image")));
            }
            Err(error) => return Err(Failure::of(program, &error)),
        };
        let followers = Mutex::new(Some(Vec::new()));
        let process = Arc::new(Process { pid, start, input: Mutex::new(input), followers, exit: OnceLock::new() });
        table.running.insert(pid, (Arc::clone(&process), exit_writer));
        table.spawn_count += 1;
        self.changed.notify_all();
        Ok((process, exit_reader))
    }

    pub(crate) fn list(&self) -> Vec<Reply> {
        let table = locked(&self.table);
        table.running.values().map(|(process, _)| Reply::Process(process.pid, process.start.clone())).collect()
    }

    pub(crate) fn find(&self, selector: &Selector) -> Result<Arc<Process>, Failure> {
        locked(&self.table).find(selector)
    }

    /// Signals a process group. After SIGKILL, waits for the process to exit, so that the caller's next request does
    /// not find it.
    pub(crate) fn signal(&self, selector: &Selector, signal: i32) -> Result<(), Failure> {
        let table = locked(&self.table);
        let process = table.find(selector)?;
        system::signal_group(process.pid, signal).map_err(|error| Failure::of("cannot send the signal", &error))?;
        if signal == system::SIGKILL {
            drop(self.changed.wait_timeout_while(table, KILL_TIMEOUT, |_| process.exit.get().is_none()));
        }
        Ok(())
    }

    /// Kills the process, but not its children.
    pub(crate) fn kill_without_children(&self, process: &Process) {
        let _no_reaping = locked(&self.table);
        if process.exit.get().is_none() {
            drop(system::signal_process(process.pid, system::SIGKILL));
        }
    }
}

impl Table {
    fn find(&self, selector: &Selector) -> Result<Arc<Process>, Failure> {
        let mut running = self.running.values().map(|(process, _)| process);
        let (found, name) = match selector {
            Selector::Pid(pid) => (running.find(|process| process.pid == *pid), format!("PID {pid}")),
            Selector::Tag(tag) => {
                (running.find(|process| process.start.tag.as_ref() == Some(tag)), format!("tag {tag:?}"))
            }
        };
        found.cloned().ok_or_else(|| Failure::Missing(format!("no running command has {name}")))
    }
}

impl Process {
    pub(crate) fn attach(&self, connection: &Arc<TcpStream>) -> Result<(), Failure> {
        let mut followers = locked(&self.followers);
        let followers = followers.as_mut().ok_or_else(|| Failure::Missing("the command has exited".to_owned()))?;
        // Drop closed connections. The daemon sends nothing after attaching, so a readable connection has been closed.
        followers.retain(|follower| system::readable([Some(follower.as_fd())], Some(Duration::ZERO)) == [false]);
        if followers.len() >= MAX_FOLLOWERS {
            return Err(Failure::Busy(format!("{MAX_FOLLOWERS} clients are already attached to this command")));
        }
        wire::write(&**connection, &Reply::Started(self.pid))?;
        followers.push(Arc::clone(connection));
        Ok(())
    }

    /// Sends output to the attached connections, or discards it if there are none. Blocks on a connection that is not
    /// reading, which applies backpressure to the process.
    pub(crate) fn publish(&self, stream: Stream, bytes: &[u8]) {
        let followers = locked(&self.followers).clone().unwrap_or_default();
        for follower in followers {
            if wire::write(&*follower, &Reply::Output(stream, bytes.to_vec())).is_err() {
                locked(&self.followers).iter_mut().for_each(|all| all.retain(|other| !Arc::ptr_eq(other, &follower)));
            }
        }
    }

    /// Waits for the process to exit, and notifies the attached connections.
    pub(crate) fn finish(&self) {
        let exit = *self.exit.wait();
        let followers = locked(&self.followers).take();
        for follower in followers.into_iter().flatten() {
            drop(wire::write(&*follower, &Reply::Ended(exit)));
            drop(follower.shutdown(Shutdown::Write));
        }
    }

    fn input(&self) -> Result<Arc<File>, Failure> {
        let closed = || Failure::Invalid("the command's stdin is closed, or was never opened".to_owned());
        locked(&self.input).clone().ok_or_else(closed)
    }

    pub(crate) fn write(&self, bytes: &[u8]) -> Result<(), Failure> {
        (&*self.input()?).write_all(bytes).map_err(|error| Failure::of("the command's stdin", &error))
    }

    pub(crate) fn close_input(&self) -> Result<(), Failure> {
        if self.start.terminal.is_some() {
            return Err(Failure::Invalid("the stdin of a terminal cannot be closed; send Ctrl-D instead".to_owned()));
        }
        locked(&self.input).take();
        Ok(())
    }

    pub(crate) fn resize(&self, size: TerminalSize) -> Result<(), Failure> {
        if self.start.terminal.is_none() {
            return Err(Failure::Invalid("the command does not have a terminal".to_owned()));
        }
        Ok(system::resize_terminal(&*self.input()?, size)?)
    }
}
