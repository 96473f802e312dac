//! Implements `apply`, which creates the next revision of a deployment from `jaco.yaml` and the compose files.

mod conversions;
mod older_daemons;
mod plan;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use jaco_client::Client;
use jaco_manifest::{PROJECT_VARIABLE, empty_comment};
use jaco_project::{Blob, local_mounts};
use jaco_proto::v1::{ApplyRequest, ApplyResponse, ComposeData, ComposeVolume, ProjectPath, SecretValues};
use jaco_types::{ErrorCode, UserError};

use self::plan::Plan;
use super::{NORMAL_TIMEOUT, WAIT_TIMEOUT, print_remarks, wait_and_show};
use crate::blocking::in_thread;
use crate::failure::Failure;
use crate::files::builds::{BuildLocation, Builds};
use crate::files::deployed::{Candidates, Deployed};
use crate::files::manifest::{Texts, compose_directories, compose_project, read};
use crate::files::paths::{MOUNTED_EMPTY, PathChoices, describe, missing_path_error, scan_paths, to_wire};
use crate::files::project::Selection;
use crate::invocation::Invocation;
use crate::text::{one_line, parse_duration};
use crate::transfer::Transfer;
use crate::view::change::{Applied, DryRun};
use crate::view::remark::{Remark, remarks};
use crate::wait::Target;

/// Arguments of `apply`.
#[derive(Debug, Args)]
#[command(after_help = "\
\
Examples:
  jaco apply                          deploy the project in this directory
  jaco apply compose.yml --wait       deploy a file and wait until it runs
  jaco apply shop/ --dry-run          show what would change
  jaco apply -e TAG=1.4               set the value of ${TAG}
  jaco apply --preview pr-42          create a preview for three days")]
pub struct Arguments {
    #[command(flatten)]
    files: Selection,
    /// Validate and show what would change, without applying.
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Wait until all replicas are running and old containers are removed.
    #[arg(long)]
    wait: bool,
    /// With --dry-run, exit with code 10 if there are changes.
    #[arg(long, requires = "dry_run")]
    exit_code: bool,
    /// Resolve image tags again and pull newer images.
    #[arg(long)]
    pull: bool,
    /// Allow scaling a database, although new replicas lack its data. Also allow two services to run the same database
    /// on the same files.
    #[arg(long)]
    split_data: bool,
    /// Build all services, even unchanged ones; =local builds on this host.
    #[arg(long, value_name = "WHERE", num_args = 0..=1, require_equals = true, default_missing_value = "node")]
    #[arg(hide_possible_values = true)]
    build: Option<BuildLocation>,
    #[command(flatten)]
    paths: PathChoices,
    /// On the first apply, import the existing Docker Compose volumes.
    #[arg(long)]
    copy_compose_data: bool,
    /// Import Docker Compose volumes only from this node.
    #[arg(long, value_name = "NODE", requires = "copy_compose_data")]
    compose_node: Option<String>,
    /// On the first apply, ignore Docker Compose volumes and start with empty ones.
    #[arg(long, conflicts_with = "copy_compose_data")]
    empty_compose_data: bool,
    /// Create or update a preview: a temporary copy of the deployment, named DEPLOYMENT--LABEL.
    #[arg(long, value_name = "LABEL", conflicts_with = "copy_compose_data")]
    preview: Option<String>,
    /// Delete the preview and its data after this time [default: 3d].
    #[arg(long, value_name = "DURATION", requires = "preview", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Allow the preview to read this path, which git does not track.
    #[arg(long, value_name = "PATH", requires = "preview")]
    allow_untracked: Vec<String>,
    /// Accepted for Docker Compose compatibility; both are always in effect.
    #[arg(short, long, hide = true)]
    detach: bool,
    #[arg(long, hide = true)]
    remove_orphans: bool,
}

