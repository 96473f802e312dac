//! Parses a service in the compose file.

use std::collections::BTreeSet;

use jaco_types::{Mount, PullPolicy};

use crate::{Node, Value};

use super::draft::Draft;
use super::{
    connect, depends, deploy, devices, health, image_build, lifecycle, limits, mounts, ports, secrets, settings,
};
use crate::reading::keys;
use crate::reading::read;
use crate::reading::report::{Field, Report};

const DOCKER_SOCKET: &str = "/var/run/docker.sock";

/// Parses one service, and continues after an invalid key. `secrets` is the top-level `secrets` block.
pub(crate) fn read(report: &mut Report<'_>, field: &Field<'_>, secrets: Option<&Node>) -> Draft {
    let mut draft = Draft::new(field.position());
    let (build, other_fields): (Vec<_>, Vec<_>) =
        report.supported_fields(field, &keys::SERVICE).into_iter().partition(|(key, _)| *key == "build");
    for (key, value) in other_fields {
        let is_handled =
            settings::read(report, key, &value, &mut draft.container) || read_key(report, key, &value, &mut draft);
        if !is_handled {
            // Unreachable as long as every supported key in `reading::keys` has a parser, which a test checks.
            // Rejecting the key is safer than ignoring it.
            report.invalid(&value, format!("no parser for key `{key}`"));
        }
    }
    // An empty mapping requests a build with default settings.
    if let Some((_, build)) = build.iter().find(|(_, build)| !build.is_unset() || build.node.as_map().is_some()) {
        let always_builds = field.node.get("pull_policy").and_then(Node::as_str) == Some("build");
        let read =
            if draft.has_image && !always_builds { image_build::read_optional } else { image_build::read_required };
        draft.build = Some(read(report, build, secrets));
    }
    finish(report, field, &mut draft);
    draft
}

/// Parses a key that affects more than the container spec. Returns `false` for any other key.
fn read_key(report: &mut Report<'_>, key: &str, field: &Field<'_>, draft: &mut Draft) -> bool {
    match key {
        "image" => {
            draft.has_image = !field.is_unset();
            draft.container.image = image(report, field);
        }
        "command" => draft.container.command = read::command(report, field),
        "entrypoint" => draft.container.entrypoint = read::command(report, field),
        "environment" => environment(report, field, draft),
        "container_name" => container_name(report, field, draft),
        "pull_policy" => draft.pull_policy = pull_policy(report, field),
        // `deploy.restart_policy` takes precedence.
        "restart" => draft.restart = draft.restart.or(Some(lifecycle::restart(report, field))),
        "post_start" => draft.container.hooks.post_start = lifecycle::hooks(report, field),
        "pre_stop" => draft.container.hooks.pre_stop = lifecycle::hooks(report, field),
        "secrets" | "configs" => secrets::read_mounts(report, key, field, draft),
        "scale" => {
            draft.scale = read::integer(report, field, 0, i64::from(u32::MAX))
                .and_then(|n| u32::try_from(n).ok())
                .map(|n| (n, field.position()));
        }
        "healthcheck" => draft.container.healthcheck = health::read(report, field),
        "ports" => draft.ports = ports::read(report, field, &mut draft.exposed),
        "expose" => ports::read_expose(report, field, &mut draft.exposed),
        "volumes" => mounts::read(report, field, draft),
        "volumes_from" => mounts::read_volumes_from(report, field, draft),
        "tmpfs" => mounts::read_tmpfs(report, field, &mut draft.container.tmpfs),
        "networks" => connect::networks(report, field, draft),
        "network_mode" => connect::network_mode(report, field, draft),
        "links" => connect::links(report, field, draft),
        "pid" | "ipc" => connect::shared_namespace(report, key, field, draft),
        "depends_on" => depends::read(report, field, &mut draft.depends_on),
        "deploy" => deploy::read(report, field, draft),
        "devices" => devices::read(report, field, &mut draft.container),
        "use_api_socket" => draft.uses_api_socket = read::boolean(report, field).unwrap_or_default(),
        // Handled by `super::models`.
        "models" => {}
        "gpus" => draft.container.device_requests.extend(devices::gpus(report, field)),
        "cpus" | "mem_limit" | "mem_reservation" | "pids_limit" | "cpu_shares" | "cpuset" => {
            limits::read_legacy(report, key, field, &mut draft.limits);
        }
        _ => return false,
    }
    true
}

