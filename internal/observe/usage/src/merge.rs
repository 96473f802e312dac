//! Sums the time series of all nodes. Does no I/O.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_types::{Hostname, UserError};

use crate::check_size;
use crate::subject::{Kind, LATENCY, REQUESTS};

/// Returns the cluster's time series, sorted by kind and name. The peak of a sum is the sum of the per-node peaks,
/// which may have occurred at different times.
///
/// Errors: `request_too_large`.
pub fn merge(responses: Vec<(&Hostname, v1::NodeHistory)>, points: u32) -> Result<Vec<v1::Curve>, UserError> {
    let mut subjects: BTreeMap<_, Vec<v1::Curve>> = BTreeMap::new();
    for (hostname, response) in responses {
        for mut series in response.curves {
            let Some(kind) = Kind::parse(&series.kind) else { continue };
            if kind == Kind::Node {
                series.name = hostname.to_string();
            }
            let known = subjects.entry((kind, series.deployment.clone(), series.name.clone())).or_default();
            match known.iter_mut().find(|known| known.quantity == series.quantity) {
                Some(known) => add(known, &series),
                None => known.push(series),
            }
        }
    }
    check_size(subjects.values().map(Vec::len).sum(), points)?;
    Ok(subjects.into_values().flat_map(summarize).collect())
}

/// Adds `other` to `sum`, point by point. NaN means that nothing was measured, so the other value is used alone.
fn add(sum: &mut v1::Curve, other: &v1::Curve) {
    let plus = |one: f32, other: f32| if one.is_nan() || other.is_nan() { one.max(other) } else { one + other };
    let peak = if sum.quantity == LATENCY { f32::max } else { plus };
    sum.means.iter_mut().zip(&other.means).for_each(|(sum, other)| *sum = plus(*sum, *other));
    sum.peaks.iter_mut().zip(&other.peaks).for_each(|(sum, other)| *sum = peak(*sum, *other));
}

/// Computes the statistics of the time series of one node, service, volume or route over the whole period.
///
/// Until here, the means of the latency series hold the time spent on requests per second, which can be summed across
/// nodes. Dividing them by the request rate yields the mean latency.
fn summarize(mut all_series: Vec<v1::Curve>) -> Vec<v1::Curve> {
    for series in &mut all_series {
        let known = Vec::from_iter(series.means.iter().filter(|mean| !mean.is_nan()).map(|mean| f64::from(*mean)));
        series.mean = (known.iter().sum::<f64>() / known.len() as f64) as f32;
        series.peak = series.peaks.iter().copied().fold(f32::NAN, f32::max);
    }
    let requests = all_series.iter().find(|series| series.quantity == REQUESTS).cloned();
    if let Some((latency, requests)) = all_series.iter_mut().find(|series| series.quantity == LATENCY).zip(requests) {
        latency.mean /= requests.mean;
        for ((mean, peak), rate) in latency.means.iter_mut().zip(&mut latency.peaks).zip(requests.means) {
            (*mean, *peak) = if rate > 0.0 { (*mean / rate, *peak) } else { (f32::NAN, f32::NAN) };
        }
    }
    all_series
}
