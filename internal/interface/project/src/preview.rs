//! Prevents a preview (a temporary copy of a deployment) from receiving the original deployment's variables and
//! secrets.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use jaco_manifest::PREVIEW_SUFFIX;
use jaco_types::{DeploymentSpec, SecretSource};

use crate::project_dirs::ProjectDirs;

/// Points each file-based secret at its `.preview` file. Returns the absolute paths of the original deployment's secret
/// files and of the env files in `env_files`.
pub fn withhold(spec: &mut DeploymentSpec, directory: &Path, env_files: &BTreeSet<String>) -> BTreeSet<PathBuf> {
    let dirs = ProjectDirs::of(directory, false);
    let mut withheld = BTreeSet::from_iter(env_files.iter().filter_map(|path| Path::new(path).canonicalize().ok()));
    let container_secrets = spec.secrets.iter_mut().filter(|(key, _)| key.starts_with("secrets."));
    let builds = spec.services.values_mut().filter_map(|service| service.build.as_mut());
    for source in container_secrets
        .map(|(_, secret)| &mut secret.source)
        .chain(builds.flat_map(|build| build.secrets.values_mut()))
    {
        if let SecretSource::File(path) = source
            && !path.ends_with(PREVIEW_SUFFIX)
        {
            withheld.insert(dirs.locate(path));
            path.push_str(PREVIEW_SUFFIX);
        }
    }
    // A config also uses the `.preview` file if its source is one of the withheld files.
    for config in spec.secrets.values_mut() {
        if let SecretSource::File(path) = &mut config.source
            && !path.ends_with(PREVIEW_SUFFIX)
            && withheld.contains(&dirs.locate(path))
        {
            path.push_str(PREVIEW_SUFFIX);
        }
    }
    withheld
}

#[cfg(test)]
mod tests {
    use jaco_manifest::model::Options;
    use jaco_manifest::{Disk, ProjectRequest, check};

    use super::*;
    use crate::{BuildOptions, Choices, Project, Representation, contexts, scan};

    const PROJECT: &str = r#"
        mkdir .git app data; echo data >.gitignore; touch data/rows
        echo 'deployment: p' >jaco.yaml; echo 'FROM scratch' >app/Dockerfile
        echo WORD=live >.env; echo WORD=try >.env.preview; echo KEY=live >app/app.env; echo live >app/key; printf try >app/key.preview
        echo 'secrets: {key: {file: app/key}}
configs: {env: {file: .env}}
services: {a: {build: app, env_file: app/app.env, secrets: [key], configs: [env], environment: [WORD],
    volumes: ["./app:/app:ro", "./.env:/.env:ro", "./data:/data"]}}' >compose.yml"#;

    #[test]
    fn a_preview_never_receives_the_original_variables_secrets_or_data() {
        let dir = tempfile::tempdir().unwrap();
        assert!(std::process::Command::new("sh").args(["-ec", PROJECT]).current_dir(&dir).status().unwrap().success());
        let jaco_path = Some(format!("{}/jaco.yaml", dir.path().display()));
        let request = ProjectRequest { jaco_path, is_preview: true, ..Default::default() };
        let checked = check(&Disk::new("."), &request, &Options::default());
        assert!(checked.resolution.diagnostics.iter().any(|found| found.message.contains("app.env.preview")));
        let (read, mut spec) = (checked.project.unwrap(), checked.resolution.spec.unwrap());
        assert_eq!(spec.services["a"].container.environment, [("WORD".into(), "try".into())].into());

        let directory = Path::new(&read.directory);
        let withheld = withhold(&mut spec, directory, &read.withheld_env_files.unwrap());
        let project = Project {
            spec: &spec,
            directory,
            variables: &read.variables,
            withheld: Some(&withheld),
            branch: None,
            checkout: None,
        };
        let found = scan(project, &Choices::default(), Vec::new);
        assert_eq!((&found.errors[..], &found.secrets["secrets.key"][..]), (&[][..], &b"try"[..]));
        assert_eq!(found.secrets["configs.env"], b"WORD=try\n");
        let planned = |path: &str| found.plan.iter().find(|planned| planned.path == path).unwrap();
        assert_eq!((planned("./app").files, planned("./.env").bytes), (1, "WORD=try\n".len() as u64));
        assert_eq!(planned("./data").representation, Representation::EmptiedVolume);
        let context = contexts(project, &BuildOptions::default()).unwrap().remove("a").unwrap().context.unwrap();
        assert!(context.entries.iter().map(|entry| &entry.path).eq(["Dockerfile"]));
    }
}
