//! Simulates a container engine in memory, for tests.
//!
//! It follows the rules of a real engine that the reconciler depends on, and fails on demand.

mod data;
mod images;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use jaco_state::Clock;
use tokio::io::AsyncReadExt;
use tokio::sync::broadcast;

use super::{
    ApiVersion, Container, ContainerEvent, Endpoint, Engine, EngineError, EnginePast, EngineVersion, ExecCommand,
    Health, LogOptions, MountSource, Network, NewContainer, NewNetwork, NewVolume, OutputChunk, OutputStream,
    ProcessState, SentSignal, StartedExec, TerminalSize, Volume,
};
use crate::anonymous_volumes;
use crate::engine::Counters;

/// What a pull of an image does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PullBehaviour {
    /// The image is there after it.
    Succeeds,
    /// The registry refuses with this text.
    Fails(String),
    /// The pull never ends.
    Hangs,
}

/// The engine's objects and its behaviour.
#[derive(Default)]
pub struct State {
    /// Containers by id.
    pub containers: BTreeMap<String, Container>,
    /// Networks by name.
    pub networks: BTreeMap<String, Network>,
    /// Whether the engine writes its rules with nftables.
    pub uses_nftables: bool,
    /// Ranges that the engine refuses for networks.
    pub refused_ranges: Vec<String>,
    /// Volumes by name.
    pub volumes: BTreeMap<String, Volume>,
    /// The names that local images have come with. Such a name is also the id of its image.
    pub images: Vec<String>,
    /// The images that were given a tag, by that tag.
    pub tags: BTreeMap<String, String>,
    /// A platform that no image has.
    pub lacking_platform: Option<String>,
    /// When images were built.
    pub images_created_ms: BTreeMap<String, u64>,
    /// Paths at which images declare volumes.
    pub image_volumes: BTreeMap<String, Vec<String>>,
    /// How pulls behave, by image; a pull of any other image is refused.
    pub pulls: BTreeMap<String, PullBehaviour>,
    /// Images of all pulls so far, also of failed ones.
    pub pulled: Vec<String>,
    /// Health that containers with a health check have after their start.
    pub health_at_start: Option<Health>,
    /// Whether lists hold all containers, whatever the filter.
    pub ignores_filters: bool,
    /// Names of containers whose description cannot be read.
    pub unreadable: Vec<String>,
    /// Ids of containers whose process has ended, while the engine still describes them as running.
    pub ended_unnoticed: Vec<String>,
    /// How long a start waits before the container runs.
    pub start_waits: Duration,
    /// How long a start takes to answer when the container runs.
    pub start_takes: Duration,
    /// Whether the engine is away.
    pub down: bool,
    /// Calls that changed something, as text.
    pub calls: Vec<String>,
    /// Exit codes of the commands that were run in containers, by id.
    pub execs: BTreeMap<String, i64>,
    /// Whether commands never get a process.
    pub execs_hang: bool,
    /// Whether commands do not end.
    pub execs_go_on: bool,
    /// Returns what containers have used.
    pub counters: Option<CountersOf>,
    /// Plays the helper containers. Without it none can be started.
    pub helper: Option<HelperOn>,
    /// The input and output of the next helper container that mounts no volume.
    pub freezer: Option<StartedExec>,
    past: EnginePast,
    next: u64,
}

/// Returns what the container with this id has used; `None` when it does not run.
pub type CountersOf = Box<dyn Fn(&str) -> Option<Counters> + Send>;

/// Returns the input and output of a helper container that mounts this volume.
pub type HelperOn = Box<dyn Fn(&mut Volume) -> StartedExec + Send>;

/// The engine.
pub struct FakeEngine {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    events: broadcast::Sender<Option<ContainerEvent>>,
}

