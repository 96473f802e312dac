//! Runs two tasks for each source while this node is the leader, and executes the steps that `plan` returns.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_controlplane::{Deployments, ca_fingerprint};
use jaco_state::{Leadership, Retry, Transaction, UpdateError, View, WatchFrom, update};
use jaco_types::{
    Actor, Component, Deployment, DeploymentName, GitRun, GitRunState, GitSource, Stored, UserError, split_preview_name,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::apply::{ApplyError, Job};
use crate::plan::{Lane, NO_ROOM, Step, Target, has_room, next_step};
use crate::process::Log;
use crate::repository::Repository;
use crate::runs::{self, APPLY_TIMEOUT, MAX_ATTEMPTS};
use crate::secrets::Secrets;
use crate::sources::{GitSources, lock, new_secret};
use crate::tree;

const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// A new source is polled more often at first, while its admin is adding the deploy key.
const FIRST_POLL_INTERVAL: Duration = Duration::from_secs(5);
const NEW_SOURCE_MS: u64 = 600_000;
/// Limits the load that a flood of webhooks puts on the Git server.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Losing the leadership changes no record, so it is polled for while there are sources.
const LEADERSHIP_INTERVAL: Duration = Duration::from_secs(1);

impl GitSources {
    /// Follows the sources whenever this node is the leader, until the store stops.
    pub async fn run(self: Arc<Self>) {
        let store = &self.parts.store;
        let (mut watcher, mut elected) = (store.watch(WatchFrom::Now), store.leadership_gained());
        let changes = watch::Sender::new(());
        let mut tasks: BTreeMap<(DeploymentName, u64, u64), JoinSet<()>> = BTreeMap::new();
        loop {
            let view = store.view();
            let wanted = Vec::from_iter(view.list::<GitSource>().filter_map(|source| match store.leadership() {
                Leadership::Leader { term } => Some((source.name.clone(), source.added_at_ms, term)),
                Leadership::Follower { .. } => None,
            }));
            drop(view);
            for ((name, ..), mut stale) in Vec::from_iter(tasks.extract_if(.., |key, _| !wanted.contains(key))) {
                stale.shutdown().await;
                lock(&self.polls).remove(&name);
            }
            for key in wanted {
                tasks.entry(key).or_insert_with_key(|(name, _, term)| self.spawn_lanes(name, *term, &changes));
            }
            changes.send_replace(());
            loop {
                tokio::select! {
                    event = watcher.next() => match event {
                        None => return,
                        Some(event) if event.wakes(Component::Git) => break,
                        Some(_) => {}
                    },
                    Ok(()) = elected.changed() => break,
                    () = sleep(LEADERSHIP_INTERVAL), if !tasks.is_empty() => break,
                }
            }
        }
    }

    fn spawn_lanes(self: &Arc<Self>, name: &DeploymentName, term: u64, changes: &watch::Sender<()>) -> JoinSet<()> {
        let poll = lock(&self.polls).entry(name.clone()).or_insert_with(|| watch::Sender::new(())).clone();
        let follow = |lane| {
            let follower = Follower { sources: Arc::clone(self), name: name.clone(), term, lane };
            follower.run(poll.subscribe(), changes.subscribe())
        };
        JoinSet::from_iter([Lane::Production, Lane::Previews].map(follow))
    }
}

/// One lane of one source, in one term.
pub(crate) struct Follower {
    pub(crate) sources: Arc<GitSources>,
    pub(crate) name: DeploymentName,
    pub(crate) term: u64,
    pub(crate) lane: Lane,
}

/// Publishes the log of a run in progress until it is dropped.
struct LiveLog<'a>(&'a GitSources, DeploymentName);

impl Drop for LiveLog<'_> {
    fn drop(&mut self) {
        lock(&self.0.logs).remove(&self.1);
    }
}

impl Follower {
    async fn run(self, mut poll: watch::Receiver<()>, mut changes: watch::Receiver<()>) {
        loop {
            let (inputs, earliest) = (self.inputs(), Instant::now() + MIN_POLL_INTERVAL);
            poll.mark_unchanged();
            let has_acted = Box::pin(self.step()).await.unwrap_or_else(|error| {
                tracing::warn!(source = %self.name, %error, "cannot follow a Git source");
                false
            });
            if has_acted && self.awaits_last_attempt() {
                timeout(POLL_INTERVAL, poll.changed()).await.ok();
            } else if !has_acted {
                let inputs_change = async { while self.inputs() == inputs && changes.changed().await.is_ok() {} };
                tokio::select! {
                    _ = poll.changed() => {}
                    () = inputs_change => {}
                    () = sleep(self.poll_interval()) => {}
                }
            }
            sleep_until(earliest).await;
        }
    }

