//! Tests the daemon against a fake Docker daemon that sends invalid responses.

use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Host, Lab, Project, announce, eventually, web_compose, web_jaco};

use crate::support::hosts::bind_socket;
use crate::support::node::{NodeWithoutDocker, extra_lab, start_cluster};

const VERSION: &str = r#"{"Version":"20.10.24","ApiVersion":"1.41","MinAPIVersion":"1.12"}"#;

fn reply(status: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    format!("HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}")
        .into_bytes()
}

/// Returns the response for a request path, and whether the connection then stays open without further data.
type Behavior = fn(path: &str) -> (Vec<u8>, bool);

/// Responds correctly to version and ping requests, and with `rest` to all others.
fn with_version(path: &str, rest: Vec<u8>) -> (Vec<u8>, bool) {
    if path.contains("version") {
        (reply("200 OK", VERSION), false)
    } else if path.contains("_ping") {
        (reply("200 OK", "OK"), false)
    } else {
        (rest, false)
    }
}

const BEHAVIORS: &[(&str, Behavior)] = &[
    ("noise", |_| (vec![0x16, 0x03, 0x01, 0xff, 0x00, 0x80, 0x0a, 0x0d], false)),
    ("an error", |_| (reply("500 Internal Server Error", "{\"message\":\"out of luck\"}"), false)),
    ("an error without JSON", |_| (reply("502 Bad Gateway", "<html>no</html>"), false)),
    ("nothing at all", |_| (Vec::new(), false)),
    ("silence", |_| (Vec::new(), true)),
    ("a cut answer", |_| (b"HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n{\"Version\":\"2".to_vec(), false)),
    ("another kind of JSON", |_| (reply("200 OK", "[1, {\"a\": null}]"), false)),
    ("an impossible version", |_| {
        (reply("200 OK", "{\"ApiVersion\":\"999999999999999999999.x\",\"Version\":\"\"}"), false)
    }),
    ("a version, then noise", |path| with_version(path, b"\x00\xff\x00\xff".to_vec())),
    ("a version, then errors", |path| with_version(path, reply("500 Oops", "{}"))),
    ("a version, then another kind of JSON", |path| with_version(path, reply("200 OK", "{\"x\": [[[]]]}"))),
    ("a version, then lists of nonsense", |path| {
        with_version(path, reply("200 OK", "[{\"Id\": 7, \"Names\": {}, \"State\": []}]"))
    }),
    ("a version, then lists of nothing", |path| with_version(path, reply("200 OK", "[null, {}, {\"Id\":\"\"}]"))),
    ("a version, then not found", |path| {
        with_version(path, reply("404 Not Found", "{\"message\":\"page not found\"}"))
    }),
    ("a version, then cut answers", |path| {
        with_version(path, b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffff\r\n{".to_vec())
    }),
];

struct FakeEngine {
    stalled: Arc<AtomicUsize>,
    requests: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl FakeEngine {
    fn start(host: &Host, behavior: Behavior) -> anyhow::Result<FakeEngine> {
        let listener = bind_socket(host, "/run/docker.sock", UnixListener::bind)?;
        listener.set_nonblocking(true)?;
        let count = || Arc::new(AtomicUsize::new(0));
        let (stalled, requests, stop) = (count(), count(), Arc::new(AtomicBool::new(false)));
        let shared = (Arc::clone(&stalled), Arc::clone(&requests), Arc::clone(&stop));
        let thread = std::thread::spawn(move || {
            let (stalled, requests, stop) = shared;
            let mut open = Vec::new();
            while !stop.load(Ordering::Acquire) {
                let Ok((stream, _)) = listener.accept() else {
                    jaco_lab::pause();
                    continue;
                };
                open.extend(respond(stream, behavior));
                stalled.store(open.len(), Ordering::Relaxed);
                requests.fetch_add(1, Ordering::Relaxed);
            }
        });
        Ok(FakeEngine { stalled, requests, stop, thread: Some(thread) })
    }
}

/// Responds to one request. Then closes the connection, or returns it to be kept open.
fn respond(mut stream: UnixStream, behavior: Behavior) -> Option<UnixStream> {
    stream.set_nonblocking(false).ok()?;
    stream.set_read_timeout(Some(Duration::from_millis(500))).ok()?;
    let mut bytes = [0; 8192];
    let length = stream.read(&mut bytes).ok()?;
    let head = String::from_utf8_lossy(bytes.get(..length).unwrap_or_default()).into_owned();
    let path = head.split(' ').nth(1).unwrap_or_default();
    let (response, keep) = behavior(path);
    let _ = stream.write_all(&response);
    keep.then_some(stream)
}

impl Drop for FakeEngine {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Runs one daemon per behavior, all in parallel, because each of them waits between retries.
pub(crate) fn invalid_docker_responses_are_reported_and_survived(_node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    Lab::start(extra_lab(BEHAVIORS.len()))?.each(|host| {
        let (name, behavior) = BEHAVIORS[host.number() - 1];
        let engine = FakeEngine::start(host, behavior)?;
        let reported = check_survival(&engine, host)
            .with_context(|| format!("an engine that says {name}: {}", host.jacod().log_tail(30)))?;
        announce(&format!("  {name}: {reported}"));
        Ok(())
    })
}

/// Checks that the daemon survives this fake Docker daemon. Returns what the node status reports about it.
fn check_survival(engine: &FakeEngine, host: &Host) -> anyhow::Result<String> {
    start_cluster(host)?;
    let daemon = host.jacod();
    let project = Project::new(&web_jaco("nonsense", 2), &web_compose("one"))?;
    host.jaco(&["apply", &project.jaco()])?.ok()?;
    // Wait until the daemon has made a few attempts, or is blocked on an unresponsive Docker daemon.
    eventually(Duration::from_secs(60), "the daemon tries the engine", || {
        let requests = engine.requests.load(Ordering::Relaxed);
        if requests >= 3 || engine.stalled.load(Ordering::Relaxed) > 0 {
            Ok(())
        } else {
            Err(format!("asked {requests} times"))
        }
    })?;
    ensure!(daemon.is_running(), "the daemon ended");
    let status = host.jaco_json(&["status", "nonsense"])?;
    ensure!(status["deployments"][0]["status"] == "pending", "{status}");
    let reported = eventually(Duration::from_secs(40), "the node tells what is wrong with its engine", || {
        let node = host.jaco_json(&["node", "status"]).map_err(|error| error.to_string())?;
        node["status_details"]["docker"].as_str().map(str::to_owned).ok_or_else(|| node.to_string())
    })?;
    host.jaco(&["delete", "nonsense"])?.ok()?;
    let took = daemon.stop()?;
    ensure!(took < Duration::from_secs(12), "a stop took {took:?}");
    ensure!(!daemon.logs().contains("panicked"), "a panic");
    Ok(reported)
}
