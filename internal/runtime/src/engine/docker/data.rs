//! Carries data to and from a Docker engine.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use bollard::models::ContainerSummary;
use bollard::query_parameters::{
    ContainerArchiveInfoOptionsBuilder, CreateImageOptionsBuilder, DownloadFromContainerOptionsBuilder,
    ListContainersOptionsBuilder, ListVolumesOptionsBuilder, RemoveVolumeOptions, ResizeContainerTTYOptionsBuilder,
    UploadToContainerOptionsBuilder,
};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};

use super::{DockerEngine, LONG, SHORT, by_label, convert, gone_is_fine, present};
use crate::engine::data::Call;
use crate::engine::{EngineData, EngineError, StartedExec, TerminalSize, Volume};

/// Go's bit for a directory in a file's mode.
const DIRECTORY: u32 = 1 << 31;
/// An archive without entries.
const EMPTY_TAR: &[u8] = &[0; 1024];

pub(super) fn volume(found: bollard::models::Volume) -> Volume {
    let options = found.options.into_iter().map(|(name, value)| (name, value.into())).collect();
    Volume { name: found.name, labels: found.labels.into_iter().collect(), options, mountpoint: found.mountpoint }
}

impl EngineData for DockerEngine {
    fn attach<'a>(&'a self, container: &'a str, has_terminal: bool) -> Call<'a, StartedExec> {
        Box::pin(async move {
            let path = format!("containers/{container}/attach?stream=1&stdin=1&stdout=1&stderr=1");
            self.connect_streams(container.to_owned(), &path, "", has_terminal).await
        })
    }

    fn resize_container<'a>(&'a self, container: &'a str, size: TerminalSize) -> Call<'a, ()> {
        let options = ResizeContainerTTYOptionsBuilder::new().w(size.columns.into()).h(size.rows.into()).build();
        Box::pin(async move {
            self.bounded("resize", SHORT, self.client().await?.resize_container_tty(container, options)).await
        })
    }

    fn wait<'a>(&'a self, container: &'a str) -> Call<'a, i64> {
        Box::pin(async move {
            match self.client().await?.wait_container(container, None).boxed().try_next().await {
                Ok(ended) => Ok(ended.map_or(-1, |ended| ended.status_code)),
                Err(bollard::errors::Error::DockerContainerWaitError { code, .. }) => Ok(code),
                Err(error) => Err(convert::error(&self.socket, "wait", &error)),
            }
        })
    }

    fn import_empty_image<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            let options = CreateImageOptionsBuilder::new().from_src("-").repo(name).build();
            let messages =
                self.client().await?.create_image(Some(options), Some(bollard::body_full(EMPTY_TAR.into())), None);
            self.bounded("import image", LONG, messages.try_collect::<Vec<_>>()).await.map(drop)
        })
    }

    fn volumes<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<Volume>> {
        Box::pin(async move {
            let options = ListVolumesOptionsBuilder::new().filters(&by_label(label, value)).build();
            let found = self.bounded("list volumes", SHORT, self.client().await?.list_volumes(Some(options))).await?;
            Ok(found.volumes.into_iter().flatten().map(volume).collect())
        })
    }

    fn containers_on<'a>(&'a self, volume: &'a str) -> Call<'a, Vec<String>> {
        Box::pin(async move {
            let filters = HashMap::from([("volume", vec![volume])]);
            let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
            let found =
                self.bounded("list containers", SHORT, self.client().await?.list_containers(Some(options))).await?;
            Ok(found.into_iter().filter_map(|container| container.id).collect())
        })
    }

    fn label_values<'a>(&'a self, label: &'a str) -> Call<'a, BTreeSet<String>> {
        Box::pin(async move {
            let filters = HashMap::from([("label", vec![label])]);
            let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
            let containers =
                self.bounded("list containers", SHORT, self.client().await?.list_containers(Some(options))).await?;
            let counts = |found: &ContainerSummary| {
                let is_of_cluster =
                    found.labels.as_ref().is_some_and(|labels| labels.contains_key(jaco_types::label::CLUSTER_ID));
                !is_of_cluster && found.mounts.iter().flatten().any(|mount| mount.name.is_some())
            };
            let of_containers = containers.into_iter().filter(counts).filter_map(|found| found.labels?.remove(label));
            let options = ListVolumesOptionsBuilder::new().filters(&filters).build();
            let found = self.bounded("list volumes", SHORT, self.client().await?.list_volumes(Some(options))).await?;
            let of_volumes = found.volumes.into_iter().flatten().filter_map(|mut volume| volume.labels.remove(label));
            Ok(of_volumes.chain(of_containers).collect())
        })
    }

    fn remove_volume<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            gone_is_fine(
                self.bounded(
                    "remove volume",
                    LONG,
                    self.client().await?.remove_volume(name, None::<RemoveVolumeOptions>),
                )
                .await,
            )
        })
    }

    fn is_directory<'a>(&'a self, container: &'a str, path: &'a str) -> Call<'a, bool> {
        Box::pin(async move {
            let docker = self.client().await?;
            let look = |path: &str| {
                self.bounded(
                    "stat",
                    SHORT,
                    docker.get_container_archive_info(
                        container,
                        Some(ContainerArchiveInfoOptionsBuilder::new().path(path).build()),
                    ),
                )
            };
            let found = match present(look(path).await)? {
                Some(link) if !link.link_target.is_empty() => present(look(&link.link_target).await)?,
                found => found,
            };
            Ok(found.is_some_and(|found| found.file_mode & DIRECTORY != 0))
        })
    }

    fn download<'a>(
        &'a self,
        container: &'a str,
        path: &'a str,
    ) -> Call<'a, BoxStream<'a, Result<Bytes, EngineError>>> {
        Box::pin(async move {
            let pieces = self.client().await?.download_from_container(
                container,
                Some(DownloadFromContainerOptionsBuilder::new().path(path).build()),
            );
            Ok(pieces.map_err(|error| convert::error(&self.socket, "copy", &error)).boxed())
        })
    }

    fn upload<'a>(
        &'a self,
        container: &'a str,
        directory: &'a str,
        archive: BoxStream<'static, Bytes>,
    ) -> Call<'a, ()> {
        let options = UploadToContainerOptionsBuilder::new().path(directory).no_overwrite_dir_non_dir("true").build();
        Box::pin(async move {
            self.bounded(
                "copy",
                Duration::MAX,
                self.client().await?.upload_to_container(container, Some(options), bollard::body_stream(archive)),
            )
            .await
        })
    }
}
