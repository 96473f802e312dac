//! Defines, for each problem kind, the pending period (how long a problem must last before its alert fires) and the
//! resolve delay (how long it must be absent before the alert resolves). Does no I/O.

use std::time::Duration;

use jaco_problems::Kind;

/// A firing alert is sent again after this interval.
pub(crate) const REPEAT_INTERVAL_MS: u64 = 4 * 3_600_000;
/// The pending period of a symptom (a problem that another problem caused) that outlasts its root cause. The effects of
/// a failed node take a few minutes to clear.
pub(crate) const SYMPTOM_PENDING_PERIOD: Duration = Duration::from_mins(5);
/// An alert that fires again within this window after resolving is flapping. Its resolve delay is then half the window.
pub(crate) const FLAP_WINDOW: Duration = Duration::from_mins(30);

pub(crate) fn pending_period(kind: Kind) -> Duration {
    Duration::from_secs(match kind {
        Kind::NoQuorum
        | Kind::NodeDown
        | Kind::NodeFlapping
        | Kind::DiskFull
        | Kind::DataWaits
        | Kind::DataDiverged
        | Kind::VolumeUnavailable
        | Kind::RolloutFailed
        | Kind::JobFailed
        | Kind::MemoryKill
        | Kind::RouteErrors
        | Kind::FloatingIp
        | Kind::GitCommit
        | Kind::RebootFailed => 30,
        // These often resolve on their own, or turn out to be symptoms.
        Kind::NodeImpaired
        | Kind::ReplicasLoop
        | Kind::ReplicasMissing
        | Kind::ProxyMismatch
        | Kind::Backup
        | Kind::VolumeDegraded => 60,
        // JACO retries the failed operation in these cases, so allow time for a retry to succeed.
        Kind::SandboxTemplate | Kind::DnsRecords => 120,
        Kind::Certificate | Kind::LogExport | Kind::AlertTarget | Kind::GitSource => 600,
        // Updates are routine, so only a reboot that has been forgotten deserves an alert.
        Kind::RebootRequired => 7 * 24 * 3600,
    })
}

/// Returns how long a problem must be absent before its alert resolves. `None` is a kind that only a newer version
/// defines.
pub(crate) fn resolve_delay(kind: Option<Kind>) -> Duration {
    Duration::from_secs(match kind {
        Some(Kind::NoQuorum | Kind::NodeDown) => 15,
        // After a restart, a daemon needs three minutes to detect route errors again.
        Some(Kind::RouteErrors) => 240,
        // A disk-full forecast that is close to the alert threshold tends to flap.
        Some(Kind::DiskFull) => 600,
        Some(
            Kind::NodeImpaired
            | Kind::NodeFlapping
            | Kind::DataWaits
            | Kind::DataDiverged
            | Kind::VolumeUnavailable
            | Kind::VolumeDegraded
            | Kind::RolloutFailed
            | Kind::JobFailed
            | Kind::MemoryKill
            | Kind::ReplicasLoop
            | Kind::ReplicasMissing
            | Kind::ProxyMismatch
            | Kind::Certificate
            | Kind::Backup
            | Kind::LogExport
            | Kind::SandboxTemplate
            | Kind::RebootFailed
            | Kind::RebootRequired
            | Kind::DnsRecords
            | Kind::GitCommit
            | Kind::GitSource
            | Kind::FloatingIp
            | Kind::AlertTarget,
        )
        | None => 60,
    })
}
