//! Parses a service's `build` block.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{
    AdditionalContext, BuildContext, BuildNetwork, BuildSpec, DeploymentName, Dockerfile, SecretSource, ServiceName,
};

use crate::project_paths::normalize;
use crate::reading::report::{Field, Report};
use crate::reading::{keys, read};
use crate::{Diagnostics, Node, Severity};

/// Maximum number of secrets per build.
const MAX_SECRETS: usize = 64;
/// The kernel limits each process argument to 128 KiB.
const MAX_VALUE_BYTES: usize = 64 * 1024;

/// A parsed `build` block and the keys of the top-level secrets that it uses.
pub(super) struct ParsedBuild {
    pub(super) spec: BuildSpec,
    pub(super) secrets: BTreeSet<String>,
}

/// Parses a build that runs on every apply. `declared_secrets` is the top-level `secrets` block.
pub(super) fn read_required(
    report: &mut Report<'_>,
    field: &Field<'_>,
    declared_secrets: Option<&Node>,
) -> ParsedBuild {
    let mut build = ParsedBuild { spec: BuildSpec::default(), secrets: BTreeSet::new() };
    let settings = if field.scalar().is_some() {
        vec![("context", field.clone())]
    } else {
        report.supported_fields(field, &keys::BUILD)
    };
    let spec = &mut build.spec;
    let mut dockerfiles = Vec::new();
    for (key, value) in settings {
        match key {
            "context" => {
                let text = read::text(report, &value).unwrap_or_default();
                spec.context = context(report, &value, text);
            }
            "additional_contexts" => spec.additional_contexts = additional_contexts(report, &value),
            "dockerfile" => dockerfiles.extend(read::text(report, &value).map(|path| dockerfile(&path))),
            "dockerfile_inline" => {
                dockerfiles.extend(read::text(report, &value).map(|text| Dockerfile::Inline(text.into())));
            }
            "target" => spec.target = read::text(report, &value),
            "args" => {
                let set = key_values(report, &value).filter_map(|(name, value)| Some((name, value?.into())));
                spec.args = set.collect();
            }
            "labels" => {
                spec.labels =
                    key_values(report, &value).map(|(name, value)| (name, value.unwrap_or_default())).collect();
            }
            "network" => spec.network = network(report, &value),
            "pull" => spec.pull = read::boolean(report, &value).unwrap_or_default(),
            "no_cache" => spec.no_cache = read::boolean(report, &value).unwrap_or_default(),
            "secrets" => {
                for (id, key, source) in secrets(report, &value, declared_secrets) {
                    spec.secrets.insert(id, source);
                    build.secrets.insert(format!("secrets.{key}"));
                }
            }
            // Unreachable as long as every supported key in `reading::keys` has a parser, which a test checks.
            // Rejecting the key is safer than ignoring it.
            _ => report.invalid(&value, format!("no parser for key `{key}`")),
        }
    }
    if dockerfiles.len() > 1 {
        report.invalid(field, "`dockerfile` and `dockerfile_inline` are mutually exclusive; remove one of them");
    }
    spec.dockerfile = dockerfiles.pop().unwrap_or(BuildSpec::default().dockerfile);
    check(report, field, spec);
    build
}

/// Parses the build of a service that also has `image`. The service can run without the build, so only unknown keys are
/// rejected immediately; any other error is deferred until the image is built.
pub(super) fn read_optional(
    report: &mut Report<'_>,
    field: &Field<'_>,
    declared_secrets: Option<&Node>,
) -> ParsedBuild {
    let entries = if field.scalar().is_some() { &[] } else { report.entries(field) };
    for entry in entries.iter().filter(|entry| !entry.key.starts_with("x-") && keys::BUILD.find(&entry.key).is_none()) {
        report.unknown_key(&field.child(entry), &entry.key, keys::BUILD.names());
    }
    let text = "a service with `image` is built only with `jaco apply --build` or `pull_policy: build`";
    report.note("build.with_image", field, text);
    let mut problems = Diagnostics::default();
    let mut build = read_required(&mut Report::new(&mut problems), field, declared_secrets);
    build.spec.is_optional = true;
    // Omit the position, which differs between the user's file and the YAML that the daemon receives.
    let first_error = problems.iter().find(|problem| problem.severity == Severity::Error);
    build.spec.deferred_error =
        first_error.map(|problem| crate::Diagnostic { at: None, ..problem.clone() }.to_user_error().message);
    build
}

/// Returns the default name of a built image, modeled on the name that Docker Compose uses.
pub fn image_name(deployment: &DeploymentName, service: &ServiceName) -> String {
    let name = format!("{deployment}-{service}").to_ascii_lowercase();
    Vec::from_iter(name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty())).join("-")
}

fn additional_contexts(report: &mut Report<'_>, field: &Field<'_>) -> BTreeMap<String, AdditionalContext> {
    let pairs = read::pairs(report, field);
    if pairs.len() > BuildSpec::MAX_NAMED_CONTEXTS {
        report.too_large(field, "additional contexts", BuildSpec::MAX_NAMED_CONTEXTS);
    }
    let mut contexts = BTreeMap::new();
    for (name, text) in pairs {
        let Some(text) = text.filter(|text| !text.is_empty() && BuildSpec::is_context_name(&name)) else {
            report.invalid(
                field,
                format!("additional context {name:.80?} must have a valid stage or image name, and a value"),
            );
            continue;
        };
        let context = if let Some(service) = text.strip_prefix("service:") {
            let Ok(service) = ServiceName::new(service) else {
                report.invalid(field, format!("`{name}` requires a valid service name after `service:`"));
                continue;
            };
            AdditionalContext::Service(service)
        } else if let Some(image) = text.strip_prefix("docker-image://") {
            AdditionalContext::Image(image.to_owned())
        } else {
            AdditionalContext::Files(context(report, field, text))
        };
        contexts.insert(name, context);
    }
    contexts
}

