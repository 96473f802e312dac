//! Decides whether a node may switch from its version to a release. Does no I/O.

use jaco_types::parse_version;

use crate::error::VersionError;
use crate::release::Metadata;

/// The feature level (format version) of the node's stored state, which a release must support.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoredLevel {
    /// The daemon reported its cluster's feature level.
    Known(u32),
    /// The daemon is stopped, unresponsive, or not in a cluster. A newer release can read whatever is stored, but an
    /// older one may not.
    Unknown,
    /// The level is unknown, but the operator passed `--force` and the daemon will be restarted. The health check then
    /// shows whether the release can read the state.
    DeferToHealthCheck,
}

/// Rejects a release that cannot read the node's state, is a downgrade that was not allowed, or is incompatible with
/// the other nodes.
pub(crate) fn check(
    from: &str,
    stored: StoredLevel,
    release: &Metadata,
    allow_downgrade: bool,
) -> Result<(), VersionError> {
    let from = from.to_owned();
    let to = release.version.clone();
    if let StoredLevel::Known(stored) = stored
        && stored > release.feature_level
    {
        return Err(VersionError::BelowFeatureLevel { to, supported: release.feature_level, stored });
    }
    let Some(old @ (old_major, old_minor, _)) = parse_version(&from) else { return Ok(()) };
    let Some(new @ (new_major, new_minor, _)) = parse_version(&to) else { return Ok(()) };
    let is_downgrade = new < old;
    // An old release's signature stays valid forever, so a server could offer a release with a known bug.
    if is_downgrade && !allow_downgrade {
        return Err(VersionError::Downgrade { from, to });
    }
    if is_downgrade && stored == StoredLevel::Unknown {
        return Err(VersionError::UnknownFeatureLevel { to });
    }
    let skips_minor_version = old_major == new_major && old_minor.abs_diff(new_minor) > 1;
    if skips_minor_version {
        let next_minor = if is_downgrade { old_minor - 1 } else { old_minor + 1 };
        return Err(VersionError::SkipsMinorVersion { from, to, major: old_major, next_minor });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::StoredLevel::{DeferToHealthCheck, Known, Unknown};
    use super::*;

    #[test]
    fn downgrades_need_the_flag_and_the_level_and_no_minor_version_is_skipped() {
        for (to, feature_level, stored, allow_downgrade, reason) in [
            ("0.10.0", 7, Known(6), false, ""),
            ("0.9.10", 6, Unknown, false, ""),
            ("0.9.2", 6, Unknown, false, ""),
            ("1.0.0", 7, Known(6), false, ""),
            ("0.11.0", 7, Known(6), false, "to 0.10 first"),
            ("0.9.1", 6, Known(6), false, "--allow-downgrade"),
            ("0.9.1", 6, Known(6), true, ""),
            ("0.9.1", 6, Unknown, true, "start jacod"),
            ("0.9.1", 1, DeferToHealthCheck, true, ""),
            ("0.9.1", 6, DeferToHealthCheck, false, "--allow-downgrade"),
            ("0.7.0", 6, Known(6), true, "to 0.8 first"),
            ("0.8.0", 5, Known(6), true, "level 6"),
        ] {
            let release = Metadata { version: to.into(), feature_level };
            match check("0.9.2", stored, &release, allow_downgrade) {
                Ok(()) => assert_eq!(reason, "", "{to} is accepted"),
                Err(error) => assert!(!reason.is_empty() && error.to_string().contains(reason), "{to}: {error}"),
            }
        }
    }

    #[test]
    fn a_non_numeric_version_is_checked_only_against_the_feature_level() {
        let release = Metadata { version: "0.1.0".into(), feature_level: 5 };
        assert_eq!(check("custom", Known(5), &release, false), Ok(()));
        let expected = VersionError::BelowFeatureLevel { to: "0.1.0".into(), supported: 5, stored: 6 };
        assert_eq!(check("custom", Known(6), &release, false), Err(expected));
    }
}
