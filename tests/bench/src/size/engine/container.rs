//! Describes a fake container in the format of the Docker API. Does no I/O.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Map, Value, json};

use super::image_id;

/// Docker's timestamp for an event that has not happened.
const NEVER: &str = "0001-01-01T00:00:00Z";

/// A fake container, which has no process.
#[derive(Debug)]
pub(super) struct Container {
    pub(super) id: String,
    pub(super) name: String,
    /// The request that created the container.
    pub(super) request: Value,
    pub(super) created_at: SystemTime,
    /// The latest run.
    pub(super) run: Option<Run>,
}

/// One run of a container, from start to stop.
#[derive(Debug, Clone, Copy)]
pub(super) struct Run {
    pub(super) started_at: SystemTime,
    pub(super) ended_at: Option<SystemTime>,
    /// The number of its network namespace.
    pub(super) namespace: usize,
}

fn format_time(time: SystemTime) -> String {
    humantime::format_rfc3339_nanos(time).to_string()
}

impl Container {
    fn current_run(&self) -> Option<Run> {
        self.run.filter(|run| run.ended_at.is_none())
    }

    pub(super) fn is_running(&self) -> bool {
        self.current_run().is_some()
    }

    /// Returns the number of the container's network namespace while it is running.
    pub(super) fn namespace(&self) -> Option<usize> {
        self.current_run().map(|run| run.namespace)
    }

    pub(super) fn has_health_check(&self) -> bool {
        self.request["Healthcheck"].is_object()
    }

    /// Returns the container's entry in a container list.
    pub(super) fn summary(&self) -> Value {
        json!({ "Id": self.id, "ImageID": image_id(), "Labels": self.request["Labels"] })
    }

    /// Returns the response to an inspect request.
    pub(super) fn description(&self) -> Value {
        let mut config: Map<String, Value> = self.request.as_object().cloned().unwrap_or_default();
        let host = config.remove("HostConfig").unwrap_or_default();
        let networking = config.remove("NetworkingConfig").unwrap_or_default();
        let mut mounts = Vec::new();
        for mount in host["Mounts"].as_array().into_iter().flatten() {
            mounts.push(json!({ "Type": mount["Type"], "Source": mount["Source"], "Destination": mount["Target"] }));
        }
        let mut networks = Map::new();
        for (name, endpoint) in networking["EndpointsConfig"].as_object().into_iter().flatten() {
            let fixed = &endpoint["IPAMConfig"];
            networks.insert(name.clone(), json!({ "IPAMConfig": fixed, "IPAddress": fixed["IPv4Address"] }));
        }
        let namespace = self.namespace().map(|number| format!("/run/netns/{number}")).unwrap_or_default();
        json!({
            "Id": self.id,
            "Name": format!("/{}", self.name),
            "Created": format_time(self.created_at),
            "Image": image_id(),
            "State": self.state(),
            "Config": config,
            "HostConfig": host,
            "Mounts": mounts,
            "NetworkSettings": { "SandboxKey": namespace, "Networks": networks },
        })
    }

    /// Omits the PID, so that the daemon does not query the kernel about a process.
    fn state(&self) -> Value {
        let Some(run) = self.run else {
            return json!({ "Status": "created", "Running": false, "StartedAt": NEVER, "FinishedAt": NEVER });
        };
        let started = format_time(run.started_at);
        if let Some(ended_at) = run.ended_at {
            let ended = format_time(ended_at);
            return json!({ "Status": "exited", "Running": false, "StartedAt": started, "FinishedAt": ended });
        }
        let check = json!({ "Start": started, "End": started, "ExitCode": 0, "Output": "" });
        let health = self.has_health_check().then(|| json!({ "Status": "healthy", "Log": [check] }));
        json!({ "Status": "running", "Running": true, "StartedAt": started, "FinishedAt": NEVER, "Health": health })
    }

    /// Returns the container's stats: 0.1% of a CPU and 32 MiB while it is running.
    pub(super) fn counters(&self, now: SystemTime) -> Value {
        let Some(run) = self.current_run() else { return json!({}) };
        // The daemon treats a container without any CPU time as not running.
        let busy = 1 + now.duration_since(run.started_at).unwrap_or_default().as_micros() as u64;
        let (usage, limit) = (32_u64 << 20, 1_u64 << 30);
        let cpu = json!({ "cpu_usage": { "total_usage": busy } });
        json!({ "cpu_stats": cpu, "memory_stats": { "usage": usage, "limit": limit } })
    }

    /// Returns the log since this Unix timestamp: one line from the container's start, in a stdout frame.
    pub(super) fn log(&self, since: u64) -> Vec<u8> {
        let is_wanted = |run: &Run| run.started_at >= UNIX_EPOCH + Duration::from_secs(since);
        let Some(run) = self.run.filter(is_wanted) else { return Vec::new() };
        let line = format!("{} listening\n", format_time(run.started_at));
        let mut frame = vec![1, 0, 0, 0];
        frame.extend((line.len() as u32).to_be_bytes());
        frame.extend(line.bytes());
        frame
    }
}
