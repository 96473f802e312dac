//! Draws sparklines, with one character per data point.

use std::collections::BTreeSet;

use crate::text::timestamp_seconds;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// The number of columns between two axis labels.
const AXIS_COLUMNS: usize = 12;

/// Draws bars scaled from zero to the highest value, or to `min_top` if that is higher. Only zero has no bar, so even a
/// single error is visible.
pub(super) fn bars(values: &[Option<f32>], min_top: f32) -> String {
    let top = values.iter().flatten().copied().fold(min_top, f32::max);
    let bar = |value: &Option<f32>| match value {
        None => ' ',
        Some(..=0.0) => '.',
        Some(value) => {
            let height = (value / top * BARS.len() as f32).ceil() as usize;
            BARS.get(height.saturating_sub(1)).copied().unwrap_or('█')
        }
    };
    values.iter().map(bar).collect()
}

/// Draws an arrow at each of these points. Returns `None` if there are none.
pub(super) fn arrows(at: impl Iterator<Item = usize>, points: usize) -> Option<String> {
    let at = BTreeSet::from_iter(at);
    (!at.is_empty()).then(|| (0..points).map(|point| if at.contains(&point) { '^' } else { ' ' }).collect())
}

/// Draws the time axis: times of day, or dates if the period spans several days.
pub(super) fn axis(start_ms: u64, step_ms: u64, points: usize) -> String {
    let label_range = if step_ms * AXIS_COLUMNS as u64 >= 86_400_000 { 5..10 } else { 11..16 };
    let mut axis = String::new();
    for point in (0..points).step_by(AXIS_COLUMNS) {
        let time = timestamp_seconds(start_ms + point as u64 * step_ms);
        let label = format!("|{}", time.get(label_range.clone()).unwrap_or_default());
        if point + label.len() <= points {
            axis += &format!("{label:<AXIS_COLUMNS$}");
        }
    }
    format!("{axis:<points$.points$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_zero_and_small_values_look_different() {
        assert_eq!(bars(&[None, Some(0.0), Some(0.001), Some(4.0), Some(8.0)], 0.0), " .▁▄█");
        assert_eq!(bars(&[Some(0.001), Some(0.002)], 0.05), "▁▁");
    }

    #[test]
    fn the_axis_is_as_wide_as_the_chart_and_has_dates_for_a_week() {
        assert_eq!(axis(0, 10_000, 15), "|00:00         ");
        assert_eq!(axis(0, 4 * 3_600_000, 18), "|01-01      |01-03");
    }
}
