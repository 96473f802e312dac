//! Runs `jacod files-helper` in a container, and speaks the protocol that [`jaco_file_copy::helper`] describes.
//!
//! The image is empty: the container mounts the daemon binary and the host's libraries. It exits and is removed when
//! its input closes, which includes a daemon crash.

use std::path::Path;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_file_copy::helper::{MAX_FRAME_BYTES, Operation, Reply, Request};
use jaco_file_copy::{DiskUsage, Seeded};
use jaco_types::{Resources, UserError, label};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Files;
use super::layout::{Location, bind};
use crate::engine::{
    EngineError, ExecInput, FileSystems, HostSettings, LogSettings, MountSource, NetworkSettings, NewContainer,
    NewMount, OutputStream, Privileges,
};
use crate::error::{FileError, HelperError};

const IMAGE: &str = "jaco.invalid/empty";
const EXECUTABLE: &str = "/jacod";
const LIBRARIES: [&str; 4] = ["/lib", "/lib64", "/usr/lib", "/usr/lib64"];
/// Enough to read and write the files of any user, with their setuid bits and capabilities.
const CAPABILITIES: [&str; 5] = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "SETFCAP"];
const MAX_MEMORY_BYTES: u64 = 2 << 30;
const CHUNK_BYTES: usize = 256 * 1024;

/// A stream of data chunks. An error means that the data is incomplete.
pub type Chunks<'a> = BoxStream<'a, Result<Bytes, UserError>>;

pub(crate) fn empty_body() -> Chunks<'static> {
    stream::empty().boxed()
}

pub(super) fn file_chunks(file: std::fs::File) -> Chunks<'static> {
    let next = |mut file: tokio::fs::File| async move {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        Ok((file.read_buf(&mut chunk).await.map_err(FileError::Io)? > 0).then(|| (chunk.freeze(), file)))
    };
    stream::try_unfold(file.into(), next).boxed()
}

/// A running helper container. It is unusable after an error.
pub(crate) struct Helper {
    /// The container ID.
    pub(super) container: String,
    input: ExecInput,
    output: FrameReader,
}

struct FrameReader {
    chunks: BoxStream<'static, Result<(OutputStream, Bytes), EngineError>>,
    buffer: BytesMut,
}

pub(crate) fn mount_path(index: usize) -> String {
    format!("/data/{index}")
}

impl Files {
    /// Creates a helper container without starting it. Docker creates the missing sources of `binds` when it starts.
    pub(super) async fn create_helper(&self, mounts: Vec<NewMount>, binds: Vec<String>) -> Result<String, EngineError> {
        self.create_from(self.helper_container(&["files-helper"], mounts, binds)).await
    }

    pub(super) async fn create_from(&self, mut body: NewContainer) -> Result<String, EngineError> {
        let importing = self.write_locks.lock(IMAGE).await;
        if self.engine.image(IMAGE).await?.is_none() {
            self.engine.import_empty_image(IMAGE).await?;
        }
        drop(importing);
        let name = format!("jaco-helper-{:016x}", rand::random::<u64>());
        // On the host network, all helpers would share the host's name, and restic would wrongly use PIDs to decide
        // whether another helper's lock is stale.
        body.hostname = Some(name.clone());
        self.engine.create_container(&name, None, body).await
    }

    /// Returns the request for a container that runs the daemon binary with these arguments.
    pub(super) fn helper_container(
        &self,
        arguments: &[&str],
        mut mounts: Vec<NewMount>,
        binds: Vec<String>,
    ) -> NewContainer {
        mounts.push(bind(&self.options.executable, EXECUTABLE, true));
        mounts.extend(
            LIBRARIES.into_iter().filter(|path| Path::new(path).exists()).map(|path| bind(Path::new(path), path, true)),
        );
        let strings = |strings: &[&str]| strings.iter().map(|&text| text.to_owned()).collect();
        let host = HostSettings {
            file_systems: FileSystems {
                mounts: Some(mounts),
                binds: Some(binds),
                read_only: Some(true),
                ..Default::default()
            },
            network: NetworkSettings { mode: Some("none".to_owned()), ..Default::default() },
            privileges: Privileges {
                cap_drop: strings(&["ALL"]),
                cap_add: strings(&CAPABILITIES),
                security_opt: strings(&["no-new-privileges", "label=disable"]),
                ..Default::default()
            },
            resources: Resources { memory: Some(MAX_MEMORY_BYTES), ..Default::default() },
            auto_remove: true,
            // Disable logging, because the output is volume content.
            log: Some(LogSettings { driver: "none".to_owned(), options: None }),
            ..Default::default()
        };
        NewContainer {
            image: IMAGE.to_owned(),
            command: Some(strings(&[&[EXECUTABLE], arguments].concat())),
            labels: [(label::HELPER.to_owned(), self.node.to_string())].into(),
            open_stdin: Some(true),
            stdin_once: true,
            network_disabled: Some(true),
            host,
            ..Default::default()
        }
    }

