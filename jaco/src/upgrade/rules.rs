//! Decides whether a node may go from its version to a release. Pure.

use jaco_types::{ErrorCode, UserError, parse_version};

use super::release::Release;

/// `cluster_level` is `None` when the daemon does not answer, or belongs to no cluster.
pub(super) fn check(
    from: &str,
    cluster_level: Option<u32>,
    release: &Release,
    allow_downgrade: bool,
) -> Result<(), UserError> {
    let Release { version: to, feature_level, .. } = release;
    let refuse =
        |reason: String| Err(UserError::new(ErrorCode::VersionIncompatible, format!("{reason}; nothing was changed")));
    if let Some(level) = cluster_level.filter(|level| level > feature_level) {
        return refuse(format!(
            "{to} supports feature level {feature_level}, and cannot read this cluster's state of level {level}"
        ));
    }
    let Some((old, new)) = parse_version(from).zip(parse_version(to)) else { return Ok(()) };
    if new < old && !allow_downgrade {
        // An old release has a good signature for ever, so a server could offer one with a known fault.
        return refuse(format!("{to} is older than {from}; pass --allow-downgrade if that is meant"));
    }
    if new < old && cluster_level.is_none() {
        return refuse(format!(
            "only a running node of a cluster can tell whether {to} reads its state; start jacod first"
        ));
    }
    if old.0 == new.0 && new.1.abs_diff(old.1) > 1 {
        let between = if new > old { old.1 + 1 } else { old.1 - 1 };
        return refuse(format!("{from} and {to} do not work together; bring all nodes to {}.{between} first", old.0));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downgrades_need_the_flag_and_the_level_and_no_minor_version_is_skipped() {
        for (to, feature_level, cluster_level, allow_downgrade, reason) in [
            ("0.10.0", 7, Some(6), false, ""),
            ("0.9.10", 6, None, false, ""),
            ("1.0.0", 7, Some(6), false, ""),
            ("0.11.0", 7, Some(6), false, "to 0.10 first"),
            ("0.9.1", 6, Some(6), false, "--allow-downgrade"),
            ("0.9.1", 6, Some(6), true, ""),
            ("0.9.1", 6, None, true, "start jacod"),
            ("0.7.0", 6, Some(6), true, "to 0.8 first"),
            ("0.8.0", 5, Some(6), true, "level 6"),
        ] {
            let release = Release { version: to.into(), feature_level, folder: String::new(), digests: String::new() };
            let refusal = check("0.9.2", cluster_level, &release, allow_downgrade).err().map(|error| error.message);
            assert!(
                refusal.as_ref().map_or(reason.is_empty(), |text| !reason.is_empty() && text.contains(reason)),
                "{to}: {refusal:?}"
            );
        }
    }
}
