//! Builds the transactions that begin and finish a run. Pure, except for the encryption nonce.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_controlplane::Encryption;
use jaco_identity::TokenHash;
use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, Deployment, DeploymentLimit, DeploymentName, DeploymentRevision, GitRun, GitRunState, GitSource,
    OperatorName, Role, Stored, Token, UserError,
};

use crate::apply::ApplyError;
use crate::plan::Target;
use crate::secrets::encrypt;

/// How long `jaco apply` may take, including its builds.
pub(crate) const APPLY_TIMEOUT: Duration = Duration::from_hours(2);
/// A commit is not started more often than this, in case it is the commit that makes the leaders fail.
pub(crate) const MAX_ATTEMPTS: u32 = 3;
/// The number of runs that are kept in addition to those of the stored revisions.
const KEPT_RUNS: usize = 3;

/// Returns the name of a run's token, which `jaco history` and the audit log show.
pub(crate) fn identity(run: &GitRun) -> String {
    format!("git:{}@{}", run.deployment, run.short_commit())
}

fn leader_transaction(term: u64) -> Transaction {
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term);
    transaction
}

/// Returns the record of the next run for this target.
pub(crate) fn next(view: &View, source: &GitSource, target: Target, subject: String, now_ms: u64) -> GitRun {
    let latest = view.git_runs(&target.deployment).first().copied();
    GitRun {
        source: source.name.clone(),
        number: latest.map_or(0, |run| run.number) + 1,
        attempts: latest.filter(|run| run.commit == target.commit).map_or(0, |run| run.attempts) + 1,
        deployment: target.deployment,
        branch: target.branch,
        commit: target.commit,
        subject,
        state: GitRunState::Running,
        is_sync_requested: false,
        started_at_ms: now_ms,
        log: None,
    }
}

/// Records a run and issues its token. Returns `None` if the source was changed while the commit was fetched.
pub(crate) fn begin(
    view: &View,
    term: u64,
    (source, run): (&GitSource, &GitRun),
    token: TokenHash,
) -> Result<Option<Transaction>, UserError> {
    let is_current = |stored: &GitSource| *stored == GitSource { failure: stored.failure.clone(), ..source.clone() };
    if !view.get::<GitSource>(&source.key()).is_some_and(is_current) {
        return Ok(None);
    }
    let is_preview = run.deployment != source.name;
    let allows_privileged = source.allows_privileged && !is_preview;
    let deployments = match (is_preview, allows_privileged) {
        (true, _) => DeploymentLimit::to(&[DeploymentLimit::entry_for_previews(source.name.as_str())])?,
        (false, false) => DeploymentLimit::to(&[source.name.as_str()])?,
        // A scope cannot restrict a token that has access to the hosts.
        (false, true) => DeploymentLimit::NONE,
    };
    let mut transaction = leader_transaction(term);
    transaction.check_unchanged::<GitSource>(source.key(), view.version::<GitSource>(&source.key()));
    transaction.check_absent::<GitRun>(run.key()).put(run.clone()).put(Token {
        identity: OperatorName::new(identity(run))?,
        hash: token.to_string(),
        role: Role::Deployer,
        allows_privileged,
        deployments,
        issued_at_ms: run.started_at_ms,
        revoked_at_ms: None,
        expires_at_ms: Some(run.started_at_ms + APPLY_TIMEOUT.as_secs() * 1000),
        certificate_keys: BTreeSet::new(),
    });
    Ok(Some(transaction))
}

/// Deletes a run's token, after which its `jaco apply` can no longer change anything.
pub(crate) fn fence(term: u64, run: &GitRun) -> Transaction {
    let mut transaction = leader_transaction(term);
    transaction.delete::<Token>(identity(run));
    transaction
}

/// Records the result of a fenced run, and deletes old runs. Returns `None` if the source has been removed.
pub(crate) fn finish(
    (view, term, encryption): (&View, u64, &Encryption),
    key: &str,
    result: &Result<(), ApplyError>,
    log: &str,
) -> Result<Option<Transaction>, UserError> {
    let Some(mut run) = view.get::<GitRun>(key).cloned() else { return Ok(None) };
    let is_own = |revision: &&DeploymentRevision| {
        revision.identity == identity(&run)
            && view.version::<DeploymentRevision>(&revision.key()) > begun_at(view, &run)
    };
    let written = view.list::<DeploymentRevision>().filter(is_own).map(|revision| revision.revision).max();
    let active = view.get::<Deployment>(run.deployment.as_str()).map(|deployment| deployment.active_revision);
    run.state = match (written, result) {
        // The revision counts even if the response was lost.
        (Some(revision), _) => GitRunState::Applied(revision),
        (None, Ok(())) => active.map_or(GitRunState::Failed("the deployment was deleted".into()), GitRunState::Applied),
        (None, Err(ApplyError::Rejected(reason))) => GitRunState::Failed(reason.clone()),
        (None, Err(ApplyError::Interrupted(reason))) => {
            run.is_sync_requested |= run.attempts < MAX_ATTEMPTS;
            GitRunState::Failed(reason.clone())
        }
    };
    let mut transaction = leader_transaction(term);
    transaction.check_unchanged::<GitRun>(key, view.version::<GitRun>(key));
    run.log = Some(encrypt::<GitRun>(encryption, (&mut transaction, view), key, log.to_owned())?);
    let mut revisions = BTreeSet::from_iter(run.revision());
    for (age, old) in view.git_runs(&run.deployment).into_iter().enumerate().skip(1) {
        let is_stored = |revision: &u64| view.spec(&run.deployment, *revision).is_some();
        let explains_revision = old.revision().filter(is_stored).is_some_and(|revision| revisions.insert(revision));
        if age >= KEPT_RUNS && !explains_revision {
            transaction.delete::<GitRun>(old.key());
        }
    }
    let result = if run.revision().is_some() { "applied" } else { "failed" };
    let fields =
        [("deployment", run.deployment.as_str()), ("branch", &run.branch), ("commit", &run.commit), ("result", result)];
    transaction.audit("git_run", fields).put(run.clone());
    Ok(Some(transaction))
}

/// Returns a log index after the deployment's previous run. That run may have had the same commit, and so the same
/// identity.
fn begun_at(view: &View, run: &GitRun) -> Option<u64> {
    view.version::<GitRun>(&GitRun::key_of(&run.deployment, run.number.saturating_sub(1)))
}

/// Deletes a deployment's runs, and the token of one that is in progress.
pub(crate) fn delete_all(transaction: &mut Transaction, view: &View, deployment: &DeploymentName) {
    let runs = view.git_runs(deployment);
    if let Some(latest) = runs.first() {
        transaction.check_absent::<GitRun>(GitRun::key_of(deployment, latest.number + 1));
        transaction.delete::<Token>(identity(latest));
    }
    for run in runs {
        transaction.delete::<GitRun>(run.key());
    }
}

/// Records why the branch cannot be read, or that it can. Returns `None` if the record already says so.
pub(crate) fn set_failure(view: &View, term: u64, name: &str, failure: Option<String>) -> Option<Transaction> {
    let source = view.get::<GitSource>(name).filter(|source| source.failure != failure)?;
    let mut transaction = leader_transaction(term);
    transaction.check_unchanged::<GitSource>(name, view.version::<GitSource>(name));
    transaction.put(GitSource { failure, ..source.clone() });
    Some(transaction)
}
