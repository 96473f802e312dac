//! Packs and signs releases, and serves them from memory.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::env::consts::ARCH;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blake2::Blake2b512;
use flate2::Compression;
use flate2::write::GzEncoder;
use jaco_client::Deadline;
use ring::signature::{Ed25519KeyPair, KeyPair};
use sha2::Sha256;
use tar::{EntryType, Header};

use super::{LEVEL, NEW};
use crate::package::PackageManager;
use crate::{Download, DownloadError};

pub(super) const RELEASE_URL: &str = "https://releases.invalid/jaco";

/// A minisign key pair derived from one byte. All pairs share one key ID, so that only the signature distinguishes
/// them.
pub(crate) struct Key(u8);

impl Key {
    pub(crate) const RELEASE: Key = Key(1);
    pub(crate) const UNTRUSTED: Key = Key(2);
    const ID: &[u8] = b"some id.";

    fn pair(&self) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[self.0; 32]).unwrap()
    }

    pub(crate) fn public(&self) -> String {
        STANDARD.encode([b"Ed", Key::ID, self.pair().public_key().as_ref()].concat())
    }

    pub(crate) fn file(&self) -> String {
        format!("untrusted comment: a key\n{}\n", self.public())
    }

    fn sign(&self, content: &[u8], comment: &str) -> String {
        let of_content = self.pair().sign(&<Blake2b512 as blake2::Digest>::digest(content));
        let of_comment = self.pair().sign(&[of_content.as_ref(), comment.as_bytes()].concat());
        let of_content = STANDARD.encode([b"ED", Key::ID, of_content.as_ref()].concat());
        let of_comment = STANDARD.encode(of_comment);
        format!("untrusted comment: a signature\n{of_content}\ntrusted comment: {comment}\n{of_comment}\n")
    }
}

/// Serves the directory of one release.
pub(super) struct Server {
    pub(super) files: BTreeMap<String, Vec<u8>>,
    /// The names of the files that were fetched.
    pub(super) fetched: RefCell<Vec<String>>,
}

impl Server {
    /// Serves a working next version.
    pub(super) fn good() -> Server {
        Server::with_daemon("works")
    }

    /// Serves the next version, whose daemon has this behavior on a [`super::node::Node`].
    pub(super) fn with_daemon(behavior: &str) -> Server {
        Server::of(NEW, LEVEL, behavior)
    }

    /// The release's packages contain only the text of its `jacod`.
    pub(super) fn of(version: &str, feature_level: u32, behavior: &str) -> Server {
        let daemon = format!("{version} {behavior}");
        let tarball = pack(&[
            (EntryType::Regular, "top/bin/jacod", &daemon),
            (EntryType::Regular, "top/bin/jaco", version),
            (EntryType::Regular, "top/lib/systemd/system/jaco.service", &format!("/usr/local/bin/jacod {version}")),
            (EntryType::Regular, "top/share/man/jaco.1", version),
            (EntryType::Regular, "top/install", "a script"),
        ]);
        let files = BTreeMap::from([
            (tarball_name(version), tarball),
            (PackageManager::Dpkg.package(version), daemon.clone().into_bytes()),
            (PackageManager::Rpm.package(version), daemon.into_bytes()),
        ]);
        let mut server = Server { files, fetched: RefCell::default() };
        server.sign(&Key::RELEASE, &format!("jaco {version} feature-level {feature_level}"));
        server
    }

    /// Serves the next version, with this file as its signed tarball.
    pub(super) fn with_tarball(tarball: Vec<u8>) -> Server {
        let mut server = Server::good();
        server.files.insert(tarball_name(NEW), tarball);
        server.sign(&Key::RELEASE, &format!("jaco {NEW} feature-level {LEVEL}"));
        server
    }

    /// Lists the files with their current digests, and signs the list.
    pub(super) fn sign(&mut self, key: &Key, comment: &str) {
        let listed = self.files.iter().filter(|(name, _)| name.starts_with("jaco"));
        let digest = |content| hex::encode(<Sha256 as sha2::Digest>::digest(content));
        let list: String = listed.map(|(name, content)| format!("{}  {name}\n", digest(content))).collect();
        self.files.insert("SHA256SUMS.minisig".into(), key.sign(list.as_bytes(), comment).into_bytes());
        self.files.insert("SHA256SUMS".into(), list.into_bytes());
    }
}

impl Download for Server {
    async fn fetch(&self, url: &str, max_bytes: u64, _deadline: Deadline) -> Result<Vec<u8>, DownloadError> {
        let name = url.strip_prefix(&format!("{RELEASE_URL}/")).unwrap();
        self.fetched.borrow_mut().push(name.to_owned());
        match self.files.get(name) {
            Some(file) if file.len() as u64 > max_bytes => Err(DownloadError::TooLarge(max_bytes)),
            Some(file) => Ok(file.clone()),
            None => Err(DownloadError::Transfer("404".into())),
        }
    }
}

pub(super) fn tarball_name(version: &str) -> String {
    format!("jaco-{version}-linux-{ARCH}.tar.gz")
}

/// Builds a tarball. Each entry has a type, a path and its content. Paths are not validated.
pub(super) fn pack(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    for (kind, path, content) in entries {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        header.set_entry_type(*kind);
        header.set_size(content.len() as u64);
        header.set_cksum();
        archive.append(&header, content.as_bytes()).unwrap();
    }
    archive.into_inner().unwrap().finish().unwrap()
}
