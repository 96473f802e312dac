//! Waits until a node has started a container for each sandbox template. Templates have no replicas that would reveal a
//! failure.

use std::time::Duration;

use jaco_client::Deadline;
use jaco_proto::v1::{CreateSandboxRequest, Sandbox, StatusResponse};
use jaco_types::{ErrorCode, PENDING_DETAIL, UserError};

use super::{Target, aborted, steps, timed_out};
use crate::progress::{Progress, Step, StepState};

/// Timeout for each request. After 25 s, the daemon responds that the sandbox is still pending.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(40);

/// Waits until each sandbox template has started once. Fails with `rollout_aborted`, `wait_timeout`, or any error from
/// contacting the daemon.
pub(super) async fn until_each_starts(
    create_sandbox: impl AsyncFn(CreateSandboxRequest, Deadline) -> Result<Sandbox, UserError>,
    status: &StatusResponse,
    target: &Target,
    deadline: Deadline,
    progress: &mut Progress,
) -> Result<(), UserError> {
    let deployments = status.deployments.iter().filter(|deployment| deployment.name == target.deployment);
    let mut steps = steps(status, target)?;
    for template in
        deployments.flat_map(|deployment| &deployment.outcome).flat_map(|outcome| &outcome.sandbox_templates)
    {
        let with_step = |activity: &str, state| {
            let step = Step {
                id: format!("template {template}"),
                activity: activity.to_owned(),
                detail: None,
                error_detail: None,
                state,
            };
            Vec::from_iter(steps.iter().cloned().chain([step]))
        };
        let working = with_step("pulling its image and starting a container", StepState::Working);
        progress.update(&working);
        steps = match deadline.limit(dry_run(&create_sandbox, target, template)).await {
            Some(Ok(())) => with_step("ready", StepState::Done),
            // Skip the check for a caller with the viewer role, who may wait for a rollout but not start a sandbox.
            Some(Err(error)) if error.code == ErrorCode::PermissionDenied => {
                with_step("not checked: requires the deployer role", StepState::Done)
            }
            Some(Err(error)) if error.code == ErrorCode::SandboxUnavailable => {
                progress.update(&with_step("cannot start", StepState::Failed));
                let reason =
                    format!("{}; the revision remains applied until you fix it or run `jaco rollback`", error.message);
                return Err(aborted(target, &reason).with("service", template));
            }
            Some(Err(error)) => return Err(error),
            None => return Err(timed_out(target, deadline, &working)),
        };
        progress.update(&steps);
    }
    Ok(())
}

async fn dry_run(
    create_sandbox: &impl AsyncFn(CreateSandboxRequest, Deadline) -> Result<Sandbox, UserError>,
    target: &Target,
    template: &str,
) -> Result<(), UserError> {
    let deployment = target.deployment.clone();
    let template = template.to_owned();
    let request = CreateSandboxRequest { deployment, template, dry_run: true, ..CreateSandboxRequest::default() };
    loop {
        match create_sandbox(request.clone(), Deadline::after(REQUEST_TIMEOUT)).await {
            Err(error) if error.details.contains_key(PENDING_DETAIL) => {}
            response => return response.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use jaco_proto::v1;

    use super::*;

    /// Waits up to two minutes against a daemon that reports `pending` times, after 25 s each, that it is still
    /// working, and then returns `last`.
    async fn wait(pending: u32, last: Option<ErrorCode>) -> Result<(), ErrorCode> {
        let outcome = Some(v1::Outcome { sandbox_templates: vec!["base".into()], ..Default::default() });
        let deployments = vec![v1::Deployment { name: "boxes".into(), outcome, ..Default::default() }];
        let target = Target { deployment: "boxes".into(), revision: 1, attempt: 1, index: 0 };
        let left = Cell::new(pending);
        let create_sandbox = async |request: CreateSandboxRequest, _| {
            assert!(request.dry_run && request.template == "base");
            if left.replace(left.get().saturating_sub(1)) > 0 {
                tokio::time::sleep(Duration::from_secs(25)).await;
                return Err(UserError::new(ErrorCode::SandboxUnavailable, "slow").with(PENDING_DETAIL, true));
            }
            last.map_or(Ok(Sandbox::default()), |code| Err(UserError::new(code, "so")))
        };
        let (status, deadline) =
            (StatusResponse { deployments, ..Default::default() }, Deadline::after(Duration::from_secs(120)));
        until_each_starts(create_sandbox, &status, &target, deadline, &mut Progress::hidden())
            .await
            .map_err(|error| error.code)
    }

    #[tokio::test(start_paused = true)]
    async fn long_pull_is_awaited_and_only_a_rejection_fails_the_change() {
        assert_eq!(wait(4, None).await, Ok(()));
        assert_eq!(wait(5, None).await, Err(ErrorCode::WaitTimeout));
        assert_eq!(wait(1, Some(ErrorCode::SandboxUnavailable)).await, Err(ErrorCode::RolloutAborted));
        assert_eq!(wait(0, Some(ErrorCode::PermissionDenied)).await, Ok(()));
    }
}
