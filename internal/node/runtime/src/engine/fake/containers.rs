//! Simulates containers and their anonymous volumes for the fake engine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use futures_util::FutureExt;

use super::{FakeEngine, State, missing, ready, unsupported};
use crate::anonymous_volumes;
use crate::engine::{
    Call, Container, Counters, EngineContainers, EngineError, Health, MountSource, NewContainer, ProcessState, Volume,
};

impl State {
    fn create(&mut self, name: &str, body: NewContainer, now: u64) -> Result<String, EngineError> {
        let image = body.image;
        if self.image_id(&image).is_none() {
            return Err(missing("image", &image));
        }
        if self.containers.values().any(|container| container.name == name) {
            return Err(EngineError::Conflict { message: format!("the name {name:?} is in use") });
        }
        let host = body.host;
        let volumes_from = host.file_systems.volumes_from;
        let shared = volumes_from.iter().filter_map(|text| self.containers.get(text.split(':').next()?));
        let mut sources: BTreeSet<String> = shared.flat_map(|container| container.sources.clone()).collect();
        let mut anonymous: BTreeMap<String, String> = BTreeMap::new();
        let mounts = host.file_systems.mounts.unwrap_or_default();
        let declared = self.image_volumes.get(&image).into_iter().flatten().cloned();
        let anonymous_mounts = mounts.iter().filter(|mount| mount.source == MountSource::Anonymous);
        for target in anonymous_mounts.map(|mount| mount.target.clone()).chain(declared) {
            if mounts.iter().all(|mount| mount.source.name().is_none() || mount.target != target) {
                self.next_id += 1;
                anonymous.insert(target, format!("{:064x}", self.next_id));
            }
        }
        for mount in mounts {
            match mount.source {
                MountSource::Bind { path, .. } if path.contains("missing") => {
                    let message =
                        format!("invalid mount config for type \"bind\": bind source path does not exist: {path}");
                    return Err(EngineError::Rejected { status: 400, message });
                }
                MountSource::Bind { path: source, .. } | MountSource::Volume { name: source, .. } => {
                    sources.insert(source);
                }
                MountSource::Inherited { name } => {
                    anonymous.insert(mount.target, name);
                }
                MountSource::Anonymous | MountSource::Tmpfs { .. } => {}
            }
        }
        for name in anonymous.values() {
            let (labels, mountpoint, options) = Default::default();
            self.volumes.entry(name.clone()).or_insert(Volume { name: name.clone(), labels, mountpoint, options });
        }
        self.next_id += 1;
        let id = format!("{:064x}", self.next_id);
        let endpoints = body.networks.unwrap_or_default();
        let labels = body.labels;
        let unmounted_volumes = anonymous_volumes::unmounted_volumes(&labels);
        let container = Container {
            id: id.clone(),
            name: name.to_owned(),
            labels,
            image_id: String::new(),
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
            networks: endpoints.into_iter().map(|(name, endpoint)| (name, endpoint.address.map(IpAddr::V4))).collect(),
            network_namespace: String::new(),
            resolv_conf: None,
            namespace_peers: [host.network.mode, host.namespaces.pid_mode, host.namespaces.ipc_mode]
                .into_iter()
                .flatten()
                .filter_map(|mode| mode.strip_prefix("container:").map(str::to_owned))
                .collect(),
            sources,
            anonymous_volumes: anonymous,
            unmounted_volumes,
            has_volumes_from: !volumes_from.is_empty(),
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

impl EngineContainers for FakeEngine {
    fn create_container<'a>(
        &'a self,
        name: &'a str,
        platform: Option<&'a str>,
        body: NewContainer,
    ) -> Call<'a, String> {
        if self.state().missing_platform.as_deref().is_some_and(|missing_platform| platform == Some(missing_platform)) {
            let message = "image was found but does not match the specified platform".to_owned();
            return ready(Err(EngineError::NotFound { message }));
        }
        let created = self.respond(|state, now| state.create(name, body, now));
        if let Ok(id) = &created {
            self.send_event(id, "create");
        }
        ready(created)
    }

    fn start<'a>(&'a self, container: &'a str) -> Call<'a, ()> {
        async move {
            let (start_delay, delay) = {
                let state = self.state();
                (state.start_delay, state.start_response_delay)
            };
            if !start_delay.is_zero() {
                tokio::time::sleep(start_delay).await;
            }
            let started = self.respond(|state, now| {
                if let Some(message) = state.start_errors.get(container).cloned() {
                    return Err(EngineError::Rejected { status: 500, message });
                }
                let health = state.health_at_start;
                let address = state.next_id;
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
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            started
        }
        .boxed()
    }

    fn stop<'a>(&'a self, container: &'a str, grace: Duration) -> Call<'a, ()> {
        async move {
            let delay = self.state().stop_delay;
            if !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            let stopped = self.respond(|state, now| {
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
            stopped
        }
        .boxed()
    }

    fn kill<'a>(&'a self, container: &'a str, signal: &'a str) -> Call<'a, ()> {
        let killed = self.respond(|state, now| {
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

    fn unpause<'a>(&'a self, container: &'a str) -> Call<'a, ()> {
        let response = self.respond(|state, _| {
            let found = state.find(container)?;
            if found.state != ProcessState::Paused {
                return Err(EngineError::Conflict { message: format!("{container} is not paused") });
            }
            found.state = ProcessState::Running;
            Ok(())
        });
        self.send_event(container, "unpause");
        ready(response)
    }

    fn wait(&self, _: &str) -> Call<'_, i64> {
        unsupported()
    }

    fn remove<'a>(&'a self, container: &'a str, kept_volumes: &'a BTreeSet<String>) -> Call<'a, ()> {
        let removed = self.respond(|state, _| {
            let Ok(found) = state.find(container) else { return Ok(()) };
            let id = found.id.clone();
            let name = found.name.clone();
            let mut orphaned: BTreeSet<String> = found.kept_volumes().into_values().cloned().collect();
            state.containers.remove(&id);
            let is_in_use = |volume: &String| {
                state.containers.values().any(|other| other.anonymous_data().any(|mounted| mounted == volume))
            };
            orphaned.retain(|volume| !kept_volumes.contains(volume) && !is_in_use(volume));
            state.volumes.retain(|volume, _| !orphaned.contains(volume));
            state.calls.push(format!("remove {name}"));
            Ok(())
        });
        self.send_event(container, "destroy");
        ready(removed)
    }

    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> Call<'a, ()> {
        ready(self.respond(|state, _| {
            if state.containers.values().any(|other| other.name == name) {
                return Err(EngineError::Conflict { message: format!("the name {name:?} is in use") });
            }
            let found = state.find(container)?;
            let before = std::mem::replace(&mut found.name, name.to_owned());
            state.calls.push(format!("rename {before} {name}"));
            Ok(())
        }))
    }

    fn inspect<'a>(&'a self, container: &'a str) -> Call<'a, Option<Container>> {
        let response = self.respond(|state, _| match state.find(container).ok().cloned() {
            Some(found) if state.lost_layers.contains(&found.id) => {
                let message = format!("RWLayer of container {} is unexpectedly nil", found.id);
                Err(EngineError::Rejected { status: 500, message })
            }
            Some(found) if state.unreadable.contains(&found.name) => {
                Err(EngineError::Invalid { operation: "inspect".to_owned(), reason: "nonsense".to_owned() })
            }
            found => Ok(found),
        });
        let delay = self.state().exited_inspection_delay;
        let has_exited = matches!(&response, Ok(Some(found)) if found.state == ProcessState::Exited);
        async move {
            if has_exited && !delay.is_zero() {
                tokio::time::sleep(delay).await;
            }
            response
        }
        .boxed()
    }

    fn has_process<'a>(&'a self, container: &'a str) -> Call<'a, bool> {
        ready(self.respond(|state, _| {
            let has_exited = state.exited_unnoticed.iter().any(|orphaned| orphaned == container);
            Ok(!has_exited && state.find(container).is_ok_and(|found| found.is_up()))
        }))
    }

    fn list<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<String>> {
        ready(self.respond(|state, _| {
            let all = state.ignores_filters;
            let found = state.containers.values().filter(|container| all || container.label(label) == value);
            Ok(found.map(|container| container.id.clone()).collect())
        }))
    }

    fn counters<'a>(&'a self, container: &'a str) -> Call<'a, Option<Counters>> {
        ready(self.respond(|state, _| Ok(state.counters.as_ref().and_then(|counters| counters(container)))))
    }
}
