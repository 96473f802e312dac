//! Creates, starts, stops, inspects and removes Docker containers.

use std::collections::BTreeSet;
use std::time::Duration;

use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::{
    CreateContainerOptionsBuilder, InspectContainerOptions, KillContainerOptionsBuilder, ListContainersOptionsBuilder,
    RemoveContainerOptionsBuilder, RemoveVolumeOptions, RenameContainerOptionsBuilder, StartContainerOptions,
    StatsOptionsBuilder, StopContainerOptionsBuilder,
};
use futures_util::{FutureExt, StreamExt, TryStreamExt};

use super::{
    DockerEngine, LONG_TIMEOUT, SHORT_TIMEOUT, by_label, convert, ignore_not_found, mounted_volumes, optional, requests,
};
use crate::engine::{Call, Container, Counters, EngineContainers, EngineError, NewContainer};

impl DockerEngine {
    async fn describe(&self, container: &str) -> Result<Option<ContainerInspectResponse>, EngineError> {
        let docker = self.client().await?;
        let call = docker.inspect_container(container, None::<InspectContainerOptions>);
        let response = optional(self.with_timeout("inspect", SHORT_TIMEOUT, call).await)?;
        Ok(response.inspect(|response| self.processes.validate_pids(response)))
    }
}

impl EngineContainers for DockerEngine {
    fn create_container<'a>(
        &'a self,
        name: &'a str,
        platform: Option<&'a str>,
        body: NewContainer,
    ) -> Call<'a, String> {
        async move {
            let docker = self.client().await?;
            let mut options = CreateContainerOptionsBuilder::new().name(name);
            if let Some(platform) = platform {
                options = options.platform(platform);
            }
            let call = docker.create_container(Some(options.build()), requests::container(body));
            let created = self.with_timeout("create container", LONG_TIMEOUT, call).await?;
            // These warnings are the only sign that Docker dropped a limit that the kernel does not support.
            for warning in created.warnings {
                tracing::warn!(container = name, warning, "Docker created the container with a warning");
            }
            Ok(created.id)
        }
        .boxed()
    }

    fn start<'a>(&'a self, container: &'a str) -> Call<'a, ()> {
        async move {
            let docker = self.client().await?;
            let started = docker.start_container(container, None::<StartContainerOptions>);
            self.with_timeout("start", LONG_TIMEOUT, started).await.map(drop)
        }
        .boxed()
    }

    fn stop<'a>(&'a self, container: &'a str, grace: Duration) -> Call<'a, ()> {
        async move {
            let docker = self.client().await?;
            let options = StopContainerOptionsBuilder::new().t(convert::whole_seconds(grace)).build();
            let timeout = grace.saturating_add(LONG_TIMEOUT);
            let stopped = self.with_timeout("stop", timeout, docker.stop_container(container, Some(options))).await;
            ignore_not_found(stopped.map(drop))
        }
        .boxed()
    }

    fn kill<'a>(&'a self, container: &'a str, signal: &'a str) -> Call<'a, ()> {
        async move {
            let docker = self.client().await?;
            let options = KillContainerOptionsBuilder::new().signal(signal).build();
            self.with_timeout("kill", LONG_TIMEOUT, docker.kill_container(container, Some(options))).await
        }
        .boxed()
    }

    fn unpause<'a>(&'a self, container: &'a str) -> Call<'a, ()> {
        async move {
            let client = self.client().await?;
            self.with_timeout("unpause", LONG_TIMEOUT, client.unpause_container(container)).await
        }
        .boxed()
    }

    fn wait<'a>(&'a self, container: &'a str) -> Call<'a, i64> {
        Box::pin(async move {
            match self.client().await?.wait_container(container, None).boxed().try_next().await {
                Ok(exited) => Ok(exited.map_or(-1, |exited| exited.status_code)),
                Err(bollard::errors::Error::DockerContainerWaitError { code, .. }) => Ok(code),
                Err(error) => Err(convert::error(&self.socket, "wait", &error)),
            }
        })
    }

    fn remove<'a>(&'a self, container: &'a str, kept_volumes: &'a BTreeSet<String>) -> Call<'a, ()> {
        async move {
            let docker = self.client().await?;
            let call = docker.inspect_container(container, None::<InspectContainerOptions>);
            let found = match self.with_timeout("inspect", SHORT_TIMEOUT, call).await {
                Ok(found) => Some(found),
                Err(error) if error.is_not_found() => return Ok(()),
                // Remove the container even if Docker cannot inspect it.
                Err(_) => None,
            };
            // Docker removes either all anonymous volumes or none. To keep some, remove the others individually below.
            let keeps_some = !kept_volumes.is_empty();
            let options = RemoveContainerOptionsBuilder::new().v(found.is_some() && !keeps_some).force(true).build();
            ignore_not_found(
                self.with_timeout("remove", LONG_TIMEOUT, docker.remove_container(container, Some(options))).await,
            )?;
            // If the inspection failed, the volumes are unknown and none is removed.
            let volumes = found.map(|found| mounted_volumes::to_delete(&found, keeps_some)).unwrap_or_default();
            for volume in volumes.difference(kept_volumes) {
                let call = docker.remove_volume(volume, None::<RemoveVolumeOptions>);
                match ignore_not_found(self.with_timeout("remove volume", LONG_TIMEOUT, call).await) {
                    // A conflict means that the replica's next container uses the volume.
                    Ok(()) | Err(EngineError::Conflict { .. }) => {}
                    // Do not fail: a retry could not find the volume, because its container is gone.
                    Err(error) => {
                        tracing::warn!(%volume, %error, "cannot remove an orphaned anonymous volume")
                    }
                }
            }
            Ok(())
        }
        .boxed()
    }

    fn rename<'a>(&'a self, container: &'a str, name: &'a str) -> Call<'a, ()> {
        async move {
            let docker = self.client().await?;
            let options = RenameContainerOptionsBuilder::new().name(name).build();
            self.with_timeout("rename", SHORT_TIMEOUT, docker.rename_container(container, options)).await
        }
        .boxed()
    }

    fn inspect<'a>(&'a self, container: &'a str) -> Call<'a, Option<Container>> {
        async move { self.describe(container).await?.map(convert::container).transpose() }.boxed()
    }

    fn has_process<'a>(&'a self, container: &'a str) -> Call<'a, bool> {
        async move { Ok(self.describe(container).await?.is_some_and(|response| self.processes.is_alive(&response))) }
            .boxed()
    }

    fn list<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<String>> {
        async move {
            let docker = self.client().await?;
            let options = ListContainersOptionsBuilder::new().all(true).filters(&by_label(label, value)).build();
            let found =
                self.with_timeout("list containers", SHORT_TIMEOUT, docker.list_containers(Some(options))).await?;
            Ok(found.into_iter().filter_map(|container| container.id).collect())
        }
        .boxed()
    }

    fn counters<'a>(&'a self, container: &'a str) -> Call<'a, Option<Counters>> {
        async move {
            let docker = self.client().await?;
            let options = StatsOptionsBuilder::new().stream(false).one_shot(true).build();
            let mut responses = std::pin::pin!(docker.stats(container, Some(options)));
            let response = async { responses.next().await.transpose() };
            let response = self.with_timeout("stats", SHORT_TIMEOUT, response).await?;
            Ok(response.and_then(convert::counters))
        }
        .boxed()
    }
}
