//! Pulls, pushes, tags and removes Docker images.

use std::collections::BTreeSet;
use std::time::Duration;

use bollard::query_parameters::{
    CreateImageOptionsBuilder, InspectImageOptions, ListContainersOptionsBuilder, PushImageOptionsBuilder,
    RemoveImageOptionsBuilder, TagImageOptionsBuilder,
};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use jaco_types::{ImageInfo, repository_and_tag};

use super::convert::Layers;
use super::{DockerEngine, LONG_TIMEOUT, SHORT_TIMEOUT, convert, ignore_not_found, optional, registry_auth};
use crate::engine::{Call, EngineError, EngineImages, Image, ProgressSink, Registries, RegistryAuth};

/// A pull is aborted if Docker sends no message for this long.
const PULL_IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The push timeout. Docker compresses each new layer on a single CPU.
const PUSH_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// An archive without entries.
const EMPTY_TAR: &[u8] = &[0; 1024];

/// Docker unpacks at most a few hundred megabytes in this interval.
const DISK_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the free bytes below which a pull is aborted: 5% of the disk, up to 1 GiB. On a fuller disk, a pull may use
/// half of the remaining space.
fn min_free_bytes(free: u64, size: u64) -> u64 {
    (size / 20).min(1 << 30).min(free / 2)
}

/// Waits until the free space falls below the minimum. `space` returns a disk's free and total bytes.
async fn until_space_is_low(space: impl Fn() -> Option<(u64, u64)>) {
    let Some(min_free_bytes) = space().map(|(free, size)| min_free_bytes(free, size)) else {
        return std::future::pending().await;
    };
    let mut ticks = tokio::time::interval(DISK_POLL_INTERVAL);
    while space().is_none_or(|(free, _)| free >= min_free_bytes) {
        ticks.tick().await;
    }
}

impl DockerEngine {
    /// Completes when a pull must be aborted to protect the disk. An image manifest does not list unpacked layer sizes,
    /// and a full disk would stop every container on the node. Never completes if Docker's data directory cannot be
    /// measured.
    async fn until_disk_is_low(&self) -> EngineError {
        let root = self.info().await.map(|info| info.layer_root.clone()).unwrap_or_default();
        until_space_is_low(|| jaco_fs::disk_space(root.as_ref()).ok()).await;
        let message = format!(
            "the pull was aborted because it would fill the disk that contains {root}; free up disk space, or run \
             `jaco image prune`"
        );
        EngineError::Rejected { status: EngineError::INSUFFICIENT_STORAGE, message }
    }

    async fn pull_image(
        &self,
        reference: &str,
        platform: Option<&str>,
        auth: Option<RegistryAuth>,
        progress: &ProgressSink,
    ) -> Result<(), EngineError> {
        let docker = self.client().await?;
        let mut options = CreateImageOptionsBuilder::new().from_image(reference);
        if let Some(platform) = platform {
            options = options.platform(platform);
        }
        let mut messages = docker.create_image(Some(options.build()), None, auth.map(registry_auth::credentials));
        let mut layers = Layers::default();
        // Errors arrive as stream items, and more may follow. The first one is the cause.
        let mut failure = None;
        loop {
            let next = tokio::time::timeout(PULL_IDLE_TIMEOUT, messages.next()).await.map_err(|_| {
                EngineError::Timeout { operation: format!("pull {reference}"), seconds: PULL_IDLE_TIMEOUT.as_secs() }
            })?;
            match next {
                None => break,
                Some(Ok(message)) => progress(layers.update(&message)),
                Some(Err(error)) => {
                    failure.get_or_insert(convert::error(&self.socket, &format!("pull {reference}"), &error));
                }
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

impl EngineImages for DockerEngine {
    fn pull<'a>(
        &'a self,
        reference: &'a str,
        platform: Option<&'a str>,
        auth: Option<RegistryAuth>,
        progress: ProgressSink,
    ) -> Call<'a, ()> {
        async move {
            tokio::select! {
                pulled = self.pull_image(reference, platform, auth, &progress) => pulled,
                error = self.until_disk_is_low() => Err(error),
            }
        }
        .boxed()
    }

    fn look_up<'a>(&'a self, reference: &'a str, auth: Option<RegistryAuth>) -> Call<'a, ImageInfo> {
        async move {
            let docker = self.client().await?;
            let call = docker.inspect_registry_image(reference, auth.map(registry_auth::credentials));
            convert::image_info(self.with_timeout("look up image", SHORT_TIMEOUT, call).await?)
        }
        .boxed()
    }

    fn tag<'a>(&'a self, image: &'a str, tag: &'a str) -> Call<'a, ()> {
        async move {
            let docker = self.client().await?;
            let (repository, tag) = repository_and_tag(tag);
            let options = TagImageOptionsBuilder::new().repo(repository).tag(tag).build();
            self.with_timeout("tag image", SHORT_TIMEOUT, docker.tag_image(image, Some(options))).await
        }
        .boxed()
    }

