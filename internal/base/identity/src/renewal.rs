//! Decides when a node renews its certificate.

use std::time::Duration;

/// Why a node's certificate must be renewed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RenewalReason {
    /// At most a third of the normal validity period remains.
    Age,
    /// The certificate has expired.
    Expired,
    /// The certificate is not yet valid, because it was signed while a clock was far ahead.
    NotYetValid,
}

impl RenewalReason {
    /// Returns whether other nodes reject the certificate on new connections.
    pub fn is_rejected(self) -> bool {
        match self {
            RenewalReason::Expired | RenewalReason::NotYetValid => true,
            RenewalReason::Age => false,
        }
    }
}

/// Returns why a certificate with this validity period must be renewed now, or `None` if no renewal is due. New
/// certificates are valid for `validity` from the time of signing.
///
/// Renewal depends on the time until expiry, because the start is backdated. A certificate that expires later than a
/// new one would is not renewed: the local clock may be behind, in which case a new certificate might already be
/// expired.
pub fn renewal_reason(
    (not_before_ms, not_after_ms): (u64, u64),
    validity: Duration,
    now_ms: u64,
) -> Option<RenewalReason> {
    let validity = u64::try_from(validity.as_millis()).unwrap_or(u64::MAX);
    if now_ms > not_after_ms {
        Some(RenewalReason::Expired)
    } else if now_ms < not_before_ms {
        Some(RenewalReason::NotYetValid)
    } else {
        (not_after_ms.saturating_sub(now_ms) <= validity / 3).then_some(RenewalReason::Age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_renewed_when_a_third_of_its_validity_is_left() {
        let validity = Duration::from_secs(90);
        let cases = [
            (999_999, Some(RenewalReason::NotYetValid)),
            (1_000_000, None),
            (1_869_999, None),
            (1_870_000, Some(RenewalReason::Age)),
            (1_900_000, Some(RenewalReason::Age)),
            (1_900_001, Some(RenewalReason::Expired)),
            (u64::MAX, Some(RenewalReason::Expired)),
        ];
        for (now_ms, expected) in cases {
            assert_eq!(renewal_reason((1_000_000, 1_900_000), validity, now_ms), expected, "at {now_ms}");
        }
    }
}
