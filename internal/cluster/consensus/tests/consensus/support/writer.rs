//! Runs a process that commits as fast as it can, and prints every acknowledgment.
//!
//! The process is the test binary itself, re-executed.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use super::{commit, committed, open, runtime};

const DIRECTORY: &str = "JACO_TEST_WRITER_DIRECTORY";

/// Runs the writer if the test binary was re-executed as one. Does nothing in a normal test run.
pub(crate) fn run_as_writer() {
    let Some(directory) = std::env::var_os(DIRECTORY) else { return };
    runtime().block_on(async {
        let store = open(Path::new(&directory)).await;
        let mut sequence = committed(&jaco_state::Store::view(&store)).len() as u64;
        print_message(&format!("begins {sequence}"));
        loop {
            if let Err(error) = commit(&store, sequence).await {
                print_message(&format!("fails {error}"));
                break;
            }
            print_message(&format!("ack {sequence}"));
            sequence += 1;
        }
        let fatal = store.fatal().await;
        print_message(&format!("fatal {fatal}"));
    });
}

/// Prints a message with a single write, so that the line is either complete or missing. It starts with a newline,
/// because the test runner leaves its own line unterminated.
fn print_message(message: &str) {
    let mut out = std::io::stdout().lock();
    let _ = out.write_all(format!("\n:{message}\n").as_bytes()).and_then(|()| out.flush());
}

/// A running writer. Killed when dropped.
pub(crate) struct WriterProcess {
    child: Child,
    lines: BufReader<ChildStdout>,
}

impl WriterProcess {
    /// Starts this binary's test named `test` as a writer on a directory.
    pub(crate) fn start(test: &str, directory: &Path) -> WriterProcess {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([test, "--exact", "--nocapture", "--test-threads=1"])
            .env(DIRECTORY, directory)
            .stdout(Stdio::piped())
            .stderr(Stdio::inherit())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap());
        WriterProcess { child, lines }
    }

    /// Returns the writer's next message, or `None` once it has exited.
    pub(crate) fn next(&mut self) -> Option<String> {
        loop {
            let mut line = String::new();
            if self.lines.read_line(&mut line).ok()? == 0 {
                return None;
            }
            // A line without a newline was truncated by the kill, and does not count.
            if let Some(message) = line.strip_suffix('\n').and_then(|line| line.strip_prefix(':')) {
                return Some(message.to_owned());
            }
        }
    }

    /// Reads messages until `count` more transactions were acknowledged. Returns the number of the last one.
    pub(crate) fn wait_for_acks(&mut self, count: u64) -> u64 {
        let mut seen = 0;
        loop {
            let message = self.next().expect("the writer ended");
            if let Some(sequence) = acknowledged(&message) {
                seen += 1;
                if seen >= count {
                    return sequence;
                }
            }
            assert!(!message.starts_with("fails") && !message.starts_with("fatal"), "the writer: {message}");
        }
    }

    /// Kills the writer (SIGKILL) and reads its remaining messages. Returns the last acknowledged transaction among them.
    pub(crate) fn kill(mut self) -> Option<u64> {
        self.child.kill().unwrap();
        let mut last = None;
        while let Some(message) = self.next() {
            last = acknowledged(&message).or(last);
        }
        self.child.wait().unwrap();
        last
    }
}

impl Drop for WriterProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn acknowledged(message: &str) -> Option<u64> {
    message.strip_prefix("ack ")?.parse().ok()
}