    fn image<'a>(&'a self, reference: &'a str) -> Call<'a, Option<Image>> {
        async move {
            let docker = self.client().await?;
            let inspected = docker.inspect_image(reference, None::<InspectImageOptions>);
            let found = self.with_timeout("inspect image", SHORT_TIMEOUT, inspected.map(Ok)).await?;
            if let Err(bollard::errors::Error::JsonDataError { contents, .. }) = &found
                && let Ok(names) = serde_json::from_str(contents)
            {
                return optional(self.describe_incomplete(names).await);
            }
            let found = found.map_err(|error| convert::error(&self.socket, "inspect image", &error));
            optional(found.map(|image| Image {
                id: image.id.unwrap_or_default(),
                tags: image.repo_tags.unwrap_or_default(),
                digests: image.repo_digests.unwrap_or_default(),
                created_at_ms: convert::time_ms(image.created.as_deref()),
                entrypoint: image.config.as_ref().and_then(|config| config.entrypoint.clone()).unwrap_or_default(),
                volumes: image.config.and_then(|config| config.volumes).unwrap_or_default(),
            }))
        }
        .boxed()
    }

    fn push<'a>(&'a self, reference: &'a str, auth: RegistryAuth) -> Call<'a, ()> {
        Box::pin(async move {
            let docker = self.client().await?;
            let (repository, tag) = repository_and_tag(reference);
            let options = PushImageOptionsBuilder::new().tag(tag).build();
            let messages = docker.push_image(repository, Some(options), Some(registry_auth::credentials(auth)));
            self.with_timeout("push image", PUSH_TIMEOUT, messages.map_ok(drop).boxed().try_collect()).await
        })
    }

    fn import_empty_image<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            let options = CreateImageOptionsBuilder::new().from_src("-").repo(name).build();
            let messages =
                self.client().await?.create_image(Some(options), Some(bollard::body_full(EMPTY_TAR.into())), None);
            self.with_timeout("import image", LONG_TIMEOUT, messages.try_collect::<Vec<_>>()).await.map(drop)
        })
    }

    fn remove_image<'a>(&'a self, reference: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            let docker = self.client().await?;
            // An image's untagged parents may be another user's build cache.
            let options = RemoveImageOptionsBuilder::new().noprune(true).build();
            let call = docker.remove_image(reference, Some(options), None);
            ignore_not_found(self.with_timeout("remove image", LONG_TIMEOUT, call).await.map(drop))
        })
    }

    fn images_in_use(&self) -> Call<'_, BTreeSet<String>> {
        Box::pin(async move {
            let docker = self.client().await?;
            let options = ListContainersOptionsBuilder::new().all(true).build();
            let found =
                self.with_timeout("list containers", SHORT_TIMEOUT, docker.list_containers(Some(options))).await?;
            Ok(found.into_iter().filter_map(|container| container.image_id).collect())
        })
    }

    fn registries(&self) -> Call<'_, Registries> {
        Box::pin(async move {
            let info = self.with_timeout("info", SHORT_TIMEOUT, self.client().await?.info()).await?;
            let config = info.registry_config.unwrap_or_default();
            let insecure = config.index_configs.into_iter().flatten().filter(|(_, index)| index.secure == Some(false));
            let ranges = config.insecure_registry_cidrs.into_iter().flatten();
            Ok(Registries {
                insecure_hosts: insecure.map(|(host, _)| host).collect(),
                insecure_ranges: ranges.filter_map(|range| range.parse().ok()).collect(),
                has_mirror: config.mirrors.is_some_and(|mirrors| !mirrors.is_empty()),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pull_is_aborted_before_the_disk_is_full() {
        const MIB: u64 = 1 << 20;
        for (free, size, left) in [(900, 1000, 49), (40, 1000, 19), (5000, 100_000, 1023)] {
            let started = Instant::now();
            // Docker unpacks 1 MiB between two polls.
            let now_free =
                || free - u64::try_from(started.elapsed().as_millis() / DISK_POLL_INTERVAL.as_millis()).unwrap();
            until_space_is_low(|| Some((now_free() * MIB, size * MIB))).await;
            assert_eq!(now_free(), left);
        }
        let unmeasured = tokio::time::timeout(Duration::from_secs(600), until_space_is_low(|| None));
        assert!(unmeasured.await.is_err());
    }
}
