//! Runs a container's lifecycle hooks.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::TryStreamExt;
use jaco_task::KeyedLock;
use jaco_types::{Hook, label};

use crate::engine::{Engine, ExecCommand};
use crate::error::HookError;

/// The total timeout for a container's `post_start` hooks, and separately for its `pre_stop` hooks.
pub(crate) const HOOKS_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs hooks in order, and stops at the first failure.
pub(crate) async fn run(
    engine: &dyn Engine,
    container: &str,
    kind: &'static str,
    hooks: &[Hook],
    timeout: Duration,
) -> Result<(), HookError> {
    run_with_callback(engine, container, kind, hooks, timeout, |_| ()).await
}

/// Like `run`, but passes the exec ID of each command to a callback when it starts.
async fn run_with_callback(
    engine: &dyn Engine,
    container: &str,
    kind: &'static str,
    hooks: &[Hook],
    timeout: Duration,
    on_start: impl Fn(&str),
) -> Result<(), HookError> {
    let deadline = tokio::time::Instant::now() + timeout;
    for (number, Hook { command, user, working_dir, environment }) in (1..).zip(hooks.iter().cloned()) {
        let exit_code = async {
            let mut started = engine
                .exec(container, ExecCommand { command, user, working_dir, environment, stdin: false, terminal: None })
                .await?;
            on_start(&started.id);
            while started.output.try_next().await?.is_some() {}
            engine.exec_exit_code(&started.id).await
        };
        match tokio::time::timeout_at(deadline, exit_code).await {
            Ok(Ok(0)) => {}
            Ok(Ok(code)) => return Err(HookError::Exited { kind, number, code }),
            Ok(Err(error)) => return Err(HookError::ExecFailed { kind, number, error }),
            Err(_) => return Err(HookError::TimedOut { kind, number, timeout }),
        }
    }
    Ok(())
}

/// Runs one `pre_backup` at a time in each container, because two dumps would write the same file.
///
/// Docker cannot stop an exec. The command of a failed or interrupted backup therefore keeps running, and the next
/// backup must wait for it.
#[derive(Default)]
pub(crate) struct PreBackups {
    locks: KeyedLock,
    /// The exec ID of the command whose exit has not been observed, by container.
    unfinished: Mutex<BTreeMap<String, String>>,
}

impl PreBackups {
    fn unfinished(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.unfinished.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn run(
        &self,
        engine: &dyn Engine,
        container: &str,
        hooks: &[Hook],
        timeout: Duration,
    ) -> Result<(), HookError> {
        let _lock = self.locks.lock(container).await;
        let previous_exec = self.unfinished().get(container).cloned();
        if let Some(previous_exec) = previous_exec {
            match tokio::time::timeout(timeout, engine.exec_exit_code(&previous_exec)).await {
                Ok(Ok(_)) => {}
                // Docker forgets an exec some time after it exits.
                Ok(Err(error)) if error.is_not_found() => {}
                Ok(Err(error)) => return Err(HookError::PreviousStatusUnknown(error)),
                Err(_) => return Err(HookError::PreviousStillRunning),
            }
        }
        let on_start = |id: &str| _ = self.unfinished().insert(container.to_owned(), id.to_owned());
        run_with_callback(engine, container, "pre_backup", hooks, timeout, on_start).await?;
        self.unfinished().remove(container);
        Ok(())
    }
}

/// Returns the `pre_stop` hooks of a container, or none if it is not running.
pub(crate) fn pre_stop(container: &crate::engine::Container) -> Vec<Hook> {
    if !container.is_up() {
        return Vec::new();
    }
    serde_json::from_str(container.label(label::PRE_STOP)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::engine::EngineContainers;
    use crate::engine::fake::FakeEngine;

    #[tokio::test(start_paused = true)]
    async fn a_dump_waits_for_the_dump_of_an_interrupted_backup() {
        let engine = FakeEngine::new(Arc::new(jaco_testkit::ManualClock::new(0)));
        engine.state().images.push("db:1".to_owned());
        let body = crate::engine::NewContainer { image: "db:1".to_owned(), ..Default::default() };
        engine.start(&engine.create_container("db", None, body).await.unwrap()).await.unwrap();
        let command = vec!["exit".to_owned(), "0".to_owned()];
        let hooks =
            [Hook { command, user: String::new(), working_dir: String::new(), environment: Default::default() }];
        let pre_backups = PreBackups::default();
        let back_up = async || {
            let dump = pre_backups.run(&*engine, "db", &hooks, Duration::from_hours(1));
            let has_finished = tokio::time::timeout(Duration::from_secs(9), dump).await.map(Result::unwrap).is_ok();
            (has_finished, engine.state().execs.len())
        };
        engine.state().execs_never_exit = true;
        assert_eq!([back_up().await, back_up().await], [(false, 1), (false, 1)]);
        engine.state().execs_never_exit = false;
        assert_eq!(back_up().await, (true, 2));
    }
}