    /// Returns the parts of the cluster state whose change is a reason to poll.
    fn inputs(&self) -> Option<(GitSource, Vec<String>, bool)> {
        let view = self.sources.parts.store.view();
        let source = view.get::<GitSource>(self.name.as_str())?;
        let requested = self.lane.latest_runs(&view, source).into_iter().filter(|run| run.is_sync_requested);
        let is_deployed = view.get::<Deployment>(self.name.as_str()).is_some();
        Some((GitSource { failure: None, ..source.clone() }, requested.map(Stored::key).collect(), is_deployed))
    }

    /// A short outage must not use up all attempts of a commit.
    fn awaits_last_attempt(&self) -> bool {
        let view = self.sources.parts.store.view();
        let Some(source) = view.get::<GitSource>(self.name.as_str()) else { return false };
        let newest = self.lane.latest_runs(&view, source).into_iter().max_by_key(|run| run.started_at_ms);
        newest.is_some_and(|run| run.is_sync_requested && run.attempts + 1 == MAX_ATTEMPTS)
    }

    fn poll_interval(&self) -> Duration {
        let (view, now_ms) = (self.sources.parts.store.view(), self.sources.parts.clock.now_ms());
        let is_new = |source: &GitSource| source.failure.is_some() && now_ms < source.added_at_ms + NEW_SOURCE_MS;
        if view.get::<GitSource>(self.name.as_str()).is_some_and(is_new) { FIRST_POLL_INTERVAL } else { POLL_INTERVAL }
    }

    /// Returns whether a transaction was committed.
    async fn commit(
        &self,
        plan: impl FnMut(&View) -> Result<Option<Transaction>, UserError>,
    ) -> Result<bool, UserError> {
        let committed = update(&*self.sources.parts.store, Retry::default(), plan).await;
        Ok(committed.map_err(UpdateError::into_user_error)?.is_some())
    }

    /// Polls the repository and takes at most one step. Returns whether it took one.
    pub(crate) async fn step(&self) -> Result<bool, UserError> {
        let parts = &self.sources.parts;
        let view = parts.store.linearizable_view().await.map_err(|error| error.user_error())?;
        let Some(source) = view.get::<GitSource>(self.name.as_str()) else { return Ok(false) };
        // This task finishes its own runs before it returns, so such a run was interrupted.
        if let Some(run) = self.lane.latest_runs(&view, source).iter().find(|run| run.state == GitRunState::Running) {
            let reason = ApplyError::Interrupted("the run was interrupted by a change of leader".to_owned());
            return self.finish(run, &Err(reason), "The log was lost when the leader changed.\n").await;
        }
        if !self.lane.is_active(&view, source) {
            return Ok(false);
        }
        let secrets = Secrets::of(source, &view, &parts.encryption)?;
        let planned = async {
            let repository = Repository::open(&parts.directory, source, &secrets).await?;
            let listing = repository.list().await?;
            let step = next_step(&parts.store.view(), source, self.lane, &listing).map_err(io::Error::other)?;
            io::Result::Ok(step.map(|step| (repository, step)))
        };
        match planned.await {
            Err(error) => self.report(Some(error.to_string())).await,
            Ok(None) => self.report(None).await,
            Ok(Some((repository, Step::Deploy(target)))) => self.deploy((source, &secrets), &repository, target).await,
            Ok(Some((_, Step::DeletePreview(name)))) => self.delete_preview(&name).await,
        }
    }

    /// Records whether the branch can be read. Both lanes use the same repository, so one reports for both.
    async fn report(&self, failure: Option<String>) -> Result<bool, UserError> {
        let plan = |view: &View| runs::set_failure(view, self.term, self.name.as_str(), failure.clone());
        if self.lane == Lane::Previews {
            failure.inspect(|reason| tracing::debug!(source = %self.name, reason, "cannot update the previews"));
        } else if plan(&self.sources.parts.store.view()).is_some() {
            self.commit(|view| Ok(plan(view))).await?;
        }
        Ok(false)
    }

