//! Renames the deployment in a project's files, for `-p`.
//!
//! The name is written into the text that is sent. Otherwise, a daemon without `-p` support would update the original
//! deployment.

use jaco_manifest::yaml::{Budget, load};
use jaco_types::DeploymentName;

/// Returns `jaco_yaml` with a different `deployment` value, or `None` unless the existing value is a plain or quoted
/// scalar.
pub(super) fn renamed(jaco_yaml: &str, name: &DeploymentName) -> Option<String> {
    let read = |text: &str| load("jaco.yaml", text.as_bytes(), Budget::default()).ok()?.get("deployment").cloned();
    let old = read(jaco_yaml)?;
    let line_start: usize = jaco_yaml.split_inclusive('\n').take(old.at.line.checked_sub(1)?).map(str::len).sum();
    let (column, _) = jaco_yaml.get(line_start..)?.char_indices().nth(old.at.column.checked_sub(1)?)?;
    let (before, rest) = jaco_yaml.split_at_checked(line_start + column)?;
    let old = old.as_str()?;
    let after = ["\"", "'", ""].iter().find_map(|quote| rest.strip_prefix(&format!("{quote}{old}{quote}")))?;
    Some(format!("{before}\"{name}\"{after}"))
        .filter(|text| read(text).is_some_and(|new| new.as_str() == Some(name.as_str())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_changes_however_it_is_written() {
        let renamed = |text| renamed(text, &DeploymentName::new("staging").unwrap());
        for (text, expected) in [
            (
                "# shop, für alle\r\ndeployment: shop # shop\r\n",
                "# shop, für alle\r\ndeployment: \"staging\" # shop\r\n",
            ),
            ("{x-ä: shop, deployment: 'shop'}", "{x-ä: shop, deployment: \"staging\"}"),
            ("deployment:\n  ${NAME:-shop}\nroutes: []", "deployment:\n  \"staging\"\nroutes: []"),
        ] {
            assert_eq!(renamed(text).as_deref(), Some(expected));
        }
        assert_eq!(["routes: []", "deployment: |\n  shop\n"].map(renamed), [None, None]);
    }
}
