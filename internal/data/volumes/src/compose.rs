//! Finds volumes that Docker Compose created on this node, so that an apply does not start services on empty volumes
//! while their data is still in Compose's.

use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_types::UserError;

use crate::Volumes;

impl Volumes {
    /// Returns the Docker Compose volumes on this node that belong to these projects or have these names, and similar
    /// volumes of other projects.
    pub async fn compose_volumes(
        &self,
        request: &v1::ComposeVolumesRequest,
    ) -> Result<v1::ComposeVolumesResponse, UserError> {
        // One match is enough to stop an apply, and each project costs several Docker API calls while the apply waits.
        const MAX_OTHER_PROJECTS: usize = 8;
        let mut volumes = Vec::new();
        for project in &request.projects {
            volumes.extend(self.disk.compose_volumes(project).await?);
        }
        for name in &request.names {
            if volumes.iter().all(|volume| volume.name != *name)
                && let Some(project) = self.disk.compose_project_of(name).await?
            {
                volumes.extend(
                    self.disk.compose_volumes(&project).await?.into_iter().filter(|volume| volume.name == *name),
                );
            }
        }
        let mut projects = BTreeSet::new();
        let mut from_dir = Vec::new();
        let mut with_key = Vec::new();
        for dir in &request.folders {
            projects.extend(self.disk.compose_projects_from(dir).await?);
        }
        for project in projects.iter().filter(|project| !request.projects.contains(project)).take(MAX_OTHER_PROJECTS) {
            from_dir.extend(self.disk.compose_volumes(project).await?);
        }
        for key in &request.keys {
            with_key.extend(self.disk.compose_volumes_with_key(key).await?);
        }
        with_key.retain(|volume| !request.projects.contains(&volume.project));
        Ok(v1::ComposeVolumesResponse { volumes, from_folder: from_dir, with_key, ..Default::default() })
    }
}