/// The exit code of `--dry-run --exit-code` when there are differences.
pub const EXIT_CODE_DIFFERENCES: u8 = 10;

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let files = match &arguments.preview {
        Some(label) => {
            let mut files = arguments.files.clone();
            (files.allowed_untracked, files.allows_outside) =
                (arguments.allow_untracked.clone(), arguments.paths.allow_outside);
            preview_files(&files, label, invocation)?
        }
        None => arguments.files.clone(),
    };
    let candidates = Candidates::of(&files, invocation);
    let lookup =
        if candidates.are_rejected() { Err(rejection(Vec::new())) } else { look_up(&candidates, invocation).await };
    // Report errors in the files first, even if the cluster is unreachable.
    let (mut choice, client) = match lookup {
        Ok((client, active)) => (candidates.choose(active), Ok(client)),
        Err(failure) => (candidates.offline_choice(), Err(failure)),
    };
    let manifest = std::mem::take(&mut choice.manifest);
    let unseen_remarks = |remarks: &[Remark]| if arguments.dry_run { remarks.to_vec() } else { choice.unseen(remarks) };
    print_remarks(invocation, &unseen_remarks(&manifest.remarks));
    let Some(texts) = manifest.texts else { return Err(rejection(manifest.errors)) };
    let (mut request, blobs, builds) = request(texts, &choice.populated_paths, arguments, invocation).await?;
    let client = client?;
    builds.warn_of_unbuilt_bases(invocation);
    if !arguments.dry_run {
        let plan = Plan::request(&client, &request, blobs, invocation).await?;
        builds.run(&client, plan.builds, &mut request, invocation).await?;
        plan.upload.run(&client, invocation).await?;
        copy_from_compose(&client, plan.copies, invocation).await?;
    }
    let mut wait_deadline = invocation.deadline(WAIT_TIMEOUT);
    let response = client.apply(request.clone(), invocation.deadline(NORMAL_TIMEOUT)).await;
    let response = if arguments.dry_run { older_daemons::check(&request, response)? } else { response? };
    if arguments.dry_run {
        builds.run(&client, response.needed_builds.clone(), &mut request, invocation).await?;
    }
    let daemon_remarks = new_remarks(&manifest.remarks, &response)?;
    // Split the daemon's notes and warnings. Those about the files may repeat an earlier apply's. The rest describe
    // what this apply does.
    let (file_remarks, action_remarks): (Vec<_>, Vec<_>) =
        daemon_remarks.into_iter().partition(|remark| remark.details.contains_key("feature"));
    print_remarks(invocation, &[unseen_remarks(&file_remarks), action_remarks].concat());
    if arguments.dry_run {
        if invocation.is_text_output() {
            for volume in &response.compose_volumes {
                invocation.note(&format!("Would copy {}.", one_line(&volume.to_string())));
            }
        }
        let view = DryRun::of_apply(response, manifest.remarks)?;
        invocation.printer().show(&view)?;
        return if view.changed && arguments.exit_code { Err(Failure::Code(EXIT_CODE_DIFFERENCES)) } else { Ok(()) };
    }
    if !arguments.wait {
        if !response.converting_volumes.is_empty() && invocation.is_text_output() {
            invocation.note("The volumes are being copied in the background; `jaco volume list` shows the progress.");
        }
        return invocation.printer().show(&Applied::new(response, None, manifest.remarks)?);
    }
    if !response.converting_volumes.is_empty() {
        if let Err(error) = conversions::wait(&client, &response.converting_volumes, invocation).await {
            invocation.printer().show(&Applied::new(response, None, manifest.remarks)?)?;
            return Err(error.into());
        }
        wait_deadline = invocation.deadline(WAIT_TIMEOUT);
    }
    let target = Target {
        deployment: response.deployment.clone(),
        revision: response.applied_revision,
        attempt: response.attempt,
        index: response.index,
    };
    // Print the result even if the wait fails, because the revision remains applied.
    wait_and_show(&client, &target, wait_deadline, invocation, |outcome| {
        Applied::new(response, Some(outcome), manifest.remarks)
    })
    .await
}

/// Returns the file selection for `--preview <label>`. If the files do not name the original deployment, fails with
/// their validation errors.
fn preview_files(files: &Selection, label: &str, invocation: &Invocation<'_>) -> Result<Selection, Failure> {
    if let Some(preview_selection) = files.for_preview(label, invocation.environment())? {
        return Ok(preview_selection);
    }
    let errors = read(&files.as_preview(), invocation.environment()).errors;
    if errors.is_empty() {
        let text = "cannot determine the deployment name from these files; run `jaco validate` for details, or name \
                    the original deployment with -p";
        return Err(UserError::new(ErrorCode::ValidationFailed, text).into());
    }
    // Scripts rely on this error code for files without a deployment name, whatever the underlying error is.
    let with_code = |error: UserError| UserError { code: ErrorCode::ValidationFailed, ..error };
    Err(Failure::Errors(errors.into_iter().map(with_code).collect()))
}

async fn look_up(candidates: &Candidates, invocation: &Invocation<'_>) -> Result<(Client, Deployed), Failure> {
    let client = invocation.connect().await?;
    let active = candidates.look_up(&client, invocation).await?;
    Ok((client, active))
}