impl FakeEngine {
    /// An empty engine.
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(FakeEngine { clock, state: Mutex::new(State::default()), events: broadcast::channel(4096).0 })
    }

    /// The engine's state, to read or to change.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes a container and sends an event about it.
    pub fn change(&self, name: &str, action: &str, change: impl FnOnce(&mut Container, u64)) {
        let now = self.clock.now_ms();
        let mut state = self.state();
        if let Some(container) = state.containers.values_mut().find(|container| container.name == name) {
            change(container, now);
            let id = container.id.clone();
            drop(state);
            self.send_event(&id, action);
        }
    }

    /// Ends a container's process.
    pub fn exit(&self, name: &str, code: i64) {
        self.change(name, "die", |container, now| {
            container.state = ProcessState::Exited;
            container.exit_code = code;
            container.finished_at_ms = Some(now);
        });
    }

    /// Sends a container a signal, which has no effect by itself.
    pub fn signal(&self, name: &str, number: i32) {
        let signal = Some(SentSignal { number, at_ms: self.clock.now_ms() });
        let mut state = self.state();
        let Ok(container) = state.find(name).map(|found| found.id.clone()) else { return };
        let event = ContainerEvent { container, action: "kill".to_owned(), signal, memory_kill_ms: None };
        state.past.signals.push(event.clone());
        let _nobody_listens = self.events.send(Some(event));
    }

    /// Sets the result of a container's health check.
    pub fn health(&self, name: &str, health: Health) {
        self.change(name, "health_status", |container, _| container.health = Some(health));
    }

    /// The engine goes away; with `stop_all` it stops its containers first.
    pub fn go_down(&self, stop_all: bool) {
        let names: Vec<String> =
            self.state().containers.values().filter(|c| c.is_up()).map(|container| container.name.clone()).collect();
        for name in names.iter().filter(|_| stop_all) {
            self.exit(name, 0);
        }
        self.state().down = true;
        let _nobody_listens = self.events.send(None);
    }

    /// The engine has started again.
    pub fn come_back(&self) {
        let mut state = self.state();
        state.down = false;
        state.past = EnginePast { started_at_ms: Some(self.clock.now_ms()), signals: Vec::new() };
    }

    fn send_event(&self, id: &str, action: &str) {
        let _nobody_listens = self.events.send(Some(ContainerEvent {
            container: id.to_owned(),
            action: action.to_owned(),
            signal: None,
            memory_kill_ms: (action == "oom").then(|| self.clock.now_ms()),
        }));
    }

    fn answer<T>(&self, work: impl FnOnce(&mut State, u64) -> Result<T, EngineError>) -> Result<T, EngineError> {
        let now = self.clock.now_ms();
        let mut state = self.state();
        if state.down {
            return Err(away());
        }
        work(&mut state, now)
    }
}

fn away() -> EngineError {
    EngineError::Unreachable { socket: "fake".to_owned(), reason: "it is down".to_owned() }
}

fn missing(what: &str, name: &str) -> EngineError {
    EngineError::NotFound { message: format!("No such {what}: {name}") }
}

fn ready<'a, T: Send + 'a>(value: T) -> BoxFuture<'a, T> {
    std::future::ready(value).boxed()
}

impl State {
    fn find(&mut self, container: &str) -> Result<&mut Container, EngineError> {
        let found = self.containers.values_mut().find(|c| c.id == container || c.name == container);
        found.ok_or_else(|| missing("container", container))
    }

