//! Builds one node's time series from its files and its buffered samples. Blocking.

use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_types::UserError;

use crate::check_size;
use crate::error::HistoryError;
use crate::files::Files;
use crate::ring::Row;
use crate::sample::Sample;
use crate::subject::{ENGINE_DISK, Kind, Subject};
use crate::window::ring_of;

pub(crate) fn read(
    files: &mut Files,
    unwritten: &[Sample],
    request: &v1::NodeHistoryRequest,
) -> Result<Vec<v1::Curve>, UserError> {
    let (ring, end_ms) = ring_of(request)?;
    let stored = files.subjects().map_err(HistoryError::Unreadable)?.keys();
    let all = stored.chain(unwritten.iter().flat_map(|sample| sample.rows.keys()));
    let subjects = BTreeSet::from_iter(all.filter(|subject| is_selected(request, subject)).cloned());
    check_size(subjects.iter().map(|subject| subject.kind.quantities().len()).sum(), request.points)?;

    let points_of = |subject: &Subject| -> Result<Vec<Row>, UserError> {
        let slots = request.start_ms / ring.slot_ms..end_ms / ring.slot_ms;
        let stored = files.read(subject, ring, slots).map_err(HistoryError::Unreadable)?;
        let stored = stored.iter().map(|(slot, row)| (slot * ring.slot_ms, row));
        let recent = unwritten.iter().filter_map(|sample| Some((sample.time_ms, sample.rows.get(subject)?)));
        let mut points = vec![Row::default(); request.points as usize];
        for (time_ms, row) in stored.chain(recent) {
            let index = time_ms.checked_sub(request.start_ms).map(|since_start| since_start / request.step_ms);
            if let Some(point) = index.and_then(|index| points.get_mut(index as usize)) {
                point.add(row);
            }
        }
        Ok(points)
    };
    let node_samples = points_of(&Subject::NODE)?;
    let mut all_series = Vec::new();
    for subject in &subjects {
        let points = points_of(subject)?;
        if points.iter().any(|point| point.samples > 0) {
            all_series.extend(subject_series(subject, &points, &node_samples));
        }
    }
    all_series.retain(|series| series.quantity != ENGINE_DISK || series.peaks.iter().any(|peak| *peak > 0.0));
    Ok(all_series)
}

fn is_selected(request: &v1::NodeHistoryRequest, subject: &Subject) -> bool {
    if subject.kind == Kind::Node {
        return request.with_node;
    }
    request.with_deployments
        && (request.deployments.is_empty() || request.deployments.contains(&subject.deployment))
        && (request.service.is_empty() || request.service == subject.service)
}

fn subject_series<'a>(
    subject: &'a Subject,
    points: &'a [Row],
    node_samples: &'a [Row],
) -> impl Iterator<Item = v1::Curve> {
    subject.kind.quantities().iter().enumerate().map(move |(index, quantity)| {
        let point = |(subject_samples, node): (&Row, &Row)| {
            let value = subject_samples.values.get(index).copied().unwrap_or_default();
            match sample_divisor(subject.kind, subject_samples.samples, node.samples) {
                0 => (f32::NAN, f32::NAN),
                // Report zero as a missing value. A sample holds zero while Docker's disk is unknown or is the same as
                // the data disk.
                _ if *quantity == ENGINE_DISK && value.peak <= 0.0 => (f32::NAN, f32::NAN),
                samples => (value.sum / samples as f32, value.peak),
            }
        };
        let (means, peaks) = points.iter().zip(node_samples).map(point).unzip();
        v1::Curve {
            kind: subject.kind.as_str().to_owned(),
            name: subject.name.clone(),
            deployment: subject.deployment.clone(),
            quantity: (*quantity).to_owned(),
            means,
            peaks,
            ..v1::Curve::default()
        }
    })
}

/// Returns the number of samples that a sum is divided by to get the mean.
fn sample_divisor(kind: Kind, subject_samples: u32, node_samples: u32) -> u32 {
    match kind {
        Kind::Node | Kind::Volume => subject_samples,
        Kind::Service if subject_samples == 0 => 0,
        // Average over all of the node's samples. Otherwise a rescheduled replica, which ran on each of two nodes for
        // part of the time, would count twice in their sum.
        Kind::Service | Kind::Route => subject_samples.max(node_samples),
    }
}
