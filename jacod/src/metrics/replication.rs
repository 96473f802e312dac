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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_with_two_current_copies_is_in_sync() {
        let volume = |state: &str, free_bytes| ReplicatedVolume {
            deployment: "shop".into(),
            source: state.into(),
            state: state.into(),
            size_bytes: 100,
            free_bytes,
            ..Default::default()
        };
        let volumes = vec![volume("in_sync", Some(40)), volume("degraded", None), volume("removed", None)];
        let (mut registry, mut text) = (prometheus_client::registry::Registry::default(), String::new());
        registry.register_collector(Box::new(ReplicatedVolumes(volumes)));
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        assert_eq!(
            Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix("replicated_volume_"))),
            [
                r#"in_sync{deployment="shop",volume="shop/in_sync"} 1.0"#,
                r#"in_sync{deployment="shop",volume="shop/degraded"} 0.0"#,
                r#"size_bytes{deployment="shop",volume="shop/in_sync"} 100.0"#,
                r#"size_bytes{deployment="shop",volume="shop/degraded"} 100.0"#,
                r#"free_bytes{deployment="shop",volume="shop/in_sync"} 40.0"#,
            ]
        );
    }
}
