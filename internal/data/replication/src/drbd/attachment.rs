//! Stores what the kernel does not remember about a device, in a file that a reboot deletes.

use std::net::SocketAddrV4;
use std::path::Path;
use std::{fs, io};

use jaco_fs::{Durability, create_private_directory, if_present, write_atomic};
use jaco_types::AttachmentId;
use serde::{Deserialize, Serialize};

use crate::driver::Resource;

const FILE: &str = "attachment";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Attachment {
    /// The [`Resource::name`].
    pub(super) name: String,
    pub(super) id: AttachmentId,
    pub(super) is_reset: bool,
    pub(super) link: Option<Link>,
}

/// The latest connection.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Link {
    pub(super) id: AttachmentId,
    /// `drbdsetup` identifies a connection by its addresses, and those in the cluster state may have changed since.
    pub(super) addresses: [SocketAddrV4; 2],
}

/// Returns the attached copies, with enough of their settings to detach them.
pub(super) fn list(runtime: &Path) -> io::Result<Vec<Resource>> {
    let mut resources = Vec::new();
    for entry in if_present(fs::read_dir(runtime))?.into_iter().flatten().flatten() {
        let Ok(minor) = entry.file_name().to_string_lossy().parse() else { continue };
        let Some(json) = if_present(fs::read(entry.path().join(FILE)))? else { continue };
        let Attachment { name, .. } = serde_json::from_slice(&json)?;
        resources.push(Resource { name, minor, size: 0, is_sync: false, addresses: None });
    }
    Ok(resources)
}

impl Attachment {
    pub(super) fn load(directory: &Path, resource: &Resource) -> io::Result<Option<Attachment>> {
        let Some(json) = if_present(fs::read(directory.join(FILE)))? else { return Ok(None) };
        let attachment: Attachment = serde_json::from_slice(&json)?;
        if attachment.name != resource.name {
            return Err(io::Error::other(format!("/dev/drbd{} still belongs to {}", resource.minor, attachment.name)));
        }
        Ok(Some(attachment))
    }

    pub(super) fn save(&self, directory: &Path) -> io::Result<()> {
        create_private_directory(directory)?;
        write_atomic(&directory.join(FILE), &serde_json::to_vec(self)?, 0o600, Durability::Unsynced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_device_of_an_earlier_volume_with_the_same_minor_is_not_adopted() {
        let directory = tempfile::tempdir().unwrap();
        let resource = |name: &str| Resource { name: name.into(), minor: 7, size: 0, is_sync: false, addresses: None };
        assert_eq!(Attachment::load(directory.path(), &resource("db-1")).unwrap(), None);

        let attachment = Attachment { name: "db-1".into(), id: AttachmentId(5), is_reset: true, link: None };
        attachment.save(directory.path()).unwrap();
        assert_eq!(Attachment::load(directory.path(), &resource("db-1")).unwrap(), Some(attachment));
        let error = Attachment::load(directory.path(), &resource("db-2")).unwrap_err();
        assert_eq!(error.to_string(), "/dev/drbd7 still belongs to db-1");
    }
}
