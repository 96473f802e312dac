//! Parses a service's `models`, which Docker Model Runner serves on the node.

use jaco_types::ContainerSpec;

use crate::reading::read;
use crate::reading::report::{Field, Report};
use crate::{Node, Value};

const HOST: &str = "host.docker.internal";
const PORT: u16 = 12434;

/// Sets the variables that name each model and its URL. `declared` is the top-level `models` block.
pub(super) fn read(
    report: &mut Report<'_>,
    service: &Field<'_>,
    declared: Option<&Node>,
    container: &mut ContainerSpec,
) {
    let Some(field) = service.node.entry("models").map(|entry| service.child(entry)) else { return };
    let used: Vec<(Field<'_>, String)> = match &field.node.value {
        Value::Map(entries) => entries.iter().map(|entry| (field.child(entry), entry.key.clone())).collect(),
        Value::List(_) | Value::Scalar(_) => read::texts(report, &field, false),
    };
    for (item, key) in used {
        let Some(model) = declared.and_then(|models| models.get(&key)?.get("model")?.as_str()) else {
            report.invalid(&item, "the model is not declared with a `model` in the top-level `models` section");
            continue;
        };
        let url = format!("http://{HOST}:{PORT}/engines/v1/");
        for (setting, suffix, value) in [("endpoint_var", "URL", url.as_str()), ("model_var", "MODEL", model)] {
            let default = format!("{}_{suffix}", key.to_ascii_uppercase().replace('-', "_"));
            let name = item.node.get(setting).and_then(Node::as_str).map_or(default, str::to_owned);
            container.environment.insert(name, value.to_owned());
        }
        if !container.extra_hosts.iter().any(|line| line.starts_with(HOST)) {
            container.extra_hosts.push(format!("{HOST}:host-gateway"));
        }
        let text = format!(
            "JACO does not install or configure models; the service's node needs Docker Model Runner on port {PORT}, \
             with this model pulled"
        );
        report.warn("models", &item, text);
    }
}
