//! Replaces the path of a seccomp profile with the profile, as Docker's client does.

use super::documents::ProjectReader;
use crate::yaml::{Node, Value};

pub(super) fn inline(reader: &mut ProjectReader<'_>, document: &mut Node) {
    let Some(Value::Map(services)) = document.get_mut("services").map(|services| &mut services.value) else { return };
    for service in services {
        let field = format!("services.{}.security_opt", service.key);
        let Some(Value::List(options)) = service.value.get_mut("security_opt").map(|list| &mut list.value) else {
            continue;
        };
        for option in options {
            let Some(("seccomp", path)) = option.as_str().and_then(|text| text.split_once(['=', ':'])) else {
                continue;
            };
            if ["unconfined", "builtin"].contains(&path) || path.starts_with('{') {
                continue;
            }
            if let Some(profile) =
                reader.read(&reader.real_path("", path), "seccomp profile", Some((&option.at, &field)))
            {
                *option = Node::string(format!("seccomp={}", String::from_utf8_lossy(&profile).trim()), &option.at);
            }
        }
    }
}
