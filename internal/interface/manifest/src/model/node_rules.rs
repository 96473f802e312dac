//! Parses `deploy.placement`.

use jaco_types::{Constraint, NodeRole, NodeRules};

use crate::reading::report::{Field, Report};
use crate::reading::{keys, read};

const LABEL_PREFIX: &str = "node.labels.";
/// Maximum number of constraints and preferences. The scheduler evaluates every rule for every node.
const MAX_RULES: usize = 32;

pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>) -> NodeRules {
    let mut rules = NodeRules::default();
    for (key, value) in report.supported_fields(field, &keys::PLACEMENT) {
        match key {
            "constraints" => {
                rules.constraints = read::texts(report, &value, false)
                    .iter()
                    .filter_map(|(item, text)| constraint(report, item, text))
                    .collect()
            }
            "preferences" => {
                rules.spread_over = report.items(&value).iter().filter_map(|item| preference(report, item)).collect()
            }
            _ => rules.max_replicas_per_node = read::count(report, &value).filter(|max| *max > 0),
        }
    }
    if rules.constraints.len() + rules.spread_over.len() > MAX_RULES {
        report.too_large(field, "constraints and preferences", MAX_RULES);
    }
    rules
}

fn constraint(report: &mut Report<'_>, field: &Field<'_>, text: &str) -> Option<Constraint> {
    let split =
        |(operator, equals)| text.split_once(operator).map(|(subject, value)| (subject.trim(), equals, value.trim()));
    let Some((subject, equals, value)) = [("!=", false), ("==", true)].into_iter().find_map(split) else {
        report.wrong_type(field, "a comparison such as node.labels.disk == ssd");
        return None;
    };
    let label = subject.strip_prefix(LABEL_PREFIX).map(str::to_owned);
    if label.is_some() || subject == "node.hostname" {
        return Some(Constraint { label, equals, value: value.to_owned() });
    }
    if subject == "node.role" {
        let role = NodeRole::ALL.iter().find(|role| role.as_str().eq_ignore_ascii_case(value));
        if role.is_none() {
            report.note(
                "deploy.placement.role",
                field,
                "this constraint has no effect; a role is `manager` or `worker`",
            );
        }
        return role.map(|role| Constraint { equals, ..Constraint::on_role(*role) });
    }
    if subject != "node.platform.os" || value.eq_ignore_ascii_case("linux") != equals {
        report.reject(
            "deploy.placement.subject",
            field,
            "unsupported constraint; use node.hostname, node.role or node.labels.NAME, and set labels with \
             `jaco node label`",
        );
    }
    None
}

fn preference(report: &mut Report<'_>, field: &Field<'_>) -> Option<String> {
    let (_, value) = report.supported_fields(field, &keys::PREFERENCE).pop()?;
    let label = read::text(report, &value)?.strip_prefix(LABEL_PREFIX).map(str::to_owned);
    if label.is_none() {
        report.wrong_type(&value, "a label such as node.labels.zone");
    }
    label
}
