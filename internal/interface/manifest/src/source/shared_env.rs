//! Sends an env file that several services use only once. Otherwise a dozen services would exceed the size limit.

use crate::diagnostic::{Diagnostic, Diagnostics, Severity};
use crate::yaml::{Budget, Entry, Node, Value, is_equivalent};

/// At the top level, a list of mappings of variables. In a service, the indexes of the mappings that it uses.
const KEY: &str = "x-jaco-environment";
const MIN_VARIABLES: usize = 8;

fn services(document: &mut Node) -> impl Iterator<Item = &mut Node> {
    let services = match document.get_mut("services").map(|services| &mut services.value) {
        Some(Value::Map(services)) => services.as_mut_slice(),
        Some(Value::List(_) | Value::Scalar(_)) | None => &mut [],
    };
    services.iter_mut().map(|service| &mut service.value)
}

/// Moves the variables of env files to the top level. Those of one file have the position of its `env_file` entry.
pub(super) fn extract(mut document: Node) -> Node {
    let (at, mut blocks) = (document.at.clone(), Vec::<Node>::new());
    for service in services(&mut document) {
        let Some(Value::Map(variables)) = service.get_mut("environment").map(|own| &mut own.value) else { continue };
        let mut indexes = Vec::new();
        for group in std::mem::take(variables).chunk_by(|one, next| one.at == next.at) {
            if group.len() < MIN_VARIABLES {
                variables.extend_from_slice(group);
                continue;
            }
            let block = Node::map(group.to_vec(), &at);
            let index = blocks.iter().position(|known| is_equivalent(known, &block)).unwrap_or(blocks.len());
            blocks.extend((index == blocks.len()).then_some(block));
            indexes.push(Node::string(index.to_string(), &at));
        }
        if !indexes.is_empty() {
            service.set(KEY, &at, Node::list(indexes, &at));
        }
    }
    document.set(KEY, &at, Node::list(blocks, &at));
    document
}

/// Reverses [`extract`].
pub(super) fn restore(document: &mut Node, diagnostics: &mut Diagnostics) {
    let Some(Entry { value: blocks, at, .. }) = document.remove(KEY) else { return };
    let Budget { nodes: mut values_left, scalar_bytes: mut bytes_left, .. } = Budget::default();
    for service in services(document) {
        let Some(indexes) = service.remove(KEY) else { continue };
        let Some(Value::Map(variables)) = service.get_mut("environment").map(|own| &mut own.value) else { continue };
        let block = |index: &Node| blocks.as_list()?.get(index.as_str()?.parse::<usize>().ok()?);
        for variable in indexes.value.as_list().unwrap_or_default().iter().filter_map(block).flat_map(Node::entries) {
            let bytes = variable.value.as_scalar().map_or(usize::MAX, |own| own.text.len() + variable.key.len());
            let Some(left) = values_left.checked_sub(1).zip(bytes_left.checked_sub(bytes)) else {
                let text = "the services have too many environment variables; split the deployment";
                let error = Diagnostic::new(Severity::Error, jaco_types::ErrorCode::RequestTooLarge, text.to_owned());
                return diagnostics.push(error.at(&at));
            };
            (values_left, bytes_left) = left;
            variables.push(variable.clone());
        }
    }
}
