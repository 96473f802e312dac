//! Tests waiting for a command's process against a Docker daemon that is slow to start it.
//!
//! The daemon is simulated by a small server on a temporary socket, and time is tokio's paused clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use super::*;

const PROCESS: i32 = 4711;
const SIZE: TerminalSize = TerminalSize { columns: 80, rows: 24 };
/// How long an idle, a busy and an overloaded host take to start a process.
const DELAYS: [Duration; 3] = [Duration::ZERO, Duration::from_secs(1), Duration::from_secs(15)];

/// The command's state in the simulated daemon.
#[derive(Clone, Copy)]
enum State {
    Starting,
    Running,
    Exited,
}

/// A simulated Docker daemon with one command, whose start it has just confirmed.
struct SlowEngine {
    engine: DockerEngine,
    started: Instant,
    requests: Arc<AtomicUsize>,
    _tasks: JoinSet<()>,
    _dir: tempfile::TempDir,
}

impl SlowEngine {
    /// Creates the daemon. The command is starting for `delay`, and is in the state `then` afterward.
    fn new(delay: Duration, then: State) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let started = Instant::now();
        let mut tasks = JoinSet::new();
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = requests.clone();
        tasks.spawn(async move {
            loop {
                let (connection, _) = listener.accept().await.unwrap();
                counter.fetch_add(1, Ordering::Relaxed);
                response(connection, if started.elapsed() < delay { State::Starting } else { then }).await;
            }
        });
        // The paused clock jumps to the next timer whenever all tasks wait, even on a socket. Without a near timer, it
        // would jump to the call's timeout.
        tasks.spawn(async {
            loop {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        SlowEngine { engine: DockerEngine::new(socket.to_str().unwrap()), started, requests, _tasks: tasks, _dir: dir }
    }

    fn assert_waited_for(&self, delay: Duration) {
        let waited = self.started.elapsed();
        let limit = delay + delay / 5 + Duration::from_millis(100);
        assert!((delay..limit).contains(&waited), "{waited:?} instead of {delay:?}");
    }
}

async fn response(connection: UnixStream, state: State) {
    let mut connection = BufReader::new(connection);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(connection.read_line(&mut head).await.unwrap(), 0, "the request ends early: {head}");
    }
    let (status, body) = if head.contains("/version") {
        (200, json!({"ApiVersion": "1.41"}))
    } else if head.contains("/resize") {
        match state {
            State::Running => (200, json!({})),
            State::Starting | State::Exited => (500, json!({"message": "the command has no terminal"})),
        }
    } else {
        match state {
            State::Starting => (200, json!({"Running": true, "Pid": 0})),
            State::Running => (200, json!({"Running": true, "Pid": PROCESS})),
            State::Exited => (200, json!({"Running": false, "Pid": 0, "ExitCode": 126})),
        }
    };
    let body = body.to_string();
    let response = format!("HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    connection.write_all(response.as_bytes()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_process_is_known_as_soon_as_it_exists() {
    for delay in DELAYS {
        let slow = SlowEngine::new(delay, State::Running);
        assert_eq!(slow.engine.process_of("exec").await, Ok(Some(PROCESS)), "a start that takes {delay:?}");
        slow.assert_waited_for(delay);
    }
}

#[tokio::test(start_paused = true)]
async fn the_terminal_is_resized_as_soon_as_it_exists() {
    for delay in DELAYS {
        let slow = SlowEngine::new(delay, State::Running);
        assert_eq!(slow.engine.resize("exec", SIZE).await, Ok(()), "a start that takes {delay:?}");
        slow.assert_waited_for(delay);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_start_is_not_slowed_further_by_polling() {
    let slow = SlowEngine::new(Duration::from_secs(15), State::Running);
    assert_eq!(slow.engine.process_of("exec").await, Ok(Some(PROCESS)));
    let requests = slow.requests.load(Ordering::Relaxed);
    assert!(requests < 50, "{requests} requests");
}

#[tokio::test(start_paused = true)]
async fn the_wait_ends_with_the_command() {
    let delay = Duration::from_secs(1);
    let slow = SlowEngine::new(delay, State::Exited);
    let (process, resized) = tokio::join!(slow.engine.process_of("exec"), slow.engine.resize("exec", SIZE));
    assert_eq!(process, Ok(None));
    assert!(matches!(resized, Err(EngineError::Rejected { .. })), "{resized:?}");
    slow.assert_waited_for(delay);
}

#[tokio::test(start_paused = true)]
async fn a_start_that_hangs_is_not_mistaken_for_an_exited_command() {
    let slow = SlowEngine::new(Duration::ZERO, State::Starting);
    let process = slow.engine.process_of("exec").await;
    assert!(matches!(process, Err(EngineError::Timeout { .. })), "{process:?}");
    slow.assert_waited_for(SHORT_TIMEOUT);
}
