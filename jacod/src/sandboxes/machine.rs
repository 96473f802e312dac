//! Gives the sandbox manager access to this node's Docker daemon, network and log store.

use std::collections::BTreeSet;
use std::future::ready;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_network::Discovery;
use jaco_runtime::engine::Container;
use jaco_runtime::{LogOptions, Runtime, SandboxContainer, SpecDecryptor, StoredLogs};
use jaco_sandboxes::{
    AGENT_PATH, InspectedContainer, Machine, SandboxInfo, SandboxSpec, Template, check_memory, labels_of, provide_files,
};
use jaco_state::{BoxFuture, Clock, SystemClock};
use jaco_types::{Egress, ErrorCode, LoggedContainer, ServiceSpec, UserError, label};

use crate::runtime::StoredSpecs;
use crate::stored_logs::LocalLogs;

const MAX_CONCURRENT_INSPECTIONS: usize = 8;

pub(crate) struct LocalMachine {
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) specs: StoredSpecs,
    pub(crate) logs: Arc<LocalLogs>,
    pub(crate) cluster_id: String,
    /// The absolute path of the directory for the files that containers mount.
    pub(crate) directory: PathBuf,
}

fn unavailable(reason: impl Into<String>) -> UserError {
    UserError::new(ErrorCode::SandboxUnavailable, reason)
}

impl LocalMachine {
    /// Returns the template's service, with its command and environment variables.
    fn service(&self, template: &Template) -> Result<ServiceSpec, UserError> {
        let spec = self.specs.decrypt(&template.deployment, template.revision).map_err(unavailable)?;
        spec.services.get(&template.name).cloned().ok_or_else(|| unavailable("the template no longer exists"))
    }

    async fn start_container(&self, spec: &SandboxSpec) -> Result<SandboxInfo, UserError> {
        check_memory(free_memory())?;
        let template = &spec.template;
        let service = self.service(template)?;
        let view = self.specs.store.view();
        let service = view.with_late_pin((&template.deployment, &template.name), &service);
        let network = self.discovery.sandbox_network(&template.settings.egress).await?;
        let directory = self.directory.clone();
        let user = spec.user;
        let resolver = network.gateway;
        let files = tokio::task::spawn_blocking(move || provide_files(&directory, user, resolver)).await;
        let files = files.map_err(std::io::Error::from).flatten();
        let greeting = format!("{:032x}", rand::random::<u128>());
        let container = SandboxContainer {
            name: format!("jaco-sandbox-{:016x}", rand::random::<u64>()),
            labels: labels_of(spec, &self.cluster_id, &greeting, service.container.command.is_some()),
            service: &service.container,
            template: &template.settings,
            user,
            entrypoint: vec![AGENT_PATH.to_owned(), format!("0.0.0.0:{}", jaco_sandbox_agent::PORT), greeting],
            files: files.map_err(|error| unavailable(format!("cannot write {}: {error}", self.directory.display())))?,
            network: network.name,
            resolver,
        };
        let started = self.runtime.start_sandbox(&container).await?;
        self.sandbox(&started).ok_or_else(|| unavailable("Docker returned the sandbox container without its labels"))
    }

    fn sandbox(&self, container: &Container) -> Option<SandboxInfo> {
        let inspected = InspectedContainer {
            id: &container.id,
            labels: &container.labels,
            started_at_ms: container.started_at_ms,
            is_up: container.is_up(),
            address: container.networks.values().copied().flatten().next(),
        };
        inspected.sandbox_of(&self.cluster_id)
    }
}

fn free_memory() -> Option<u64> {
    let counters = jaco_controlplane::HostSampler::counters();
    counters.map(|host| host.memory_total_bytes.saturating_sub(host.memory_bytes))
}

impl Machine for LocalMachine {
    fn has_been_used(&self) -> bool {
        self.directory.exists()
    }

    fn prepare<'a>(&'a self, template: &'a Template) -> BoxFuture<'a, Result<(), UserError>> {
        Box::pin(async move {
            if let Some(runtime) = &template.settings.runtime
                && !self.runtime.engine().runtimes().await?.contains(runtime)
            {
                return Err(unavailable(format!("Docker on this node has no runtime {runtime}")));
            }
            let service = self.service(template)?;
            if !service.runs_on(jaco_types::local_architecture()) {
                return Err(unavailable("the image is built for a different CPU architecture"));
            }
            self.runtime.pull((&template.deployment, &template.name), &service).await
        })
    }

    fn start<'a>(&'a self, spec: &'a SandboxSpec) -> BoxFuture<'a, Result<SandboxInfo, UserError>> {
        Box::pin(self.start_container(spec))
    }

    fn exit_reason<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let exited = self.runtime.engine().inspect(container).await.ok()?.filter(|found| !found.is_up())?;
            let last = self
                .runtime
                .engine()
                .logs(container, LogOptions { tail: Some(1), ..LogOptions::default() })
                .next()
                .await;
            let last = last.and_then(Result::ok).map(|line| String::from_utf8_lossy(&line.bytes).into_owned());
            // Docker prefixes each line with a timestamp.
            let message = last.and_then(|line| Some(line.split_once(' ')?.1.to_owned()));
            Some(message.unwrap_or_else(|| format!("exit code {}", exited.exit_code)))
        })
    }

    fn remove<'a>(&'a self, found: &'a SandboxInfo) -> BoxFuture<'a, Result<(), UserError>> {
        Box::pin(async move {
            if found.log.is_some() {
                self.runtime.engine().stop(&found.container, Duration::ZERO).await?;
                self.logs.read_to_end(&found.container).await;
            }
            Ok(self.runtime.engine().remove(&found.container, &BTreeSet::new()).await?)
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<SandboxInfo>, UserError>> {
        Box::pin(async move {
            let engine = self.runtime.engine();
            let ids = stream::iter(engine.list(label::SANDBOX_CLUSTER_ID, &self.cluster_id).await?);
            let inspections =
                ids.map(|id| async move { engine.inspect(&id).await }).buffer_unordered(MAX_CONCURRENT_INSPECTIONS);
            let containers: Vec<Option<Container>> = inspections.try_collect().await?;
            Ok(containers.iter().flatten().filter_map(|container| self.sandbox(container)).collect())
        })
    }

    fn exits(&self) -> BoxStream<'_, String> {
        let since = SystemClock::new().now_ms() / 1000;
        let events = self.runtime.engine().events(label::SANDBOX_CLUSTER_ID, &self.cluster_id, since.saturating_sub(1));
        let events = events.take_while(|event| ready(event.is_ok())).filter_map(|event| ready(event.ok()));
        events.filter_map(|event| ready((event.action == "die").then_some(event.container))).boxed()
    }

    fn remove_networks<'a>(&'a self, keep: &'a BTreeSet<Egress>) -> BoxFuture<'a, Result<(), UserError>> {
        Box::pin(self.discovery.remove_sandbox_networks(keep))
    }

    fn follow_logs(&self, containers: Vec<LoggedContainer>) {
        self.logs.follow_sandboxes(containers);
    }
}
