//! Formats the autoscaler's decisions for `status` and `explain`.

use std::collections::BTreeMap;

use jaco_proto::v1;
use serde::Serialize;

use crate::text::{timestamp, timestamp_seconds};

/// An autoscaled service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Autoscaling {
    pub service: String,
    pub replicas: u32,
    pub min: u32,
    pub max: u32,
    /// The target values, by `autoscale` key.
    pub targets: BTreeMap<String, u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_change: Option<ScalingChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ScalingChange {
    pub from: u32,
    pub to: u32,
    pub reason: String,
    pub at: String,
    #[serde(skip)]
    at_ms: u64,
}

impl From<v1::Autoscaling> for Autoscaling {
    fn from(v1::Autoscaling { service, replicas, min, max, targets, last_change }: v1::Autoscaling) -> Self {
        let to_change = |v1::autoscaling::Change { from, to, reason, at_ms }| ScalingChange {
            from,
            to,
            reason,
            at: timestamp(at_ms),
            at_ms,
        };
        Autoscaling { service, replicas, min, max, targets, last_change: last_change.map(to_change) }
    }
}

impl Autoscaling {
    /// Describes the autoscaling state as a sentence fragment that follows the service name.
    pub fn text(&self) -> String {
        let Autoscaling { replicas, min, max, .. } = self;
        let state = match replicas {
            0 => "is asleep (scaled to zero) until a request arrives".to_owned(),
            1 => "has 1 replica".to_owned(),
            _ if replicas == max => format!("has {replicas} replicas, its maximum"),
            _ => format!("has {replicas} replicas"),
        };
        let target = |(key, value): (&String, &u32)| match key.as_str() {
            "cpu" | "memory" => format!(", {key} {value} %"),
            _ => format!(", {key} {value}"),
        };
        let change = self.last_change.as_ref().map(|ScalingChange { from, to, reason, at_ms, .. }| {
            format!("; scaled from {from} to {to} at {}: {reason}", timestamp_seconds(*at_ms))
        });
        let targets = String::from_iter(self.targets.iter().map(target));
        format!("{state} (autoscale {min} to {max}{targets}){}", change.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_has_the_limits_the_targets_and_the_last_reason() {
        let reason = "cpu at 140% of its target".to_owned();
        let last_change = Some(v1::autoscaling::Change { from: 3, to: 4, reason, at_ms: 1_700_000_000_500 });
        let targets = [("cpu".to_owned(), 70), ("requests_per_second".to_owned(), 50)].into();
        let wire = v1::Autoscaling { service: "web".into(), replicas: 4, min: 0, max: 4, targets, last_change };
        assert_eq!(
            Autoscaling::from(wire).text(),
            "has 4 replicas, its maximum (autoscale 0 to 4, cpu 70 %, requests_per_second 50); scaled from 3 to 4 at \
             2023-11-14T22:13:20Z: cpu at 140% of its target"
        );
        let asleep = Autoscaling::from(v1::Autoscaling { max: 2, ..Default::default() });
        assert_eq!(asleep.text(), "is asleep (scaled to zero) until a request arrives (autoscale 0 to 2)");
    }
}
