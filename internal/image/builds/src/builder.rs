//! Runs this node's builds one at a time, from receiving the files to storing the image, and keeps the results.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use jaco_proto::v1;
use jaco_proto::v1::build_event::Event;
use jaco_types::{DeploymentName, Hostname, ImageInfo, UserError};
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use crate::cache::Cache;
use crate::docker::{Docker, DockerCli, DockerPaths};
use crate::engine_cache::{CacheCleanup, EngineCache, now_ms};
use crate::error::{BuildError, CannotBuild, CleanupError};
use crate::job::{Events, Job, RequiredFeatures, report};
use crate::listing::Usage;
use crate::reserve::{Memory, shortage};
use crate::run::BuildRun;
use crate::transfer::{BuildSlot, Messages, Transfer};
use crate::tree;

/// The maximum number of running and queued builds on a node.
const MAX_QUEUED: usize = 16;
/// Maximum number of stored results. An apply collects its results immediately, and has at most one per service.
const MAX_RESULTS: usize = 1024;

/// Timeout for checking whether this node can build. Only the first check is slow, because it runs the Docker CLI three
/// times.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// The configuration of a [`Builder`].
pub struct Options {
    /// This node's name.
    pub hostname: Hostname,
    /// A dedicated directory on disk.
    pub directory: PathBuf,
    /// A dedicated in-memory directory for secrets.
    pub private_dir: PathBuf,
    /// The Docker daemon's socket.
    pub docker_socket: PathBuf,
    /// The directories to search for `docker`, in the format of `PATH`.
    pub search_path: OsString,
    /// Measures the machine's memory.
    pub memory: fn() -> Option<Memory>,
    /// The build timeout, not counting time in the queue.
    pub build_timeout: Duration,
    /// How long a client may be idle while it sends a context.
    pub client_idle_timeout: Duration,
    /// The disk quota for all cached contexts.
    pub quota_bytes: u64,
}

impl Options {
    /// Creates a node's options with the default limits.
    pub fn new(hostname: Hostname, directory: PathBuf, private_dir: PathBuf, docker_socket: PathBuf) -> Self {
        Options {
            hostname,
            directory,
            private_dir,
            docker_socket,
            search_path: std::env::var_os("PATH").unwrap_or_default(),
            memory: || None,
            build_timeout: Duration::from_secs(3600),
            client_idle_timeout: Duration::from_secs(60),
            quota_bytes: 4 << 30,
        }
    }
}

/// A build result, kept until an apply of its deployment collects it with the ticket, an ID that the build returned to
/// the client.
struct StoredResult {
    deployment: DeploymentName,
    ticket: String,
    image: v1::BuiltImageResponse,
}

/// Builds images on this node.
pub struct Builder {
    options: Options,
    paths: DockerPaths,
    cache: Cache,
    engine_cache: EngineCache,
    /// The cached Docker CLI lookup, which takes longer than a small build. Reset after a failed build.
    found: Mutex<Option<DockerCli>>,
    queue: Semaphore,
    slot: Arc<Semaphore>,
    /// Oldest first.
    results: Mutex<VecDeque<StoredResult>>,
}

impl Builder {
    /// Creates the builder, and removes any secrets that a crash left behind.
    pub fn new(options: Options) -> Self {
        // The directory usually does not exist.
        drop(std::fs::remove_dir_all(&options.private_dir));
        Builder {
            paths: DockerPaths {
                search_path: options.search_path.clone(),
                socket: options.docker_socket.clone(),
                private_dir: options.private_dir.clone(),
            },
            cache: Cache::new(options.directory.join("contexts"), options.quota_bytes),
            engine_cache: EngineCache::new(options.docker_socket.clone(), options.directory.join("times.json")),
            found: Mutex::default(),
            queue: Semaphore::new(MAX_QUEUED),
            slot: Arc::new(Semaphore::new(1)),
            results: Mutex::default(),
            options,
        }
    }

