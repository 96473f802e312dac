//! Serves operators' commands for Git sources, and holds what the leader's tasks share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::HeaderMap;
use jaco_controlplane::Encryption;
use jaco_identity::OperatorToken;
use jaco_proto::v1;
use jaco_state::{Clock, RequestId, Store, View, update_once};
use jaco_types::{DeploymentName, ErrorCode, GitSource, Requester, Role, UserError};
use tokio::sync::{Semaphore, watch};

use crate::apply::Applier;
use crate::process::Log;
use crate::repository::Repository;
use crate::secrets::{Secrets, decrypt};
use crate::tree::Limits;
use crate::{commands, render, settings, webhook};

/// The number of checkouts at a time, for production and again for previews. It bounds the leader's disk usage.
const MAX_CHECKOUTS: usize = 4;

/// The dependencies of [`GitSources`].
pub struct Parts {
    /// The replicated store.
    pub store: Arc<dyn Store>,
    /// This node's access to encrypted values.
    pub encryption: Encryption,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The directory for checkouts, which is emptied at startup.
    pub directory: PathBuf,
    /// Applies checkouts.
    pub applier: Arc<dyn Applier>,
}

/// Manages the Git sources.
pub struct GitSources {
    pub(crate) parts: Parts,
    pub(crate) limits: Limits,
    pub(crate) production_checkouts: Semaphore,
    pub(crate) preview_checkouts: Semaphore,
    /// Wakes the tasks of each source, while this node is the leader.
    pub(crate) polls: Mutex<BTreeMap<DeploymentName, watch::Sender<()>>>,
    /// The logs of the runs in progress, by deployment.
    pub(crate) logs: Mutex<BTreeMap<DeploymentName, Log>>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn new_secret() -> Result<OperatorToken, UserError> {
    OperatorToken::generate().map_err(|error| UserError::internal("cannot generate a secret", error))
}

impl GitSources {
    /// Creates the sources. Nothing is polled until [`Self::run`] runs.
    pub fn new(parts: Parts) -> GitSources {
        // A crash may have left checkouts with secrets behind.
        std::fs::remove_dir_all(&parts.directory).ok();
        GitSources {
            parts,
            limits: Limits::DEFAULT,
            production_checkouts: Semaphore::new(MAX_CHECKOUTS),
            preview_checkouts: Semaphore::new(MAX_CHECKOUTS),
            polls: Mutex::default(),
            logs: Mutex::default(),
        }
    }

    /// Adds a source after contacting its repository.
    ///
    /// Errors: `validation_failed`, `name_conflict`, `git_failed`, `request_too_large`, `version_incompatible`.
    pub async fn add(
        &self,
        request: &v1::AddGitSourceRequest,
        requester: &Requester,
        id: Option<RequestId>,
    ) -> Result<v1::GitSource, UserError> {
        let Parts { store, encryption, clock, .. } = &self.parts;
        let mut source = commands::new_source(request, clock.now_ms())?;
        let view = store.linearizable_view().await.map_err(|error| error.user_error())?;
        if id.is_none_or(|id| view.commit_of(&id).is_none()) {
            commands::check_new(&view, &source, requester)?;
            let mut secrets = Secrets::new(String::new(), new_secret()?.reveal().to_string());
            secrets.change_files(&request.settings.clone().unwrap_or_default())?;
            self.contact(&mut source, &mut secrets).await?;
            let plan = |view: &View| {
                commands::check_new(view, &source, requester)?;
                commands::put(view, encryption, (source.clone(), &secrets), requester)
            };
            update_once(&**store, id, plan).await?;
        }
        self.describe(&store.view(), source.name.as_str(), requester)
    }

    /// Checks that the branch exists. For SSH, generates the deploy key and learns the host key instead: the server
    /// cannot know the deploy key yet.
    async fn contact(&self, source: &mut GitSource, secrets: &mut Secrets) -> Result<(), UserError> {
        let (url, is_ssh) = (source.url.clone(), settings::check_url(&source.url)?);
        let failed = |reason: String| UserError::new(ErrorCode::GitFailed, format!("cannot read {url}: {reason}"));
        let io_error = |error: std::io::Error| failed(error.to_string());
        let mut repository = Repository::open(&self.parts.directory, source, secrets).await.map_err(io_error)?;
        if is_ssh {
            let (private, public) =
                repository.generate_key(&format!("jaco-{}", source.name)).await.map_err(io_error)?;
            (secrets.private_key, source.deploy_key) = (private.into(), public);
        }
        let listed = repository.list_first().await;
        source.known_hosts = repository.known_hosts().await;
        match listed {
            Ok(listing) if listing.contains_key(&source.branch) => Ok(()),
            Ok(_) => Err(failed(format!("it has no branch {}; choose one with --branch", source.branch))),
            Err(error) if is_ssh && error.to_string().contains("Permission denied") => Ok(()),
            Err(error) => Err(io_error(error)),
        }
    }

