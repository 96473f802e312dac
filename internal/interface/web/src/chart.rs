//! Renders a time series as an SVG chart, with deploys marked. Performs no I/O.
//!
//! The SVG is one unit wide per data point and is stretched to fill its box, so the labels are HTML outside of it.

use std::fmt::Write;

use jaco_output::quantity::Quantity;
use jaco_proto::v1;
use maud::{Markup, html};

use crate::components::exact_time;
use crate::urls::link;

const HEIGHT: f32 = 100.0;
const MINUTE_MS: u64 = 60_000;

/// Returns a round number with headroom above the highest value. A line along the top edge would look like a limit
/// being reached.
fn top_of_axis(highest: f32) -> f32 {
    if highest <= 0.0 {
        return 1.0;
    }
    let min_top = highest * 1.25;
    let power = 10_f32.powf(min_top.log10().floor());
    [1.0, 2.0, 4.0, 6.0].map(|factor| factor * power).into_iter().find(|top| *top >= min_top).unwrap_or(10.0 * power)
}

pub(crate) fn chart(history: &v1::UsageHistory, series: &v1::Curve, quantity: &Quantity) -> Markup {
    let highest =
        series.peaks.iter().chain(&series.means).copied().filter(|value| value.is_finite()).fold(0.0, f32::max);
    let top = top_of_axis(highest.max(quantity.min_axis_top));
    let format_value = |value: f32| if value.is_finite() { (quantity.format_value)(value) } else { "–".to_owned() };
    let time_ms = |point: usize| history.start_ms + point as u64 * history.step_ms;
    let has_logs = matches!(series.kind.as_str(), "service" | "route");
    let peak_point = if has_logs { series.peaks.iter().position(|peak| *peak >= highest) } else { None };
    let changes = history.changes.iter().filter(|change| change.deployment == series.deployment);
    html! {
        figure.chart.errors[quantity.name == "errors_per_second"] {
            figcaption {
                strong { (quantity.title) }
                span.faint {
                    "mean " (format_value(series.mean)) " · "
                    @if let Some(point) = peak_point {
                        a href=(logs_at(series, time_ms(point), history.step_ms)) title="Show the logs for this time" { "peak " (format_value(series.peak)) }
                    } @else {
                        "peak " (format_value(series.peak))
                    }
                }
            }
            div.scale aria-hidden="true" { span { (format_value(top)) } span { (format_value(top / 2.0)) } span { "0" } }
            // Hidden from screen readers: the caption has the same information, and its link is keyboard accessible.
            svg viewBox={ "0 0 " (history.points) " " (HEIGHT) } preserveAspectRatio="none" aria-hidden="true" {
                path.grid d=(format!("M0 0H{0}M0 {1}H{0}", history.points, HEIGHT / 2.0)) {}
                path.peaks d=(svg_path(&series.peaks, top, Shape::Area)) {}
                path.means d=(svg_path(&series.means, top, Shape::Line)) {}
                @for (point, mean) in series.means.iter().enumerate() {
                    @let column = html! { rect x=(point) width="1" height=(HEIGHT) { title { (short_time(time_ms(point))) " · " (format_value(*mean)) } } };
                    @if has_logs {
                        a href=(logs_at(series, time_ms(point), history.step_ms)) tabindex="-1" { (column) }
                    } @else {
                        (column)
                    }
                }
                @for change in changes {
                    @let x = change.at_ms.saturating_sub(history.start_ms) as f32 / history.step_ms.max(1) as f32;
                    path.deploy d=(format!("M{x:.2} 0V{HEIGHT}")) { title { (change.kind) ", revision " (change.revision) } }
                }
            }
            div.axis { span { (short_time(time_ms(0))) } span { (short_time(time_ms(history.points as usize))) } }
        }
    }
}

/// Formats a time such as `12-29 14:05`.
fn short_time(time_ms: u64) -> String {
    exact_time(time_ms).get(5..16).unwrap_or_default().to_owned()
}

/// Returns the logs URL for the whole minutes that a data point overlaps.
fn logs_at(series: &v1::Curve, time_ms: u64, step_ms: u64) -> String {
    let service = match series.name.split_once('/') {
        Some((_, service)) if series.kind == "service" => service,
        Some(_) | None => "",
    };
    let since = exact_time(time_ms - time_ms % MINUTE_MS);
    let until = exact_time((time_ms + step_ms).next_multiple_of(MINUTE_MS));
    link(
        "/logs",
        &[("deployment", series.deployment.as_str()), ("service", service), ("since", &since), ("until", &until)],
    )
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    Line,
    Area,
}

/// Builds an SVG path, with gaps where there is no data.
fn svg_path(values: &[f32], top: f32, shape: Shape) -> String {
    let mut path = String::new();
    let mut start = 0;
    for run in values.chunk_by(|previous, next| previous.is_finite() == next.is_finite()) {
        let end = start + run.len();
        let y = |value: f32| HEIGHT - value / top * HEIGHT;
        if let Some(first) = run.first().filter(|first| first.is_finite()) {
            _ = write!(path, "M{start} {:.1}", y(*first));
            for (point, value) in (start..).zip(run) {
                _ = write!(path, "L{point}.5 {:.1}", y(*value));
            }
            _ = write!(path, "H{end}");
            if shape == Shape::Area {
                _ = write!(path, "V{HEIGHT}H{start}Z");
            }
        }
        start = end;
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_data_is_drawn_as_a_gap_and_not_as_zero() {
        let values = [1.0, f32::NAN, 2.0, 0.0];
        assert_eq!(svg_path(&values, 2.0, Shape::Line), "M0 50.0L0.5 50.0H1M2 0.0L2.5 0.0L3.5 100.0H4");
        assert_eq!(svg_path(&values[..2], 2.0, Shape::Area), "M0 50.0L0.5 50.0H1V100H0Z");
    }

    #[test]
    fn the_axis_ends_at_a_round_number_above_the_highest_value() {
        assert_eq!([0.0, 0.7, 1.0, 17.0, 45.0, 52.0].map(top_of_axis), [1.0, 1.0, 2.0, 40.0, 60.0, 100.0]);
    }

    #[test]
    fn a_point_links_to_the_logs_of_its_minute() {
        let series = v1::Curve {
            kind: "service".into(),
            name: "shop/web".into(),
            deployment: "shop".into(),
            ..Default::default()
        };
        assert_eq!(
            logs_at(&series, 1_700_000_000_000, 10_000),
            "/logs?deployment=shop&service=web&since=2023-11-14+22%3A13%3A00&until=2023-11-14+22%3A14%3A00"
        );
    }
}
