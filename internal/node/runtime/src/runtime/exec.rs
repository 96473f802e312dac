//! Runs commands in the containers of this node.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;

use super::Runtime;
use super::hang_up::HangUp;
use crate::engine::{Engine, EngineError, ExecCommand, ExecInput, OutputStream, TerminalSize};

/// A command that is running in a container.
pub struct Execution {
    /// The command's standard input.
    pub input: ExecInput,
    /// The command's output, until EOF.
    pub output: BoxStream<'static, Result<(OutputStream, Bytes), EngineError>>,
    /// Resizes the terminal and waits for the command to exit.
    pub handle: ExecHandle,
    /// Sends SIGHUP to the command when dropped.
    pub hang_up: HangUp,
}

/// Controls a running command. Cheap to clone.
#[derive(Clone)]
pub struct ExecHandle {
    engine: Arc<dyn Engine>,
    id: String,
}

impl ExecHandle {
    /// Resizes the command's terminal.
    pub async fn resize(&self, size: TerminalSize) -> Result<(), EngineError> {
        self.engine.resize_exec(&self.id, size).await
    }

    /// Waits for the command to exit, and returns its exit code.
    pub async fn exit_code(&self) -> Result<i64, EngineError> {
        self.engine.exec_exit_code(&self.id).await
    }
}

impl Runtime {
    /// Starts a command in one of this cluster's containers, by container ID. Any other container is reported as not
    /// found. The command receives SIGHUP when the [`Execution`] is dropped. That requires its PID, so a start that
    /// hangs fails with [`EngineError::Timeout`].
    pub async fn exec(&self, container: &str, command: ExecCommand) -> Result<Execution, EngineError> {
        if !self.shared.belongs_to_cluster(container).await? {
            let message = format!("this node has no container {container} that belongs to this cluster");
            return Err(EngineError::NotFound { message });
        }
        let engine = Arc::clone(&self.shared.runner.engine);
        let terminal = command.terminal;
        let started = engine.exec(container, command).await?;
        let handle = ExecHandle { engine, id: started.id };
        if let Some(size) = terminal {
            match handle.resize(size).await {
                Ok(()) => {}
                Err(timeout_error @ EngineError::Timeout { .. }) => return Err(timeout_error),
                // Not an error: the command may already have exited, and it also works with a different size.
                Err(error) => tracing::debug!(%error, "cannot set the initial size of the exec terminal"),
            }
        }
        let process = match handle.engine.exec_process(&handle.id).await {
            Ok(process) => process,
            Err(timeout_error @ EngineError::Timeout { .. }) => return Err(timeout_error),
            // The container may have been removed in the meantime. The command's output and exit code then show that.
            Err(error) => {
                tracing::debug!(%error, "cannot determine the PID of the exec process");
                None
            }
        };
        let hang_up = HangUp::new(process, container);
        Ok(Execution { input: started.input, output: started.output, handle, hang_up })
    }
}
