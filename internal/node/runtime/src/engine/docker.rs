//! Talks to the Docker daemon over its Unix socket, negotiates the API version, and applies a timeout to each call.
//!
//! `requests` converts requests, and `convert` converts responses. No type of the client library leaves this module.

mod commands;
mod containers;
mod convert;
mod disk;
mod events;
mod exec;
mod exec_process;
mod files;
mod images;
mod incomplete_images;
mod logs;
mod mounted_volumes;
mod networks;
mod paced;
mod processes;
mod registry_auth;
mod requests;
mod versioned;
mod volumes;

use std::collections::{BTreeSet, HashMap};
use std::sync::RwLock;
use std::time::Duration;

use bollard::{API_DEFAULT_VERSION, Docker};
use futures_util::FutureExt;

use super::{ApiVersion, Call, Engine, EngineError, EngineVersion};
use processes::Processes;

/// Timeout for calls that only read or record something.
const SHORT_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for calls that create or remove something, which are slow on a busy disk.
const LONG_TIMEOUT: Duration = Duration::from_secs(120);
/// A client for the Docker daemon on a Unix socket.
pub struct DockerEngine {
    socket: String,
    /// Replaced by every [`Engine::version`] call, because the API version must be renegotiated after a Docker upgrade.
    client: RwLock<Option<Docker>>,
    processes: Processes,
    settings_cache: incomplete_images::SettingsCache,
    /// Docker's data directories, and the resource limits that it does not enforce.
    info: tokio::sync::OnceCell<jaco_types::EngineInfo>,
    /// Cached until the next version negotiation, because a Docker restart may enable or disable SELinux.
    has_selinux: RwLock<Option<bool>>,
}

impl DockerEngine {
    /// Creates a client for this socket path. It connects on first use.
    pub fn new(socket: impl Into<String>) -> Self {
        DockerEngine {
            socket: socket.into(),
            client: RwLock::new(None),
            processes: Processes::default(),
            settings_cache: Default::default(),
            info: Default::default(),
            has_selinux: RwLock::new(None),
        }
    }

    fn cached_client(&self) -> Option<Docker> {
        self.client.read().unwrap_or_else(std::sync::PoisonError::into_inner).clone()
    }

    async fn client(&self) -> Result<Docker, EngineError> {
        match self.cached_client() {
            Some(client) => Ok(client),
            None => self.negotiate().await.map(|(client, _)| client),
        }
    }

    async fn negotiate(&self) -> Result<(Docker, EngineVersion), EngineError> {
        // The library's own timeout must exceed all of our per-call timeouts.
        let docker = Docker::connect_with_unix(&self.socket, 24 * 3600, API_DEFAULT_VERSION)
            .map_err(|error| convert::error(&self.socket, "connect", &error))?;
        let docker = self.with_timeout("version", SHORT_TIMEOUT, docker.negotiate_version()).await?;
        let version = self.with_timeout("version", SHORT_TIMEOUT, docker.version()).await?;
        let client_version = docker.client_version();
        let api = ApiVersion(
            u32::try_from(client_version.major_version).unwrap_or_default(),
            u32::try_from(client_version.minor_version).unwrap_or_default(),
        );
        let docker = docker.with_request_modifier(move |request| {
            versioned::with_version(registry_auth::with_url_alphabet(request), api)
        });
        *self.client.write().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(docker.clone());
        *self.has_selinux.write().unwrap_or_else(std::sync::PoisonError::into_inner) = None;
        Ok((docker, EngineVersion { engine: version.version.unwrap_or_default(), api }))
    }

    async fn with_timeout<T>(
        &self,
        operation: &str,
        timeout: Duration,
        call: impl Future<Output = Result<T, bollard::errors::Error>>,
    ) -> Result<T, EngineError> {
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => {
                let failure = convert::error(&self.socket, operation, &error);
                // A different Docker version may serve the next call, so renegotiate the API version.
                if versioned::is_version_rejected(&error) || matches!(failure, EngineError::Unreachable { .. }) {
                    *self.client.write().unwrap_or_else(std::sync::PoisonError::into_inner) = None;
                }
                Err(failure)
            }
            Err(_) => Err(EngineError::Timeout { operation: operation.to_owned(), seconds: timeout.as_secs() }),
        }
    }
}

impl Engine for DockerEngine {
    fn version(&self) -> Call<'_, EngineVersion> {
        async move { self.negotiate().await.map(|(_, version)| version) }.boxed()
    }

    fn ping(&self) -> Call<'_, ()> {
        async move {
            let docker = self.client().await?;
            self.with_timeout("ping", SHORT_TIMEOUT, docker.ping()).await.map(|_| ())
        }
        .boxed()
    }

    fn has_selinux(&self) -> Call<'_, bool> {
        async move {
            let docker = self.client().await?;
            if let Some(cached) = *self.has_selinux.read().unwrap_or_else(std::sync::PoisonError::into_inner) {
                return Ok(cached);
            }
            let options = self.with_timeout("info", SHORT_TIMEOUT, docker.info()).await?.security_options;
            let found = options.into_iter().flatten().any(|option| option.starts_with("name=selinux"));
            *self.has_selinux.write().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(found);
            Ok(found)
        }
        .boxed()
    }

    fn runtimes(&self) -> Call<'_, BTreeSet<String>> {
        async move {
            let docker = self.client().await?;
            Ok(self
                .with_timeout("info", SHORT_TIMEOUT, docker.info())
                .await?
                .runtimes
                .unwrap_or_default()
                .into_keys()
                .collect())
        }
        .boxed()
    }
}

fn by_label(label: &str, value: &str) -> HashMap<String, Vec<String>> {
    HashMap::from([("label".to_owned(), vec![format!("{label}={value}")])])
}

fn optional<T>(result: Result<T, EngineError>) -> Result<Option<T>, EngineError> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

fn ignore_not_found(result: Result<(), EngineError>) -> Result<(), EngineError> {
    optional(result).map(|_| ())
}
