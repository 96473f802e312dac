//! Waits until a node has started a container of each template of sandboxes. They have no replicas that would show a failure.

use std::time::Duration;

use jaco_client::{Client, Deadline};
use jaco_proto::v1::{CreateSandboxRequest, StatusResponse};
use jaco_types::{ErrorCode, PENDING_DETAIL, UserError};

use super::{Target, aborted, steps, timed_out};
use crate::progress::{Progress, Standing, Step};

/// The daemon answers after 25 s that a node still works on it.
const CALL_LIMIT: Duration = Duration::from_secs(40);

/// Errors: `rollout_aborted`, `wait_timeout`, or whatever keeps the daemon from answering.
pub(super) async fn until_each_starts(
    client: &Client,
    status: &StatusResponse,
    target: &Target,
    deadline: Deadline,
    progress: &mut Progress,
) -> Result<(), UserError> {
    let own = status.deployments.iter().filter(|deployment| deployment.name == target.deployment);
    let mut steps = steps(status, target)?;
    for template in own.flat_map(|deployment| &deployment.outcome).flat_map(|outcome| &outcome.sandbox_templates) {
        let with_step = |doing: &str, standing| {
            let step = Step { id: format!("template {template}"), doing: doing.to_owned(), measure: None, standing };
            Vec::from_iter(steps.iter().cloned().chain([step]))
        };
        let working = with_step("pulling its image and starting a container", Standing::Working);
        progress.update(&working);
        steps = match deadline.limit(dry_run(client, target, template)).await {
            Some(Ok(())) => with_step("ready", Standing::Done),
            // A viewer may wait for a rollout, and start nothing.
            Some(Err(error)) if error.code == ErrorCode::PermissionDenied => {
                with_step("not checked: that needs the role deployer", Standing::Done)
            }
            Some(Err(error)) if error.code == ErrorCode::SandboxUnavailable => {
                progress.update(&with_step("cannot start", Standing::Failed));
                return Err(aborted(target, &error.message).with("service", template));
            }
            Some(Err(error)) => return Err(error),
            None => return Err(timed_out(target, deadline, &working)),
        };
        progress.update(&steps);
    }
    Ok(())
}

async fn dry_run(client: &Client, target: &Target, template: &str) -> Result<(), UserError> {
    let (deployment, template) = (target.deployment.clone(), template.to_owned());
    let request = CreateSandboxRequest { deployment, template, dry_run: true, ..CreateSandboxRequest::default() };
    loop {
        match client.sandbox_create(request.clone(), Deadline::after(CALL_LIMIT)).await {
            Err(error) if error.details.contains_key(PENDING_DETAIL) => {}
            answer => return answer.map(drop),
        }
    }
}
