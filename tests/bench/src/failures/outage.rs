//! Computes the outage from the requests of a trial. Does no I/O.

use std::fmt;
use std::time::{Duration, Instant};

use jaco_lab::pooled::{REQUEST_TIMEOUT, Request};
use serde::Serialize;

/// The service counts as recovered only if no request fails for this long.
pub(super) const STABLE_PERIOD: Duration = Duration::from_secs(10);

/// When the service recovered, as seen by the client.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(super) struct Outage {
    /// Seconds from the fault; 0 if no request failed, and `None` if requests failed until the repair.
    after_fault_s: Option<f64>,
    /// Seconds from the repair; `None` if requests failed until the end of the trial.
    after_repair_s: Option<f64>,
    /// Seconds from the fault to the repair, and to the end of the trial.
    repair_s: f64,
    end_s: f64,
}

impl Outage {
    /// Computes the outage. `requests` must be in the order in which they were sent.
    pub(super) fn of(requests: &[&Request], fault: Instant, repair: Instant) -> Outage {
        let end = requests.last().map_or(repair, |request| request.sent);
        let since = |start: Instant, time: Instant| time.saturating_duration_since(start).as_secs_f64();
        let served_after = |start: Instant, limit: Instant, stable: Duration| {
            let in_span = || requests.iter().filter(move |request| request.ended > start && request.sent <= limit);
            let Some(failed) = in_span().rfind(|request| request.failure.is_some()) else { return Some(0.0) };
            let served = in_span().filter(|request| request.sent > failed.sent).map(|request| request.ended).min()?;
            (failed.sent + stable <= limit).then(|| since(start, served))
        };
        Outage {
            after_fault_s: served_after(fault, repair, STABLE_PERIOD),
            // A trial ends as soon as requests have succeeded for that long.
            after_repair_s: served_after(repair, end, STABLE_PERIOD - REQUEST_TIMEOUT),
            repair_s: since(fault, repair),
            end_s: since(fault, end),
        }
    }

    /// Returns the duration of the first outage, or of the whole trial if the outage never ended.
    pub(super) fn seconds(self) -> f64 {
        self.after_fault_s.or(self.after_repair_s.map(|after| self.repair_s + after)).unwrap_or(self.end_s)
    }
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of_repair = match self.after_repair_s {
            Some(seconds) => format!("repair + {seconds:.0}"),
            None => format!("repair + >{:.0}", self.end_s - self.repair_s),
        };
        match self.after_fault_s {
            Some(seconds) if self.after_repair_s == Some(0.0) => write!(f, "{seconds:.0}"),
            Some(seconds) => write!(f, "{seconds:.0}; {of_repair}"),
            None => f.write_str(&of_repair),
        }
    }
}

#[cfg(test)]
mod tests {
    use jaco_lab::pooled::Path;

    use super::*;

    /// One request per second for 100 s, with the fault at 0 s and the repair at 60 s.
    fn outage(fails: impl Fn(u64) -> bool) -> (String, f64) {
        let fault = Instant::now();
        let at = |second| fault + Duration::from_secs(second);
        let requests = Vec::from_iter((1..=100).map(|number| {
            let failure = fails(number).then(|| "502".to_owned());
            Request { number, path: Path::Order, sent: at(number), ended: at(number), failure }
        }));
        let outage = Outage::of(&Vec::from_iter(&requests), fault, at(60));
        (outage.to_string(), outage.seconds())
    }

    #[test]
    fn an_outage_lasts_until_the_request_after_the_last_failed_one() {
        assert_eq!(outage(|_| false), ("0".to_owned(), 0.0));
        assert_eq!(outage(|second| second < 5 || second == 20), ("21".to_owned(), 21.0));
    }

    #[test]
    fn outages_ended_or_caused_by_the_repair_are_reported_separately() {
        assert_eq!(outage(|second| second % 7 == 0 && second < 65), ("repair + 4".to_owned(), 64.0));
        assert_eq!(outage(|second| second < 5 || second == 62), ("5; repair + 3".to_owned(), 5.0));
        assert_eq!(outage(|_| true), ("repair + >40".to_owned(), 100.0));
    }
}
