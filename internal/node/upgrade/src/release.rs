//! Downloads release files into memory and verifies their signature and digests.
//!
//! A release is a directory that contains `SHA256SUMS`, `SHA256SUMS.minisig` and the files listed in `SHA256SUMS`. The
//! signature's trusted comment is `jaco <version> feature-level <number>`.

use std::io::ErrorKind;
use std::path::Path;

use jaco_client::Deadline;
use jaco_types::{check_release_url, parse_version};
use minisign_verify::{PublicKey, Signature};
use sha2::{Digest, Sha256};

use crate::error::{UpgradeError, VerificationError};
use crate::machine::Download;

/// The public key of the release that this binary belongs to. A build from source has none.
const BUILT_IN_KEY: Option<&str> = option_env!("JACO_RELEASE_KEY");
const MAX_LIST_BYTES: u64 = 64 << 10;
const MAX_FILE_BYTES: u64 = 256 << 20;

/// A release whose digest list has a valid signature.
#[derive(Debug)]
pub(crate) struct Release {
    pub(crate) metadata: Metadata,
    dir: String,
    /// The text of `SHA256SUMS`.
    digests: String,
}

/// The metadata in a release's signed comment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Metadata {
    pub(crate) version: String,
    /// The newest feature level that the release supports.
    pub(crate) feature_level: u32,
}

/// A release file that matches its signed digest. Only [`Release::download`] creates one, and only such a file can be
/// installed.
pub(crate) struct VerifiedFile {
    name: String,
    content: Vec<u8>,
}

impl Release {
    /// Fetches and verifies the digest list. `url` points to the release directory or to the tarball in it.
    pub(crate) async fn open(
        url: &str,
        key_file: &Path,
        download: &impl Download,
        deadline: Deadline,
    ) -> Result<Release, UpgradeError> {
        check_release_url(url)?;
        let key = trusted_key(key_file, BUILT_IN_KEY)?;
        let (dir, named_tarball) = match url.rsplit_once('/') {
            Some((dir, name)) if name.ends_with(".tar.gz") => (dir, Some(name)),
            Some(_) | None => (url.trim_end_matches('/'), None),
        };
        let digests = fetch(download, format!("{dir}/SHA256SUMS"), MAX_LIST_BYTES, deadline).await?;
        let signature = fetch(download, format!("{dir}/SHA256SUMS.minisig"), MAX_LIST_BYTES, deadline).await?;
        let release = Release::verify(dir, &digests, &signature, &key)?;
        if let Some(named) = named_tarball
            && named != release.tarball()
        {
            return Err(
                VerificationError::WrongTarball { needed: release.tarball(), requested: named.to_owned() }.into()
            );
        }
        Ok(release)
    }

    fn verify(dir: &str, digests: &[u8], signature: &[u8], key: &PublicKey) -> Result<Release, VerificationError> {
        let wrong_signature = |cause| VerificationError::WrongSignature { dir: dir.to_owned(), cause };
        let signature = Signature::decode(&String::from_utf8_lossy(signature)).map_err(wrong_signature)?;
        let allow_legacy = false;
        key.verify(digests, &signature, allow_legacy).map_err(wrong_signature)?;
        let metadata = Metadata::parse(signature.trusted_comment()).ok_or(VerificationError::NoRelease)?;
        Ok(Release { metadata, dir: dir.to_owned(), digests: String::from_utf8_lossy(digests).into_owned() })
    }

    /// Returns the tarball name for this host's architecture.
    pub(crate) fn tarball(&self) -> String {
        format!("jaco-{}-linux-{}.tar.gz", self.metadata.version, std::env::consts::ARCH)
    }

    pub(crate) async fn download(
        &self,
        name: String,
        download: &impl Download,
        deadline: Deadline,
    ) -> Result<VerifiedFile, UpgradeError> {
        let Some(signed_digest) = self.digest_of(&name) else {
            return Err(VerificationError::NotListed { name }.into());
        };
        let content = fetch(download, format!("{}/{name}", self.dir), MAX_FILE_BYTES, deadline).await?;
        if hex::encode(Sha256::digest(&content)) != signed_digest {
            return Err(VerificationError::WrongDigest { name }.into());
        }
        Ok(VerifiedFile { name, content })
    }

