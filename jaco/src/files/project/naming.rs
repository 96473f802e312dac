//! Names a deployment that has no `jaco.yaml`, the same way that Docker Compose names a project.

use std::path::Path;

use jaco_manifest::yaml::Node;
use jaco_manifest::{PROJECT_VARIABLE, ParsingMode, ProjectRequest, read_project};
use jaco_types::{DeploymentName, UserError};

use super::path_text::{directory_of, invalid_path};
use super::source::Source;

/// Returns the name that Docker Compose would give the project. Errors in the files are reported later, when they are
/// read again. For invalid files, returns `None`. In the parsing mode of earlier JACO releases, it returns the
/// directory name instead, because a deployment with that name may exist.
pub(super) fn name_in_files(
    files: &Source,
    request: &ProjectRequest,
    notes: &mut Vec<String>,
) -> Result<Option<String>, UserError> {
    // Use a stand-in, because the final value of `COMPOSE_PROJECT_NAME` is not known yet.
    let mut request = ProjectRequest { project_name: Some("unnamed".to_owned()), ..request.clone() };
    let directory = directory_of(request.jaco_path.as_deref().unwrap_or_default());
    let Ok(project) = read_project(files, &request) else {
        return Ok(match request.parsing_mode {
            ParsingMode::Earlier => name_from_directory(&directory).ok(),
            ParsingMode::ComposeUp | ParsingMode::Compose => None,
        });
    };
    if request.parsing_mode != ParsingMode::Earlier {
        // `-e COMPOSE_PROJECT_NAME` only selects the Docker Compose project whose data is used. It does not name the
        // deployment, because the next apply may omit it.
        let persistent = request.variables.remove(PROJECT_VARIABLE).and_then(|_| read_project(files, &request).ok());
        if let Some(name) =
            persistent.as_ref().unwrap_or(&project).variables.get(PROJECT_VARIABLE).filter(|name| !name.is_empty())
        {
            let rejection =
                |error| invalid_path(&format!("{PROJECT_VARIABLE} is not a valid deployment name: {error}"), ".env");
            notes.push(format!("using the deployment name {name} from {PROJECT_VARIABLE}"));
            return DeploymentName::new(name.as_str()).map(|name| Some(name.to_string())).map_err(rejection);
        }
    }
    if let Some(name) = project.compose.get("name").filter(|name| !name.is_null()) {
        return checked_name(name).map(Some);
    }
    let name = match request.parsing_mode {
        ParsingMode::ComposeUp | ParsingMode::Compose => {
            name_from_logical_path(request.current_dir.as_deref(), &project.directory)
                .map_or_else(|| name_from_directory(&project.directory), Ok)?
        }
        ParsingMode::Earlier => name_from_directory(&directory)?,
    };
    notes.push(format!(
        "the deployment is named {name} after its directory; set `name:` in the compose file to change it"
    ));
    Ok(Some(name))
}

/// Derives the name from the directory as the user typed it, without resolving symlinks.
fn name_from_logical_path(current: Option<&str>, directory: &str) -> Option<String> {
    let logical = Path::new(current?).join(directory);
    Some(normalized(&logical.file_name()?.to_string_lossy())).filter(|name| !name.is_empty())
}

/// Validates the `name` of a compose file.
fn checked_name(name: &Node) -> Result<String, UserError> {
    let accepted = DeploymentName::new(name.as_str().unwrap_or_default()).map_err(|error| {
        let location = format!("{}:{}:{}", name.at.file, name.at.line, name.at.column);
        invalid_path(&format!("{location}: `name` is not a valid deployment name: {error}"), &name.at.file)
    })?;
    Ok(accepted.to_string())
}

/// Derives the name from the directory's real name, with symlinks resolved.
pub fn name_from_directory(directory: &str) -> Result<String, UserError> {
    let path = std::fs::canonicalize(if directory.is_empty() { "." } else { directory }).ok();
    let dir_name = path.as_deref().and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned());
    let name = normalized(&dir_name.unwrap_or_default());
    if name.is_empty() {
        let text = "cannot derive a deployment name from the directory name; add `name: <name>` to the compose file";
        return Err(invalid_path(text, directory));
    }
    Ok(name)
}

/// Normalizes a directory name into a deployment name, as Docker Compose does.
fn normalized(dir_name: &str) -> String {
    let lower = dir_name.to_lowercase();
    let kept: String = lower.chars().filter(|c| matches!(c, 'a'..='z' | '0'..='9' | '_' | '-')).collect();
    kept.trim_start_matches(['_', '-']).chars().take(63).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_name_is_normalized_like_docker_compose() {
        for (dir_name, name) in [("My Shop.v2", "myshopv2"), ("_-web_1", "web_1"), ("Läden", "lden"), ("***", "")] {
            assert_eq!(normalized(dir_name), name, "{dir_name}");
        }
        assert_eq!(normalized(&"a".repeat(80)).len(), 63);
    }
}