    fn create(&mut self, name: &str, body: NewContainer, now: u64) -> Result<String, EngineError> {
        let image = body.image;
        if self.image_id(&image).is_none() {
            return Err(missing("image", &image));
        }
        if self.containers.values().any(|container| container.name == name) {
            return Err(EngineError::Conflict { message: format!("the name {name:?} is in use") });
        }
        let host = body.host;
        let volumes_from = host.volumes_from;
        let shared = volumes_from.iter().filter_map(|text| self.containers.get(text.split(':').next()?));
        let mut sources: BTreeSet<String> = shared.flat_map(|container| container.sources.clone()).collect();
        let mut anonymous: BTreeMap<String, String> = BTreeMap::new();
        let mounts = host.mounts.unwrap_or_default();
        let declared = self.image_volumes.get(&image).into_iter().flatten().cloned();
        let unnamed = mounts.iter().filter(|mount| mount.source == MountSource::Anonymous);
        for target in unnamed.map(|mount| mount.target.clone()).chain(declared) {
            if mounts.iter().all(|mount| mount.source.name().is_none() || mount.target != target) {
                self.next += 1;
                anonymous.insert(target, format!("{:064x}", self.next));
            }
        }
        for mount in mounts {
            match mount.source {
                MountSource::Bind { path, .. } if path.contains("missing") => {
                    let message =
                        format!("invalid mount config for type \"bind\": bind source path does not exist: {path}");
                    return Err(EngineError::Refused { status: 400, message });
                }
                MountSource::Bind { path: source, .. } | MountSource::Volume { name: source, .. } => {
                    sources.insert(source);
                }
                MountSource::TakenOver { name } => {
                    anonymous.insert(mount.target, name);
                }
                MountSource::Anonymous | MountSource::Tmpfs { .. } => {}
            }
        }
        for name in anonymous.values() {
            let (labels, mountpoint, options) = Default::default();
            self.volumes.entry(name.clone()).or_insert(Volume { name: name.clone(), labels, mountpoint, options });
        }
        self.next += 1;
        let id = format!("{:064x}", self.next);
        let joined = body.networks.unwrap_or_default();
        let labels = body.labels;
        let left_volumes = anonymous_volumes::left_volumes(&labels);
        let container = Container {
            id: id.clone(),
            name: name.to_owned(),
            labels,
            image,
            created_at_ms: now,
            state: ProcessState::Created,
            health: body.healthcheck.map(|_| Health::Starting),
            last_health_at_ms: None,
            exit_code: 0,
            oom_killed: false,
            error: String::new(),
            started_at_ms: None,
            finished_at_ms: None,
            stop_grace: body
                .stop_grace
                .map(|grace| Duration::from_secs(grace.as_secs() + u64::from(grace.subsec_nanos() > 0))),
            networks: joined.into_iter().map(|(name, endpoint)| (name, endpoint.address.map(IpAddr::V4))).collect(),
            network_namespace: String::new(),
            resolv_conf: None,
            shares: [host.network_mode, host.pid_mode, host.ipc_mode]
                .into_iter()
                .flatten()
                .filter_map(|mode| mode.strip_prefix("container:").map(str::to_owned))
                .collect(),
            sources,
            anonymous,
            left_volumes,
            borrows_volumes: !volumes_from.is_empty(),
            has_log: true,
            tty: body.tty.unwrap_or_default(),
            health_output: String::new(),
            last_log: String::new(),
            files: Default::default(),
        };
        self.calls.push(format!("create {name}"));
        self.containers.insert(id.clone(), container);
        Ok(id)
    }
}

