//! Reports how much of its quota the cluster state uses.

use std::fmt;

/// The quota usage, in percent, at which operators are warned.
const WARNING_PERCENT: u64 = 80;

/// The size of the cluster state and its quota. Operators' changes must not exceed the quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreUsage {
    /// The total size of all record keys and bodies.
    pub bytes: u64,
    /// The quota in bytes; 0 if unknown.
    pub quota: u64,
}

impl StoreUsage {
    /// Returns the quota usage in percent, rounded down.
    pub fn percent(self) -> u64 {
        self.bytes.saturating_mul(100).checked_div(self.quota).unwrap_or(0)
    }

    /// Whether the usage warrants a warning.
    pub fn is_nearly_full(self) -> bool {
        self.percent() >= WARNING_PERCENT
    }
}

impl fmt::Display for StoreUsage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} ({} %)", mebibytes(self.bytes), mebibytes(self.quota), self.percent())
    }
}

/// Formats a size in MiB with one decimal place.
fn mebibytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10) >> 20;
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_nearly_full_from_80_percent_on() {
        let of = |bytes| StoreUsage { bytes, quota: 256 << 20 };
        assert_eq!(of(214_748_364).to_string(), "204.7 MiB of 256.0 MiB (79 %)");
        assert_eq!((of(214_748_364).is_nearly_full(), of(214_748_365).is_nearly_full()), (false, true));
        assert!(!StoreUsage { bytes: 5, quota: 0 }.is_nearly_full(), "an unknown quota is no reason to worry");
        assert_eq!(of(300 << 20).percent(), 117);
    }
}