fn context(report: &mut Report<'_>, field: &Field<'_>, text: String) -> BuildContext {
    let url = if text.starts_with("github.com/") { with_git_scheme(&text) } else { text };
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    if scheme.is_empty() && !url.starts_with("git@") {
        return BuildContext::Directory(normalize(&url));
    }
    if !matches!(scheme, "https" | "http" | "git") {
        let text = "only https://, http:// and git:// URLs are supported, because the node has no SSH key; use such \
                    a URL or a local clone";
        report.reject("build.context.scheme", field, text);
    } else if rest.split('/').next().is_some_and(|authority| authority.contains('@')) {
        let text =
            "credentials in the URL would be visible on the node; pass them in the build secret `GIT_AUTH_TOKEN`";
        report.reject("build.context.login", field, text);
    }
    BuildContext::Url(url)
}

/// Expands a `github.com/` shorthand. Docker treats an HTTPS URL as a Git repository only if its path ends with `.git`.
fn with_git_scheme(short: &str) -> String {
    let (path, fragment) = short.split_at(short.find('#').unwrap_or(short.len()));
    format!("https://{}.git{fragment}", path.trim_end_matches('/').trim_end_matches(".git"))
}

fn dockerfile(path: &str) -> Dockerfile {
    let path = normalize(path);
    Dockerfile::Path(path.strip_prefix("./").unwrap_or(&path).to_owned())
}

/// Parses the entries of `args` or `labels`. Each is passed to the builder as one `name=value` argument.
fn key_values(report: &mut Report<'_>, field: &Field<'_>) -> impl Iterator<Item = (String, Option<String>)> + use<> {
    let pairs = read::pairs(report, field);
    if pairs.keys().any(|name| name.contains('=')) {
        report.invalid(field, "a build argument or label name must not contain `=`");
    }
    if pairs.iter().any(|(name, value)| name.len() + value.as_ref().map_or(0, String::len) > MAX_VALUE_BYTES) {
        report.too_large(field, "bytes per entry", MAX_VALUE_BYTES);
    }
    pairs.into_iter()
}

fn network(report: &mut Report<'_>, field: &Field<'_>) -> BuildNetwork {
    match read::text(report, field).as_deref() {
        None | Some("default") => BuildNetwork::Default,
        Some("none") => BuildNetwork::None,
        Some("host") => BuildNetwork::Host,
        Some(_) => {
            report.reject(
                "build.network.named",
                field,
                "a build cannot join a named network; use `default`, `none` or `host`",
            );
            BuildNetwork::Default
        }
    }
}

/// Returns each secret's ID in the Dockerfile, its top-level key, and the source of its value.
fn secrets(
    report: &mut Report<'_>,
    field: &Field<'_>,
    declared_secrets: Option<&Node>,
) -> Vec<(String, String, SecretSource)> {
    let items = report.items(field);
    if items.len() > MAX_SECRETS {
        report.too_large(field, "secrets", MAX_SECRETS);
        return Vec::new();
    }
    items.iter().filter_map(|item| secret(report, item, declared_secrets)).collect()
}

fn secret(
    report: &mut Report<'_>,
    field: &Field<'_>,
    declared_secrets: Option<&Node>,
) -> Option<(String, String, SecretSource)> {
    let settings = if field.scalar().is_some() {
        vec![("source", field.clone())]
    } else {
        report.supported_fields(field, &keys::SECRET_MOUNT)
    };
    let mut key = None;
    let mut id = None;
    for (setting, value) in settings {
        match setting {
            "source" => key = read::text(report, &value),
            "target" => id = read::text(report, &value),
            _ => {
                report.note("build.secrets.owner", &value, "has no effect; set it in the Dockerfile's `--mount` option")
            }
        }
    }
    let Some(key) = key else {
        report.invalid(field, "`source` is required");
        return None;
    };
    let id = id.unwrap_or_else(|| key.clone());
    // The builder parses the ID from a comma-separated list, so a comma or a quote could inject another option.
    if !id.chars().all(|c| c.is_ascii_alphanumeric() || "_.-/".contains(c)) {
        report.invalid(field, "a build secret ID may contain only letters, digits, `_`, `.`, `-` and `/`");
    }
    let Some(declaration) = declared_secrets.and_then(|secrets| secrets.get(&key)) else {
        report.invalid(field, format!("`secrets.{key}` is not declared at the top level"));
        return None;
    };
    let text = |setting| declaration.get(setting).and_then(Node::as_str).map(str::to_owned);
    let source = text("file").map(SecretSource::File).or_else(|| text("environment").map(SecretSource::Environment));
    if source.is_none() {
        report.reject("build.secrets.external", field, "a build secret must be defined with `file` or `environment`");
    }
    Some((id, key, source?))
}

fn check(report: &mut Report<'_>, field: &Field<'_>, build: &BuildSpec) {
    if build.args.contains_key(BuildSpec::CACHE_NAMESPACE) {
        let text =
            format!("JACO sets `{}` to isolate deployments from each other; remove it", BuildSpec::CACHE_NAMESPACE);
        report.reject("build.args.cache_namespace", field, text);
    }
    let is_in_context = match &build.dockerfile {
        Dockerfile::Path(path) => !path.starts_with(['/', '~']) && !path.starts_with("../") && path != "-",
        Dockerfile::Inline(_) => false,
    };
    if matches!(build.context, BuildContext::Url(_)) && !is_in_context {
        let text = "if the build context is a URL, the Dockerfile must be a file in that context; alternatively, \
                    use a local clone";
        report.reject("build.dockerfile.with_url", field, text);
    }
}
