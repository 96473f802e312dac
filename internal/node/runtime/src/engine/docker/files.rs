//! Copies files into and out of Docker containers.

use std::time::Duration;

use bollard::query_parameters::{
    ContainerArchiveInfoOptionsBuilder, DownloadFromContainerOptionsBuilder, UploadToContainerOptionsBuilder,
};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};

use super::{DockerEngine, SHORT_TIMEOUT, convert, optional};
use crate::engine::{Call, EngineError, EngineFiles};

/// The directory bit in Go's file mode.
const DIRECTORY_MODE_BIT: u32 = 1 << 31;

impl EngineFiles for DockerEngine {
    fn is_directory<'a>(&'a self, container: &'a str, path: &'a str) -> Call<'a, bool> {
        Box::pin(async move {
            let docker = self.client().await?;
            let stat = |path: &str| {
                self.with_timeout(
                    "stat",
                    SHORT_TIMEOUT,
                    docker.get_container_archive_info(
                        container,
                        Some(ContainerArchiveInfoOptionsBuilder::new().path(path).build()),
                    ),
                )
            };
            let found = match optional(stat(path).await)? {
                Some(link) if !link.link_target.is_empty() => optional(stat(&link.link_target).await)?,
                found => found,
            };
            Ok(found.is_some_and(|found| found.file_mode & DIRECTORY_MODE_BIT != 0))
        })
    }

    fn download<'a>(
        &'a self,
        container: &'a str,
        path: &'a str,
    ) -> Call<'a, BoxStream<'a, Result<Bytes, EngineError>>> {
        Box::pin(async move {
            let chunks = self.client().await?.download_from_container(
                container,
                Some(DownloadFromContainerOptionsBuilder::new().path(path).build()),
            );
            Ok(chunks.map_err(|error| convert::error(&self.socket, "copy", &error)).boxed())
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
            self.with_timeout(
                "copy",
                Duration::MAX,
                self.client().await?.upload_to_container(container, Some(options), bollard::body_stream(archive)),
            )
            .await
        })
    }
}
