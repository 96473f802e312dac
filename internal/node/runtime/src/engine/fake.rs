//! Simulates a container engine in memory, for tests.
//!
//! It reproduces the Docker behavior that the reconciler depends on, and fails on demand.

mod commands;
mod containers;
mod events;
mod files;
mod images;
mod logs;
mod networks;
mod volumes;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use jaco_state::Clock;
use tokio::sync::broadcast;

use super::{
    ApiVersion, Call, Container, ContainerEvent, Counters, Engine, EngineError, EngineHistory, EngineVersion, Health,
    Network, ProcessState, SentSignal, StartedExec, Volume,
};

/// How a pull of an image behaves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PullBehavior {
    /// The pull succeeds.
    Succeeds,
    /// The registry rejects the pull with this message.
    Fails(String),
    /// The pull never completes.
    Hangs,
}

/// The fake engine's objects and behavior.
#[derive(Default)]
pub struct State {
    /// Containers by id.
    pub containers: BTreeMap<String, Container>,
    /// Networks by name.
    pub networks: BTreeMap<String, Network>,
    /// Whether the engine writes its rules with nftables.
    pub uses_nftables: bool,
    /// Subnets for which network creation fails.
    pub rejected_ranges: Vec<String>,
    /// Volumes by name.
    pub volumes: BTreeMap<String, Volume>,
    /// The references that local images were pulled with. Each also serves as the image ID.
    pub images: Vec<String>,
    /// Image IDs by tag.
    pub tags: BTreeMap<String, String>,
    /// A platform that no image has.
    pub missing_platform: Option<String>,
    /// When images were built.
    pub images_created_ms: BTreeMap<String, u64>,
    /// Paths at which images declare volumes.
    pub image_volumes: BTreeMap<String, Vec<String>>,
    /// Pull behavior by image. Pulls of other images fail.
    pub pulls: BTreeMap<String, PullBehavior>,
    /// The images of all pulls so far, including failed ones.
    pub pulled: Vec<String>,
    /// The initial health status of containers that have a health check.
    pub health_at_start: Option<Health>,
    /// Whether listings ignore their filter and return all containers.
    pub ignores_filters: bool,
    /// Names of containers that cannot be inspected.
    pub unreadable: Vec<String>,
    /// IDs of containers whose writable layer is lost, so that they cannot be inspected.
    pub lost_layers: Vec<String>,
    /// IDs of containers whose process has exited, but that the engine still reports as running.
    pub exited_unnoticed: Vec<String>,
    /// The error of every start, by container ID.
    pub start_errors: BTreeMap<String, String>,
    /// The delay between a start call and the container running.
    pub start_delay: Duration,
    /// The delay between the container running and the start call returning.
    pub start_response_delay: Duration,
    /// How long a container keeps running after its stop signal.
    pub stop_delay: Duration,
    /// The response delay when inspecting an exited container.
    pub exited_inspection_delay: Duration,
    /// Whether the engine is down.
    pub down: bool,
    /// A log of the calls that changed something.
    pub calls: Vec<String>,
    /// Exit codes of the commands that were run in containers, by id.
    pub execs: BTreeMap<String, i64>,
    /// Whether commands hang before their process starts.
    pub execs_hang: bool,
    /// Whether commands never exit.
    pub execs_never_exit: bool,
    /// Provides the usage counters of containers.
    pub counters: Option<CountersFn>,
    /// Simulates helper containers. Without it, none can start.
    pub helper: Option<HelperFn>,
    /// The input and output of the next helper container that mounts no volume.
    pub freezer: Option<StartedExec>,
    /// The directory in which each created volume gets a mountpoint. Helper containers can bind mount it.
    pub volume_root: Option<PathBuf>,
    /// Runs before each call.
    pub before_call: Option<CallHook>,
    history: EngineHistory,
    next_id: u64,
}

