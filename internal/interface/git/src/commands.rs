//! Converts operators' commands into transactions. Pure, except for the encryption nonce.

use jaco_controlplane::Encryption;
use jaco_proto::v1;
use jaco_state::{Growth, Transaction, View};
use jaco_types::{
    ClusterMeta, DeploymentName, EncryptedValue, ErrorCode, GitRun, GitSource, Preview, PreviewRules, Requester,
    Stored, UserError, preview_name,
};

use crate::secrets::Secrets;
use crate::{runs, settings};

const MAX_SOURCES: usize = 50;

pub(crate) fn not_found(name: &str) -> UserError {
    let text = format!("{name:.80?} does not follow a Git branch; see `jaco git list`");
    UserError::new(ErrorCode::GitSourceNotFound, text).with("name", format!("{name:.80}"))
}

pub(crate) fn find<'a>(view: &'a View, name: &str) -> Result<&'a GitSource, UserError> {
    view.get::<GitSource>(name).ok_or_else(|| not_found(name))
}

/// Returns the source of a deployment or preview, and the deployment's runs, newest first.
pub(crate) fn find_runs<'a>(view: &'a View, name: &str) -> Result<(&'a GitSource, Vec<&'a GitRun>), UserError> {
    let runs = view.git_runs(&DeploymentName::new(name).map_err(|_| not_found(name))?);
    Ok((find(view, runs.first().map_or(name, |run| run.source.as_str()))?, runs))
}

/// Returns the record of a new source, without its secrets.
pub(crate) fn new_source(request: &v1::AddGitSourceRequest, now_ms: u64) -> Result<GitSource, UserError> {
    settings::check_url(&request.url)?;
    let given = request.settings.clone().unwrap_or_default();
    let directory = settings::relative_path("directory", given.directory())?;
    let name = match request.name.as_str() {
        "" => DeploymentName::new(settings::default_name(&request.url, &directory))
            .map_err(|_| settings::invalid("name", "cannot derive a deployment name from the URL; pass --name"))?,
        name => DeploymentName::new(name)?,
    };
    let mut source = GitSource {
        name,
        overrides_name: !request.name.is_empty(),
        url: request.url.clone(),
        branch: "main".to_owned(),
        directory,
        files: Vec::new(),
        profiles: Vec::new(),
        previews: Vec::new(),
        allows_privileged: false,
        is_paused: false,
        deploy_key: String::new(),
        known_hosts: String::new(),
        secret_files: Default::default(),
        secrets: EncryptedValue { epoch: 0, bytes: String::new() },
        added_at_ms: now_ms,
        failure: None,
    };
    settings::change(&mut source, &given)?;
    Ok(source)
}

/// Checks what can be checked before the repository is contacted.
pub(crate) fn check_new(view: &View, source: &GitSource, requester: &Requester) -> Result<(), UserError> {
    let name = &source.name;
    if !view.cluster().is_some_and(ClusterMeta::has_delivery) {
        let text = "a node runs a version that does not support Git sources; upgrade all nodes first";
        return Err(UserError::new(ErrorCode::VersionIncompatible, text));
    }
    if view.get::<GitSource>(name.as_str()).is_some() || !view.git_runs(name).is_empty() {
        let text = format!("{name} already follows a branch; change it with `jaco git set`, or pass another --name");
        return Err(UserError::new(ErrorCode::NameConflict, text).with("name", name));
    }
    if view.count::<GitSource>() >= MAX_SOURCES {
        let text = format!("the cluster has reached its limit of {MAX_SOURCES} Git sources");
        return Err(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", MAX_SOURCES));
    }
    check_settings(source, requester)
}

fn check_settings(source: &GitSource, requester: &Requester) -> Result<(), UserError> {
    if source.allows_privileged && !requester.permissions.allows_privileged {
        let text = format!("{} may not run privileged services, so it cannot allow them either", requester.identity);
        return Err(UserError::new(ErrorCode::PermissionDenied, text));
    }
    if !source.previews.is_empty() && preview_name(source.name.as_str(), &"x".repeat(30)).is_err() {
        return Err(settings::invalid("previews", format!("the name {} is too long for previews", source.name)));
    }
    Ok(())
}

/// Stores a new or changed source.
pub(crate) fn put(
    view: &View,
    encryption: &Encryption,
    (mut source, secrets): (GitSource, &Secrets),
    requester: &Requester,
) -> Result<Transaction, UserError> {
    check_settings(&source, requester)?;
    let mut transaction = Transaction::new(requester.identity.as_str());
    let version = view.version::<GitSource>(&source.key());
    transaction.check_unchanged::<GitSource>(source.key(), version).within_quota(Growth::default());
    secrets.store(&mut source, encryption, (&mut transaction, view))?;
    let fields = [
        ("deployment", source.key()),
        ("url", source.url.clone()),
        ("branch", source.branch.clone()),
        ("previews", source.previews.join(",")),
        ("allows_privileged", source.allows_privileged.to_string()),
        ("paused", source.is_paused.to_string()),
    ];
    transaction.audit(if version.is_some() { "git_source_set" } else { "git_source_add" }, fields).put(source);
    Ok(transaction)
}

pub(crate) fn remove(view: &View, name: &str, identity: &str, now_ms: u64) -> Result<Transaction, UserError> {
    let source = find(view, name)?;
    let mut transaction = Transaction::new(identity);
    transaction.check_unchanged::<GitSource>(name, view.version::<GitSource>(name));
    for latest in view.latest_git_runs().into_iter().filter(|run| run.source == source.name) {
        runs::delete_all(&mut transaction, view, &latest.deployment);
        // The preview's expiry has been ignored so far, and may have passed.
        if let Some(preview) = view.preview(&latest.deployment).filter(|preview| !preview.has_ended) {
            transaction.check_unchanged::<Preview>(preview.key(), view.version::<Preview>(&preview.key()));
            transaction.put(Preview { expires_at_ms: now_ms + PreviewRules::DEFAULT_TTL_MS, ..preview.clone() });
        }
    }
    transaction.audit("git_source_remove", [("deployment", name)]).delete::<GitSource>(name);
    Ok(transaction)
}

/// Requests another run. Before the first run there is nothing to request.
pub(crate) fn sync(view: &View, name: &str, identity: &str) -> Result<Transaction, UserError> {
    let (source, runs) = find_runs(view, name)?;
    if source.is_paused {
        let text = format!("the Git source is paused; resume it with `jaco git set {} --resume`", source.name);
        return Err(UserError::new(ErrorCode::Conflict, text));
    }
    let mut transaction = Transaction::new(identity);
    if let Some(&latest) = runs.first() {
        transaction.check_unchanged::<GitRun>(latest.key(), view.version::<GitRun>(&latest.key()));
        transaction.audit("git_sync", [("deployment", name)]);
        transaction.put(GitRun { is_sync_requested: true, attempts: 0, ..latest.clone() });
    }
    Ok(transaction)
}