impl Engine for FakeEngine {
    fn version(&self) -> BoxFuture<'_, Result<EngineVersion, EngineError>> {
        ready(self.answer(|_, _| Ok(EngineVersion { engine: "fake".to_owned(), api: ApiVersion(1, 41) })))
    }

    fn ping(&self) -> BoxFuture<'_, Result<(), EngineError>> {
        ready(self.answer(|_, _| Ok(())))
    }

    fn create_container<'a>(
        &'a self,
        name: &'a str,
        platform: Option<&'a str>,
        body: NewContainer,
    ) -> BoxFuture<'a, Result<String, EngineError>> {
        if self.state().lacking_platform.as_deref().is_some_and(|lacking| platform == Some(lacking)) {
            let message = "image was found but does not match the specified platform".to_owned();
            return ready(Err(EngineError::NotFound { message }));
        }
        let created = self.answer(|state, now| state.create(name, body, now));
        if let Ok(id) = &created {
            self.send_event(id, "create");
        }
        ready(created)
    }

    fn start<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        async move {
            let (waits, takes) = {
                let state = self.state();
                (state.start_waits, state.start_takes)
            };
            if !waits.is_zero() {
                tokio::time::sleep(waits).await;
            }
            let started = self.answer(|state, now| {
                let health = state.health_at_start;
                let address = state.next;
                let found = state.find(container)?;
                found.state = ProcessState::Running;
                found.started_at_ms = Some(now.max(found.started_at_ms.unwrap_or_default() + 1));
                found.finished_at_ms = None;
                if found.health.is_some() {
                    found.health = health.or(Some(Health::Starting));
                }
                let host = Ipv4Addr::from(0x0a00_0000 + u32::try_from(address).unwrap_or_default());
                found.networks.values_mut().for_each(|slot| *slot = slot.or(Some(IpAddr::V4(host))));
                let name = found.name.clone();
                state.calls.push(format!("start {name}"));
                Ok(())
            });
            if started.is_ok() {
                self.send_event(container, "start");
            }
            if !takes.is_zero() {
                tokio::time::sleep(takes).await;
            }
            started
        }
        .boxed()
    }

    fn stop<'a>(&'a self, container: &'a str, grace: Duration) -> BoxFuture<'a, Result<(), EngineError>> {
        let stopped = self.answer(|state, now| {
            let Ok(found) = state.find(container) else { return Ok(()) };
            if found.is_up() {
                found.state = ProcessState::Exited;
                found.exit_code = 143;
                found.finished_at_ms = Some(now);
            }
            let name = found.name.clone();
            state.calls.push(format!("stop {name} {}", grace.as_secs()));
            Ok(())
        });
        self.send_event(container, "die");
        ready(stopped)
    }

    fn kill<'a>(&'a self, container: &'a str, signal: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        let killed = self.answer(|state, now| {
            let found = state.find(container)?;
            if !found.is_up() {
                return Err(EngineError::Conflict { message: format!("{container} is not running") });
            }
            if signal == "SIGKILL" {
                found.state = ProcessState::Exited;
                found.exit_code = 137;
                found.finished_at_ms = Some(now);
            }
            Ok(())
        });
        self.send_event(container, "die");
        ready(killed)
    }

    fn remove<'a>(
        &'a self,
        container: &'a str,
        kept_volumes: &'a BTreeSet<String>,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        let removed = self.answer(|state, _| {
            let Ok(found) = state.find(container) else { return Ok(()) };
            let (id, name) = (found.id.clone(), found.name.clone());
            let mut ended: BTreeSet<String> = found.kept_volumes().into_values().cloned().collect();
            state.containers.remove(&id);
            let is_in_use =
                |volume: &String| state.containers.values().any(|other| other.unnamed_data().any(|own| own == volume));
            ended.retain(|volume| !kept_volumes.contains(volume) && !is_in_use(volume));
            state.volumes.retain(|volume, _| !ended.contains(volume));
            state.calls.push(format!("remove {name}"));
            Ok(())
        });
        self.send_event(container, "destroy");
        ready(removed)
    }

    fn unpause<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        let answer = self.answer(|state, _| {
            let found = state.find(container)?;
            if found.state != ProcessState::Paused {
                return Err(EngineError::Conflict { message: format!("{container} is not paused") });
            }
            found.state = ProcessState::Running;
            Ok(())
        });
        self.send_event(container, "unpause");
        ready(answer)
    }

    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(self.answer(|state, _| {
            if state.containers.values().any(|other| other.name == name) {
                return Err(EngineError::Conflict { message: format!("the name {name:?} is in use") });
            }
            let found = state.find(container)?;
            let before = std::mem::replace(&mut found.name, name.to_owned());
            state.calls.push(format!("rename {before} {name}"));
            Ok(())
        }))
    }

    fn inspect<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<Option<Container>, EngineError>> {
        ready(self.answer(|state, _| match state.find(container).ok().cloned() {
            Some(found) if state.unreadable.contains(&found.name) => {
                Err(EngineError::Invalid { operation: "inspect".to_owned(), reason: "nonsense".to_owned() })
            }
            found => Ok(found),
        }))
    }

    fn has_process<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<bool, EngineError>> {
        ready(self.answer(|state, _| {
            let has_ended = state.ended_unnoticed.iter().any(|ended| ended == container);
            Ok(!has_ended && state.find(container).is_ok_and(|found| found.is_up()))
        }))
    }

    fn list<'a>(&'a self, label: &'a str, value: &'a str) -> BoxFuture<'a, Result<Vec<String>, EngineError>> {
        ready(self.answer(|state, _| {
            let all = state.ignores_filters;
            let found = state.containers.values().filter(|container| all || container.label(label) == value);
            Ok(found.map(|container| container.id.clone()).collect())
        }))
    }

    fn create_network(&self, request: NewNetwork) -> BoxFuture<'_, Result<(), EngineError>> {
        ready(self.answer(|state, _| {
            if state.refused_ranges.contains(&request.subnet.to_string()) {
                let message = "Pool overlaps with other one on this address space".to_owned();
                return Err(EngineError::Refused { status: 403, message });
            }
            state.calls.push(format!("network {}", request.name));
            let network = Network {
                id: request.name.clone(),
                name: request.name.clone(),
                labels: request.labels,
                options: request.options,
                subnet: Some(request.subnet),
                gateway: Some(request.gateway),
                ..Network::default()
            };
            state.networks.insert(request.name, network);
            Ok(())
        }))
    }

    fn remove_network<'a>(&'a self, network: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(self.answer(|state, _| {
            if state.containers.values().any(|container| container.is_up() && container.networks.contains_key(network))
            {
                return Err(EngineError::Refused { status: 403, message: "it has active endpoints".to_owned() });
            }
            state.networks.remove(network);
            Ok(())
        }))
    }

    fn network<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Network>, EngineError>> {
        ready(self.answer(|state, _| Ok(state.networks.get(name).cloned())))
    }

    fn networks<'a>(&'a self, label: &'a str, value: &'a str) -> BoxFuture<'a, Result<Vec<Network>, EngineError>> {
        ready(self.answer(|state, _| {
            let ours = |network: &&Network| network.labels.get(label).is_some_and(|found| found == value);
            Ok(state.networks.values().filter(ours).cloned().collect())
        }))
    }

    fn all_networks(&self) -> BoxFuture<'_, Result<Vec<Network>, EngineError>> {
        ready(self.answer(|state, _| Ok(state.networks.values().cloned().collect())))
    }

    fn connect<'a>(
        &'a self,
        network: &'a str,
        container: &'a str,
        endpoint: Endpoint,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(self.answer(|state, _| {
            if !state.networks.contains_key(network) {
                return Err(missing("network", network));
            }
            state.find(container)?.networks.insert(network.to_owned(), endpoint.address.map(IpAddr::V4));
            Ok(())
        }))
    }

    fn disconnect<'a>(&'a self, network: &'a str, container: &'a str) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(self.answer(|state, _| {
            state.find(container)?.networks.remove(network).map(drop).ok_or_else(|| missing("network", network))
        }))
    }

    fn uses_nftables(&self) -> BoxFuture<'_, Result<bool, EngineError>> {
        ready(self.answer(|state, _| Ok(state.uses_nftables)))
    }

    fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Volume>, EngineError>> {
        ready(self.answer(|state, _| Ok(state.volumes.get(name).cloned())))
    }

    fn create_volume(&self, volume: NewVolume) -> BoxFuture<'_, Result<(), EngineError>> {
        ready(self.answer(|state, _| {
            let NewVolume { name, labels, .. } = volume;
            state.volumes.entry(name.clone()).or_insert(Volume {
                name,
                labels,
                mountpoint: String::new(),
                options: Default::default(),
            });
            Ok(())
        }))
    }

    fn events<'a>(
        &'a self,
        label: &'a str,
        value: &'a str,
        _since: u64,
    ) -> BoxStream<'a, Result<ContainerEvent, EngineError>> {
        let ours = move |event: &ContainerEvent| {
            // The labels of a removed container are gone, so every follower gets its events.
            self.state().containers.get(&event.container).is_none_or(|container| container.label(label) == value)
        };
        stream::unfold((self.events.subscribe(), false), move |(mut receiver, ended)| async move {
            loop {
                match (ended, receiver.recv().await) {
                    (true, _) | (_, Err(broadcast::error::RecvError::Closed)) => return None,
                    (false, Ok(Some(event))) if ours(&event) => return Some((Ok(event), (receiver, false))),
                    (false, Ok(Some(_)) | Err(broadcast::error::RecvError::Lagged(_))) => {}
                    (false, Ok(None)) => return Some((Err(away()), (receiver, true))),
                }
            }
        })
        .boxed()
    }

    fn past<'a>(&'a self, _label: &'a str, _value: &'a str) -> BoxFuture<'a, Result<EnginePast, EngineError>> {
        ready(self.answer(|state, _| Ok(state.past.clone())))
    }

    fn logs<'a>(
        &'a self,
        container: &'a str,
        _options: LogOptions,
    ) -> BoxStream<'static, Result<OutputChunk, EngineError>> {
        // Every container has printed one line: its id.
        let now = UNIX_EPOCH + Duration::from_millis(self.clock.now_ms());
        let bytes = format!("{} {container}\n", humantime::format_rfc3339_nanos(now)).into();
        stream::iter([Ok(OutputChunk { stream: OutputStream::Stdout, bytes })]).boxed()
    }

    fn counters<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Result<Option<Counters>, EngineError>> {
        ready(self.answer(|state, _| Ok(state.counters.as_ref().and_then(|counters| counters(container)))))
    }

    /// Knows two programs: `cat` prints its input, and `exit` ends with its argument as exit code. Any other command prints to standard
    /// error that its program was not found, and ends with 127.
    fn exec<'a>(&'a self, container: &'a str, command: ExecCommand) -> BoxFuture<'a, Result<StartedExec, EngineError>> {
        ready(self.answer(|state, _| {
            let found = state.find(container)?;
            if !found.is_up() {
                return Err(EngineError::Conflict { message: format!("Container {container} is not running") });
            }
            let name = found.name.clone();
            state.calls.push(format!("exec {name} {}", command.command.join(" ")));
            state.next += 1;
            let id = format!("exec-{}", state.next);
            let program = command.command.first().map(String::as_str).unwrap_or_default();
            let argument = command.command.get(1).and_then(|code| code.parse().ok());
            let (input, echoed) = tokio::io::duplex(ECHO_BYTES);
            let (code, output) = match program {
                "cat" => (0, echo(echoed)),
                "exit" => (argument.unwrap_or_default(), stream::empty().boxed()),
                missing => {
                    let text = format!("{missing}: not found\n").into();
                    (127, stream::iter([Ok((OutputStream::Stderr, text))]).boxed())
                }
            };
            state.execs.insert(id.clone(), code);
            Ok(StartedExec { id, input: Box::pin(input), output })
        }))
    }

    fn resize_exec<'a>(&'a self, exec: &'a str, size: TerminalSize) -> BoxFuture<'a, Result<(), EngineError>> {
        ready(self.answer(|state, _| {
            state.calls.push(format!("resize {exec} {}x{}", size.columns, size.rows));
            Ok(())
        }))
    }

    fn exec_process<'a>(&'a self, _exec: &'a str) -> BoxFuture<'a, Result<Option<i32>, EngineError>> {
        let timeout = EngineError::Timeout { operation: "start exec".to_owned(), seconds: 20 };
        ready(if self.state().execs_hang { Err(timeout) } else { Ok(None) })
    }

    fn exec_exit_code<'a>(&'a self, exec: &'a str) -> BoxFuture<'a, Result<i64, EngineError>> {
        if self.state().execs_go_on {
            return Box::pin(std::future::pending());
        }
        ready(self.answer(|state, _| state.execs.get(exec).copied().ok_or_else(|| missing("exec", exec))))
    }
}

/// Size of the buffer of `cat`, bytes.
const ECHO_BYTES: usize = 1024;

fn echo(input: tokio::io::DuplexStream) -> BoxStream<'static, Result<(OutputStream, Bytes), EngineError>> {
    stream::unfold(input, |mut input| async move {
        let mut piece = vec![0; ECHO_BYTES];
        // A read error ends the input.
        let count = input.read(&mut piece).await.unwrap_or_default();
        piece.truncate(count);
        (count > 0).then(|| (Ok((OutputStream::Stdout, piece.into())), input))
    })
    .boxed()
}
