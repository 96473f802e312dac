//! Encrypts and decrypts the secrets of a source.

use std::collections::BTreeMap;

use jaco_controlplane::Encryption;
use jaco_manifest::PREVIEW_SUFFIX;
use jaco_proto::v1;
use jaco_state::{Transaction, View};
use jaco_types::secret::SecretText;
use jaco_types::{EncryptedValue, ErrorCode, GitSource, Stored, UserError, size_text};
use serde::{Deserialize, Serialize};

use crate::settings::{invalid, relative_path};

const MAX_FILES: usize = 64;
const MAX_FILE_BYTES: usize = 256 << 10;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Secrets {
    /// In OpenSSH format. Empty unless the URL uses SSH.
    pub(crate) private_key: SecretText,
    pub(crate) webhook_secret: SecretText,
    files: BTreeMap<String, SecretText>,
}

pub(crate) fn encrypt<T: Stored>(
    encryption: &Encryption,
    (transaction, view): (&mut Transaction, &View),
    key: &str,
    text: String,
) -> Result<EncryptedValue, UserError> {
    let encrypted = encryption.keyring_for(transaction, view)?.encrypt_text::<T>(key, &text.into());
    encrypted.map_err(|error| UserError::internal("cannot encrypt the record", error))
}

pub(crate) fn decrypt<T: Stored>(
    encryption: &Encryption,
    view: &View,
    record: &T,
    value: &EncryptedValue,
) -> Result<SecretText, UserError> {
    let decrypted = encryption.keyring(view)?.decrypt_text(record, value);
    decrypted.map_err(|error| UserError::internal("cannot decrypt the record", error))
}

impl Secrets {
    pub(crate) fn new(private_key: String, webhook_secret: String) -> Secrets {
        Secrets { private_key: private_key.into(), webhook_secret: webhook_secret.into(), files: BTreeMap::new() }
    }

    pub(crate) fn of(source: &GitSource, view: &View, encryption: &Encryption) -> Result<Secrets, UserError> {
        let text = decrypt(encryption, view, source, &source.secrets)?;
        // The parser's error could quote a secret.
        serde_json::from_str(text.reveal()).map_err(|_| UserError::internal("cannot read the secrets", "invalid JSON"))
    }

    /// Encrypts the secrets into the source's record.
    pub(crate) fn store(
        &self,
        source: &mut GitSource,
        encryption: &Encryption,
        change: (&mut Transaction, &View),
    ) -> Result<(), UserError> {
        let text =
            serde_json::to_string(self).map_err(|error| UserError::internal("cannot store the secrets", error))?;
        source.secrets = encrypt::<GitSource>(encryption, change, &source.key(), text)?;
        source.secret_files = self.files.keys().cloned().collect();
        Ok(())
    }

    pub(crate) fn change_files(&mut self, settings: &v1::GitSettings) -> Result<(), UserError> {
        for path in &settings.removed_secret_files {
            if self.files.remove(&relative_path("secret_files", path)?).is_none() {
                return Err(invalid("secret_files", format!("the source has no secret file {path:.80?}")));
            }
        }
        for (path, content) in &settings.secret_files {
            let path = Some(relative_path("secret_files", path)?).filter(|path| !path.is_empty());
            let path = path.ok_or_else(|| invalid("secret_files", "a secret file needs a path"))?;
            self.files.insert(path, SecretText::encode(content));
        }
        let bytes: usize = self.files.values().filter_map(SecretText::decode).map(|content| content.len()).sum();
        if self.files.len() > MAX_FILES || bytes > MAX_FILE_BYTES {
            let size = size_text(MAX_FILE_BYTES as u64);
            let text = format!("a Git source can have at most {MAX_FILES} secret files, with {size} in total");
            return Err(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", MAX_FILE_BYTES));
        }
        Ok(())
    }

    /// Returns the files for the source's deployment, or those for its previews. Anyone who can push a branch can read
    /// the latter, so no file belongs to both.
    pub(crate) fn files(&self, is_preview: bool) -> Vec<(String, Vec<u8>)> {
        let selected = self.files.iter().filter(|(path, _)| path.ends_with(PREVIEW_SUFFIX) == is_preview);
        selected.filter_map(|(path, content)| Some((path.clone(), content.decode()?))).collect()
    }
}
