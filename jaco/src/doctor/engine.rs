//! Queries the Docker daemon for its version, settings and networks.
//!
//! Requests use plain HTTP/1.0, so that the client needs no Docker library.

use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use jaco_types::label;
use serde_json::Value;

use super::facts::{Engine, LiveRestore, NetworkUser, UsedNetwork};

/// Timeout for each read from or write to the Docker socket.
const IO_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum response size. Most responses are a few kilobytes, but the network list grows with the number of attached
/// containers.
const MAX_RESPONSE_BYTES: u64 = 8 * 1024 * 1024;

/// Queries the Docker daemon at this socket. Returns its state and the networks that JACO does not own.
pub fn query(socket: &Path) -> (Engine, Vec<UsedNetwork>) {
    let version = match get(socket, "/version") {
        Ok(version) => version,
        Err(RequestError::Socket(error)) if error.kind() == ErrorKind::NotFound => {
            return (Engine::NoSocket(socket.to_owned()), Vec::new());
        }
        Err(RequestError::Socket(error)) if error.kind() == ErrorKind::PermissionDenied => {
            return (Engine::Denied(socket.to_owned()), Vec::new());
        }
        Err(failure) => return (Engine::Unresponsive(socket.to_owned(), failure.to_string()), Vec::new()),
    };
    let field = |name: &str| version.get(name).and_then(Value::as_str).map(str::to_owned);
    let Some(api) = field("ApiVersion") else {
        return (Engine::Unresponsive(socket.to_owned(), "the response has no ApiVersion".to_owned()), Vec::new());
    };
    let info = get(socket, &format!("/v{api}/info")).unwrap_or_default();
    if let Some(kind) = unsupported_engine(&version, &info) {
        return (kind, Vec::new());
    }
    let live_restore = live_restore(&info);
    let version = field("Version").unwrap_or_else(|| "(unknown version)".to_owned());
    let networks =
        get(socket, &format!("/v{api}/networks")).map(|networks| foreign_networks(&networks)).unwrap_or_default();
    (Engine::Responding { version, api, live_restore }, networks)
}

/// The reason why a request failed.
enum RequestError {
    Socket(std::io::Error),
    Response(String),
}

impl std::fmt::Display for RequestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            RequestError::Socket(error) => error.fmt(f),
            RequestError::Response(reason) => f.write_str(reason),
        }
    }
}

fn get(socket: &Path, path: &str) -> Result<Value, RequestError> {
    let exchange = || {
        let mut stream = UnixStream::connect(socket)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        // Use HTTP/1.0, so that the response is not chunked and the connection is not kept alive.
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: engine\r\n\r\n").as_bytes())?;
        let mut response = Vec::new();
        stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut response)?;
        Ok(response)
    };
    parse_response(&exchange().map_err(RequestError::Socket)?).map_err(RequestError::Response)
}

fn parse_response(response: &[u8]) -> Result<Value, String> {
    let text = String::from_utf8_lossy(response);
    let (head, body) = text.split_once("\r\n\r\n").ok_or("the response is not HTTP")?;
    let status = head.split_whitespace().nth(1).unwrap_or_default();
    if status != "200" {
        return Err(format!("unexpected HTTP status {status:?}"));
    }
    serde_json::from_str(body).map_err(|error| error.to_string())
}

/// Detects an engine that implements the Docker API but cannot run a node's containers.
fn unsupported_engine(version: &Value, info: &Value) -> Option<Engine> {
    let mut components = version["Components"].as_array().into_iter().flatten();
    if components.any(|component| component["Name"].as_str().is_some_and(|name| name.starts_with("Podman"))) {
        return Some(Engine::Podman);
    }
    if info["DockerRootDir"].as_str().is_some_and(|root| root.starts_with("/var/snap/")) {
        return Some(Engine::Snap);
    }
    None
}

/// Returns whether `docker` on this host is Podman's compatibility wrapper script.
pub fn is_podman_wrapper(executable: &Path) -> bool {
    let mut start = Vec::new();
    let read = std::fs::File::open(executable).and_then(|file| file.take(4096).read_to_end(&mut start));
    read.is_ok() && start.starts_with(b"#!") && String::from_utf8_lossy(&start).contains("podman")
}

