//! Encodes the cluster's problems as metrics.

use jaco_problems::Problem;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::gauges;

#[derive(Debug)]
pub(super) struct Problems(pub(super) Vec<Problem>);

impl Collector for Problems {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let series = self.0.iter().map(|problem| {
            let labels = vec![
                ("kind", problem.kind.as_str().to_owned()),
                ("subject", problem.subject.clone()),
                ("severity", if problem.is_critical { "critical" } else { "warning" }.to_owned()),
                ("cause", problem.cause.clone().unwrap_or_default()),
            ];
            (labels, 1.0)
        });
        gauges(&mut encoder, "problem", "1 for each problem in the cluster", series)?;
        gauges(
            &mut encoder,
            "problems",
            "Number of problems in the cluster",
            [(Vec::new(), self.0.len() as f64)].into_iter(),
        )
    }
}