fn finish(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    if draft.build.is_none() && !draft.has_image {
        report.invalid(field, "the service requires `image` or `build`");
    }
    let limits = std::mem::take(&mut draft.limits);
    limits.resolve(report, &mut draft.container.resources);
    if let Some((scale, position)) = draft.scale.take() {
        if draft.replicas.is_some_and(|replicas| replicas != scale) {
            report.invalid(&position, "`scale` and `deploy.replicas` have different values; remove one of them");
        }
        draft.replicas = Some(scale);
    }
    if draft.global && draft.replicas.take().is_some() {
        report.invalid(
            &draft.position,
            "`deploy.mode: global` runs one replica on each node; remove `replicas` and `scale`",
        );
    }
    if draft.uses_api_socket && draft.container.mounts.iter().all(|mount| mount.target() != DOCKER_SOCKET) {
        let (source, target) = (DOCKER_SOCKET.to_owned(), DOCKER_SOCKET.to_owned());
        let socket = Mount::Bind { source, target, read_only: false, create_host_path: false, propagation: None };
        draft.container.mounts.push(socket);
        report.warn(
            "use_api_socket",
            field,
            "the container gets the node's Docker socket, but no registry credentials",
        );
    }
    mounts::check_targets(report, draft);
    draft.container.expose = draft.exposed.to_spec(report, &draft.position);
    draft.has_ports = !draft.ports.is_empty() || !draft.container.expose.is_empty();
}

fn image(report: &mut Report<'_>, field: &Field<'_>) -> String {
    let text = read::text(report, field).unwrap_or_default();
    if text.is_empty() {
        return text;
    }
    // Docker validates the reference fully, but only after the revision has been stored.
    if text.len() > 1024 || text.chars().any(|c| c.is_whitespace() || c.is_control()) {
        report.invalid(field, "invalid image reference; use `name`, `name:tag` or `registry/name:tag`");
    } else if let Some(problem) = reference_problem(&text)
        && !jaco_types::Placeholder::is_in(&text)
    {
        report.invalid(field, format!("invalid image reference: {problem}"));
    }
    text
}

fn reference_problem(text: &str) -> Option<&'static str> {
    let name = text.split('@').next().unwrap_or_default();
    // Only the registry host may contain uppercase letters and a port.
    let path = name.split_once('/').filter(|(first, _)| first.contains(['.', ':'])).map_or(name, |(_, path)| path);
    let (path, tag) = path.split_once(':').map_or((path, None), |(path, tag)| (path, Some(tag)));
    let has_only = |text: &str, symbols: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || symbols.contains(c));
    if tag == Some("") || text.ends_with('@') || name.split('/').chain([path]).any(str::is_empty) {
        Some("a component is empty; check for an unset variable")
    } else if path.rsplit('/').next().is_some_and(|last| last.contains(|c: char| c.is_ascii_uppercase())) {
        Some("the repository name must be lowercase")
    } else if !has_only(path, "._-/") || tag.is_some_and(|tag| !has_only(tag, "._-") || tag.len() > 128) {
        Some("the name and tag may contain only letters, digits, `.`, `_` and `-`")
    } else {
        None
    }
}

fn environment(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    draft.redacted_variables = interpolated_variables(field);
    for (name, value) in read::pairs(report, field) {
        match value {
            Some(value) => {
                draft.container.environment.insert(name, value);
            }
            None => report.unset_variable(field, &name),
        }
    }
}

/// Returns the names of the environment variables that contain an interpolated value.
fn interpolated_variables(field: &Field<'_>) -> BTreeSet<String> {
    let is_interpolated = |node: &Node| node.as_scalar().is_some_and(|scalar| scalar.interpolated);
    match &field.node.value {
        Value::Map(entries) => entries.iter().filter(|e| is_interpolated(&e.value)).map(|e| e.key.clone()).collect(),
        Value::List(items) => {
            let names = items.iter().filter(|item| is_interpolated(item)).filter_map(Node::as_str);
            names.filter_map(|text| text.split_once('=')).map(|(name, _)| name.to_owned()).collect()
        }
        Value::Scalar(_) => BTreeSet::new(),
    }
}

fn container_name(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    let Some(name) = read::text(report, field) else { return };
    if jaco_types::ReplicaId::new(name.as_str()).is_err() {
        report.invalid(
            field,
            "a container name must start with a letter or digit and may contain only letters, digits, `_`, `.` and \
             `-`",
        );
        return;
    }
    draft.container.container_name = Some(name);
    draft.container_name = Some(field.position());
}

fn pull_policy(report: &mut Report<'_>, field: &Field<'_>) -> PullPolicy {
    match read::text(report, field).as_deref() {
        None => PullPolicy::PreferRemote,
        Some("always") => PullPolicy::Always,
        Some("missing" | "if_not_present" | "build") => PullPolicy::Missing,
        Some("never") => PullPolicy::Never,
        Some(by_age) if matches!(by_age, "daily" | "weekly" | "refresh") || by_age.starts_with("every_") => {
            let text = "the image is not pulled again after some time; use `jaco apply --pull`";
            report.warn("pull_policy.by_age", field, text);
            PullPolicy::PreferRemote
        }
        Some(_) => {
            report.wrong_type(field, "one of always, missing, if_not_present, build, never");
            PullPolicy::PreferRemote
        }
    }
}
