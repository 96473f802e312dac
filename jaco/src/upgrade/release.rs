//! Downloads the files of a release into memory, and checks their signature and digests.
//!
//! A release is a folder with `SHA256SUMS`, `SHA256SUMS.minisig` and the files that the first lists. The signature's trusted comment is
//! `jaco <version> feature-level <number>`.

use std::process::Stdio;

use jaco_client::Deadline;
use jaco_types::{ErrorCode, UserError, check_release_url, parse_version};
use minisign_verify::{PublicKey, Signature};
use sha2::{Digest, Sha256};
use tokio::io::AsyncReadExt;
use tokio::process::Command;

use crate::text::hex;

/// The key of the release that this program belongs to. A build from source has none.
const BUILT_IN_KEY: Option<&str> = option_env!("JACO_RELEASE_KEY");
/// The key for releases that an operator builds, or a new key after the old one was lost. It replaces the built-in one.
const KEY_FILE: &str = "/etc/jaco/release.pub";
const LARGEST_LIST: u64 = 64 << 10;
const LARGEST_FILE: u64 = 256 << 20;

/// A release whose list of digests has a good signature.
#[derive(Debug)]
pub(super) struct Release {
    pub(super) version: String,
    pub(super) feature_level: u32,
    pub(super) folder: String,
    pub(super) digests: String,
}

impl Release {
    /// `url` names the folder, or the tarball in it.
    pub(super) async fn open(url: &str, deadline: Deadline) -> Result<Release, UserError> {
        check_release_url(url)?;
        let key = key()?;
        let (folder, tarball) = url.rsplit_once('/').filter(|(_, name)| name.ends_with(".tar.gz")).unzip();
        let folder = folder.unwrap_or(url.trim_end_matches('/'));
        let digests = fetch(&format!("{folder}/SHA256SUMS"), LARGEST_LIST, deadline).await?;
        let signature = fetch(&format!("{folder}/SHA256SUMS.minisig"), LARGEST_LIST, deadline).await?;
        let release = Release::verify(folder, &digests, &signature, &key)?;
        match tarball {
            Some(name) if name != release.tarball() => {
                Err(refused(&format!("this node needs {}, and not {name}", release.tarball())))
            }
            Some(_) | None => Ok(release),
        }
    }

    fn verify(folder: &str, digests: &[u8], signature: &[u8], key: &PublicKey) -> Result<Release, UserError> {
        let signature = Signature::decode(&String::from_utf8_lossy(signature))
            .and_then(|signature| key.verify(digests, &signature, false).map(|()| signature))
            .map_err(|error| refused(&format!("{folder}/SHA256SUMS is not signed with the release key ({error})")))?;
        let described =
            signature.trusted_comment().strip_prefix("jaco ").and_then(|rest| rest.split_once(" feature-level "));
        let (version, feature_level) = described
            .and_then(|(version, level)| Some((parse_version(version).and(Some(version))?, level.parse().ok()?)))
            .ok_or_else(|| refused("the signature is not that of a release of JACO"))?;
        let digests = String::from_utf8_lossy(digests).into_owned();
        Ok(Release { version: version.to_owned(), feature_level, folder: folder.to_owned(), digests })
    }

    /// The name of the tarball for this machine.
    pub(super) fn tarball(&self) -> String {
        format!("jaco-{}-linux-{}.tar.gz", self.version, std::env::consts::ARCH)
    }

    pub(super) async fn download(&self, name: &str, deadline: Deadline) -> Result<Vec<u8>, UserError> {
        let listed = self.digests.lines().filter_map(|line| line.split_once("  ")).find(|(_, listed)| *listed == name);
        let (digest, _) = listed.ok_or_else(|| refused(&format!("the release has no {name}")))?;
        let file = fetch(&format!("{}/{name}", self.folder), LARGEST_FILE, deadline).await?;
        if hex(&Sha256::digest(&file)) != digest {
            return Err(refused(&format!("{name} does not have the signed digest")));
        }
        Ok(file)
    }
}

fn refused(reason: &str) -> UserError {
    UserError::new(ErrorCode::UpgradeVerificationFailed, format!("{reason}; nothing was changed"))
}

fn key() -> Result<PublicKey, UserError> {
    match (std::fs::read_to_string(KEY_FILE), BUILT_IN_KEY) {
        (Ok(text), _) => {
            PublicKey::decode(&text).map_err(|error| refused(&format!("{KEY_FILE} is no minisign key ({error})")))
        }
        (Err(error), _) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(refused(&format!("{KEY_FILE}: {error}")))
        }
        (Err(_), Some(key)) => {
            PublicKey::from_base64(key).map_err(|error| refused(&format!("the built-in key: {error}")))
        }
        (Err(_), None) => Err(refused(&format!("this build has no release key; put the public key at {KEY_FILE}"))),
    }
}

/// `curl` knows the proxies and the certificate authorities of this machine (docs/adr/0021).
async fn fetch(url: &str, largest: u64, deadline: Deadline) -> Result<Vec<u8>, UserError> {
    let mut curl = Command::new("curl");
    curl.args(["--disable", "--fail", "--silent", "--show-error", "--location", "--globoff", "--proto", "=https"]);
    curl.args(["--connect-timeout", "20", "--url", url])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let download = async {
        let mut child = curl.kill_on_drop(true).spawn().map_err(|error| format!("curl: {error}"))?;
        let (stdout, mut file) = (child.stdout.take().ok_or("curl has no output")?, Vec::new());
        stdout.take(largest + 1).read_to_end(&mut file).await.map_err(|error| error.to_string())?;
        if file.len() as u64 > largest {
            return Err(format!("it is larger than {}", jaco_types::size_text(largest)));
        }
        let ended = child.wait_with_output().await.map_err(|error| error.to_string())?;
        let reason = String::from_utf8_lossy(&ended.stderr).lines().next().unwrap_or_default().to_owned();
        if ended.status.success() { Ok(file) } else { Err(reason) }
    };
    let fetched = deadline.limit(download).await.unwrap_or_else(|| Err("it takes too long".to_owned()));
    fetched.map_err(|reason| {
        UserError::new(ErrorCode::Unreachable, format!("{url} cannot be downloaded: {reason}; nothing was changed"))
    })
}
