//! Parses `restart`, `deploy.restart_policy` and lifecycle hooks.

use jaco_types::{Hook, RestartLimits, RestartMode};

use crate::reading::report::{Field, Report};
use crate::reading::{keys, read};

/// Maximum number of hooks of each type.
const MAX_HOOKS: usize = 16;

pub(crate) type Restart = (RestartMode, RestartLimits);

/// As in Docker, 0 attempts means no limit.
fn attempts(count: u32) -> Option<u32> {
    (count > 0).then_some(count)
}

pub(super) fn restart(report: &mut Report<'_>, field: &Field<'_>) -> Restart {
    let text = read::text(report, field).unwrap_or_default();
    let retry_count = text.strip_prefix("on-failure:").and_then(|count| count.parse().ok());
    let mode = match (text.as_str(), retry_count) {
        ("" | "always" | "unless-stopped", _) => RestartMode::Always,
        ("no" | "false", _) => RestartMode::No,
        ("on-failure", _) | (_, Some(_)) => RestartMode::OnFailure,
        (_, None) => {
            report.wrong_type(field, "one of always, unless-stopped, no, on-failure, on-failure:<times>");
            RestartMode::Always
        }
    };
    (mode, RestartLimits { max_attempts: retry_count.and_then(attempts), ..RestartLimits::default() })
}

pub(super) fn restart_policy(report: &mut Report<'_>, field: &Field<'_>) -> Restart {
    let (mut mode, mut limits) = Restart::default();
    for (key, value) in report.supported_fields(field, &keys::RESTART_POLICY) {
        match key {
            "condition" => {
                mode =
                    match read::word(report, &value, &["any", "on-failure", "none", "always", "unless-stopped", "no"]) {
                        Some("none" | "no") => RestartMode::No,
                        Some("on-failure") => RestartMode::OnFailure,
                        Some(_) | None => RestartMode::Always,
                    }
            }
            "delay" => limits.delay = read::duration(report, &value),
            "window" => limits.window = read::duration(report, &value),
            _ => limits.max_attempts = read::count(report, &value).and_then(attempts),
        }
    }
    (mode, limits)
}

pub(super) fn hooks(report: &mut Report<'_>, field: &Field<'_>) -> Vec<Hook> {
    let items = report.items(field);
    if items.len() > MAX_HOOKS {
        report.too_large(field, "hooks", MAX_HOOKS);
    }
    items.iter().take(MAX_HOOKS).map(|item| hook(report, item)).collect()
}

fn hook(report: &mut Report<'_>, field: &Field<'_>) -> Hook {
    let mut hook = Hook::default();
    for (key, value) in report.supported_fields(field, &keys::HOOK) {
        match key {
            "command" => hook.command = read::command(report, &value).unwrap_or_default(),
            "user" => hook.user = read::text(report, &value).unwrap_or_default(),
            "working_dir" => hook.working_dir = read::text(report, &value).unwrap_or_default(),
            _ => {
                hook.environment =
                    read::string_map(report, &value).iter().map(|(name, value)| format!("{name}={value}")).collect()
            }
        }
    }
    if hook.command.is_empty() {
        report.invalid(field, "the hook requires a `command`");
    }
    hook
}
