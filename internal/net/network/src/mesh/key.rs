//! Generates and stores the node's WireGuard key, in the format that `wg` uses. The private key never leaves the node.

use std::fs;
use std::io;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use gotatun::x25519::{self, StaticSecret};
use jaco_fs::{Durability, create_private_directory, write_atomic};
use zeroize::Zeroizing;

use super::config::PublicKey;

/// Does not implement `Debug`, so that it cannot be logged.
pub(crate) struct PrivateKey(pub(super) StaticSecret);

impl PrivateKey {
    pub(crate) fn load(path: &Path) -> io::Result<Self> {
        let text = Zeroizing::new(fs::read_to_string(path)?);
        Ok(PrivateKey(decode(text.trim()).ok_or(io::ErrorKind::InvalidData)?.into()))
    }

    /// Loads the key, or generates a new one if the file is missing or corrupt. Nothing is lost: the other nodes learn
    /// the new key from the cluster state.
    pub(crate) fn load_or_create(path: &Path) -> io::Result<Self> {
        match PrivateKey::load(path) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => {}
            loaded => return loaded,
        }
        let mut secret = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *secret).map_err(io::Error::other)?;
        create_private_directory(path.parent().unwrap_or(path))?;
        write_atomic(path, Zeroizing::new(encode(&secret)).as_bytes(), 0o600, Durability::File)?;
        Ok(PrivateKey((*secret).into()))
    }

    pub(crate) fn public(&self) -> PublicKey {
        x25519::PublicKey::from(&self.0).to_bytes()
    }
}

pub(crate) fn encode(key: &[u8; 32]) -> String {
    BASE64_STANDARD.encode(key)
}

pub(crate) fn decode(text: &str) -> Option<[u8; 32]> {
    Zeroizing::new(BASE64_STANDARD.decode(text).ok()?).as_slice().try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn key_is_private_persistent_and_replaced_only_when_corrupt() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wg/private.key");
        let public = || PrivateKey::load_or_create(&path).unwrap().public();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let first = public();
        assert_eq!((public(), mode(&path), mode(path.parent().unwrap())), (first, 0o600, 0o700));

        fs::write(&path, fs::read_to_string(&path).unwrap() + "\n").unwrap();
        assert_eq!(public(), first, "`wg genkey` ends its line");
        fs::write(&path, "c2hvcnQ=").unwrap();
        assert_eq!(PrivateKey::load(&path).err().map(|error| error.kind()), Some(io::ErrorKind::InvalidData));
        let second = public();
        assert!(second != first && second == public());
    }
}