    /// Changes a source.
    ///
    /// Errors: `git_source_not_found`, `validation_failed`, `request_too_large`.
    pub async fn set(
        &self,
        request: &v1::SetGitSourceRequest,
        requester: &Requester,
        id: Option<RequestId>,
    ) -> Result<v1::GitSource, UserError> {
        let Parts { store, encryption, .. } = &self.parts;
        let changes = request.settings.clone().unwrap_or_default();
        let plan = |view: &View| {
            let mut source = GitSource { failure: None, ..commands::find(view, &request.name)?.clone() };
            let mut secrets = Secrets::of(&source, view, encryption)?;
            settings::change(&mut source, &changes)?;
            secrets.change_files(&changes)?;
            commands::put(view, encryption, (source, &secrets), requester)
        };
        update_once(&**store, id, plan).await?;
        self.describe(&store.view(), &request.name, requester)
    }

    /// Removes a source. Its deployment keeps running, and its previews expire in three days.
    pub async fn remove(&self, name: &str, identity: &str, id: Option<RequestId>) -> Result<(), UserError> {
        let plan = |view: &View| commands::remove(view, name, identity, self.parts.clock.now_ms());
        update_once(&*self.parts.store, id, plan).await
    }

    /// Requests another run of a deployment or preview. Returns the number of the run before it.
    pub async fn sync(&self, deployment: &str, identity: &str, id: Option<RequestId>) -> Result<u64, UserError> {
        let mut last_number = 0;
        let plan = |view: &View| {
            last_number = commands::find_runs(view, deployment)?.1.first().map_or(0, |run| run.number);
            commands::sync(view, deployment, identity)
        };
        update_once(&*self.parts.store, id, plan).await?;
        Ok(last_number)
    }

    /// Describes a source. Only an admin gets the webhook secret.
    pub fn describe(&self, view: &View, name: &str, requester: &Requester) -> Result<v1::GitSource, UserError> {
        let source = commands::find(view, name)?;
        let mut rendered = render::source(view, source);
        if requester.permissions.role.allows(Role::Admin) {
            let secrets = Secrets::of(source, view, &self.parts.encryption)?;
            rendered.webhook_secret = secrets.webhook_secret.reveal().to_owned();
        }
        Ok(rendered)
    }

    /// Returns a deployment's runs, and the stored log of the run with this number, or of the latest for 0.
    pub fn runs(&self, view: &View, deployment: &str, number: u64) -> Result<v1::GitRuns, UserError> {
        let (source, runs) = commands::find_runs(view, deployment)?;
        let selected = runs.iter().find(|run| number == 0 || run.number == number);
        if selected.is_none() && number != 0 {
            let text = format!("{deployment} has no stored run {number}; see `jaco git show {}`", source.name);
            return Err(UserError::new(ErrorCode::GitSourceNotFound, text));
        }
        let log = selected.and_then(|run| Some(decrypt(&self.parts.encryption, view, *run, run.log.as_ref()?)));
        Ok(v1::GitRuns {
            log: log.transpose()?.unwrap_or_default().reveal().to_owned(),
            runs: runs.iter().map(|run| render::render_run(view, run)).collect(),
            failure: source.failure.clone().unwrap_or_default(),
        })
    }

    /// Returns the log of the run that this node is executing for a deployment.
    pub fn live_log(&self, deployment: &str) -> String {
        lock(&self.logs).get(deployment).map(Log::text).unwrap_or_default()
    }

    /// Returns the name of the source if this path is that of a webhook.
    pub fn webhook_name(path: &str) -> Option<&str> {
        path.strip_prefix(render::WEBHOOK_PREFIX)
    }

    /// Authenticates a webhook. The error does not reveal whether the source exists.
    ///
    /// Errors: `permission_denied`.
    pub fn check_webhook(&self, view: &View, name: &str, headers: &HeaderMap, body: &[u8]) -> Result<(), UserError> {
        let source = view.get::<GitSource>(name);
        let secrets = source.map(|source| Secrets::of(source, view, &self.parts.encryption)).transpose()?;
        if secrets.is_some_and(|secrets| webhook::is_authentic(secrets.webhook_secret.reveal(), headers, body)) {
            return Ok(());
        }
        let text = "the webhook's signature is missing or wrong; use the URL and the secret from `jaco git show`";
        Err(UserError::new(ErrorCode::PermissionDenied, text))
    }

    /// Polls a source now, if this node is the leader.
    pub fn poll(&self, name: &str) {
        if let Some(poll) = lock(&self.polls).get(name) {
            poll.send_replace(());
        }
    }
}
