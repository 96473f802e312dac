//! Commits secrets, registry credentials and node labels, and fills in the values and versions of a spec's secrets.

use std::collections::BTreeMap;

use jaco_identity::Keyring;
use jaco_scheduler::intent::{self, AllowedBinds, authorize_host_access, find_secret};
use jaco_state::{Growth, RequestId, Retry, Store, Transaction, UpdateError, View, update};
use jaco_types::secret::SecretText;
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentSpec, Hostname, MAX_SECRET_BYTES, OnSecretChange, RegistryCredential,
    ReplicaDesired, Requester, Secret, SecretName, SecretSource, UserError,
};

use crate::encryption::Encryption;
use crate::error::{SecretError, decrypt_error};

/// Limited because every pull scans all registry credentials.
const MAX_CREDENTIALS: usize = 256;
/// Maximum combined size of a username and password. A cloud service account key file is about 2.5 KiB.
const MAX_CREDENTIAL_BYTES: usize = 16 * 1024;

/// An operator command that changes one record.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum RecordChange {
    SetSecret {
        name: SecretName,
        value: SecretText,
        must_exist: bool,
    },
    RemoveSecret(SecretName),
    Login {
        registry: String,
        username: String,
        password: SecretText,
    },
    Logout(String),
    /// See [`intent::label_node`].
    LabelNode(Hostname, BTreeMap<String, Option<String>>),
}

impl RecordChange {
    /// Commits the change. A retry of a committed request succeeds.
    pub async fn commit(
        &self,
        store: &dyn Store,
        encryption: &Encryption,
        requester: &Requester,
        request_id: Option<RequestId>,
        now_ms: u64,
    ) -> Result<(), UserError> {
        let plan = |view: &View| {
            if request_id.is_some_and(|request_id| view.commit_of(&request_id).is_some()) {
                return Ok(None);
            }
            intent::check_projects_level(view)?;
            let mut transaction = Transaction::new(requester.identity.as_str());
            let keyring = encryption.keyring_for(&mut transaction, view)?;
            let mut edit = Edit { transaction, view, keyring, now_ms };
            match self {
                RecordChange::SetSecret { name, value, must_exist } => {
                    edit.set_secret(name, value, *must_exist, requester)?
                }
                RecordChange::RemoveSecret(name) => edit.remove_secret(name)?,
                RecordChange::Login { registry, username, password } => edit.login(registry, username, password)?,
                RecordChange::Logout(registry) => edit.logout(registry),
                RecordChange::LabelNode(hostname, labels) => {
                    intent::label_node(&mut edit.transaction, view, intent::find_node(view, hostname)?, labels)?
                }
            }
            if let Some(request_id) = request_id {
                edit.transaction.request_id(request_id);
            }
            Ok(if edit.transaction.is_empty() { None } else { Some(edit.transaction) })
        };
        update(store, Retry::default(), plan).await.map(drop).map_err(UpdateError::<UserError>::into_user_error)
    }
}

struct Edit<'a> {
    transaction: Transaction,
    view: &'a View,
    keyring: Keyring,
    now_ms: u64,
}

