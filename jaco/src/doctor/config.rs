//! Reads the daemon configuration, which defines the paths, ports and addresses that `doctor` checks.
//!
//! `jacod config` prints the effective settings, or the reason why the daemon would not start. If `jacod` is not
//! installed yet, the required keys are read directly from the file.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use ipnet::Ipv4Net;
use serde::Deserialize;
use tokio::process::Command;

use super::facts::{FileState, Listener};

/// Timeout for `jacod config`, which only reads one file.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(5);

/// The keys that `doctor` needs, with the daemon's defaults.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct File {
    data_dir: PathBuf,
    docker_socket: PathBuf,
    listen_addr: String,
    cluster_addr: String,
    http_addr: String,
    https_addr: String,
    metrics_addr: String,
    ipam_pool: String,
}

impl Default for File {
    fn default() -> Self {
        File {
            data_dir: jaco_defaults::DATA_DIR.into(),
            docker_socket: jaco_defaults::DOCKER_SOCKET.into(),
            listen_addr: jaco_defaults::LISTEN_ADDR.into(),
            cluster_addr: jaco_defaults::CLUSTER_ADDR.into(),
            http_addr: jaco_defaults::HTTP_ADDR.into(),
            https_addr: jaco_defaults::HTTPS_ADDR.into(),
            metrics_addr: jaco_defaults::METRICS_ADDR.into(),
            ipam_pool: jaco_defaults::IPAM_POOL.into(),
        }
    }
}

/// The settings that `doctor` needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The daemon's data directory.
    pub data_dir: PathBuf,
    /// The Docker socket.
    pub docker_socket: PathBuf,
    /// The daemon's TCP ports.
    pub ports: Vec<(Listener, u16)>,
    /// The address pool for container subnets, or `None` if the value is not a valid network.
    pub pool: Option<Ipv4Net>,
    /// Whether these settings come from a file that the daemon accepts.
    pub file: FileState,
}

/// Queries `jacod` for the effective settings. If it rejects the file, the settings are read directly from the file.
pub async fn read(path: &Path, daemon_path: &Path) -> Settings {
    let from_file = read_file(path);
    let Some(output) = query_daemon(path, daemon_path).await else { return from_file };
    let state = if from_file.file == FileState::Present { FileState::Present } else { FileState::Absent };
    match output.and_then(|text| to_settings(parse(&text)?, state)) {
        Ok(effective) => effective,
        Err(reason) => Settings { file: FileState::Rejected(reason), ..from_file },
    }
}

/// Returns the output of `jacod config`, or the reason why it failed. Returns `None` if the binary is missing or times
/// out.
async fn query_daemon(path: &Path, daemon_path: &Path) -> Option<Result<String, String>> {
    let mut command = Command::new(daemon_path);
    command.arg("--config").arg(path).arg("config").stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(CONFIG_TIMEOUT, command.output()).await.ok()?.ok()?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() {
        return Some(Ok(text(&output.stdout)));
    }
    let reason = text(&output.stderr);
    Some(Err(reason.strip_prefix("jacod: ").unwrap_or(&reason).to_owned()))
}

/// Reads the settings from the file. If it is missing or invalid, the defaults are returned.
fn read_file(path: &Path) -> Settings {
    let read = match std::fs::read_to_string(path) {
        Ok(text) => parse(&text).and_then(|file| to_settings(file, FileState::Present)),
        Err(error) if error.kind() == ErrorKind::NotFound => return defaults(),
        Err(error) => Err(error.to_string()),
    };
    read.unwrap_or_else(|reason| Settings { file: FileState::Rejected(reason), ..defaults() })
}

fn defaults() -> Settings {
    let File { data_dir, docker_socket, .. } = File::default();
    let without_ports = Settings { data_dir, docker_socket, ports: Vec::new(), pool: None, file: FileState::Absent };
    to_settings(File::default(), FileState::Absent).unwrap_or(without_ports)
}

