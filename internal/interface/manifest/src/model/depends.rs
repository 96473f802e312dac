//! Parses `depends_on`.

use std::collections::BTreeMap;

use jaco_types::{Dependency, DependencyCondition, ErrorCode, ServiceName};

use crate::reading::report::{Field, FieldPosition, Report};
use crate::reading::{keys, read};

/// Parses the dependencies, as a list or a mapping.
pub(crate) fn read(
    report: &mut Report<'_>,
    field: &Field<'_>,
    dependencies: &mut BTreeMap<ServiceName, (Dependency, FieldPosition)>,
) {
    if !matches!(field.node.value, crate::Value::Map(_)) {
        for (item, name) in read::texts(report, field, false) {
            let started = Dependency::on(DependencyCondition::Started);
            add(report, &item, &name, started, dependencies);
        }
        return;
    }
    for entry in report.entries(field) {
        let child = field.child(entry);
        let mut dependency = Dependency::on(DependencyCondition::Started);
        for (key, value) in report.supported_fields(&child, &keys::DEPENDENCY) {
            match key {
                "condition" => dependency.condition = condition(report, &value),
                "restart" => dependency.restart = read::boolean(report, &value).unwrap_or(false),
                _ => dependency.required = read::boolean(report, &value).unwrap_or(true),
            }
        }
        add(report, &child, &entry.key, dependency, dependencies);
    }
}

fn condition(report: &mut Report<'_>, field: &Field<'_>) -> DependencyCondition {
    match read::text(report, field).as_deref() {
        None | Some("service_started") => DependencyCondition::Started,
        Some("service_healthy") => DependencyCondition::Healthy,
        Some("service_completed_successfully") => DependencyCondition::Completed,
        Some(other) => {
            let message = format!(
                "unknown condition {:?}; use service_started, service_healthy or service_completed_successfully",
                crate::reading::report::shorten(other)
            );
            report.error(ErrorCode::UnsupportedDependsOnCondition, field, message);
            DependencyCondition::Started
        }
    }
}

fn add(
    report: &mut Report<'_>,
    field: &Field<'_>,
    name: &str,
    dependency: Dependency,
    dependencies: &mut BTreeMap<ServiceName, (Dependency, FieldPosition)>,
) {
    match ServiceName::new(name) {
        Ok(name) => {
            dependencies.insert(name, (dependency, field.position()));
        }
        Err(problem) => report.invalid(field, problem.to_string()),
    }
}

/// Adds a dependency implied by `links`, `volumes_from` or a shared namespace. An entry in `depends_on` takes
/// precedence.
pub(crate) fn add_implied(
    name: ServiceName,
    position: FieldPosition,
    dependencies: &mut BTreeMap<ServiceName, (Dependency, FieldPosition)>,
) {
    let started = Dependency::on(DependencyCondition::Started);
    dependencies.entry(name).or_insert((started, position));
}
