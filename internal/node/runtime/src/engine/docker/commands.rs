//! Runs commands in Docker containers. `exec` handles their streams, and `exec_process` waits for their processes.

use bollard::query_parameters::ResizeContainerTTYOptionsBuilder;
use futures_util::FutureExt;

use super::{DockerEngine, SHORT_TIMEOUT};
use crate::engine::{Call, EngineCommands, ExecCommand, StartedExec, TerminalSize};

impl EngineCommands for DockerEngine {
    fn exec<'a>(&'a self, container: &'a str, command: ExecCommand) -> Call<'a, StartedExec> {
        self.start_exec(container, command).boxed()
    }

    fn resize_exec<'a>(&'a self, exec: &'a str, size: TerminalSize) -> Call<'a, ()> {
        self.resize(exec, size).boxed()
    }

    fn exec_process<'a>(&'a self, exec: &'a str) -> Call<'a, Option<i32>> {
        self.process_of(exec).boxed()
    }

    fn exec_exit_code<'a>(&'a self, exec: &'a str) -> Call<'a, i64> {
        self.exit_code(exec).boxed()
    }

    fn attach<'a>(&'a self, container: &'a str, has_terminal: bool) -> Call<'a, StartedExec> {
        Box::pin(async move {
            let path = format!("containers/{container}/attach?stream=1&stdin=1&stdout=1&stderr=1");
            self.connect_streams(container.to_owned(), &path, "", has_terminal).await
        })
    }

    fn resize_container<'a>(&'a self, container: &'a str, size: TerminalSize) -> Call<'a, ()> {
        let options = ResizeContainerTTYOptionsBuilder::new().w(size.columns.into()).h(size.rows.into()).build();
        Box::pin(async move {
            self.with_timeout("resize", SHORT_TIMEOUT, self.client().await?.resize_container_tty(container, options))
                .await
        })
    }
}
