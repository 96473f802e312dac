//! Creates and starts sandbox containers. They belong to no replica, so the reconciler ignores them.

use std::collections::BTreeSet;

use jaco_types::UserError;

use super::Runtime;
use crate::container::sandbox::{self, SandboxContainer};
use crate::container::selinux;
use crate::engine::Container;
use crate::error::SandboxError;

impl Runtime {
    /// Creates and starts a sandbox's container. The image must be on this node. A container that fails to start is
    /// removed.
    pub async fn start_sandbox(&self, sandbox: &SandboxContainer<'_>) -> Result<Container, UserError> {
        let engine = self.engine();

        let image = engine.image(&sandbox.service.engine_image()).await?.ok_or(SandboxError::ImageRemoved)?;
        let mut body = sandbox::body(sandbox, &image.volumes);
        if engine.has_selinux().await? {
            let managed_files = Vec::from_iter(sandbox.files.iter().map(|(source, _)| source.display().to_string()));
            selinux::label(&mut body.host.file_systems, &managed_files);
        }
        let id = engine.create_container(&sandbox.name, None, body).await?;
        if let Err(error) = engine.start(&id).await {
            drop(engine.remove(&id, &BTreeSet::new()).await);
            return Err(error.into());
        }
        Ok(engine.inspect(&id).await?.ok_or(SandboxError::ContainerRemoved)?)
    }
}
