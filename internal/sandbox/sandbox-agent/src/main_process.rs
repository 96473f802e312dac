//! Starts the `command` of the sandbox's template in jaco.yaml, and forwards its output to the container log.

use std::io::{self, Read, Write};
use std::process::Stdio;
use std::thread::{self, Builder};
use std::time::{Duration, Instant};

use crate::messages::Start;
use crate::processes::Processes;

/// Docker and the daemon store the log outside the sandbox's resource limits, so a process that prints faster is
/// throttled.
const BYTES_PER_SECOND: f64 = 16.0 * 1024.0;
/// After an idle period, this much time's worth of output may pass in one burst.
const BURST_WINDOW: Duration = Duration::from_secs(16);
/// The rate limit counts each line as this many extra bytes, for its overhead in Docker and the daemon.
const LINE_COST_BYTES: usize = 64;

/// Starts the main process. Does nothing for an empty command.
pub(crate) fn start(processes: &Processes, command: &[String]) -> io::Result<()> {
    if command.is_empty() {
        return Ok(());
    }
    let (mut reader, output) = io::pipe()?;
    let start = Start { command: command.to_vec(), tag: Some("main".to_owned()), ..Start::default() };
    let streams = [Stdio::null(), output.try_clone()?.into(), output.into()];
    let (process, _exited) =
        processes.spawn(start, streams, None).map_err(|failure| io::Error::other(failure.text().to_owned()))?;
    let copy = move || {
        let (started_at, mut budget_used_until, mut chunk) = (Instant::now(), Duration::ZERO, [0; 4096]);
        while let Ok(count @ 1..) = reader.read(&mut chunk) {
            let bytes = chunk.get(..count).unwrap_or_default();
            let mut log = io::stdout();
            drop(log.write_all(bytes).and_then(|()| log.flush()));
            process.publish(crate::messages::Stream::Stdout, bytes);
            let cost = count + LINE_COST_BYTES * bytes.iter().filter(|byte| **byte == b'\n').count();
            budget_used_until =
                budget_used_until.max(started_at.elapsed()) + Duration::from_secs_f64(cost as f64 / BYTES_PER_SECOND);
            thread::park_timeout(budget_used_until.saturating_sub(started_at.elapsed() + BURST_WINDOW));
        }
        process.finish();
    };
    Builder::new().spawn(copy).map(drop)
}
