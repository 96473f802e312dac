//! Implements `jaco backup init`, which sets up the cluster's backup repository.
//!
//! The repository has two keys. One is the recovery key that `jaco cluster init` prints, so that restic alone can open
//! the repository. The other is the cluster's password, which is derived from the recovery key because the cluster
//! never stores that key.

use jaco_identity::RecoveryKey;
use jaco_proto::v1::{self, part_order::Order};
use jaco_scheduler::intent::find_node;
use jaco_state::{Retry, Transaction, UpdateError, View, update};
use jaco_types::{
    BackupResult, BackupSettings, CLUSTER_KEY, ClusterMeta, Hostname, Node, RecoveryRecipient, Stored, UserError,
};
use serde::Deserialize;

use crate::address::{Address, Secrets};
use crate::error::{AccessError, InitError};
use crate::lockstep::PartCall;
use crate::restic::{Access, Command, failure};
use crate::{Backups, Report, done, results, schedule, status};

/// Errors: `validation_failed` unless `text` is this cluster's recovery key.
pub(crate) fn check_recovery_key(view: &View, text: &str) -> Result<RecoveryKey, UserError> {
    let key = RecoveryKey::parse(text).map_err(|error| InitError::MalformedKey(error.to_string()))?;
    if view.list::<RecoveryRecipient>().all(|recipient| recipient.public_key != key.public().to_string()) {
        return Err(InitError::WrongKey.into());
    }
    Ok(key)
}

pub(crate) async fn init(
    backups: &Backups,
    request: v1::InitRepositoryRequest,
    actor: &str,
    report: Report<'_>,
) -> Result<v1::BackupEvent, UserError> {
    let view = backups.current_view().await?;
    if view.cluster().is_none_or(|cluster| cluster.feature_level < ClusterMeta::BACKUPS_LEVEL) {
        return Err(InitError::OlderNode.into());
    }
    let key = check_recovery_key(&view, &request.recovery_key)?;
    let address = Address::parse(&request.address)?;
    let node = directory_node(&view, &address, &request.node)?;
    let secrets = Secrets::from_credentials(&address, request.login.unwrap_or_default())?
        .with_password(&key.repository_password());
    let other_node = node.filter(|node| node.id != backups.parts().node).cloned();
    let mut access = Access { address, other_node, secrets };
    let host = node.map(|node| node.hostname.clone());
    let is_same_repository =
        |settings: &BackupSettings| settings.repository == access.address.to_string() && settings.node == host;
    let is_recorded = view.get::<BackupSettings>(CLUSTER_KEY).is_some_and(is_same_repository);

    report("repository", "opening", 0);
    // Recreate the configured repository only with `--anew`. It may be missing only because its disk is not mounted.
    let may_create = !is_recorded || request.anew;
    let Opened { key_hint, is_new } = open_or_create(backups, &access, &key, may_create).await?;
    access.secrets.key_hint = key_hint;
    let plan = |view: &View| {
        // The key may have been rotated meanwhile, and its successor would not open this repository.
        check_recovery_key(view, &request.recovery_key)?;
        let mut transaction = record(backups, view, &access, host.clone(), is_new || !is_recorded, actor)?;
        let key = crate::recovery_recipient(view).key();
        transaction.check_unchanged::<RecoveryRecipient>(&key, view.version::<RecoveryRecipient>(&key));
        Ok::<_, UserError>(Some(transaction))
    };
    update(&*backups.parts().store, Retry::default(), plan).await.map_err(UpdateError::into_user_error)?;

    if !is_new {
        let view = backups.current_view().await?;
        results::import_from_catalog(backups, &view, &backups.catalog(&view, &backups.access(&view)?).await?).await?;
    }

    report("repository", "checking access from each node", 0);
    let view = backups.current_view().await?;
    let mut warnings = probe_nodes(backups, &view).await;
    warnings
        .extend(status::status(&view, None, false, backups.now_ms()).into_iter().flat_map(|status| status.warnings));
    let location = host.map_or_else(|| access.address.to_string(), |host| format!("{} on {host}", access.address));
    let line = if is_new {
        format!("Created a repository at {location}.")
    } else {
        format!("Opened the repository at {location}.")
    };
    Ok(done(vec![line], warnings))
}

fn directory_node<'v>(view: &'v View, address: &Address, hostname: &str) -> Result<Option<&'v Node>, UserError> {
    match (address.is_directory(), hostname.is_empty()) {
        (true, false) => match find_node(view, &Hostname::new(hostname)?)? {
            node if node.is_manager() && !node.is_demoting => Ok(Some(node)),
            node => Err(InitError::OnWorker(node.hostname.clone()).into()),
        },
        (true, true) if view.managers().count() == 1 => Ok(view.managers().next()),
        (true, true) => Err(InitError::NodeNeeded.into()),
        (false, false) => Err(InitError::NodeNotNeeded.into()),
        (false, true) => Ok(None),
    }
}

