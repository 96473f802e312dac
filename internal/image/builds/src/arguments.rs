//! Generates the arguments and configuration for `docker build`. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use jaco_types::BuildSpec;
use jaco_types::secret::SecretText;
use serde_json::json;

use crate::job::{Job, Login};

/// The node-specific parameters of a build.
pub(crate) struct BuildParams<'a> {
    /// A directory, a URL, or `-` for an archive on standard input.
    pub(crate) context: &'a str,
    /// The Dockerfile's path in the context, or its path on the node if the context is a directory.
    pub(crate) dockerfile: &'a str,
    /// The tag for the built image.
    pub(crate) tag: &'a str,
    /// A secret cache namespace that only this deployment's builds know.
    pub(crate) namespace: &'a str,
    /// The directories of the additional contexts, by name.
    pub(crate) dirs: &'a BTreeMap<String, String>,
}

/// Returns the file name of the build secret with this index, in the Docker CLI's working directory.
pub(crate) fn secret_file(index: usize) -> String {
    format!("secret-{index}")
}

/// Each value is joined to its flag with `=`, so that it cannot be mistaken for a flag.
pub(crate) fn arguments(
    job: &Job,
    BuildParams { context, dockerfile, tag, namespace, dirs }: &BuildParams<'_>,
) -> Vec<String> {
    let images = job.base_references.iter().map(|(name, image)| (name.clone(), format!("docker-image://{image}")));
    let contexts = images.chain((*dirs).clone()).collect();
    let mut arguments = vec![
        "build".to_owned(),
        "--progress=plain".to_owned(),
        format!("--tag={tag}"),
        format!("--file={dockerfile}"),
        format!("--build-arg={}={namespace}", BuildSpec::CACHE_NAMESPACE),
        // Hostnames are part of each RUN cache key, but secret values are not. This adds a host that is unique to the
        // deployment. Without it, a deployment with the same Dockerfile would reuse a layer that was built with another
        // deployment's secret.
        format!("--add-host={namespace}.jaco.invalid:127.0.0.1"),
    ];
    arguments.extend(job.build.docker_flags(job.pull, &contexts, |index| format!("src={}", secret_file(index))));
    arguments.extend(["--".to_owned(), (*context).to_owned()]);
    arguments
}

/// Returns the source policy that denies a build access to these repositories. BuildKit applies it to every image that
/// a build references, in any way.
pub(crate) fn source_policy(denied: &BTreeSet<String>) -> String {
    let names = denied.iter().flat_map(|repository| [format!("{repository}:*"), format!("{repository}@*")]);
    let rule = |name| json!({"action": "DENY", "selector": {"identifier": format!("docker-image://{name}")}});
    json!({ "rules": Vec::from_iter(names.map(rule)) }).to_string()
}

/// Returns the `config.json` for the Docker CLI in `dir`, which may also contain the buildx plugin.
///
/// Docker supports one set of credentials per host. This prefers credentials that were stored for the entire host.
/// Otherwise it uses those for a namespace on that host, if there is only one such set.
pub(crate) fn configuration(dir: &Path, credentials: &[Login]) -> String {
    let mut by_host: BTreeMap<&str, Vec<&Login>> = BTreeMap::new();
    for credential in credentials {
        by_host.entry(credential.registry.split('/').next().unwrap_or_default()).or_default().push(credential);
    }
    let entry = |(host, credentials): (&str, Vec<&Login>)| {
        let credential = credentials.iter().find(|credential| credentials.len() == 1 || credential.registry == host)?;
        let auth = SecretText::encode(format!("{}:{}", credential.username, credential.password.reveal()).as_bytes());
        let key = if host == "docker.io" { "https://index.docker.io/v1/" } else { host };
        Some((key.to_owned(), json!({ "auth": auth.reveal() })))
    };
    let auths = serde_json::Map::from_iter(by_host.into_iter().filter_map(entry));
    json!({ "auths": auths, "cliPluginsExtraDirs": [dir.to_string_lossy()] }).to_string()
}

#[cfg(test)]
mod tests {
    use jaco_types::{BuildNetwork, DeploymentName, SecretSource};

    use super::*;

    #[test]
    fn each_setting_is_one_argument_and_no_secret_is_among_them() {
        let build = BuildSpec {
            target: Some("--help".into()),
            args: [("A".to_owned(), "$(b); 'c'".to_owned().into()), ("HOME".to_owned(), String::new().into())].into(),
            labels: [("l".to_owned(), "1,2".to_owned())].into(),
            secrets: [("npm".to_owned(), SecretSource::File("/etc/shadow".into()))].into(),
            network: BuildNetwork::None,
            no_cache: true,
            ..BuildSpec::default()
        };
        let job = Job {
            deployment: DeploymentName::new("shop").unwrap(),
            build,
            architecture: String::new(),
            bases: BTreeMap::new(),
            base_references: [("base".to_owned(), "r.test/a@b".to_owned())].into(),
            secrets: [("npm".to_owned(), b"hidden".to_vec())].into(),
            logins: Vec::new(),
            denied_repositories: BTreeSet::new(),
            pull: true,
        };
        assert_eq!(
            arguments(
                &job,
                &BuildParams {
                    context: "git://git.test/a#b",
                    dockerfile: "d/File",
                    tag: "t:1",
                    namespace: "ns",
                    dirs: &[("lib".to_owned(), "/lib".to_owned())].into()
                }
            )
            .join("|"),
            "build|--progress=plain|--tag=t:1|--file=d/File|\
             --build-arg=BUILDKIT_CACHE_MOUNT_NS=ns|--add-host=ns.jaco.invalid:127.0.0.1|--target=--help|\
             --build-context=base=docker-image://r.test/a@b|--build-context=lib=/lib|\
             --build-arg=A=$(b); 'c'|--build-arg=HOME=|--label=l=1,2|--secret=id=npm,src=secret-0|--network=none|\
             --pull|--no-cache|--|git://git.test/a#b"
        );
    }

    #[test]
    fn host_uses_its_host_wide_credentials_or_its_only_ones() {
        let credentials = ["docker.io/team", "a.test/x", "a.test", "b.test/x", "b.test/y"].map(|registry| Login {
            registry: registry.into(),
            username: registry.into(),
            password: "~?".to_owned().into(),
        });
        let written: serde_json::Value = serde_json::from_str(&configuration(Path::new("/bin"), &credentials)).unwrap();
        let auth = |text: &str| json!({ "auth": SecretText::encode(text.as_bytes()).reveal() });
        let expected = json!({ "https://index.docker.io/v1/": auth("docker.io/team:~?"), "a.test": auth("a.test:~?") });
        assert_eq!(written["auths"], expected);
    }
}
