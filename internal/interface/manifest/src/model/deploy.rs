//! Parses a service's `deploy` block.

use jaco_types::{Amounts, FailureAction, Node, ReplaceOrder, RolloutPolicy};

use super::draft::Draft;
use super::{devices, lifecycle, limits, node_rules};
use crate::reading::report::{Field, Report};
use crate::reading::{keys, read};

/// Parses the block into `draft`.
pub(crate) fn read(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    for (key, value) in report.supported_fields(field, &keys::DEPLOY) {
        match key {
            "mode" => mode(report, &value, draft),
            "replicas" => {
                draft.replicas =
                    read::integer(report, &value, 0, i64::from(u32::MAX)).and_then(|n| u32::try_from(n).ok());
            }
            "update_config" => draft.update_config = rollout_policy(report, &value),
            "rollback_config" => draft.rollback_config = rollout_policy(report, &value),
            "labels" => draft.deploy_labels = read::string_map(report, &value),
            "placement" => draft.node_rules = node_rules::read(report, &value),
            "restart_policy" if value.is_unset() => {}
            "restart_policy" => draft.restart = Some(lifecycle::restart_policy(report, &value)),
            _ => resources(report, &value, draft),
        }
    }
}

fn mode(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    match read::word(report, field, &["replicated", "global", "replicated-job", "global-job"]) {
        None | Some("replicated") => {}
        Some("global") => draft.global = true,
        Some(_) => report.not_yet(
            "deploy.mode.job",
            field,
            "remove the key and set `restart: on-failure` to run the service until it succeeds, or list the service \
             under `jobs` in jaco.yaml",
        ),
    }
}

fn resources(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    for (key, value) in report.supported_fields(field, &keys::RESOURCES) {
        if key == "limits" {
            if !value.is_unset() {
                limits::read_limits(report, &value, &mut draft.limits);
            }
            continue;
        }
        for (key, value) in report.supported_fields(&value, &keys::RESERVATIONS) {
            if key == "devices" {
                let requests = devices::requests(report, &value, false);
                draft.container.device_requests.extend(requests);
            } else if key == "generic_resources" {
                draft.generic_resources = generic_resources(report, &value);
            } else {
                limits::read_reservation(report, key, &value, &mut draft.limits);
            }
        }
    }
}

fn rollout_policy(report: &mut Report<'_>, field: &Field<'_>) -> RolloutPolicy {
    let mut policy = RolloutPolicy::default();
    for (key, value) in report.supported_fields(field, &keys::ROLLOUT) {
        match key {
            "parallelism" => policy.parallelism = read::count(report, &value),
            "delay" => policy.delay = read::duration(report, &value),
            "monitor" => policy.monitor = read::duration(report, &value),
            "order" => {
                policy.order = read::word(report, &value, &["start-first", "stop-first"])
                    .map(|word| if word == "start-first" { ReplaceOrder::StartFirst } else { ReplaceOrder::StopFirst })
            }
            "failure_action" => {
                policy.failure_action = match read::word(report, &value, &["rollback", "pause", "continue"]) {
                    Some("pause") => FailureAction::Pause,
                    Some("continue") => FailureAction::Continue,
                    Some(_) | None => FailureAction::Rollback,
                }
            }
            _ => match read::text(report, &value).map_or(Ok(0.0), |text| text.parse::<f64>()) {
                Ok(ratio @ 0.0..=1.0) => policy.max_failure_permille = (ratio * 1000.0).round() as u32,
                Ok(_) | Err(_) => report.wrong_type(&value, "a number from 0 to 1"),
            },
        }
    }
    policy
}

fn generic_resources(report: &mut Report<'_>, field: &Field<'_>) -> Amounts {
    let mut amounts = Amounts::new();
    for item in report.items(field) {
        for (_, discrete) in report.supported_fields(&item, &keys::GENERIC_RESOURCE) {
            let mut kind = None;
            let mut count = None;
            for (key, value) in report.supported_fields(&discrete, &keys::DISCRETE_RESOURCE) {
                if key == "kind" {
                    kind = read::text(report, &value);
                } else {
                    count = read::count(report, &value);
                }
            }
            match kind.filter(|kind| Node::is_resource_name(kind)).zip(count) {
                Some((kind, count)) => *amounts.entry(kind).or_default() += u64::from(count),
                None => report.invalid(
                    &discrete,
                    "requires a `value` and a `kind`, such as `gpu`, that nodes list under `resources` in jacod.yaml",
                ),
            }
        }
    }
    if amounts.len() > Node::MAX_GENERIC_RESOURCES {
        report.too_large(field, "generic resources", Node::MAX_GENERIC_RESOURCES);
    }
    amounts
}