/// Returns the usage counters of the container with this ID, or `None` if it is not running.
pub type CountersFn = Box<dyn Fn(&str) -> Option<Counters> + Send>;

/// Returns the input and output of a helper container that mounts this volume.
pub type HelperFn = Box<dyn Fn(&mut Volume) -> StartedExec + Send>;

/// Observes the engine's state between two calls.
pub type CallHook = Arc<dyn Fn(&State) + Send + Sync>;

/// An in-memory container engine.
pub struct FakeEngine {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    events: broadcast::Sender<Option<ContainerEvent>>,
}

impl FakeEngine {
    /// Creates an empty engine.
    pub fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        Arc::new(FakeEngine { clock, state: Mutex::new(State::default()), events: broadcast::channel(4096).0 })
    }

    /// Locks and returns the engine's state.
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

    /// Makes a container exit with this code.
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
        let event = ContainerEvent { container, action: "kill".to_owned(), signal, oom_kill_ms: None };
        state.history.signals.push(event.clone());
        let _nobody_listens = self.events.send(Some(event));
    }

    /// Sets the result of a container's health check.
    pub fn health(&self, name: &str, health: Health) {
        self.change(name, "health_status", |container, _| container.health = Some(health));
    }

    /// Takes the engine down. With `stop_all`, it stops its containers first.
    pub fn shut_down(&self, stop_all: bool) {
        let names: Vec<String> =
            self.state().containers.values().filter(|c| c.is_up()).map(|container| container.name.clone()).collect();
        if stop_all {
            for name in &names {
                self.exit(name, 0);
            }
        }
        self.state().down = true;
        let _nobody_listens = self.events.send(None);
    }

    /// Brings the engine back up, as after a restart.
    pub fn restart(&self) {
        let mut state = self.state();
        state.down = false;
        state.history = EngineHistory { started_at_ms: Some(self.clock.now_ms()), signals: Vec::new() };
    }

    fn send_event(&self, id: &str, action: &str) {
        let _nobody_listens = self.events.send(Some(ContainerEvent {
            container: id.to_owned(),
            action: action.to_owned(),
            signal: None,
            oom_kill_ms: (action == "oom").then(|| self.clock.now_ms()),
        }));
    }

    fn respond<T>(&self, work: impl FnOnce(&mut State, u64) -> Result<T, EngineError>) -> Result<T, EngineError> {
        let now = self.clock.now_ms();
        let mut state = self.state();
        if let Some(hook) = &state.before_call {
            hook(&state);
        }
        if state.down {
            return Err(unreachable_error());
        }
        work(&mut state, now)
    }
}

fn unreachable_error() -> EngineError {
    EngineError::Unreachable { socket: "fake".to_owned(), reason: "it is down".to_owned() }
}

fn missing(what: &str, name: &str) -> EngineError {
    EngineError::NotFound { message: format!("No such {what}: {name}") }
}

fn ready<'a, T: Send + 'a>(value: T) -> BoxFuture<'a, T> {
    std::future::ready(value).boxed()
}

fn unsupported<'a, T>() -> Call<'a, T> {
    Box::pin(async { Err(EngineError::Rejected { status: 501, message: "the fake engine has no files".to_owned() }) })
}

fn mounts(container: &Container, volume: &str) -> bool {
    container.sources.iter().chain(container.anonymous_volumes.values()).any(|source| source == volume)
}

impl State {
    fn find(&mut self, container: &str) -> Result<&mut Container, EngineError> {
        let found = self.containers.values_mut().find(|c| c.id == container || c.name == container);
        found.ok_or_else(|| missing("container", container))
    }
}

impl Engine for FakeEngine {
    fn version(&self) -> Call<'_, EngineVersion> {
        ready(self.respond(|_, _| Ok(EngineVersion { engine: "fake".to_owned(), api: ApiVersion(1, 41) })))
    }

    fn ping(&self) -> Call<'_, ()> {
        ready(self.respond(|_, _| Ok(())))
    }
}