    fn digest_of(&self, name: &str) -> Option<&str> {
        let mut lines = self.digests.lines().filter_map(|line| line.split_once("  "));
        lines.find(|(_, listed)| *listed == name).map(|(digest, _)| digest)
    }
}

/// Returns the content of a release's Debian package for an architecture such as `amd64`, once it is verified with the
/// key in `key_file`, or else with the built-in key.
///
/// # Errors
/// `unreachable` if a download fails; `upgrade_verification_failed`.
pub async fn download_package(
    url: &str,
    architecture: &str,
    key_file: &Path,
    deadline: Deadline,
) -> Result<Vec<u8>, jaco_types::UserError> {
    let release = Release::open(url, key_file, &crate::Curl, deadline).await?;
    let name = format!("jaco_{}_{architecture}.deb", release.metadata.version);
    Ok(release.download(name, &crate::Curl, deadline).await?.content)
}

impl Metadata {
    fn parse(comment: &str) -> Option<Metadata> {
        let (version, feature_level) = comment.strip_prefix("jaco ")?.split_once(" feature-level ")?;
        parse_version(version)?;
        Some(Metadata { version: version.to_owned(), feature_level: feature_level.parse().ok()? })
    }
}

impl VerifiedFile {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn content(&self) -> &[u8] {
        &self.content
    }
}

/// Returns the key in `file`, or the built-in key if the file does not exist. An unusable file is an error, because the
/// operator may have created it to stop trusting the built-in key.
fn trusted_key(file: &Path, built_in: Option<&str>) -> Result<PublicKey, VerificationError> {
    let file = file.to_owned();
    match std::fs::read_to_string(&file) {
        Ok(text) => PublicKey::decode(&text).map_err(|cause| VerificationError::InvalidKey { file, cause }),
        Err(cause) if cause.kind() == ErrorKind::NotFound => {
            let key = built_in.ok_or(VerificationError::NoKey { file })?;
            PublicKey::from_base64(key).map_err(VerificationError::InvalidBuiltInKey)
        }
        Err(cause) => Err(VerificationError::UnreadableKey { file, cause }),
    }
}

async fn fetch(
    download: &impl Download,
    url: String,
    max_bytes: u64,
    deadline: Deadline,
) -> Result<Vec<u8>, UpgradeError> {
    let fetched = download.fetch(&url, max_bytes, deadline).await;
    fetched.map_err(|reason| UpgradeError::Download { url, reason })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::tests::server::Key;

    #[test]
    fn the_key_file_replaces_the_built_in_key_even_when_it_cannot_be_used() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("release.pub");
        let built_in = Key::UNTRUSTED.public();
        let key = || trusted_key(&file, Some(&built_in));
        assert_eq!(key().unwrap(), PublicKey::from_base64(&built_in).unwrap());

        fs::write(&file, Key::RELEASE.file()).unwrap();
        assert_eq!(key().unwrap(), PublicKey::decode(&Key::RELEASE.file()).unwrap());

        fs::write(&file, "").unwrap();
        assert!(matches!(key(), Err(VerificationError::InvalidKey { .. })));

        let unreadable = trusted_key(dir.path(), Some(&built_in));
        assert!(matches!(unreadable, Err(VerificationError::UnreadableKey { .. })));
    }

    #[test]
    fn without_any_key_nothing_is_trusted() {
        let file = Path::new("/nonexistent/release.pub");
        assert_eq!(
            trusted_key(file, None).unwrap_err().to_string(),
            "this build has no release key; save the release public key as /nonexistent/release.pub"
        );
        assert!(matches!(trusted_key(file, Some("")), Err(VerificationError::InvalidBuiltInKey(_))));
    }

    #[test]
    fn only_a_release_comment_parses_as_metadata() {
        let metadata = Metadata { version: "1.2.3-rc1".into(), feature_level: 7 };
        assert_eq!(Metadata::parse("jaco 1.2.3-rc1 feature-level 7"), Some(metadata));
        for comment in ["", "jaco 1.2.3", "other 1.2.3 feature-level 7", "jaco 1.2 feature-level 7"] {
            assert_eq!(Metadata::parse(comment), None, "{comment}");
        }
        assert_eq!(Metadata::parse("jaco 1.2.3 feature-level seven"), None);
    }
}
