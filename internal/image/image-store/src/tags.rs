//! Checks where a tag points to, without downloading anything.

use jaco_registry_client::{RegistryError, Repository};

use crate::images::Images;

impl Images {
    /// Returns the digest of an image reference with a tag, or `None` if only Docker may be able to tell, for example
    /// through a mirror. Fails if the registry is limiting requests, which asking Docker would make worse.
    pub async fn current_digest(&self, image: &str) -> Result<Option<String>, String> {
        let Some(repository) = Repository::of(image).filter(|_| !image.contains('@')) else { return Ok(None) };
        let Some(upstream) = self.cluster.upstream(&repository).await else { return Ok(None) };
        let tag = image.rsplit_once(':').map(|(_, tag)| tag).filter(|tag| !tag.contains('/'));
        match self.upstreams.digest(&upstream, tag.unwrap_or("latest")).await {
            Err(error @ RegistryError::RateLimited { .. }) => Err(error.to_string()),
            result => Ok(result.ok().flatten()),
        }
    }
}
