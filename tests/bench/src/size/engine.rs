//! Implements a fake Docker API with in-memory containers and networks. Does no I/O.
//!
//! It supports only the calls that this part's workload needs, and has every image. A container starts and stops
//! instantly, is healthy from the start, prints one line, and has the addresses that the daemon requested.

mod container;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Map, Value, json};

use container::{Container, Run};

/// Number of network namespaces that a host has for its containers. They are in `/run/netns`, numbered from 0. The
/// daemon writes rules to each container's namespace and reads them back, so two running containers should not share
/// one.
pub(super) const NAMESPACES: usize = 32;

/// A Docker API request.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct ApiRequest {
    method: String,
    /// The path without the API version and the leading slash.
    path: String,
    query: BTreeMap<String, String>,
    body: Value,
}

impl ApiRequest {
    /// Parses a request line and body.
    pub(super) fn new(line: &str, body: &[u8]) -> ApiRequest {
        let mut words = line.split_whitespace();
        let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let versioned = path.strip_prefix("/v1.").and_then(|rest| rest.split_once('/'));
        ApiRequest {
            method: method.to_owned(),
            path: versioned.map_or(path.trim_start_matches('/'), |(_, path)| path).to_owned(),
            query: form_urlencoded::parse(query.as_bytes()).into_owned().collect(),
            body: serde_json::from_slice(body).unwrap_or_default(),
        }
    }

    /// Returns the method and path, with container IDs replaced by `ID`.
    pub(super) fn kind(&self) -> String {
        let parts: Vec<&str> = self.path.split('/').map(|part| if part.len() == 64 { "ID" } else { part }).collect();
        format!("{} /{}", self.method, parts.join("/"))
    }

    fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    /// Whether an object with these labels matches the filters. No object has a volume.
    fn selects(&self, labels: &Value) -> bool {
        let filters: BTreeMap<String, Vec<String>> =
            serde_json::from_str(self.parameter("filters")).unwrap_or_default();
        let has = |label: &String| match label.split_once('=') {
            Some((name, value)) => labels[name] == value,
            None => labels.get(label).is_some(),
        };
        !filters.contains_key("volume") && filters.get("label").into_iter().flatten().all(has)
    }
}

/// A Docker API response.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum ApiResponse {
    /// A JSON body.
    Found(Value),
    /// A success without a body.
    Done,
    /// A Docker error.
    Rejected { status: u16, message: String },
    /// All past events, followed by each new one.
    Events,
    /// A stream of these bytes. If `followed` is a container ID, the response ends when that container stops.
    Stream { bytes: Vec<u8>, followed: Option<String> },
    /// The fake does not support the request.
    Unknown,
}

fn not_found(kind: &str, name: &str) -> ApiResponse {
    ApiResponse::Rejected { status: 404, message: format!("No such {kind}: {name}") }
}

fn name_conflict(name: &str) -> ApiResponse {
    ApiResponse::Rejected { status: 409, message: format!("the name {name} is already in use") }
}

/// The state of one host's fake Docker daemon.
#[derive(Debug, Default)]
pub(super) struct Engine {
    /// The host number, which makes IDs unique in the cluster.
    host: usize,
    /// The number of IDs generated so far.
    ids: usize,
    containers: Vec<Container>,
    /// The request that created each network, with its `Id` added.
    networks: Vec<Value>,
    /// The events, as JSON lines.
    events: Vec<String>,
}

impl Engine {
    /// Creates an empty engine for the host with this number.
    pub(super) fn new(host: usize) -> Engine {
        Engine { host, ..Engine::default() }
    }

    /// Returns the number of running containers.
    pub(super) fn running(&self) -> usize {
        self.containers.iter().filter(|container| container.is_running()).count()
    }

    /// Whether the container with this ID is running.
    pub(super) fn is_running(&self, id: &str) -> bool {
        self.containers.iter().any(|container| container.id == id && container.is_running())
    }

    /// Returns all past events as JSON lines.
    pub(super) fn events(&self) -> &[String] {
        &self.events
    }

    /// Handles a request.
    pub(super) fn reply(&mut self, call: &ApiRequest, now: SystemTime) -> ApiResponse {
        let parts: Vec<&str> = call.path.split('/').collect();
        match (call.method.as_str(), parts.as_slice()) {
            ("GET", ["_ping"]) => ApiResponse::Found(json!("OK")),
            ("GET", ["version"]) => ApiResponse::Found(json!({ "Version": "27.5.1", "ApiVersion": "1.47" })),
            ("GET", ["info"]) => ApiResponse::Found(json!({ "DockerRootDir": "/var/lib/docker" })),
            ("GET", ["volumes"]) => ApiResponse::Found(json!({ "Volumes": [] })),
            ("GET", ["images", .., "json"]) => ApiResponse::Found(json!({ "Id": image_id(), "Config": {} })),
            // The daemon queries past events only for signals, and the fake sends none.
            ("GET", ["events"]) if call.query.contains_key("until") => {
                ApiResponse::Stream { bytes: Vec::new(), followed: None }
            }
            ("GET", ["events"]) => ApiResponse::Events,
            ("GET", ["networks"]) => ApiResponse::Found(
                self.networks.iter().filter(|found| call.selects(&found["Labels"])).cloned().collect(),
            ),
            ("POST", ["networks", "create"]) => self.create_network(call),
            ("GET", ["networks", name]) => match self.network(name) {
                Some(position) => ApiResponse::Found(self.networks[position].clone()),
                None => not_found("network", name),
            },
            ("DELETE", ["networks", name]) => self.remove_network(name),
            ("GET", ["containers", "json"]) => {
                let selected = self.containers.iter().filter(|found| call.selects(&found.request["Labels"]));
                ApiResponse::Found(selected.map(Container::summary).collect())
            }
            ("POST", ["containers", "create"]) => self.create_container(call, now),
            (_, ["containers", name]) => self.reply_for_container(name, "", call, now),
            (_, ["containers", name, action]) => self.reply_for_container(name, action, call, now),
            _ => ApiResponse::Unknown,
        }
    }

