//! Chooses the ring buffer and the data points for a period. Does no I/O.

use jaco_proto::v1;
use jaco_types::UserError;

use crate::error::HistoryError;
use crate::ring::{MONTH_RING, RING_BUFFERS, RingBuffer};

const MAX_POINTS: u32 = 1000;

/// Builds the query for each node, without the subject selection. Uses the highest-resolution ring buffer that covers
/// the whole period. A period that starts before the longest ring buffer is shortened.
///
/// Errors: `validation_failed`.
pub fn window(request: &v1::UsageHistoryRequest, now_ms: u64) -> Result<v1::NodeHistoryRequest, UserError> {
    if !(1..=MAX_POINTS).contains(&request.points) {
        return Err(HistoryError::InvalidPointCount { limit: MAX_POINTS }.into());
    }
    let until_ms = request.until_ms.unwrap_or(now_ms).min(now_ms);
    if request.since_ms >= until_ms {
        return Err(HistoryError::EmptyPeriod.into());
    }
    let since_ms = request.since_ms.max(now_ms.saturating_sub(MONTH_RING.length_ms()));
    if since_ms >= until_ms {
        return Err(HistoryError::BeyondRetention.into());
    }
    let ring = RING_BUFFERS.into_iter().find(|ring| now_ms - since_ms <= ring.length_ms()).unwrap_or(MONTH_RING);
    // Round, so that request latency does not make a day one slot (a time step of the ring buffer) longer.
    let slots = ((until_ms - since_ms + ring.slot_ms / 2) / ring.slot_ms).max(1);
    let slots_in_step = slots.div_ceil(request.points.into());
    let points = slots.div_ceil(slots_in_step);
    let step_ms = slots_in_step * ring.slot_ms;
    // With one slot per point, end before the current slot, because a point that covers only that slot would often be
    // empty.
    let end_slot = if slots_in_step == 1 { until_ms / ring.slot_ms } else { until_ms.div_ceil(ring.slot_ms) };
    Ok(v1::NodeHistoryRequest {
        start_ms: (end_slot * ring.slot_ms).saturating_sub(points * step_ms),
        step_ms,
        points: points as u32,
        slot_ms: ring.slot_ms,
        ..v1::NodeHistoryRequest::default()
    })
}

/// Returns the ring buffer that a query targets, and the end of its period.
pub(crate) fn ring_of(request: &v1::NodeHistoryRequest) -> Result<(RingBuffer, u64), HistoryError> {
    let ring = RING_BUFFERS.into_iter().find(|ring| ring.slot_ms == request.slot_ms).ok_or(HistoryError::NoRing)?;
    let length_ms = request.step_ms.checked_mul(request.points.into()).ok_or(HistoryError::NoRing)?;
    // Allow up to twice the ring buffer's length, because the last step may extend beyond the period.
    let is_bounded = request.points <= MAX_POINTS && (1..=2 * ring.length_ms()).contains(&length_ms);
    if !is_bounded {
        return Err(HistoryError::NoRing);
    }
    Ok((ring, request.start_ms.checked_add(length_ms).ok_or(HistoryError::NoRing)?))
}
