//! Talks to a Docker engine over its Unix socket.

mod convert;
mod data;
mod disk;
mod exec;
mod exec_process;
mod images;
mod incomplete_images;
mod log;
mod login;
mod mounted_volumes;
mod paced;
mod past;
mod processes;
mod requests;
mod versioned;

use std::collections::{BTreeSet, HashMap};
use std::future::Future;
use std::sync::RwLock;
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, NetworkConnectRequest, NetworkDisconnectRequest};
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, EventsOptionsBuilder, InspectContainerOptions, InspectNetworkOptions,
    KillContainerOptionsBuilder, ListContainersOptionsBuilder, ListNetworksOptions, ListNetworksOptionsBuilder,
    RemoveContainerOptionsBuilder, RemoveVolumeOptions, RenameContainerOptionsBuilder, StartContainerOptions,
    StatsOptionsBuilder, StopContainerOptionsBuilder,
};
use bollard::{API_DEFAULT_VERSION, Docker};
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt, stream};

use super::{
    ApiVersion, Container, ContainerEvent, Endpoint, Engine, EngineError, EnginePast, EngineVersion, ExecCommand,
    LogOptions, Network, NewContainer, NewNetwork, NewVolume, OutputChunk, StartedExec, TerminalSize, Volume,
};

use crate::engine::Counters;
use processes::Processes;

/// Time limit of calls that only read or record something.
const SHORT: Duration = Duration::from_secs(20);
/// Time limit of calls that make or remove something: these are slow on a busy disk.
const LONG: Duration = Duration::from_secs(120);
/// Minor API version of engine 29.
const FIRST_API_WITH_NFTABLES: usize = 52;
/// The events that the reconciler needs. The `exec_*` events are left out: they would wake it at every health check.
const EVENTS: &[&str] = &[
    "create",
    "start",
    "restart",
    "die",
    "oom",
    "destroy",
    "rename",
    "health_status",
    "pause",
    "unpause",
    "kill",
    "stop",
];

/// A Docker engine behind its unix socket.
pub struct DockerEngine {
    socket: String,
    /// Replaced by every [`Engine::version`]: after an upgrade of the engine the API version must be negotiated again.
    client: RwLock<Option<Docker>>,
    processes: Processes,
    known_settings: incomplete_images::KnownSettings,
    /// The folder of the engine's data.
    root: tokio::sync::OnceCell<Option<String>>,
    /// Forgotten with each negotiation, as a restart of the engine may change it.
    has_selinux: RwLock<Option<bool>>,
}

impl DockerEngine {
    /// A driver for the engine at this socket path; connects on first use.
    pub fn new(socket: impl Into<String>) -> Self {
        DockerEngine {
            socket: socket.into(),
            client: RwLock::new(None),
            processes: Processes::default(),
            known_settings: Default::default(),
            root: Default::default(),
            has_selinux: RwLock::new(None),
        }
    }

    fn known_client(&self) -> Option<Docker> {
        self.client.read().unwrap_or_else(std::sync::PoisonError::into_inner).clone()
    }

    async fn client(&self) -> Result<Docker, EngineError> {
        match self.known_client() {
            Some(client) => Ok(client),
            None => self.negotiate().await.map(|(client, _)| client),
        }
    }

    async fn negotiate(&self) -> Result<(Docker, EngineVersion), EngineError> {
        // The client's own timeout must be longer than all of ours, which differ by call.
        let docker = Docker::connect_with_unix(&self.socket, 24 * 3600, API_DEFAULT_VERSION)
            .map_err(|error| convert::error(&self.socket, "connect", &error))?;
        let docker = self.bounded("version", SHORT, docker.negotiate_version()).await?;
        let version = self.bounded("version", SHORT, docker.version()).await?;
        let client_version = docker.client_version();
        let api = ApiVersion(
            u32::try_from(client_version.major_version).unwrap_or_default(),
            u32::try_from(client_version.minor_version).unwrap_or_default(),
        );
        let docker = docker
            .with_request_modifier(move |request| versioned::with_version(login::with_url_alphabet(request), api));
        *self.client.write().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(docker.clone());
        *self.has_selinux.write().unwrap_or_else(std::sync::PoisonError::into_inner) = None;
        Ok((docker, EngineVersion { engine: version.version.unwrap_or_default(), api }))
    }

