//! Creates, lists and removes Docker volumes.

use std::collections::{BTreeSet, HashMap};

use bollard::models::ContainerSummary;
use bollard::query_parameters::{ListContainersOptionsBuilder, ListVolumesOptionsBuilder, RemoveVolumeOptions};
use futures_util::FutureExt;

use super::{DockerEngine, LONG_TIMEOUT, SHORT_TIMEOUT, by_label, ignore_not_found, optional, requests};
use crate::engine::{Call, EngineVolumes, NewVolume, Volume};

fn volume(found: bollard::models::Volume) -> Volume {
    let options = found.options.into_iter().map(|(name, value)| (name, value.into())).collect();
    Volume { name: found.name, labels: found.labels.into_iter().collect(), options, mountpoint: found.mountpoint }
}

impl EngineVolumes for DockerEngine {
    fn volume<'a>(&'a self, name: &'a str) -> Call<'a, Option<Volume>> {
        async move {
            let docker = self.client().await?;
            let found = self.with_timeout("inspect volume", SHORT_TIMEOUT, docker.inspect_volume(name)).await;
            optional(found.map(volume))
        }
        .boxed()
    }

    fn volumes<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<Volume>> {
        Box::pin(async move {
            let options = ListVolumesOptionsBuilder::new().filters(&by_label(label, value)).build();
            let found = self
                .with_timeout("list volumes", SHORT_TIMEOUT, self.client().await?.list_volumes(Some(options)))
                .await?;
            Ok(found.volumes.into_iter().flatten().map(volume).collect())
        })
    }

    fn create_volume(&self, volume: NewVolume) -> Call<'_, ()> {
        async move {
            let docker = self.client().await?;
            self.with_timeout("create volume", LONG_TIMEOUT, docker.create_volume(requests::volume(volume)))
                .await
                .map(|_| ())
        }
        .boxed()
    }

    fn remove_volume<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            ignore_not_found(
                self.with_timeout(
                    "remove volume",
                    LONG_TIMEOUT,
                    self.client().await?.remove_volume(name, None::<RemoveVolumeOptions>),
                )
                .await,
            )
        })
    }

    fn containers_mounting<'a>(&'a self, volume: &'a str) -> Call<'a, Vec<String>> {
        Box::pin(async move {
            let filters = HashMap::from([("volume", vec![volume])]);
            let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
            let found = self
                .with_timeout("list containers", SHORT_TIMEOUT, self.client().await?.list_containers(Some(options)))
                .await?;
            Ok(found.into_iter().filter_map(|container| container.id).collect())
        })
    }

    fn label_values<'a>(&'a self, label: &'a str) -> Call<'a, BTreeSet<String>> {
        Box::pin(async move {
            let filters = HashMap::from([("label", vec![label])]);
            let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
            let containers = self
                .with_timeout("list containers", SHORT_TIMEOUT, self.client().await?.list_containers(Some(options)))
                .await?;
            let is_unmanaged_volume_user = |found: &ContainerSummary| {
                let is_managed =
                    found.labels.as_ref().is_some_and(|labels| labels.contains_key(jaco_types::label::CLUSTER_ID));
                !is_managed && found.mounts.iter().flatten().any(|mount| mount.name.is_some())
            };
            let from_containers =
                containers.into_iter().filter(is_unmanaged_volume_user).filter_map(|found| found.labels?.remove(label));
            let options = ListVolumesOptionsBuilder::new().filters(&filters).build();
            let found = self
                .with_timeout("list volumes", SHORT_TIMEOUT, self.client().await?.list_volumes(Some(options)))
                .await?;
            let from_volumes = found.volumes.into_iter().flatten().filter_map(|mut volume| volume.labels.remove(label));
            Ok(from_volumes.chain(from_containers).collect())
        })
    }
}