fn parse(text: &str) -> Result<File, String> {
    if jaco_defaults::sets_no_key(text) {
        return Ok(File::default());
    }
    serde_saphyr::from_str(text).map_err(|error| error.to_string())
}

fn to_settings(file: File, state: FileState) -> Result<Settings, String> {
    let addresses = [
        (Listener::Http, &file.http_addr),
        (Listener::Https, &file.https_addr),
        (Listener::Api, &file.listen_addr),
        (Listener::Cluster, &file.cluster_addr),
        (Listener::Metrics, &file.metrics_addr),
    ];
    let ports = addresses
        .into_iter()
        .map(|(listener, address)| match address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()) {
            Some(port) => Ok((listener, port)),
            None => Err(format!("{}: {address:?} must have the form host:port", listener.key())),
        })
        .collect::<Result<Vec<_>, _>>()?;
    let pool = file.ipam_pool.parse().ok();
    Ok(Settings { data_dir: file.data_dir, docker_socket: file.docker_socket, ports, pool, file: state })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(text: &str) -> Settings {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("jacod.yaml");
        std::fs::write(&path, text).unwrap();
        read_file(&path)
    }

    /// Writes a shell script that stands in for `jacod`.
    fn fake_daemon(dir: &Path, script: &str) -> PathBuf {
        let path = dir.join("jacod");
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        path
    }

    #[tokio::test]
    async fn the_settings_that_jacod_reports_are_used() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("jacod.yaml");
        std::fs::write(&path, "ipam_pool: 10.9.0.0/16\nhttp_addr: 127.0.0.1:8080\n").unwrap();
        let accepting = fake_daemon(dir.path(), "echo '# ipam_pool: of the cluster'; echo 'ipam_pool: 10.8.0.0/16'");
        let found = read(&path, &accepting).await;
        assert_eq!((found.pool, found.file), ("10.8.0.0/16".parse().ok(), FileState::Present));

        let rejecting = fake_daemon(dir.path(), "echo 'jacod: listen_addr: no private address' >&2; exit 1");
        let found = read(&path, &rejecting).await;
        assert_eq!((found.pool, found.ports[0].1), ("10.9.0.0/16".parse().ok(), 8080), "as in the file");
        assert_eq!(found.file, FileState::Rejected("listen_addr: no private address".to_owned()));

        let found = read(&path, Path::new("/nonexistent/jacod")).await;
        assert_eq!(
            (found.pool, found.file),
            ("10.9.0.0/16".parse().ok(), FileState::Present),
            "there is no program yet"
        );
    }

    #[test]
    fn paths_and_ports_come_from_the_daemons_file() {
        let found = of("data_dir: /srv/jaco\nhttp_addr: 127.0.0.1:8080\nlisten_addr: '[::]:9000'\nwg_port: 1\n");
        assert_eq!((found.data_dir, found.file), ("/srv/jaco".into(), FileState::Present));
        assert_eq!(found.docker_socket, PathBuf::from("/var/run/docker.sock"), "not in the file");
        let numbers: Vec<u16> = found.ports.iter().map(|(_, number)| *number).collect();
        assert_eq!(numbers, [8080, 443, 9000, 7001, 7002]);
    }

    #[test]
    fn without_a_file_or_with_an_empty_one_the_defaults_are_used() {
        let none = read_file(Path::new("/nonexistent/jacod.yaml"));
        assert_eq!((none.file.clone(), none.ports.len()), (FileState::Absent, 5));
        let empty = of("# nothing\n\n");
        assert_eq!((empty.data_dir, empty.ports, empty.file), (none.data_dir, none.ports, FileState::Present));
    }

    #[test]
    fn an_invalid_file_is_reported_and_the_defaults_are_used() {
        for (text, expected) in [("http_addr: eighty\n", "http_addr"), ("data_dir: [\n", ""), ("[]\n", "")] {
            let found = of(text);
            assert!(
                matches!(&found.file, FileState::Rejected(reason) if reason.contains(expected)),
                "{text}: {found:?}"
            );
            assert_eq!(found.ports, defaults().ports);
        }
    }
}
