//! Lists the audit event types.

/// All audit event types. Add each new type here, because queries reject unlisted types.
pub const AUDIT_TYPES: [&str; 96] = [
    "apply",
    "delete",
    "rollback",
    "scale",
    "restart",
    "stop",
    "start",
    "node_join",
    "node_remove",
    "token_issue",
    "token_revoke",
    "certificate_issued",
    "certificate_renewed",
    "certificate_failed",
    "isolation_ruleset_reconciled",
    "isolation_unavailable",
    "backup_taken",
    "backup_failed",
    "backup_repository_set",
    "backup_settings_changed",
    "backup_restore",
    "restore_completed",
    "upgrade_requested",
    "upgrade_succeeded",
    "upgrade_failed",
    "rollout_invariant_hold",
    "registry_credential_upsert",
    "registry_credential_remove",
    "privileged_workload_admitted",
    "rebalance_moved",
    "rebalance_skipped",
    "node_down",
    "node_recovered",
    "replica_rescheduled",
    "rollout_aborted",
    "join_token_issued",
    "cert_rotated",
    "key_rotated",
    "ca_rotated",
    "node_drain",
    "node_uncordon",
    "node_put_back",
    "node_accept_data",
    "cluster_recovered",
    "feature_level_raised",
    "exec",
    "network_create",
    "network_remove",
    "certificate_add",
    "certificate_remove",
    "certificate_retry",
    "certificate_authority",
    "cluster_set",
    "secret_set",
    "secret_remove",
    "node_label",
    "build",
    "image_push",
    "image_remove",
    "volume_backup",
    "volume_copy_from_compose",
    "volume_restore",
    "volume_move",
    "volume_remove",
    "volume_start_empty",
    "volume_takeover",
    "volume_use",
    "rollout_paused",
    "rollout_resumed",
    "rollout_more_errors",
    "job_run",
    "job_failed",
    "job_skipped",
    "autoscale",
    "node_cordon",
    "spare_started",
    "oom_killed",
    "logs_purge",
    "alert_target_add",
    "alert_target_remove",
    "alert_silence",
    "dashboard_link",
    "dashboard_login",
    "preview_expired",
    "dashboard_logout",
    "node_evicted",
    "floating_ip_add",
    "floating_ip_move",
    "floating_ip_remove",
    "dns_login",
    "dns_logout",
    "dns_add",
    "dns_remove",
    "reboot_requested",
    "reboot_started",
    "reboot_finished",
];

/// Looks up an audit event type by name, ignoring case.
pub fn audit_type(name: &str) -> Option<&'static str> {
    AUDIT_TYPES.into_iter().find(|known| known.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_are_case_insensitive_and_unique() {
        assert_eq!(audit_type("Node_Join"), Some("node_join"));
        assert_eq!([audit_type("aplly"), audit_type("")], [None, None]);
        let distinct: std::collections::BTreeSet<_> = AUDIT_TYPES.into_iter().collect();
        assert_eq!(distinct.len(), AUDIT_TYPES.len());
    }
}
