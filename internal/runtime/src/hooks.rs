//! Runs the hooks of a container.

use std::time::Duration;

use futures_util::TryStreamExt;
use jaco_types::{ErrorCode, Hook, UserError, label};

use crate::engine::{Engine, ExecCommand};

/// Time for all `post_start` hooks of a container, and for all its `pre_stop` hooks.
pub(crate) const HOOKS_LIMIT: Duration = Duration::from_secs(60);

/// Runs hooks one after another, until one fails. Errors have neither arguments nor output, as both may hold secrets.
pub(crate) async fn run(
    engine: &dyn Engine,
    container: &str,
    kind: &str,
    hooks: &[Hook],
    limit: Duration,
) -> Result<(), UserError> {
    let deadline = tokio::time::Instant::now() + limit;
    for (number, Hook { command, user, working_dir, environment }) in (1..).zip(hooks.iter().cloned()) {
        let exit_code = async {
            let mut started = engine
                .exec(container, ExecCommand { command, user, working_dir, environment, stdin: false, terminal: None })
                .await?;
            while started.output.try_next().await?.is_some() {}
            engine.exec_exit_code(&started.id).await
        };
        let how = match tokio::time::timeout_at(deadline, exit_code).await {
            Ok(Ok(0)) => continue,
            Ok(Ok(code)) => format!("ended with {code}"),
            Ok(Err(error)) => format!("cannot be run: {error}"),
            Err(_) => format!("did not end within {} s", limit.as_secs()),
        };
        return Err(UserError::new(ErrorCode::HookFailed, format!("{kind} command {number} {how}")));
    }
    Ok(())
}

/// The `pre_stop` hooks of a container that is up.
pub(crate) fn pre_stop(container: &crate::engine::Container) -> Vec<Hook> {
    serde_json::from_str(container.label(label::PRE_STOP)).ok().filter(|_| container.is_up()).unwrap_or_default()
}