    fn reply_for_container(&mut self, name: &str, action: &str, call: &ApiRequest, now: SystemTime) -> ApiResponse {
        let Some(position) = self.container(name) else { return not_found("container", name) };
        let container = &self.containers[position];
        match (call.method.as_str(), action) {
            ("GET", "json") => return ApiResponse::Found(container.description()),
            ("GET", "stats") => return ApiResponse::Found(container.counters(now)),
            ("GET", "logs") => {
                let bytes = container.log(call.parameter("since").parse().unwrap_or(0));
                let followed = (call.parameter("follow") == "true").then(|| container.id.clone());
                return ApiResponse::Stream { bytes, followed };
            }
            ("POST", "start") => self.start(position, now),
            ("POST", "stop") => self.stop(position, now),
            ("POST", "rename") => {
                let name = call.parameter("name");
                if self.container(name).is_some() {
                    return name_conflict(name);
                }
                self.containers[position].name = name.to_owned();
                self.emit_event(position, "rename", now);
            }
            ("DELETE", "") => {
                self.stop(position, now);
                self.emit_event(position, "destroy", now);
                self.containers.remove(position);
            }
            _ => return ApiResponse::Unknown,
        }
        ApiResponse::Done
    }

    fn container(&self, name: &str) -> Option<usize> {
        self.containers.iter().position(|found| found.id == name || found.name == name)
    }

    fn network(&self, name: &str) -> Option<usize> {
        self.networks.iter().position(|found| found["Id"] == name || found["Name"] == name)
    }

    /// Generates an ID. Its first twelve digits, which commands display, are also unique.
    fn new_id(&mut self) -> String {
        self.ids += 1;
        format!("{:04x}{:08x}{}", self.host, self.ids, "e".repeat(52))
    }

    fn create_network(&mut self, call: &ApiRequest) -> ApiResponse {
        let name = call.body["Name"].as_str().unwrap_or_default();
        if self.network(name).is_some() {
            return name_conflict(name);
        }
        let id = self.new_id();
        let mut network: Map<String, Value> = call.body.as_object().cloned().unwrap_or_default();
        network.insert("Id".to_owned(), json!(id));
        self.networks.push(Value::Object(network));
        ApiResponse::Found(json!({ "Id": id, "Warning": "" }))
    }

    fn remove_network(&mut self, name: &str) -> ApiResponse {
        let Some(position) = self.network(name) else { return not_found("network", name) };
        self.networks.remove(position);
        ApiResponse::Done
    }

    fn create_container(&mut self, call: &ApiRequest, now: SystemTime) -> ApiResponse {
        let name = call.parameter("name");
        if self.container(name).is_some() {
            return name_conflict(name);
        }
        let id = self.new_id();
        let reply = json!({ "Id": id, "Warnings": [] });
        let request = call.body.clone();
        self.containers.push(Container { id, name: name.to_owned(), request, created_at: now, run: None });
        self.emit_event(self.containers.len() - 1, "create", now);
        ApiResponse::Found(reply)
    }

    fn start(&mut self, position: usize, now: SystemTime) {
        if self.containers[position].is_running() {
            return;
        }
        let users = |number: &usize| self.containers.iter().filter(|found| found.namespace() == Some(*number)).count();
        let namespace = (0..NAMESPACES).min_by_key(users).unwrap_or_default();
        self.containers[position].run = Some(Run { started_at: now, ended_at: None, namespace });
        self.emit_event(position, "start", now);
        if self.containers[position].has_health_check() {
            self.emit_event(position, "health_status: healthy", now);
        }
    }

    fn stop(&mut self, position: usize, now: SystemTime) {
        let Some(run) = self.containers[position].run.as_mut().filter(|run| run.ended_at.is_none()) else { return };
        run.ended_at = Some(now);
        self.emit_event(position, "die", now);
        self.emit_event(position, "stop", now);
    }

    fn emit_event(&mut self, position: usize, action: &str, now: SystemTime) {
        let nanoseconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64;
        let actor = json!({ "ID": self.containers[position].id });
        let event = json!({ "Type": "container", "Action": action, "Actor": actor, "timeNano": nanoseconds });
        self.events.push(format!("{event}\n"));
    }
}

fn image_id() -> String {
    format!("sha256:{}", "a".repeat(64))
}