    async fn deploy(
        &self,
        (source, secrets): (&GitSource, &Secrets),
        repository: &Repository,
        mut target: Target,
    ) -> Result<bool, UserError> {
        let sources = &*self.sources;
        let is_preview = self.lane == Lane::Previews;
        let _permit =
            if is_preview { &sources.preview_checkouts } else { &sources.production_checkouts }.acquire().await;
        let (log, listed) = (Log::default(), target.commit.clone());
        let checked_out = if is_preview && !has_room(&sources.parts.store.view(), source, &target.deployment) {
            Err(ApplyError::Rejected(NO_ROOM.to_owned()))
        } else {
            repository.check_out(self.name.as_str(), &mut target, sources.limits, &log).await
        };
        let (root, subject) = match checked_out {
            Ok((root, subject)) => {
                (prepare(root, source, secrets.files(is_preview)).await.map_err(ApplyError::Rejected), subject)
            }
            Err(error) => (Err(error), String::new()),
        };
        self.report(None).await?;
        let view = sources.parts.store.view();
        let latest = view.git_runs(&target.deployment).first().map(|run| run.commit.clone());
        if target.commit != listed && latest.as_ref() == Some(&target.commit) {
            // The listing came from a mirror that lags, or the push was undone.
            return Ok(false);
        }
        let (token, ca_fingerprint) = (new_secret()?, ca_fingerprint(&view)?);
        let run = runs::next(&view, source, target, subject, sources.parts.clock.now_ms());
        drop(view);
        log.append(format!("Commit {} of {}: {}\n", run.short_commit(), run.branch, run.subject).as_bytes());
        lock(&sources.logs).insert(run.deployment.clone(), log.clone());
        let _live = LiveLog(sources, run.deployment.clone());
        if !self.commit(|view| runs::begin(view, self.term, (source, &run), token.hash())).await? {
            return Ok(true);
        }
        let result = match root {
            Ok(root) => {
                let label = split_preview_name(run.deployment.as_str()).filter(|_| is_preview);
                let preview = label.map(|(_, label)| label.to_owned());
                let job = Job { source: source.clone(), root, preview, token, ca_fingerprint };
                let timed_out = |_| Err(ApplyError::Rejected("the apply timed out after 2 hours".to_owned()));
                timeout(APPLY_TIMEOUT, sources.parts.applier.apply(&job, &log)).await.unwrap_or_else(timed_out)
            }
            Err(error) => {
                let (ApplyError::Rejected(reason) | ApplyError::Interrupted(reason)) = &error;
                log.append(format!("Error: {reason}\n").as_bytes());
                Err(error)
            }
        };
        self.finish(&run, &result, &log.text()).await
    }

    async fn finish(&self, run: &GitRun, result: &Result<(), ApplyError>, log: &str) -> Result<bool, UserError> {
        self.commit(|_| Ok(Some(runs::fence(self.term, run)))).await?;
        let encryption = &self.sources.parts.encryption;
        self.commit(|view| runs::finish((view, self.term, encryption), &run.key(), result, log)).await?;
        Ok(true)
    }

    async fn delete_preview(&self, name: &DeploymentName) -> Result<bool, UserError> {
        let parts = &self.sources.parts;
        let view = parts.store.view();
        if view.branch_of_preview(name).is_some() && view.preview(name).is_some_and(|preview| !preview.has_ended) {
            let deployments = Deployments::new(Arc::clone(&parts.store), Arc::clone(&parts.clock));
            deployments.delete(name.as_str(), Actor::System.as_str(), None).await?;
        }
        let delete_runs = |view: &View| {
            let mut transaction = Transaction::new(Actor::System);
            runs::delete_all(transaction.check_term(self.term), view, name);
            Ok(Some(transaction))
        };
        self.commit(delete_runs).await
    }
}

/// Checks a checkout and adds the secret files. Returns its root.
async fn prepare(root: PathBuf, source: &GitSource, files: Vec<(String, Vec<u8>)>) -> Result<PathBuf, String> {
    let name = source.directory.clone();
    let prepare = move || {
        tree::check_links(&root).map_err(|error| error.to_string())?;
        let directory = root.join(&name);
        if !directory.is_dir() {
            return Err(format!("the commit has no directory {name}"));
        }
        for (path, content) in files {
            let failed = |error| format!("cannot write the secret file {path}: {error}");
            tree::write_secret(&directory, &path, &content).map_err(failed)?;
        }
        Ok(root)
    };
    tokio::task::spawn_blocking(prepare).await.map_err(|error| error.to_string())?
}
