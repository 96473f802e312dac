//! Defines the errors for a requester that may not deploy containers with host access (settings that give a container
//! access to its node) or run commands in them.

use std::collections::BTreeSet;

use jaco_types::{ErrorCode, HostAccess, ReplicaId, ServiceName, UserError, label};

/// Maximum number of values that an error shows per setting.
const MAX_LISTED_VALUES: usize = 4;
/// Maximum number of services that an error lists.
const MAX_LISTED_SERVICES: usize = 20;

/// A service and those of its settings that the requester may not use.
#[derive(Debug)]
pub(crate) struct DeniedService {
    pub(crate) name: ServiceName,
    pub(crate) settings: HostAccess,
}

/// Why the host access settings of a spec are rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostAccessError {
    #[error(
        "service {0:?} is privileged and requires the label `{label}` set to the string \"true\"",
        label = label::ALLOW_PRIVILEGED
    )]
    MissingLabel(ServiceName),
    /// The message describes the first service. If there are several, `details.problems` describes all of them.
    #[error(
        "{}{}, but {identity:?} lacks that permission; remove these settings, or apply with {}, or through a node's \
         control socket",
        describe(first),
        and_more(others),
        required_permission(is_privileged(first) || others.iter().any(is_privileged))
    )]
    Denied { identity: String, first: Box<DeniedService>, others: Vec<DeniedService> },
}

impl HostAccessError {
    /// Returns the keys of the first service's rejected settings.
    fn fields(&self) -> BTreeSet<&'static str> {
        match self {
            HostAccessError::MissingLabel(_) => BTreeSet::new(),
            HostAccessError::Denied { first, .. } => first.settings.fields(),
        }
    }

    fn joined_fields(&self) -> String {
        Vec::from_iter(self.fields()).join(",")
    }
}

impl From<HostAccessError> for UserError {
    fn from(error: HostAccessError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            HostAccessError::MissingLabel(service) => with_code(ErrorCode::ValidationFailed)
                .with("service", service)
                .with("field", format!("services.{service}.labels")),
            HostAccessError::Denied { identity, first, others } => {
                let denial = with_code(ErrorCode::PrivilegeDenied)
                    .with("service", &first.name)
                    .with("fields", error.joined_fields())
                    .with("identity", identity);
                if others.is_empty() {
                    return denial;
                }
                let shown = std::iter::once(&**first).chain(others).take(MAX_LISTED_SERVICES);
                denial.with("problems", Vec::from_iter(shown.map(describe)).join("\n"))
            }
        }
    }
}

/// Why a requester may not run a command in a container.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExecError {
    #[error(
        "the container of {0} is being replaced; retry when `jaco status` shows the replica running with its new \
         settings"
    )]
    BeingReplaced(ReplicaId),
    /// Uses the code and details of its cause, with a message about the command instead of the manifest.
    #[error(
        "a command in {replica} would have host access through {}, but {identity:?} lacks that permission; use {}, \
         or a node's control socket",
        cause.joined_fields(),
        required_permission(cause.fields().iter().any(|field| ["privileged", "security_opt"].contains(field)))
    )]
    HostAccessDenied { replica: ReplicaId, identity: String, cause: HostAccessError },
}

impl From<ExecError> for UserError {
    fn from(error: ExecError) -> Self {
        let message = error.to_string();
        match error {
            ExecError::BeingReplaced(replica) => {
                UserError::new(ErrorCode::Conflict, message).with("replica_id", replica)
            }
            ExecError::HostAccessDenied { replica, cause, .. } => {
                UserError { message, ..UserError::from(cause) }.with("replica_id", replica)
            }
        }
    }
}

fn is_privileged(service: &DeniedService) -> bool {
    !service.settings.privileged.is_empty()
}

fn required_permission(is_privileged: bool) -> &'static str {
    if is_privileged {
        "a token issued with --allow-privileged"
    } else {
        "the admin role or a token issued with --allow-privileged"
    }
}

fn and_more(others: &[DeniedService]) -> String {
    match others.len() {
        0 => String::new(),
        1 => " (and 1 more service)".to_owned(),
        count => format!(" (and {count} more services)"),
    }
}

/// Formats a denied service, for example `service "web" requests host access through cap_add (ALL), volumes (/)`.
fn describe(service: &DeniedService) -> String {
    let mut settings = Vec::new();
    for (field, values) in service.settings.host.iter().chain(&service.settings.privileged) {
        let more = if values.len() > MAX_LISTED_VALUES { ", …" } else { "" };
        let shown: Vec<String> = values.iter().take(MAX_LISTED_VALUES).map(|value| truncate(value)).collect();
        settings.push(format!("{field} ({}{more})", shown.join(", ")));
    }
    format!("service {:?} requests host access through {}", service.name, settings.join(", "))
}

fn truncate(value: &str) -> String {
    if value.chars().count() <= 60 { value.to_owned() } else { value.chars().take(59).chain(['…']).collect() }
}
