//! Resolves the image tags of a new revision in their registries, through this node's Docker daemon.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_admission::RunningImages;
use jaco_controlplane::{ImageConfigs, Lookups, PinMode, ServiceChange, changed_images, image_changes};
use jaco_image_store::{Image, Repository};
use jaco_proto::v1::remark::Severity;
use jaco_proto::{remark_to_wire, v1};
use jaco_state::View;
use jaco_types::{Deployment, DeploymentSpec, ErrorCode, ImageInfo, ServiceSpec, UserError};
use tokio::time::{Instant, timeout, timeout_at};

use crate::Api;

/// The timeout for all lookups of one call. It allows for one or two dead DNS servers, and is within the client's 30 s
/// timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_CONCURRENT_LOOKUPS: usize = 16;
const ARCHITECTURE_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for reading all image configurations of one call.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(8);

/// The registry lookup results for a new revision, and the warnings and notes about its pinned digests.
#[derive(Default)]
pub(crate) struct Pinned {
    pub(crate) lookups: Lookups,
    pub(crate) configs: ImageConfigs,
    pub(crate) remarks: Vec<v1::Remark>,
}

impl Api {
    /// Resolves these tags in their registries, with one timeout for all of them.
    async fn look_up_tags(&self, tags: BTreeSet<String>, lookup_timeout: Duration) -> Lookups {
        look_up_all(tags, lookup_timeout, |tag| async move { self.parts().containers.look_up_image(&tag).await }).await
    }

    /// Returns only the digests of these tags. Docker downloads a manifest for that, which registries count as a pull,
    /// so it is asked only if a HEAD request is not possible.
    pub(crate) async fn check_tags(&self, tags: BTreeSet<String>, lookup_timeout: Duration) -> Lookups {
        let check = |tag: String| async move {
            let checked = match self.parts().images() {
                Ok(images) => Box::pin(images.current_digest(&tag)).await?,
                Err(_) => None,
            };
            match checked {
                Some(digest) => Ok(ImageInfo { digest, architectures: BTreeSet::new() }),
                None => self.parts().containers.look_up_image(&tag).await,
            }
        };
        look_up_all(tags, lookup_timeout, check).await
    }

    /// Adds the missing architectures: Docker reports no platform for a single OCI manifest. An image whose
    /// architecture remains unknown may run on any node.
    async fn add_architectures(&self, lookups: &mut Lookups) {
        let add = async |tag: &str, found: &mut ImageInfo| {
            let image = Image { digest: found.digest.parse().ok()?, repository: Some(Repository::of(tag)?) };
            found.architectures.extend(self.parts().images().ok()?.architecture(&image).await.ok()?);
            Some(())
        };
        let found = lookups.iter_mut().filter_map(|(tag, lookup)| Some((tag, lookup.as_mut().ok()?)));
        let unknown = found.filter(|(_, found)| found.architectures.is_empty());
        let reads = Vec::from_iter(unknown.map(|(tag, found)| add(tag, found)));
        drop(timeout(ARCHITECTURE_TIMEOUT, stream::iter(reads).buffer_unordered(MAX_CONCURRENT_LOOKUPS).count()).await);
    }

    async fn read_configs(&self, services: Vec<ServiceSpec>) -> ImageConfigs {
        let deadline = Instant::now() + CONFIG_TIMEOUT;
        let read = |image: Image| async move {
            let config = async { Ok::<_, UserError>(self.parts().images()?.config(&image).await?) };
            let config =
                timeout_at(deadline, config).await.map_err(|_| "the registry did not respond in time".to_owned());
            (image.digest.to_string(), config.and_then(|config| config.map_err(|error| error.message)))
        };
        let images = Vec::from_iter(services.iter().filter_map(Image::of));
        stream::iter(images).map(read).buffer_unordered(MAX_CONCURRENT_LOOKUPS).collect().await
    }

    /// Pins the images of a spec. A project migrated from Docker Compose keeps the images that are `running`.
    pub(crate) async fn pin_images(
        &self,
        view: &View,
        spec: &mut DeploymentSpec,
        pinning: PinMode,
        running: &RunningImages,
    ) -> Result<Pinned, UserError> {
        // Use the blocking pool, because these steps hash every service.
        let (view, mut pinned) = (view.clone(), spec.clone());
        let tags = {
            let (view, spec) = (view.clone(), spec.clone());
            self.offload(move |_| Ok(pinning.tags(&view, &spec)))
        };
        let mut lookups = self.look_up_tags(tags.await?, LOOKUP_TIMEOUT).await;
        let mut remarks = running.override_lookups(&mut lookups)?;
        self.add_architectures(&mut lookups).await;
        let compared = {
            let (view, spec, lookups) = (view.clone(), spec.clone(), lookups.clone());
            self.offload(move |_| Ok(pinning.images_to_compare(&view, &spec, &lookups)))
        };
        let configs = self.read_configs(compared.await?).await;
        let pin = self.offload(move |_| {
            let warnings = pinning.pin(&view, &mut pinned, &lookups, &configs)?;
            remarks.extend(warnings.into_iter().map(|warning| remark_to_wire(Severity::Warning, warning)));
            remarks.extend(image_remarks(&view, &pinned, &configs));
            Ok((pinned, Pinned { lookups, configs, remarks }))
        });
        let result;
        (*spec, result) = pin.await?;
        Ok(result)
    }

    /// Returns the warnings and notes about stateful services whose image a rollback to this spec would change.
    pub(crate) async fn compare_images(&self, view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
        image_remarks(view, spec, &self.read_configs(changed_images(view, spec)).await)
    }

    /// Pins the images of the services that a change restarts. The change itself reports its own errors.
    pub(crate) async fn look_up_restarted(
        &self,
        view: &View,
        deployment: &str,
        change: &ServiceChange,
    ) -> Result<Pinned, UserError> {
        let restarted = || {
            let deployment = view.get::<Deployment>(deployment)?;
            change.apply_to(view.active_spec(&deployment.name)?, &deployment.outcomes.skipped, u64::MAX).ok()
        };
        if matches!(change, ServiceChange::Restart(_))
            && let Some(mut spec) = restarted()
        {
            return self.pin_images(view, &mut spec, PinMode::Restart, &RunningImages::default()).await;
        }
        Ok(Pinned::default())
    }
}

async fn look_up_all<F: Future<Output = Result<ImageInfo, String>>>(
    tags: BTreeSet<String>,
    lookup_timeout: Duration,
    look_up: impl Fn(String) -> F,
) -> Lookups {
    let deadline = Instant::now() + lookup_timeout;
    let with_deadline = |tag: String| {
        let lookup = timeout_at(deadline, look_up(tag.clone()));
        let timed_out = move |_| Err(format!("the registry did not respond within {} s", lookup_timeout.as_secs()));
        async move { (tag, lookup.await.unwrap_or_else(timed_out)) }
    };
    stream::iter(tags).map(with_deadline).buffer_unordered(MAX_CONCURRENT_LOOKUPS).collect().await
}

fn image_remarks(view: &View, spec: &DeploymentSpec, configs: &ImageConfigs) -> Vec<v1::Remark> {
    let changes = image_changes(view, spec, configs).into_iter();
    Vec::from_iter(changes.map(|change| {
        let severity = if change.is_risky { Severity::Warning } else { Severity::Note };
        remark_to_wire(severity, UserError::new(ErrorCode::ValidationFailed, change.text))
    }))
}