    async fn bounded<T>(
        &self,
        operation: &str,
        bound: Duration,
        call: impl Future<Output = Result<T, bollard::errors::Error>>,
    ) -> Result<T, EngineError> {
        match tokio::time::timeout(bound, call).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => {
                let failure = convert::error(&self.socket, operation, &error);
                // Another engine may answer the next call, so its version is negotiated again.
                if versioned::is_refused(&error) || matches!(failure, EngineError::Unreachable { .. }) {
                    *self.client.write().unwrap_or_else(std::sync::PoisonError::into_inner) = None;
                }
                Err(failure)
            }
            Err(_) => Err(EngineError::Timeout { operation: operation.to_owned(), seconds: bound.as_secs() }),
        }
    }

    async fn describe(&self, container: &str) -> Result<Option<ContainerInspectResponse>, EngineError> {
        let docker = self.client().await?;
        let call = docker.inspect_container(container, None::<InspectContainerOptions>);
        let answer = present(self.bounded("inspect", SHORT, call).await)?;
        Ok(answer.inspect(|answer| self.processes.learn(answer)))
    }
}

impl Engine for DockerEngine {
    fn version(&self) -> BoxFuture<'_, Result<EngineVersion, EngineError>> {
        async move { self.negotiate().await.map(|(_, version)| version) }.boxed()
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            self.bounded("ping", SHORT, docker.ping()).await.map(|_| ())
        }
        .boxed()
    }

    fn runtimes(&self) -> BoxFuture<'_, Result<BTreeSet<String>, EngineError>> {
        async move {
            let docker = self.client().await?;
            Ok(self.bounded("info", SHORT, docker.info()).await?.runtimes.unwrap_or_default().into_keys().collect())
        }
        .boxed()
    }

    fn has_selinux(&self) -> BoxFuture<'_, Result<bool, EngineError>> {
        async move {
            let docker = self.client().await?;
            if let Some(known) = *self.has_selinux.read().unwrap_or_else(std::sync::PoisonError::into_inner) {
                return Ok(known);
            }
            let options = self.bounded("info", SHORT, docker.info()).await?.security_options;
            let found = options.into_iter().flatten().any(|option| option.starts_with("name=selinux"));
            *self.has_selinux.write().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(found);
            Ok(found)
        }
        .boxed()
    }

    fn create_container<'a>(
        &'a self,
        name: &'a str,
        platform: Option<&'a str>,
        body: NewContainer,
    ) -> BoxFuture<'a, Result<String, EngineError>> {
        async move {
            let docker = self.client().await?;
            let mut options = CreateContainerOptionsBuilder::new().name(name);
            if let Some(platform) = platform {
                options = options.platform(platform);
            }
            let call = docker.create_container(Some(options.build()), requests::container(body));
            self.bounded("create container", LONG, call).await.map(|created| created.id)
        }
        .boxed()
    }

    fn start<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            self.bounded("start", LONG, docker.start_container(container, None::<StartContainerOptions>)).await
        }
        .boxed()
    }

    fn stop<'a>(&'a self, container: &'a str, grace: Duration) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            let options = StopContainerOptionsBuilder::new().t(convert::whole_seconds(grace)).build();
            let bound = grace.saturating_add(LONG);
            gone_is_fine(self.bounded("stop", bound, docker.stop_container(container, Some(options))).await)
        }
        .boxed()
    }

    fn kill<'a>(&'a self, container: &'a str, signal: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            let options = KillContainerOptionsBuilder::new().signal(signal).build();
            self.bounded("kill", LONG, docker.kill_container(container, Some(options))).await
        }
        .boxed()
    }

    fn unpause<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        async move { self.bounded("unpause", LONG, self.client().await?.unpause_container(container)).await }.boxed()
    }

    fn remove<'a>(
        &'a self,
        container: &'a str,
        kept_volumes: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            let call = docker.inspect_container(container, None::<InspectContainerOptions>);
            let found = match self.bounded("inspect", SHORT, call).await {
                Ok(found) => Some(found),
                Err(error) if error.is_not_found() => return Ok(()),
                // A container that the engine cannot describe is removed all the same.
                Err(_) => None,
            };
            // The engine can only remove all anonymous volumes or none. If some stay, the others are removed one by one below.
            let keeps_some = !kept_volumes.is_empty();
            let options = RemoveContainerOptionsBuilder::new().v(!keeps_some).force(true).build();
            gone_is_fine(self.bounded("remove", LONG, docker.remove_container(container, Some(options))).await)?;
            let volumes = found.map(|found| mounted_volumes::of_container(&found, keeps_some)).unwrap_or_default();
            for volume in volumes.difference(kept_volumes) {
                let call = docker.remove_volume(volume, None::<RemoveVolumeOptions>);
                match gone_is_fine(self.bounded("remove volume", LONG, call).await) {
                    // A conflict means that the replica's next container uses the volume.
                    Ok(()) | Err(EngineError::Conflict { .. }) => {}
                    // No error: a retry would not find the volume, because its container is gone.
                    Err(error) => {
                        tracing::warn!(%volume, %error, "a volume that no container has any more is left behind")
                    }
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            let options = RenameContainerOptionsBuilder::new().name(name).build();
            self.bounded("rename", SHORT, docker.rename_container(container, options)).await
        }
        .boxed()
    }

    fn inspect<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<Option<Container>, EngineError>> {
        async move { self.describe(container).await?.map(convert::container).transpose() }.boxed()
    }

    fn has_process<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<bool, EngineError>> {
        async move { Ok(self.describe(container).await?.is_some_and(|answer| self.processes.lives(&answer))) }.boxed()
    }

    fn list<'a>(&'a self, label: &'a str, value: &'a str) -> BoxFuture<'a, Result<Vec<String>, EngineError>> {
        async move {
            let docker = self.client().await?;
            let options = ListContainersOptionsBuilder::new().all(true).filters(&by_label(label, value)).build();
            let found = self.bounded("list containers", SHORT, docker.list_containers(Some(options))).await?;
            Ok(found.into_iter().filter_map(|container| container.id).collect())
        }
        .boxed()
    }

    fn create_network(&self, network: NewNetwork) -> BoxFuture<'_, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            self.bounded("create network", LONG, docker.create_network(requests::network(network))).await.map(|_| ())
        }
        .boxed()
    }

    fn remove_network<'a>(&'a self, network: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            gone_is_fine(self.bounded("remove network", LONG, docker.remove_network(network)).await)
        }
        .boxed()
    }

    fn network<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, EngineError>> {
        async move {
            let docker = self.client().await?;
            let call = docker.inspect_network(name, None::<InspectNetworkOptions>);
            let found = present(self.bounded("inspect network", SHORT, call).await)?;
            // The engine also finds networks by a prefix of their id.
            Ok(found.map(convert::inspected_network).filter(|network| network.name == name))
        }
        .boxed()
    }

    fn networks<'a>(&'a self, label: &'a str, value: &'a str) -> BoxFuture<'a, Result<Vec<Network>, EngineError>> {
        async move {
            let docker = self.client().await?;
            let options = ListNetworksOptionsBuilder::new().filters(&by_label(label, value)).build();
            let found = self.bounded("list networks", SHORT, docker.list_networks(Some(options))).await?;
            Ok(found.into_iter().map(convert::network).collect())
        }
        .boxed()
    }

    fn all_networks(&self) -> BoxFuture<'_, Result<Vec<Network>, EngineError>> {
        async move {
            let docker = self.client().await?;
            let found = self.bounded("list networks", SHORT, docker.list_networks(None::<ListNetworksOptions>)).await?;
            Ok(found.into_iter().map(convert::network).collect())
        }
        .boxed()
    }

    fn connect<'a>(
        &'a self,
        network: &'a str,
        container: &'a str,
        endpoint: Endpoint,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            let request = NetworkConnectRequest {
                container: container.to_owned(),
                endpoint_config: Some(requests::endpoint(endpoint)),
            };
            self.bounded("connect", LONG, docker.connect_network(network, request)).await
        }
        .boxed()
    }

    fn disconnect<'a>(&'a self, network: &'a str, container: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            let request = NetworkDisconnectRequest { container: container.to_owned(), force: Some(true) };
            self.bounded("disconnect", LONG, docker.disconnect_network(network, request)).await
        }
        .boxed()
    }

    fn uses_nftables(&self) -> BoxFuture<'_, Result<bool, EngineError>> {
        async move {
            let docker = self.client().await?;
            // The question starts several programs, so engines that have no choice are not asked.
            if docker.client_version().minor_version < FIRST_API_WITH_NFTABLES {
                return Ok(false);
            }
            let backend = self.bounded("info", SHORT, docker.info()).await?.firewall_backend;
            Ok(backend.and_then(|backend| backend.driver).is_some_and(|driver| driver.starts_with("nftables")))
        }
        .boxed()
    }

    fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Volume>, EngineError>> {
        async move {
            let docker = self.client().await?;
            let found = self.bounded("inspect volume", SHORT, docker.inspect_volume(name)).await;
            present(found.map(data::volume))
        }
        .boxed()
    }

    fn create_volume(&self, volume: NewVolume) -> BoxFuture<'_, Result<(), EngineError>> {
        async move {
            let docker = self.client().await?;
            self.bounded("create volume", LONG, docker.create_volume(requests::volume(volume))).await.map(|_| ())
        }
        .boxed()
    }

    fn events<'a>(
        &'a self,
        label: &'a str,
        value: &'a str,
        since: u64,
    ) -> BoxStream<'a, Result<ContainerEvent, EngineError>> {
        let connected = async move {
            let docker = match self.client().await {
                Ok(docker) => docker,
                Err(error) => return stream::iter([Err(error)]).boxed(),
            };
            let mut filters = by_label(label, value);
            filters.insert("type".to_owned(), vec!["container".to_owned()]);
            filters.insert("event".to_owned(), EVENTS.iter().map(|&event| event.to_owned()).collect());
            let options = EventsOptionsBuilder::new().since(&since.to_string()).filters(&filters).build();
            let socket = self.socket.clone();
            docker
                .events(Some(options))
                .map(move |event| match event {
                    Ok(event) => convert::event(event),
                    Err(error) => Err(convert::error(&socket, "events", &error)),
                })
                .boxed()
        };
        stream::once(connected).flatten().boxed()
    }

    fn past<'a>(&'a self, label: &'a str, value: &'a str) -> BoxFuture<'a, Result<EnginePast, EngineError>> {
        async move {
            Ok(EnginePast { started_at_ms: self.start_time().await?, signals: self.past_signals(label, value).await? })
        }
        .boxed()
    }

    fn logs<'a>(
        &'a self,
        container: &'a str,
        options: LogOptions,
    ) -> BoxStream<'static, Result<OutputChunk, EngineError>> {
        let Some(docker) = self.known_client() else {
            let error =
                EngineError::Unreachable { socket: self.socket.clone(), reason: "not connected yet".to_owned() };
            return stream::iter([Err(error)]).boxed();
        };
        log::read(self.socket.clone(), &docker.client_version().to_string(), container, options)
    }

    fn counters<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<Option<Counters>, EngineError>> {
        async move {
            let docker = self.client().await?;
            let options = StatsOptionsBuilder::new().stream(false).one_shot(true).build();
            let mut answers = std::pin::pin!(docker.stats(container, Some(options)));
            let answer = async { answers.next().await.transpose() };
            let answer = self.bounded("stats", SHORT, answer).await?;
            Ok(answer.and_then(convert::counters))
        }
        .boxed()
    }

    fn exec<'a>(&'a self, container: &'a str, command: ExecCommand) -> BoxFuture<'a, Result<StartedExec, EngineError>> {
        self.start_exec(container, command).boxed()
    }

    fn resize_exec<'a>(&'a self, exec: &'a str, size: TerminalSize) -> BoxFuture<'a, Result<(), EngineError>> {
        self.resize(exec, size).boxed()
    }

    fn exec_process<'a>(&'a self, exec: &'a str) -> BoxFuture<'a, Result<Option<i32>, EngineError>> {
        self.process_of(exec).boxed()
    }

    fn exec_exit_code<'a>(&'a self, exec: &'a str) -> BoxFuture<'a, Result<i64, EngineError>> {
        self.exit_code(exec).boxed()
    }
}

fn by_label(label: &str, value: &str) -> HashMap<String, Vec<String>> {
    HashMap::from([("label".to_owned(), vec![format!("{label}={value}")])])
}

fn present<T>(result: Result<T, EngineError>) -> Result<Option<T>, EngineError> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error),
    }
}

fn gone_is_fine(result: Result<(), EngineError>) -> Result<(), EngineError> {
    present(result).map(|_| ())
}
