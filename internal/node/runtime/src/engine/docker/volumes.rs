//! Creates, lists and removes Docker volumes.

use std::collections::{BTreeSet, HashMap};

use bollard::models::ContainerSummary;
use bollard::query_parameters::{ListContainersOptionsBuilder, ListVolumesOptionsBuilder, RemoveVolumeOptions};
use futures_util::FutureExt;

use super::{DockerEngine, LONG, SHORT, by_label, gone_is_fine, present, requests};
use crate::engine::{Call, EngineVolumes, NewVolume, Volume};

fn volume(found: bollard::models::Volume) -> Volume {
    let options = found.options.into_iter().map(|(name, value)| (name, value.into())).collect();
    Volume { name: found.name, labels: found.labels.into_iter().collect(), options, mountpoint: found.mountpoint }
}

impl EngineVolumes for DockerEngine {
    fn volume<'a>(&'a self, name: &'a str) -> Call<'a, Option<Volume>> {
        async move {
            let docker = self.client().await?;
            let found = self.bounded("inspect volume", SHORT, docker.inspect_volume(name)).await;
            present(found.map(volume))
        }
        .boxed()
    }

    fn volumes<'a>(&'a self, label: &'a str, value: &'a str) -> Call<'a, Vec<Volume>> {
        Box::pin(async move {
            let options = ListVolumesOptionsBuilder::new().filters(&by_label(label, value)).build();
            let found = self.bounded("list volumes", SHORT, self.client().await?.list_volumes(Some(options))).await?;
            Ok(found.volumes.into_iter().flatten().map(volume).collect())
        })
    }

    fn create_volume(&self, volume: NewVolume) -> Call<'_, ()> {
        async move {
            let docker = self.client().await?;
            self.bounded("create volume", LONG, docker.create_volume(requests::volume(volume))).await.map(|_| ())
        }
        .boxed()
    }

    fn remove_volume<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            gone_is_fine(
                self.bounded(
                    "remove volume",
                    LONG,
                    self.client().await?.remove_volume(name, None::<RemoveVolumeOptions>),
                )
                .await,
            )
        })
    }

    fn containers_on<'a>(&'a self, volume: &'a str) -> Call<'a, Vec<String>> {
        Box::pin(async move {
            let filters = HashMap::from([("volume", vec![volume])]);
            let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
            let found =
                self.bounded("list containers", SHORT, self.client().await?.list_containers(Some(options))).await?;
            Ok(found.into_iter().filter_map(|container| container.id).collect())
        })
    }

    fn label_values<'a>(&'a self, label: &'a str) -> Call<'a, BTreeSet<String>> {
        Box::pin(async move {
            let filters = HashMap::from([("label", vec![label])]);
            let options = ListContainersOptionsBuilder::new().all(true).filters(&filters).build();
            let containers =
                self.bounded("list containers", SHORT, self.client().await?.list_containers(Some(options))).await?;
            let counts = |found: &ContainerSummary| {
                let is_of_cluster =
                    found.labels.as_ref().is_some_and(|labels| labels.contains_key(jaco_types::label::CLUSTER_ID));
                !is_of_cluster && found.mounts.iter().flatten().any(|mount| mount.name.is_some())
            };
            let of_containers = containers.into_iter().filter(counts).filter_map(|found| found.labels?.remove(label));
            let options = ListVolumesOptionsBuilder::new().filters(&filters).build();
            let found = self.bounded("list volumes", SHORT, self.client().await?.list_volumes(Some(options))).await?;
            let of_volumes = found.volumes.into_iter().flatten().filter_map(|mut volume| volume.labels.remove(label));
            Ok(of_volumes.chain(of_containers).collect())
        })
    }
}
