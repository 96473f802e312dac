//! Encodes the metrics of replicated volumes. Every node reports all of them.

use jaco_proto::v1::ReplicatedVolume;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::gauges;

#[derive(Debug)]
pub(super) struct ReplicatedVolumes(pub(super) Vec<ReplicatedVolume>);

impl Collector for ReplicatedVolumes {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let mut family = |name, help, value: fn(&ReplicatedVolume) -> Option<f64>| {
            let series = self.0.iter().filter(|volume| volume.state != "removed").filter_map(|volume| {
                let name = format!("{}/{}", volume.deployment, volume.source);
                Some((vec![("deployment", volume.deployment.clone()), ("volume", name)], value(volume)?))
            });
            gauges(&mut encoder, name, help, series)
        };
        family("replicated_volume_in_sync", "1 if the standby has every write", |own| {
            Some((own.state == "in_sync").into())
        })?;
        family("replicated_volume_size_bytes", "Size of the volume", |own| Some(own.size_bytes as f64))?;
        family("replicated_volume_free_bytes", "Free space in the volume", |own| Some(own.free_bytes? as f64))
    }
}