    /// Starts a helper that mounts these locations. Requests refer to them by index.
    pub(crate) async fn start_helper(&self, locations: Vec<Location>) -> Result<Helper, UserError> {
        let mount = |(index, location)| match location {
            Location::Directory(path) => bind(&path, &mount_path(index), false),
            Location::Volume(name) => {
                NewMount { source: MountSource::volume(name), target: mount_path(index), read_only: None }
            }
        };
        self.run_helper(&self.create_helper(locations.into_iter().enumerate().map(mount).collect(), Vec::new()).await?)
            .await
    }

    pub(super) async fn run_helper(&self, container: &str) -> Result<Helper, UserError> {
        let attached = self.engine.attach(container, false).await?;
        self.engine.start(container).await?;
        let output = FrameReader { chunks: attached.output, buffer: BytesMut::new() };
        Ok(Helper { container: container.to_owned(), input: attached.input, output })
    }
}

impl Helper {
    /// Runs an operation that consumes data.
    pub(crate) async fn write(
        &mut self,
        index: usize,
        operation: Operation,
        body: Chunks<'_>,
    ) -> Result<Seeded, UserError> {
        // The helper reports a failure immediately, while the body is still being sent.
        let reply = async {
            self.output.next().await?;
            self.output.reply().await
        };
        tokio::try_join!(reply, send(&mut self.input, index, operation, body)).map(|(seeded, ())| seeded)
    }

    pub(crate) async fn measure(&mut self, index: usize) -> Result<DiskUsage, UserError> {
        let chunks: Vec<_> = self.read(index, Operation::Measure).await?.try_collect().await?;
        Ok(serde_json::from_slice(&chunks.concat()).map_err(HelperError::Encoding)?)
    }

    /// Runs an operation that produces data.
    pub(crate) async fn read(&mut self, index: usize, operation: Operation) -> Result<Chunks<'_>, UserError> {
        send(&mut self.input, index, operation, empty_body()).await?;
        Ok(stream::try_unfold(&mut self.output, |output| async move {
            let chunk = output.next().await?;
            if chunk.is_empty() { output.reply().await.map(|_| None) } else { Ok(Some((chunk, output))) }
        })
        .boxed())
    }
}

async fn send(
    input: &mut ExecInput,
    index: usize,
    operation: Operation,
    mut body: Chunks<'_>,
) -> Result<(), UserError> {
    let request =
        serde_json::to_vec(&Request { root: mount_path(index).into(), operation }).map_err(HelperError::Encoding)?;
    send_frame(input, &request).await?;
    while let Some(chunk) = body.try_next().await? {
        if !chunk.is_empty() {
            send_frame(input, &chunk).await?;
        }
    }
    Ok(send_frame(input, &[]).await?)
}

async fn send_frame(input: &mut ExecInput, content: &[u8]) -> Result<(), HelperError> {
    let length = u32::try_from(content.len()).map_err(HelperError::RequestTooLong)?;
    input.write_u32(length).await.map_err(HelperError::InputClosed)?;
    input.write_all(content).await.map_err(HelperError::InputClosed)
}

impl FrameReader {
    async fn take(&mut self, length: usize) -> Result<Bytes, UserError> {
        while self.buffer.len() < length {
            match self.chunks.try_next().await? {
                Some((OutputStream::Stdout, chunk)) => self.buffer.extend_from_slice(&chunk),
                Some((OutputStream::Stderr, text)) => return Err(HelperError::Stderr(text).into()),
                None => return Err(HelperError::Killed.into()),
            }
        }
        Ok(self.buffer.split_to(length).freeze())
    }

    async fn next(&mut self) -> Result<Bytes, UserError> {
        match self.take(size_of::<u32>()).await?.get_u32() as usize {
            length @ ..=MAX_FRAME_BYTES => self.take(length).await,
            _ => Err(HelperError::ReplyTooLong.into()),
        }
    }

    async fn reply(&mut self) -> Result<Seeded, UserError> {
        let reply: Reply = serde_json::from_slice(&self.next().await?).map_err(HelperError::Encoding)?;
        reply.map_err(|failure| {
            HelperError::Failed { message: failure.message, is_disk_full: failure.is_disk_full }.into()
        })
    }
}
