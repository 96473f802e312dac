//! Runs a *tool*: the `jacod` binary, such as `jacod restic-helper`, in a helper container with additional mounts, and
//! optionally on the host network (docs/adr/0029).

use std::path::PathBuf;

use futures_util::StreamExt;
use jaco_types::{Resources, UserError};

use super::Files;
use super::helper::Chunks;
use super::layout::bind;
use crate::engine::{ExecInput, MountSource, NewMount, OutputStream};
use crate::error::HelperError;

/// A quarter of a container's default CPU shares.
const CPU_SHARES: u64 = 256;
/// When memory runs out, the kernel kills a tool before any service.
const OOM_SCORE: i64 = 1000;

/// The settings of a tool container.
#[derive(Debug, Clone, Default)]
pub struct Tool {
    /// The arguments for the daemon binary.
    pub arguments: Vec<String>,
    /// Volumes, each with its mount path and whether it is writable. A missing volume is created.
    pub volumes: Vec<(String, String, bool)>,
    /// Host paths, in the same form. A missing path is an error.
    pub paths: Vec<(PathBuf, String, bool)>,
    /// Host directories to mount read-write at the same path. A missing directory is created.
    pub new_directories: Vec<String>,
    /// Whether to use the host network.
    pub uses_host_network: bool,
}

impl Files {
    /// Starts a tool and returns its standard input and output. It exits when its input closes.
    pub(crate) async fn start_tool(&self, tool: Tool) -> Result<(ExecInput, Chunks<'static>), UserError> {
        let volume = |(name, target, is_writable): (String, String, bool)| NewMount {
            source: MountSource::volume(name),
            target,
            read_only: Some(!is_writable),
        };
        let paths = tool.paths.iter().map(|(source, target, is_writable)| bind(source, target, !is_writable));
        let mounts = tool.volumes.into_iter().map(volume).chain(paths).collect();
        let binds = tool.new_directories.iter().map(|path| format!("{path}:{path}")).collect();
        let mut body = self.helper_container(&Vec::from_iter(tool.arguments.iter().map(String::as_str)), mounts, binds);
        body.network_disabled = Some(!tool.uses_host_network);
        body.host.network.mode = Some(if tool.uses_host_network { "host" } else { "none" }.to_owned());
        body.host.file_systems.tmpfs = [("/tmp".to_owned(), String::new())].into();
        // Memory usage grows with the size of the repository, so no fixed limit is suitable.
        body.host.resources = Resources {
            memory: None,
            oom_score_adj: Some(OOM_SCORE),
            cpu_shares: Some(CPU_SHARES),
            ..body.host.resources
        };
        let container = self.create_from(body).await?;
        let attached = self.engine.attach(&container, false).await?;
        self.engine.start(&container).await?;
        let output = attached.output.map(|chunk| match chunk? {
            (OutputStream::Stdout, chunk) => Ok(chunk),
            (OutputStream::Stderr, text) => Err(HelperError::Stderr(text).into()),
        });
        Ok((attached.input, output.boxed()))
    }
}
