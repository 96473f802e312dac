//! Runs commands in the fake engine's containers. Tests can simulate the helper containers that mount volumes.

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use tokio::io::AsyncReadExt;

use super::{FakeEngine, missing, mounts, ready, unsupported};
use crate::engine::{Call, EngineCommands, EngineError, ExecCommand, OutputStream, StartedExec, TerminalSize, Volume};

impl EngineCommands for FakeEngine {
    /// Supports two commands: `cat` echoes its input, and `exit` exits with its argument as the code. Any other command
    /// prints "not found" to standard error and exits with code 127.
    fn exec<'a>(&'a self, container: &'a str, command: ExecCommand) -> Call<'a, StartedExec> {
        ready(self.respond(|state, _| {
            let found = state.find(container)?;
            if !found.is_up() {
                return Err(EngineError::Conflict { message: format!("Container {container} is not running") });
            }
            let name = found.name.clone();
            state.calls.push(format!("exec {name} {}", command.command.join(" ")));
            state.next_id += 1;
            let id = format!("exec-{}", state.next_id);
            let program = command.command.first().map(String::as_str).unwrap_or_default();
            let argument = command.command.get(1).and_then(|code| code.parse().ok());
            let (input, echoed) = tokio::io::duplex(ECHO_BYTES);
            let (code, output) = match program {
                "cat" => (0, echo(echoed)),
                "exit" => (argument.unwrap_or_default(), stream::empty().boxed()),
                missing => {
                    let text = format!("{missing}: not found\n").into();
                    (127, stream::iter([Ok((OutputStream::Stderr, text))]).boxed())
                }
            };
            state.execs.insert(id.clone(), code);
            Ok(StartedExec { id, input: Box::pin(input), output })
        }))
    }

    fn resize_exec<'a>(&'a self, exec: &'a str, size: TerminalSize) -> Call<'a, ()> {
        ready(self.respond(|state, _| {
            state.calls.push(format!("resize {exec} {}x{}", size.columns, size.rows));
            Ok(())
        }))
    }

    fn exec_process<'a>(&'a self, _exec: &'a str) -> Call<'a, Option<i32>> {
        let timeout = EngineError::Timeout { operation: "start exec".to_owned(), seconds: 20 };
        ready(if self.state().execs_hang { Err(timeout) } else { Ok(None) })
    }

    fn exec_exit_code<'a>(&'a self, exec: &'a str) -> Call<'a, i64> {
        if self.state().execs_never_exit {
            return Box::pin(std::future::pending());
        }
        ready(self.respond(|state, _| state.execs.get(exec).copied().ok_or_else(|| missing("exec", exec))))
    }

    fn attach(&self, container: &str, _: bool) -> Call<'_, StartedExec> {
        let state = &mut *self.state();
        let found = state.containers.get(container);
        let volume = state.volumes.values_mut().find(|volume| found.is_some_and(|found| mounts(found, &volume.name)));
        if let Some(freezer) = state.freezer.take_if(|_| volume.is_none()) {
            return Box::pin(async { Ok(freezer) });
        }
        let root = state.volume_root.as_ref().map(|root| root.display().to_string());
        let mut root = root.filter(|root| found.is_some_and(|found| mounts(found, root))).map(|mountpoint| Volume {
            name: String::new(),
            labels: Default::default(),
            mountpoint,
            options: Default::default(),
        });
        let Some((helper, volume)) = state.helper.as_ref().zip(volume.or(root.as_mut())) else { return unsupported() };
        let attached = helper(volume);
        Box::pin(async { Ok(attached) })
    }

    fn resize_container(&self, _: &str, _: TerminalSize) -> Call<'_, ()> {
        unsupported()
    }
}

/// The buffer size of `cat`, in bytes.
const ECHO_BYTES: usize = 1024;

fn echo(input: tokio::io::DuplexStream) -> BoxStream<'static, Result<(OutputStream, Bytes), EngineError>> {
    stream::unfold(input, |mut input| async move {
        let mut chunk = vec![0; ECHO_BYTES];
        // A read error ends the input.
        let count = input.read(&mut chunk).await.unwrap_or_default();
        chunk.truncate(count);
        (count > 0).then(|| (Ok((OutputStream::Stdout, chunk.into())), input))
    })
    .boxed()
}