fn live_restore(info: &Value) -> LiveRestore {
    let in_swarm = info["Swarm"]["LocalNodeState"].as_str().is_some_and(|state| state != "inactive");
    match info["LiveRestoreEnabled"].as_bool() {
        Some(true) => LiveRestore::On,
        Some(false) if in_swarm => LiveRestore::Swarm,
        Some(false) => LiveRestore::Off,
        None => LiveRestore::Unknown,
    }
}

/// Returns the IPv4 subnets of the networks without the JACO label.
fn foreign_networks(networks: &Value) -> Vec<UsedNetwork> {
    let mut found = Vec::new();
    for network in networks.as_array().into_iter().flatten() {
        if network["Labels"].get(label::CLUSTER_ID).is_some() {
            continue;
        }
        let name = network["Name"].as_str().unwrap_or_default();
        let subnets = network["IPAM"]["Config"].as_array().into_iter().flatten();
        let subnets = subnets.filter_map(|config| config["Subnet"].as_str()?.parse().ok());
        found.extend(subnets.map(|network| UsedNetwork { network, user: NetworkUser::Docker(name.to_owned()) }));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_is_parsed() {
        let response = b"HTTP/1.0 200 OK\r\nContent-Type: application/json\r\n\r\n{\"ApiVersion\":\"1.41\"}";
        assert_eq!(parse_response(response).unwrap()["ApiVersion"], "1.41");
    }

    #[test]
    fn invalid_response_is_an_error() {
        for response in [&b"SSH-2.0-x"[..], b"HTTP/1.0 500 no\r\n\r\n{}", b"HTTP/1.0 200 OK\r\n\r\nno"] {
            assert!(parse_response(response).is_err());
        }
    }

    #[test]
    fn podman_and_the_docker_snap_are_detected() {
        let kind = |component: &str, root: &str| {
            unsupported_engine(
                &serde_json::json!({ "Components": [{ "Name": component }] }),
                &serde_json::json!({ "DockerRootDir": root }),
            )
        };
        assert_eq!(kind("Engine", "/var/lib/docker"), None);
        assert_eq!(kind("Podman Engine", "/var/lib/containers/storage"), Some(Engine::Podman));
        assert_eq!(kind("Engine", "/var/snap/docker/common/var-lib-docker"), Some(Engine::Snap));
        let script = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&script, "#!/bin/sh\nexec /usr/bin/podman \"$@\"\n").unwrap();
        assert!(is_podman_wrapper(script.path()) && !is_podman_wrapper(Path::new("/bin/sh")));
    }

    #[test]
    fn a_missing_socket_is_reported() {
        let path = Path::new("/nonexistent/engine.sock");
        assert_eq!(query(path), (Engine::NoSocket(path.to_owned()), Vec::new()));
    }

    #[test]
    fn live_restore_off_is_distinguished_from_swarm_mode() {
        let info = |enabled, swarm| {
            live_restore(&serde_json::json!({ "LiveRestoreEnabled": enabled, "Swarm": { "LocalNodeState": swarm } }))
        };
        assert_eq!([info(true, "inactive"), info(false, "inactive")], [LiveRestore::On, LiveRestore::Off]);
        assert_eq!([info(false, "active"), live_restore(&Value::Null)], [LiveRestore::Swarm, LiveRestore::Unknown]);
    }

    #[test]
    fn networks_without_our_label_are_found() {
        let network = |name: &str, labels: Value, subnets: &[&str]| {
            let config: Vec<Value> = subnets.iter().map(|subnet| serde_json::json!({ "Subnet": subnet })).collect();
            serde_json::json!({ "Name": name, "Labels": labels, "IPAM": { "Config": config } })
        };
        let networks = serde_json::json!([
            network("shop_default", serde_json::json!({}), &["10.244.3.0/24", "fd00::/64"]),
            network("ours", serde_json::json!({ "jaco.cluster_id": "c" }), &["10.244.0.0/26"]),
            { "Name": "host", "Labels": null, "IPAM": { "Config": null } },
        ]);
        let by = NetworkUser::Docker("shop_default".to_owned());
        assert_eq!(foreign_networks(&networks), [UsedNetwork { network: "10.244.3.0/24".parse().unwrap(), user: by }]);
    }
}