    /// Reports whether this node can build, and how suitable it is for a deployment.
    pub async fn status(&self, deployment: &DeploymentName, features: RequiredFeatures) -> v1::BuilderStatusResponse {
        let (cache, deployment) = (self.cache.clone(), deployment.clone());
        let last_use = tokio::task::spawn_blocking(move || cache.last_use(&deployment)).await.unwrap_or_default();
        let since_epoch = last_use.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        let problem = match tokio::time::timeout(STATUS_TIMEOUT, self.docker(features)).await {
            Ok(Ok(_)) => String::new(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => CannotBuild::CliTimeout(STATUS_TIMEOUT).to_string(),
        };
        v1::BuilderStatusResponse {
            problem,
            last_build_ms: since_epoch.and_then(|time| time.as_millis().try_into().ok()).unwrap_or_default(),
            available_memory_bytes: (self.options.memory)().map_or(0, |memory| memory.available_bytes),
            is_busy: self.slot.available_permits() == 0,
        }
    }

    /// Returns the result of one of this deployment's builds, or an empty result for an unknown ticket.
    pub fn result(&self, deployment: &DeploymentName, ticket: &str) -> v1::BuiltImageResponse {
        let results = self.results();
        let found = results.iter().find(|result| result.deployment == *deployment && result.ticket == ticket);
        found.map(|result| result.image.clone()).unwrap_or_default()
    }

    /// Returns the deployment and the image digest of each stored result.
    pub fn built_images(&self) -> Vec<(DeploymentName, String)> {
        self.results().iter().map(|result| (result.deployment.clone(), result.image.digest.clone())).collect()
    }

    /// Builds an image, calls `store` to import it from its Docker tag, and returns a ticket for the result.
    ///
    /// Run this to completion in its own task: it enforces its limits only while it is polled, and cleans up at the
    /// end. It stops on its own when the receiver of `events` is dropped.
    ///
    /// Errors: `build_failed`, `disk_full`; `request_too_large`, `project_file_invalid` and `digest_mismatch` for the
    /// context.
    pub async fn build<Stored: Future<Output = Result<ImageInfo, String>>>(
        &self,
        job: Job,
        (messages, events): (Messages, &Events),
        store: impl FnOnce(String) -> Stored,
    ) -> Result<String, UserError> {
        let _queue_permit = self.queue.try_acquire().map_err(|_| BuildError::QueueFull { limit: MAX_QUEUED })?;
        let slot = self.acquire_slot(events).await?;
        let docker = self.docker(job.required_features()).await.map_err(BuildError::CannotBuild)?;
        let tag = self.new_tag(&docker).await.map_err(BuildError::from)?;
        let transfer =
            Transfer { messages, events, idle_timeout: self.options.client_idle_timeout, used: Usage::default() };
        let started_at = now_ms();
        let limit = self.options.build_timeout.as_millis().try_into().unwrap_or(i64::MAX);
        self.engine_cache.record_build(started_at..=started_at.saturating_add(limit)).await;
        let built = tokio::select! {
            biased;
            () = events.closed() => Err(BuildError::ClientDisconnected),
            error = self.shortage() => Err(error),
            () = tokio::time::sleep(self.options.build_timeout) => Err(BuildError::TimedOut(self.options.build_timeout)),
            built = self.run(&slot, &docker, (&job, &tag), transfer) => built,
        };
        self.engine_cache.record_build(started_at..=now_ms()).await;
        if built.is_err() {
            *self.found() = None;
        }
        let stored = match built {
            Ok(fingerprint) => store(tag).await.map(|image| (fingerprint, image)).map_err(BuildError::NotStored),
            Err(error) => Err(error),
        };
        let root = self.tree_root();
        let ((), removed) = tokio::join!(self.remove_tags(&docker), slot.blocking(move || tree::remove(&root)));
        if let Err(error) = removed.map_err(UserError::from) {
            tracing::warn!(%error, "cannot remove the build context directory; it stays until the next build");
        }
        let (fingerprint, image) = stored?;
        Ok(self.store_result(job.deployment, fingerprint, image))
    }

    /// Removes this node's builds from Docker's build cache, and returns the bytes freed.
    ///
    /// Errors: `docker_error`.
    pub async fn clean_up_cache(&self, cleanup: CacheCleanup) -> Result<u64, UserError> {
        Ok(self.engine_cache.clean_up(cleanup).await.map_err(CleanupError)?)
    }

    /// Returns the Docker CLI to use for a build.
    async fn docker(&self, features: RequiredFeatures) -> Result<Docker, CannotBuild> {
        // Query the Docker daemon every time, because it may have been replaced with a version that ignores the source
        // policy.
        let engine = match self.engine_cache.api_version().await {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(CannotBuild::DaemonUnresponsive),
            response => response.ok(),
        };
        // If the daemon is unavailable, a new lookup reports what is missing.
        let cached = self.found().clone().filter(|found| engine.is_some() && found.is_current());
        let found = match cached {
            Some(found) => found,
            None => {
                let found = Docker::find(&self.paths).await;
                *self.found() = found.as_ref().ok().cloned();
                found?
            }
        };
        found.check(features, engine)?;
        Docker::new(found, &self.paths)
    }

    async fn shortage(&self) -> BuildError {
        let build_dir = &self.options.directory;
        shortage(self.options.memory, [build_dir, self.engine_cache.root().await.unwrap_or(build_dir)]).await
    }

    fn found(&self) -> MutexGuard<'_, Option<DockerCli>> {
        self.found.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn acquire_slot(&self, events: &Events) -> Result<BuildSlot, BuildError> {
        if self.slot.available_permits() == 0 {
            report(events, Event::Waiting(self.options.hostname.to_string())).await?;
        }
        tokio::select! {
            permit = Arc::clone(&self.slot).acquire_owned() => {
                Ok(BuildSlot(Arc::new(permit.map_err(|_| BuildError::ClientDisconnected)?)))
            }
            () = events.closed() => Err(BuildError::ClientDisconnected),
        }
    }

    /// Runs the build and returns its fingerprint.
    async fn run(
        &self,
        slot: &BuildSlot,
        docker: &Docker,
        (job, tag): (&Job, &str),
        transfer: Transfer<'_>,
    ) -> Result<String, BuildError> {
        let namespace = &self.namespace(&job.deployment)?;
        docker.write_secrets(job, namespace)?;
        report(transfer.events, Event::Ready(self.options.hostname.to_string())).await?;
        BuildRun { slot, docker, job, tag, namespace, cache: &self.cache, root: self.tree_root() }.build(transfer).await
    }

    fn tree_root(&self) -> PathBuf {
        self.options.directory.join("tree")
    }

    /// Returns the deployment's cache namespace. It must be unguessable, because a Dockerfile can reference any cache
    /// through a custom frontend.
    fn namespace(&self, deployment: &DeploymentName) -> io::Result<String> {
        let file = self.options.directory.join("key");
        let key = match std::fs::read(&file).ok().and_then(|key| <[u8; 32]>::try_from(key).ok()) {
            Some(key) => key,
            None => {
                let key = rand::random();
                std::fs::write(file, key).map(|()| key)?
            }
        };
        Ok(format!("{:.32}", hex::encode(Sha256::new().chain_update(key).chain_update(deployment.as_str()).finalize())))
    }

    /// Returns a tag that no other build can guess. The tag is recorded on disk, so that the next build can remove it
    /// after a crash.
    async fn new_tag(&self, docker: &Docker) -> io::Result<String> {
        self.remove_tags(docker).await;
        let records_dir = self.options.directory.join("tags");
        let id = random_id();
        std::fs::create_dir_all(&records_dir)?;
        std::fs::write(records_dir.join(&id), "")?;
        Ok(tag_of(&id))
    }

    async fn remove_tags(&self, docker: &Docker) {
        for record in std::fs::read_dir(self.options.directory.join("tags")).into_iter().flatten().flatten() {
            let tag = tag_of(&record.file_name().to_string_lossy());
            if !docker.remove_tag(&tag).await || std::fs::remove_file(record.path()).is_err() {
                tracing::warn!(tag, "cannot remove a temporary build tag; it stays until the next build");
            }
        }
    }

    /// Stores a build result for its deployment's apply, and returns the ticket.
    pub fn store_result(&self, deployment: DeploymentName, fingerprint: String, image: ImageInfo) -> String {
        let mut results = self.results();
        let ticket = random_id();
        if results.len() >= MAX_RESULTS {
            results.pop_front();
        }
        let image = v1::BuiltImageResponse {
            fingerprint,
            digest: image.digest,
            architectures: image.architectures.into_iter().collect(),
        };
        results.push_back(StoredResult { deployment, ticket: ticket.clone(), image });
        ticket
    }

    fn results(&self) -> MutexGuard<'_, VecDeque<StoredResult>> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn random_id() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}

fn tag_of(id: &str) -> String {
    format!("jaco.invalid/build:{id}")
}
