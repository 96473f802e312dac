//! Forecasts from the usage history when this node's disks will be full. Does no I/O.

use jaco_proto::v1;

use crate::node_health::DiskForecaster;

/// How often the disks' growth rates are recalculated.
const FORECAST_INTERVAL_MS: u64 = 5 * 60_000;

/// The space usage of a disk.
#[derive(Debug)]
pub struct Disk {
    /// The directory at which the disk was measured.
    pub directory: String,
    /// Bytes in use.
    pub used_bytes: u64,
    /// Bytes available to unprivileged processes.
    pub free_bytes: u64,
}

/// The disks of this node.
#[derive(Debug)]
pub struct Disks {
    /// The disk that holds the data directory.
    pub data: Disk,
    /// The disk that holds Docker's data. `None` if it is the same as the data directory's, or cannot be measured.
    pub engine: Option<Disk>,
}

/// Tracks the growth of the data directory's disk and Docker's disk.
#[derive(Debug, Default)]
pub struct DiskForecasters {
    data: DiskForecaster,
    engine: DiskForecaster,
    forecast_at_ms: u64,
}

impl DiskForecasters {
    /// Returns the disk reports for the node's health data. `history` returns the node's own time series, and is
    /// queried every five minutes.
    pub fn report(
        &mut self,
        disks: Disks,
        history: impl Fn(&v1::UsageHistoryRequest) -> Vec<v1::Curve>,
        now_ms: u64,
    ) -> Vec<v1::vitals::Disk> {
        if now_ms.abs_diff(self.forecast_at_ms) >= FORECAST_INTERVAL_MS {
            self.forecast_at_ms = now_ms;
            let periods = DiskForecaster::PERIODS_MS.map(|period_ms| {
                let since_ms = now_ms.saturating_sub(period_ms);
                history(&v1::UsageHistoryRequest { since_ms, points: DiskForecaster::POINTS, ..Default::default() })
            });
            for (forecaster, quantity) in [(&mut self.data, "disk_bytes"), (&mut self.engine, "engine_disk_bytes")] {
                let curves = periods.each_ref().map(|curves| curves.iter().find(|curve| curve.quantity == quantity));
                forecaster.update_rates(curves.map(|curve| curve.map_or(&[][..], |curve| &curve.means)));
            }
        }
        let report = |(forecaster, disk): (&mut DiskForecaster, Option<Disk>)| {
            let Disk { directory, used_bytes, free_bytes } = disk?;
            Some(forecaster.report(directory, free_bytes, used_bytes.saturating_add(free_bytes), now_ms))
        };
        [(&mut self.data, Some(disks.data)), (&mut self.engine, disks.engine)].into_iter().filter_map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const NOW_MS: u64 = 100 * HOUR_MS;

    fn disk(directory: &str) -> Disk {
        Disk { directory: directory.to_owned(), used_bytes: 500, free_bytes: 1_000 }
    }

    #[test]
    fn each_disk_uses_the_growth_rate_of_its_own_time_series() {
        // Over an hour, this is one byte per millisecond.
        let history = |_: &v1::UsageHistoryRequest| {
            let means = (0..12_u8).map(|point| f32::from(point) * 300_000.0).collect();
            vec![v1::Curve { quantity: "engine_disk_bytes".to_owned(), means, ..Default::default() }]
        };
        let disks = Disks { data: disk("/data"), engine: Some(disk("/engine")) };
        let reports = DiskForecasters::default().report(disks, history, NOW_MS);
        assert_eq!(
            Vec::from_iter(reports.iter().map(|disk| (disk.folder.as_str(), disk.size_bytes, disk.full_in_ms))),
            [("/data", 1_500, None), ("/engine", 1_500, Some(1_000))]
        );
    }

    #[test]
    fn the_history_is_read_every_five_minutes_and_after_the_clock_went_back() {
        let mut watches = DiskForecasters::default();
        let mut periods_read_at = |now_ms: u64| {
            let periods_ms = RefCell::new(Vec::new());
            let history = |request: &v1::UsageHistoryRequest| {
                periods_ms.borrow_mut().push(now_ms - request.since_ms);
                Vec::new()
            };
            assert_eq!(watches.report(Disks { data: disk("/data"), engine: None }, history, now_ms).len(), 1);
            periods_ms.into_inner()
        };
        let both = [HOUR_MS, 6 * HOUR_MS];
        assert_eq!(periods_read_at(NOW_MS), both);
        assert!(periods_read_at(NOW_MS + FORECAST_INTERVAL_MS - 1).is_empty());
        assert_eq!(periods_read_at(NOW_MS + FORECAST_INTERVAL_MS), both);
        assert_eq!(periods_read_at(NOW_MS - HOUR_MS), both);
    }
}