/// A repository that the cluster's password opens.
struct Opened {
    /// The ID of the key that this password unlocks.
    key_hint: String,
    is_new: bool,
}

async fn open_or_create(
    backups: &Backups,
    access: &Access,
    key: &RecoveryKey,
    may_create: bool,
) -> Result<Opened, UserError> {
    let error = match backups.write(access, &Command::Lock, &|_| {}).await {
        Ok(keys) => return Ok(Opened { key_hint: current_key(&keys), is_new: false }),
        Err(error) => error,
    };
    let recovery_access = Access { secrets: access.secrets.with_password(&key.reveal()), ..access.clone() };
    let is_new = failure::has_reason(&error, "missing");
    if is_new && !may_create {
        let text = format!(
            "the cluster's repository is missing from {}; mount its disk, or pass --anew to create an empty one",
            access.name()
        );
        return Err(UserError { message: text, ..error });
    }
    if is_new {
        // Initialize with the recovery key, so that it can open the repository at all times.
        backups.restic(&recovery_access, &Command::Init).await?;
    } else if !failure::has_reason(&error, "wrong_key") {
        return Err(error);
    }
    backups.restic(&recovery_access, &Command::AddKey(access.secrets.password.clone())).await?;
    let keys = backups.write(access, &Command::Lock, &|_| {}).await?;
    Ok(Opened { key_hint: current_key(&keys), is_new })
}

/// Returns the current key's ID, or an empty string if it is unknown, which only slows restic down.
fn current_key(output: &[u8]) -> String {
    #[derive(Deserialize)]
    struct Key {
        current: bool,
        id: String,
    }
    let keys: Vec<Key> = serde_json::from_slice(output).unwrap_or_default();
    keys.into_iter().find(|key| key.current).map(|key| key.id).unwrap_or_default()
}

/// Builds the transaction that stores the repository settings. It keeps the schedules, but deletes the results from a
/// previous repository, because this one may lack those backups.
fn record(
    backups: &Backups,
    view: &View,
    access: &Access,
    node: Option<Hostname>,
    is_new_repository: bool,
    actor: &str,
) -> Result<Transaction, UserError> {
    let mut transaction = Transaction::new(actor);
    let keyring = backups.parts().encryption.keyring_for(&mut transaction, view)?;
    let secrets = keyring.encrypt_text::<BackupSettings>(CLUSTER_KEY, &access.secrets.to_text()?);
    let secrets = secrets.map_err(|error| AccessError::CredentialsNotEncrypted(error.to_string()))?;
    let repository = access.address.to_string();
    transaction.audit("backup_repository_set", [("repository", repository.clone())]);
    let mut settings = match view.get::<BackupSettings>(CLUSTER_KEY) {
        Some(previous) => BackupSettings { repository, node, secrets, ..previous.clone() },
        None => BackupSettings {
            repository,
            node,
            secrets,
            since_ms: 0,
            is_paused: false,
            is_restored: false,
            cluster: Default::default(),
            deployments: Default::default(),
            left_out: Default::default(),
            drill: Some(schedule::weekly_restore_test()),
        },
    };
    if is_new_repository {
        settings.since_ms = backups.now_ms();
        delete_results(&mut transaction, view)?;
    }
    transaction
        .check_unchanged::<BackupSettings>(CLUSTER_KEY, view.version::<BackupSettings>(CLUSTER_KEY))
        .put(settings);
    Ok(transaction)
}

pub(crate) fn delete_results(transaction: &mut Transaction, view: &View) -> Result<(), UserError> {
    for result in view.list::<BackupResult>() {
        if result.is_running {
            return Err(InitError::BackupRunning.into());
        }
        let key = result.key();
        transaction
            .check_unchanged::<BackupResult>(&key, view.version::<BackupResult>(&key))
            .delete::<BackupResult>(key);
    }
    Ok(())
}

/// Detects a missing restic or a blocking firewall now, rather than during the nightly backup.
async fn probe_nodes(backups: &Backups, view: &View) -> Vec<String> {
    let peers = view.managers().filter(|node| node.id != backups.parts().node && !view.is_lost(node.id));
    let probe = async |node: &Node| {
        let mut call = PartCall::open(backups, view, node.id, "repository").await?;
        call.step(Order::Probe(Default::default()), &|_, _, _| {}).await
    };
    let responses = futures_util::future::join_all(peers.map(probe)).await;
    responses.into_iter().filter_map(Result::err).map(|error| format!("backups will fail {}", error.message)).collect()
}