impl Edit<'_> {
    fn set_secret(
        &mut self,
        name: &SecretName,
        value: &SecretText,
        must_exist: bool,
        requester: &Requester,
    ) -> Result<(), UserError> {
        check_size([value])?;
        // A config can make a container run any command, so the requester needs permission for that container's host
        // access.
        for spec in specs_using_secret(self.view, name) {
            authorize_host_access(spec, requester, &AllowedBinds::of(self.view))?;
        }
        match find_secret(self.view, name) {
            Err(missing) if must_exist => return Err(missing),
            Ok(current)
                if self.keyring.decrypt_text(current, &current.value).is_ok_and(|current| current == *value) =>
            {
                return Ok(());
            }
            Ok(_) | Err(_) => {}
        }
        let value = self.keyring.encrypt_text::<Secret>(name.as_str(), value).map_err(decrypt_error)?;
        self.transaction.within_quota(Growth::default());
        self.transaction.audit("secret_set", [("secret", name.as_str())]);
        self.transaction.put(Secret { name: name.clone(), value, version: rand::random(), updated_at_ms: self.now_ms });
        Ok(())
    }

    fn remove_secret(&mut self, name: &SecretName) -> Result<(), UserError> {
        find_secret(self.view, name)?;
        if let Some(spec) = specs_using_secret(self.view, name).next() {
            return Err(SecretError::InUse { secret: name.clone(), deployment: spec.name.clone() }.into());
        }
        self.transaction.delete::<Secret>(name.as_str()).audit("secret_remove", [("secret", name.as_str())]);
        Ok(())
    }

    fn login(&mut self, registry: &str, username: &str, password: &SecretText) -> Result<(), UserError> {
        let is_full = self.view.count::<RegistryCredential>() >= MAX_CREDENTIALS
            && self.view.get::<RegistryCredential>(registry).is_none();
        if is_full || username.len() + password.reveal().len() > MAX_CREDENTIAL_BYTES {
            return Err(SecretError::CredentialLimit { max: MAX_CREDENTIALS, max_bytes: MAX_CREDENTIAL_BYTES }.into());
        }
        let password = self.keyring.encrypt_text::<RegistryCredential>(registry, password).map_err(decrypt_error)?;
        self.transaction.audit("registry_credential_upsert", [("registry", registry), ("username", username)]);
        self.transaction.put(RegistryCredential {
            registry: registry.to_owned(),
            username: username.to_owned(),
            password,
            updated_at_ms: self.now_ms,
        });
        Ok(())
    }

    fn logout(&mut self, registry: &str) {
        if let Some(login) = self.view.get::<RegistryCredential>(registry) {
            self.transaction.delete::<RegistryCredential>(registry);
            self.transaction
                .audit("registry_credential_remove", [("registry", registry), ("username", &login.username)]);
        }
    }
}

/// Returns the specs that use a secret and are active or still running. A deployment may have several.
pub fn specs_using_secret<'a>(view: &'a View, name: &SecretName) -> impl Iterator<Item = &'a DeploymentSpec> {
    let is_in_use = |stored: &&DeploymentRevision| {
        view.get::<Deployment>(stored.deployment.as_str())
            .is_some_and(|deployment| deployment.active_revision == stored.revision)
            || view
                .list_prefix::<ReplicaDesired>(stored.deployment.as_str())
                .any(|replica| replica.deployment == stored.deployment && replica.revision == stored.revision)
    };
    view.list::<DeploymentRevision>()
        .filter(move |stored| stored.spec.external_secrets().any(|used| used == name))
        .filter(is_in_use)
        .map(|stored| &*stored.spec)
}

fn check_size<'a>(values: impl IntoIterator<Item = &'a SecretText>) -> Result<(), SecretError> {
    let bytes: usize = values.into_iter().filter_map(SecretText::decode).map(|value| value.len()).sum();
    if bytes <= MAX_SECRET_BYTES { Ok(()) } else { Err(SecretError::TooLarge { bytes }) }
}

/// Fills a new spec's secrets with the values that the client sent. A secret that is unchanged from the decrypted
/// `active` spec keeps its version.
pub fn fill_secrets(
    view: &View,
    spec: &mut DeploymentSpec,
    sent: &BTreeMap<String, Vec<u8>>,
    active: Option<&DeploymentSpec>,
) -> Result<(), UserError> {
    for (key, secret) in &mut spec.secrets {
        if let SecretSource::File(_) | SecretSource::Environment(_) = secret.source {
            let missing = || SecretError::NotSent { key: key.clone() };
            secret.value = SecretText::encode(sent.get(key).ok_or_else(missing)?);
        }
        let unchanged = active
            .and_then(|active| active.secrets.get(key))
            .filter(|old| old.value == secret.value && old.source == secret.source);
        secret.version = unchanged.map_or_else(rand::random, |old| old.version);
    }
    update_versions(view, spec);
    Ok(check_size(spec.secrets.values().map(|secret| &secret.value))?)
}

/// Writes the current secret versions into the services that restart when a secret changes. Returns whether any service
/// changed.
pub(crate) fn update_versions(view: &View, spec: &mut DeploymentSpec) -> bool {
    for secret in spec.secrets.values_mut() {
        if let SecretSource::External(name) = &secret.source {
            secret.version = find_secret(view, name).map_or(0, |external| external.version);
        }
    }
    let restarting = spec.services.values_mut().filter(|service| service.on_secret_change == OnSecretChange::Restart);
    let mut is_changed = false;
    for mount in restarting.flat_map(|service| &mut service.container.secrets) {
        let version = spec.secrets.get(&mount.source).map_or(0, |secret| secret.version);
        is_changed |= std::mem::replace(&mut mount.version, version) != version;
    }
    is_changed
}