async fn copy_from_compose(
    client: &Client,
    volumes: Vec<ComposeVolume>,
    invocation: &Invocation<'_>,
) -> Result<(), UserError> {
    for volume in volumes {
        let text =
            format!("Copied {}. The original Compose volume is kept for rollback.", one_line(&volume.to_string()));
        Transfer::of_compose(client, volume, invocation).await?.next().await?;
        if invocation.is_text_output() {
            invocation.note(&text);
        }
    }
    Ok(())
}

/// Returns the failure for rejected files. A rejection without any error would be a bug in the client.
fn rejection(errors: Vec<UserError>) -> Failure {
    if errors.is_empty() {
        return UserError::internal("the manifest was rejected", "no reason was given").into();
    }
    Failure::Errors(errors)
}

/// Reads the project paths (bind mount sources with relative paths) and prints how each will be mounted. Returns the
/// request, and the blobs (archives of project files) and builds that it refers to.
async fn request(
    texts: Texts,
    populated_paths: &BTreeSet<String>,
    arguments: &Arguments,
    invocation: &Invocation<'_>,
) -> Result<(ApplyRequest, Vec<Blob>, Builds), Failure> {
    let choices = arguments.paths.clone();
    let (surveyed, mut texts) = in_thread(move || (scan_paths(&texts, choices, local_mounts), texts)).await?;
    if !surveyed.errors.is_empty() {
        return Err(Failure::Errors(surveyed.errors));
    }
    surveyed.warnings.iter().for_each(|text| invocation.warn(&one_line(text)));
    for path in &surveyed.missing {
        // Fail if the directory existed at the last apply. Otherwise, skipping the step that generates it, such as a
        // site build, would replace its content with an empty directory.
        if arguments.files.strict || populated_paths.contains(path) {
            return Err(missing_path_error(path, "; create it (an empty directory is allowed)").into());
        }
        invocation.warn(&missing_path_error(path, MOUNTED_EMPTY).message);
        let separator = if texts.compose_yaml.ends_with('\n') { "" } else { "\n" };
        texts.compose_yaml.extend([separator, &empty_comment(path), "\n"]);
    }
    if !surveyed.plan.is_empty() && invocation.is_text_output() {
        invocation.note(&crate::view::volume::plan(&Vec::from_iter(surveyed.plan.iter().map(describe))));
    }
    let to_project_path = |(path, content): (String, _)| {
        let may_merge = surveyed.merged.contains(&path);
        (path, ProjectPath { found: Some(to_wire(content)), may_merge })
    };
    let is_second = arguments.files.project_name.is_some() && arguments.preview.is_none();
    let compose_data = match (arguments.copy_compose_data, arguments.empty_compose_data) {
        (true, _) => ComposeData::Copy,
        (false, true) => ComposeData::Leave,
        (false, false) => ComposeData::Unspecified,
    };
    let mut request = ApplyRequest {
        // As in Docker Compose, `-p` overrides the project name, so do not send the one from the files.
        compose_project: if is_second { String::new() } else { compose_project(&texts, invocation.environment()) },
        compose_folders: compose_directories(&texts, invocation.environment()),
        is_compose_project_chosen: !is_second && arguments.files.sets_variable(PROJECT_VARIABLE),
        compose_node: arguments.compose_node.clone().unwrap_or_default(),
        is_second,
        is_preview: arguments.preview.is_some(),
        ttl_ms: arguments.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)),
        pull: arguments.pull,
        split_data: arguments.split_data,
        compose_data: compose_data.into(),
        build: arguments.build.is_some(),
        builds: Default::default(),
        jaco_yaml: texts.jaco_yaml.clone(),
        compose_yaml: texts.compose_yaml.clone(),
        dry_run: arguments.dry_run,
        strict: arguments.files.strict,
        request_id: None,
        paths: surveyed.paths.into_iter().map(to_project_path).collect(),
        secrets: Some(SecretValues { values: surveyed.secrets }),
    };
    let builds = Builds::read(texts, arguments.build, arguments.paths.allow_outside, invocation).await?;
    request.builds = builds.inputs();
    Ok((request, surveyed.blobs, builds))
}

/// Returns the daemon's notes and warnings, except those that the client already reported.
fn new_remarks(local: &[Remark], response: &ApplyResponse) -> Result<Vec<Remark>, UserError> {
    let mut new = remarks(response.remarks.clone())?;
    new.retain(|remark| !local.iter().any(|local_remark| local_remark.is_duplicate_of(remark)));
    Ok(new)
}
