//! Receives the contexts of one build, materializes them as directories or an archive, and runs `docker build` on them.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;

use jaco_proto::v1::build_event::Event;
use jaco_types::{
    ADDED_DOCKERFILE, BuildContext, ContextContent, ContextEntry, Dockerfile, context_digest, files_digest,
};

use crate::arguments::{BuildParams, arguments};
use crate::cache::Cache;
use crate::docker::Docker;
use crate::error::{BuildError, ContextError};
use crate::job::{Events, Job, report};
use crate::transfer::{BuildSlot, Transfer};
use crate::{tarball, tree};

/// A build that holds the node's build slot, the lock that allows one build at a time.
pub(crate) struct BuildRun<'a> {
    pub(crate) slot: &'a BuildSlot,
    pub(crate) docker: &'a Docker,
    pub(crate) job: &'a Job,
    pub(crate) tag: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) cache: &'a Cache,
    /// The directory in which contexts are materialized.
    pub(crate) root: PathBuf,
}

/// The materialized additional contexts.
#[derive(Default)]
struct AdditionalContexts {
    /// The directories, by context name.
    dirs: BTreeMap<String, String>,
    digests: Vec<String>,
}

impl BuildRun<'_> {
    /// Runs the build and returns its fingerprint.
    pub(crate) async fn build(&self, mut transfer: Transfer<'_>) -> Result<String, BuildError> {
        let BuildRun { slot, docker, job, tag, namespace, .. } = *self;
        let events = transfer.events;
        // A crash may have left the directory behind.
        let root = self.root.clone();
        slot.blocking(move || tree::remove(&root)).await?;
        let dockerfile_name = match &job.build.dockerfile {
            Dockerfile::Path(path) => path,
            Dockerfile::Inline(_) => ADDED_DOCKERFILE,
        };
        let context = match &job.build.context {
            BuildContext::Directory(context) => context,
            BuildContext::Url(url) => {
                // Create an empty cache directory, so that node selection prefers this node for the deployment's next
                // build: Docker's build cache is here.
                let (cache, deployment, context) = (self.cache.clone(), job.deployment.clone(), url.clone());
                slot.blocking(move || cache.prepare(&deployment, &context, &[])).await?;
                let AdditionalContexts { dirs, digests } = &self.receive_additional(&mut transfer).await?;
                let arguments =
                    arguments(job, &BuildParams { context: url, dockerfile: dockerfile_name, tag, namespace, dirs });
                retry_on_lost_layer(|| docker.build(&arguments, Stdio::null(), events)).await?;
                return Ok(job.fingerprint(&files_digest("", digests.iter().map(String::as_str))));
            }
        };
        let (listing, dir) = transfer.receive(slot, self.cache, (job, context)).await?;
        // The name `-` would mean standard input.
        let is_file = |name: &&str| *name != "-" && matches!(listing.find(name), Some(ContextContent::File { .. }));
        let dockerfile = [ADDED_DOCKERFILE, dockerfile_name].into_iter().find(is_file);
        let dockerfile = dockerfile.ok_or_else(|| ContextError::NoDockerfile(dockerfile_name.to_owned()))?;
        let entries: Arc<[ContextEntry]> = listing.entries.into();
        let AdditionalContexts { dirs, digests } = &self.receive_additional(&mut transfer).await?;
        let mut tree = None;
        if tree::can_materialize(&entries) {
            let root = self.root.clone();
            let dir = dir.clone();
            let entries = Arc::clone(&entries);
            let dockerfile = dockerfile.to_owned();
            tree = slot.blocking(move || tree::materialize(&root, &dir, &entries, &dockerfile)).await?;
        }
        if let Some(tree) = tree {
            let context = &*tree.context.to_string_lossy();
            let dockerfile = &*tree.dockerfile.to_string_lossy();
            let arguments = arguments(job, &BuildParams { context, dockerfile, tag, namespace, dirs });
            retry_on_lost_layer(|| docker.build(&arguments, Stdio::null(), events)).await?;
        } else {
            let arguments = arguments(job, &BuildParams { context: "-", dockerfile, tag, namespace, dirs });
            let from_archive =
                || build_from_archive(slot, docker, &arguments, (dir.clone(), Arc::clone(&entries)), events);
            retry_on_lost_layer(from_archive).await?;
        }
        let digest = slot.blocking(move || Ok(context_digest(&entries))).await?;
        Ok(job.fingerprint(&files_digest(&digest, digests.iter().map(String::as_str))))
    }

    async fn receive_additional(&self, transfer: &mut Transfer<'_>) -> Result<AdditionalContexts, BuildError> {
        let mut additional = AdditionalContexts::default();
        for (name, path) in self.job.build.additional_directories() {
            report(transfer.events, Event::AdditionalContext(name.clone())).await?;
            // Paths cannot contain a NUL byte, so this key never collides with that of a main context.
            let key = format!("{name}\0{path}");
            let (listing, dir) = transfer.receive(self.slot, self.cache, (self.job, &key)).await?;
            // Docker accepts only the main context as an archive.
            if !tree::can_materialize(&listing.entries) {
                return Err(ContextError::UnsuitableFiles(name.clone()).into());
            }
            let (root, entries) = (self.root.clone(), listing.entries);
            let materialize = move || Ok((tree::materialize_files(&root, &dir, &entries)?, context_digest(&entries)));
            let (context_dir, digest) = self.slot.blocking(materialize).await?;
            let context_dir = context_dir.ok_or(ContextError::CoarseTimestamps)?;
            additional.dirs.insert(name.clone(), context_dir.to_string_lossy().into_owned());
            additional.digests.push(digest);
        }
        Ok(additional)
    }
}

async fn build_from_archive(
    slot: &BuildSlot,
    docker: &Docker,
    arguments: &[String],
    (dir, entries): (PathBuf, Arc<[ContextEntry]>),
    events: &Events,
) -> Result<(), BuildError> {
    let (reader, writer) = io::pipe()?;
    let feeding = slot.blocking(move || match tarball::write(&dir, &entries, writer) {
        // On a broken pipe, Docker reports why it stopped reading.
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
        Ok(()) | Err(_) => Ok(()),
    });
    // A Docker failure must not hide the damaged file that caused it.
    let building = async { Ok(docker.build(arguments, reader.into(), events).await) };
    tokio::try_join!(feeding, building)?.1
}

/// With the containerd image store, BuildKit holds no lease on the layers that it unpacks onto (moby/buildkit#6521). If
/// a cleanup removes their last image at that moment, the build fails at the very end. The retry unpacks them again.
async fn retry_on_lost_layer<Built: Future<Output = Result<(), BuildError>>>(
    build: impl Fn() -> Built,
) -> Result<(), BuildError> {
    match build().await {
        Err(BuildError::Docker { reason, .. }) if reason.contains("failed to prepare extraction snapshot") => {
            build().await
        }
        result => result,
    }
}
