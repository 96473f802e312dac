//! Calls the Docker API of a lab host. Requests go directly to the socket, because starting the CLI would take CPU time
//! from the measurement.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::Host;
use jaco_types::label;
use serde_json::Value;

use crate::clock::now;

/// Read timeout for a Docker response.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the path of the host's Docker socket, as seen from the machine.
pub(crate) fn socket(host: &Host) -> anyhow::Result<PathBuf> {
    host.path("/run/docker.sock")
}

/// Sends a GET request and returns the response body.
pub(crate) fn get(host: &Host, path: &str) -> anyhow::Result<Value> {
    call(host, &format!("GET {path}"), "")
}

/// Sends a GET request and returns the listed objects.
pub(crate) fn list(host: &Host, path: &str) -> anyhow::Result<Vec<Value>> {
    let listed: Option<Vec<Value>> = serde_json::from_value(get(host, path)?)?;
    Ok(listed.unwrap_or_default())
}

/// Sends a POST request and returns the response body.
pub(crate) fn post(host: &Host, path: &str, body: &Value) -> anyhow::Result<Value> {
    call(host, &format!("POST {path}"), &body.to_string())
}

fn call(host: &Host, request: &str, body: &str) -> anyhow::Result<Value> {
    let exchange = || -> anyhow::Result<Value> {
        let mut stream = UnixStream::connect(socket(host)?)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        // With HTTP/1.0, the response is not chunked and ends when the connection closes.
        let fields = format!("Host: docker\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        stream.write_all(format!("{request} HTTP/1.0\r\n{fields}\r\n\r\n{body}").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        parse_body(&response)
    };
    exchange().with_context(|| format!("{request} to Docker on {}", host.name()))
}

fn parse_body(response: &str) -> anyhow::Result<Value> {
    let (head, body) = response.split_once("\r\n\r\n").context("the response headers are incomplete")?;
    let status = head.split(' ').nth(1).unwrap_or_default();
    ensure!(status.starts_with('2'), "status {status}: {}", body.trim());
    Ok(serde_json::from_str(body)?)
}

/// A Docker container event.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Event {
    /// Seconds since the Unix epoch.
    pub(crate) at: f64,
    /// Docker's action name, such as `create` or `die`.
    pub(crate) action: String,
    /// The container ID.
    pub(crate) container: String,
    /// The replica ID; empty if the container is not a replica.
    pub(crate) replica: String,
}

/// Returns the container events of these hosts since a given time. Docker keeps only its last 256 events.
pub(crate) fn events(hosts: &[Host], since: f64) -> anyhow::Result<Vec<Event>> {
    let (since, until) = (format!("--since={since:.6}"), format!("--until={:.6}", now()));
    let mut events = Vec::new();
    for host in hosts {
        let text = host.docker(&["events", &since, &until, "--filter=type=container", "--format={{json .}}"])?;
        for line in text.lines() {
            events.push(parse_event(line).with_context(|| format!("invalid event: {line}"))?);
        }
    }
    events.sort_by(|one, other| one.at.total_cmp(&other.at));
    Ok(events)
}

fn parse_event(line: &str) -> Option<Event> {
    let event: Value = serde_json::from_str(line).ok()?;
    let actor = &event["Actor"];
    Some(Event {
        at: Duration::from_nanos(event["timeNano"].as_u64()?).as_secs_f64(),
        action: event["Action"].as_str()?.to_owned(),
        container: actor["ID"].as_str()?.to_owned(),
        replica: actor["Attributes"][label::REPLICA_ID].as_str().unwrap_or_default().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_successful_response_has_a_body() {
        assert_eq!(parse_body("HTTP/1.0 201 Created\r\nServer: Docker\r\n\r\n[1]\n").unwrap(), json!([1]));
        let rejected = parse_body("HTTP/1.0 503 Service Unavailable\r\n\r\nno leader\n");
        assert_eq!(rejected.unwrap_err().to_string(), "status 503: no leader");
        assert!(parse_body("").is_err());
    }

    #[test]
    fn an_event_is_read_with_its_replica() {
        let actor = json!({ "ID": "c1", "Attributes": { "jaco.replica_id": "bench-web-0" } });
        let line = json!({ "Action": "die", "Actor": actor, "timeNano": 1_700_000_000_250_000_000_u64 });
        let event = parse_event(&line.to_string()).unwrap();
        assert_eq!(event.at, 1_700_000_000.25);
        assert_eq!([event.action, event.container, event.replica], ["die", "c1", "bench-web-0"]);
    }
}
