//! Names a deployment that has no `jaco.yaml`, as docker compose would name its project.

use std::path::Path;

use jaco_manifest::yaml::Node;
use jaco_manifest::{PROJECT_VARIABLE, ProjectRequest, Reading, read_project};
use jaco_types::{DeploymentName, UserError};

use super::path_text::{directory_of, wrong};
use super::source::Source;

/// The name that docker compose would give the project. Errors in the files are reported when they are read again. Then
/// there is no name, or in the earlier reading the folder's, under which a deployment may exist.
pub(super) fn name_in_files(
    files: &Source,
    request: &ProjectRequest,
    notes: &mut Vec<String>,
) -> Result<Option<String>, UserError> {
    // The value that the variable will have is not known yet.
    let mut request = ProjectRequest { project_name: Some("unnamed".to_owned()), ..request.clone() };
    let directory = directory_of(request.jaco_path.as_deref().unwrap_or_default());
    let Ok(read) = read_project(files, &request) else {
        return Ok(match request.reading {
            Reading::Earlier => folders_name(&directory).ok(),
            Reading::Compose => None,
        });
    };
    if request.reading == Reading::Compose {
        // With `-e` the variable only tells where compose has its data: the next apply would be without it.
        let lasting = request.variables.remove(PROJECT_VARIABLE).and_then(|_| read_project(files, &request).ok());
        if let Some(name) =
            lasting.as_ref().unwrap_or(&read).variables.get(PROJECT_VARIABLE).filter(|name| !name.is_empty())
        {
            let refusal = |error| wrong(&format!("{PROJECT_VARIABLE} cannot name the deployment: {error}"), ".env");
            notes.push(format!("the deployment is called {name}, after {PROJECT_VARIABLE}"));
            return DeploymentName::new(name.as_str()).map(|name| Some(name.to_string())).map_err(refusal);
        }
    }
    if let Some(name) = read.compose.get("name").filter(|name| !name.is_null()) {
        return checked_name(name).map(Some);
    }
    let name = match request.reading {
        Reading::Compose => typed_name(request.current_folder.as_deref(), &read.directory)
            .map_or_else(|| folders_name(&read.directory), Ok)?,
        Reading::Earlier => folders_name(&directory)?,
    };
    notes.push(format!("the deployment is called {name}, after its folder; `name:` in the compose file sets another"));
    Ok(Some(name))
}

/// The name of a folder as it was typed, also if that is a link.
fn typed_name(current: Option<&str>, directory: &str) -> Option<String> {
    let typed = Path::new(current?).join(directory);
    Some(normalized(&typed.file_name()?.to_string_lossy())).filter(|name| !name.is_empty())
}

/// The `name` of a compose file.
fn checked_name(name: &Node) -> Result<String, UserError> {
    let accepted = DeploymentName::new(name.as_str().unwrap_or_default()).map_err(|error| {
        let place = format!("{}:{}:{}", name.at.file, name.at.line, name.at.column);
        wrong(&format!("{place}: `name` cannot name the deployment: {error}"), &name.at.file)
    })?;
    Ok(accepted.to_string())
}

/// The name after a folder's real name, with links resolved.
pub fn folders_name(directory: &str) -> Result<String, UserError> {
    let path = std::fs::canonicalize(if directory.is_empty() { "." } else { directory }).ok();
    let folder = path.as_deref().and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned());
    let name = normalized(&folder.unwrap_or_default());
    if name.is_empty() {
        let text = "the deployment has no name, and its folder's gives none: add `name: <name>` to the compose file";
        return Err(wrong(text, directory));
    }
    Ok(name)
}

/// Turns a folder's name into a deployment's name, in the same way as docker compose.
fn normalized(folder: &str) -> String {
    let lower = folder.to_lowercase();
    let kept: String = lower.chars().filter(|c| matches!(c, 'a'..='z' | '0'..='9' | '_' | '-')).collect();
    kept.trim_start_matches(['_', '-']).chars().take(63).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folders_name_becomes_a_deployments_name_as_with_compose() {
        for (folder, name) in [("My Shop.v2", "myshopv2"), ("_-web_1", "web_1"), ("Läden", "lden"), ("***", "")] {
            assert_eq!(normalized(folder), name, "{folder}");
        }
        assert_eq!(normalized(&"a".repeat(80)).len(), 63);
    }
}
