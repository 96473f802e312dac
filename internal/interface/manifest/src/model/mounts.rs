//! Parses a service's `volumes`, `tmpfs` and `volumes_from`.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{Mount, ProjectMount, ServiceName, TmpfsMount, VolumeName, VolumesFrom, is_time_zone_path};

use super::depends::add_implied;
use super::draft::Draft;
use crate::reading::report::{Field, Located, Report, shorten};
use crate::reading::{keys, read};

/// Docker's mount propagation modes.
const PROPAGATIONS: [&str; 6] = ["private", "rprivate", "shared", "rshared", "slave", "rslave"];
/// Parses `volumes`. If two entries have the same target, the later one takes precedence.
pub(crate) fn read(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    let mut mounts: Vec<Mount> = Vec::new();
    for item in report.items(field) {
        let mount = match item.scalar() {
            Some(_) if item.is_null() => continue,
            Some(scalar) => short_syntax(report, &item, &scalar.text),
            None => long_syntax(report, &item),
        };
        let Some(mut mount) = mount else { continue };
        if let Mount::Bind { source, read_only, .. } = &mut mount
            && !*read_only
            && is_time_zone_path(source)
        {
            report.note("bind.time_zone", &item, "the node's time zone data is mounted read-only");
            *read_only = true;
        }
        if let (Mount::Bind { source, .. }, Some(_)) = (&mount, item.scalar()) {
            draft.paths_to_create.extend(may_be_created(source).then(|| source.clone()));
        }
        if let Mount::Volume { source, .. } = &mount {
            draft.volumes.push((source.clone(), item.position()));
        }
        mounts.retain(|earlier| earlier.target() != mount.target());
        mounts.push(mount);
    }
    draft
        .volumes
        .retain(|(name, _)| mounts.iter().any(|m| matches!(m, Mount::Volume { source, .. } if source == name)));
    draft.container.mounts = mounts;
}

/// Returns whether a missing host path may be created as a directory. This excludes socket paths, where a directory
/// would break the process that creates the socket. It also excludes paths with placeholders: JACO does not check which
/// nodes have such a path, so its data may already exist on another node.
fn may_be_created(path: &str) -> bool {
    jaco_types::is_data_path(path) && !jaco_types::Placeholder::is_in(path)
}

/// Parses the short syntax: `[source:]target[:options]`.
fn short_syntax(report: &mut Report<'_>, field: &Field<'_>, text: &str) -> Option<Mount> {
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, options) = match parts.as_slice() {
        [target] => (None, *target, ""),
        [source, target] => (Some(*source), *target, ""),
        [source, target, options] => (Some(*source), *target, *options),
        _ => {
            report.invalid(
                field,
                "must be `source:target` or `source:target:options`; use the long syntax for paths that contain a \
                 colon",
            );
            return None;
        }
    };
    if source.is_some_and(str::is_empty) || target.is_empty() {
        report.invalid(field, "the source or target is empty; check for an unset variable");
        return None;
    }
    if !read::check_container_path(report, field, target) {
        return None;
    }
    let options = Options::parse(report, field, options);
    let target = normalize_path(target);
    let Some(source) = source else {
        return Some(Mount::Anonymous { target, read_only: options.read_only });
    };
    if source.starts_with(['.', '~']) {
        return Some(project_mount(source, target, options.read_only));
    }
    if source.starts_with('/') {
        let source = bind_source(report, field, source);
        if options.nocopy {
            report.note("volumes.options", field, "option \"nocopy\" has no effect on a bind mount");
        }
        let propagation = options.propagation;
        return Some(Mount::Bind {
            source,
            target,
            read_only: options.read_only,
            create_host_path: false,
            propagation,
        });
    }
    let source = volume_name(report, field, source)?;
    if let Some(propagation) = &options.propagation {
        report.note("volumes.options", field, format!("option {propagation:?} has no effect on a volume"));
    }
    Some(Mount::Volume { source, target, read_only: options.read_only, nocopy: options.nocopy, subpath: None })
}

/// The options after the second colon in the short syntax.
#[derive(Default)]
struct Options {
    read_only: bool,
    nocopy: bool,
    propagation: Option<String>,
}

impl Options {
    fn parse(report: &mut Report<'_>, field: &Field<'_>, text: &str) -> Self {
        let mut options = Options::default();
        for word in text.split(',').map(str::trim).filter(|word| !word.is_empty()) {
            match word {
                "ro" => options.read_only = true,
                "rw" => options.read_only = false,
                "nocopy" => options.nocopy = true,
                "z" | "Z" => report.note(
                    "volumes.options",
                    field,
                    "JACO applies SELinux labels to the bind mounts that it uploads, but not to host paths",
                ),
                word if PROPAGATIONS.contains(&word) => options.propagation = Some(word.to_owned()),
                other => {
                    report.note("volumes.options", field, format!("option {:?} has no effect", shorten(other)));
                }
            }
        }
        options
    }
}

/// Turns the mounts of volumes that bind a relative `device` into mounts of that project directory.
pub(super) fn inline_relative_devices(volumes: &crate::Node, draft: &mut Draft) {
    let device = |name: &VolumeName| {
        let options = volumes.get(name.as_str())?.get("driver_opts")?;
        let is_bind = options.get("o")?.as_str()?.split(',').any(|word| matches!(word, "bind" | "rbind"));
        options.get("device")?.as_str().filter(|path| is_bind && !path.is_empty() && !path.starts_with('/'))
    };
    draft.volumes.retain(|(name, _)| device(name).is_none());
    for mount in &mut draft.container.mounts {
        if let Mount::Volume { source, target, read_only, subpath, .. } = mount
            && let Some(directory) = device(source)
        {
            let path = format!("{directory}/{}", subpath.as_deref().unwrap_or_default());
            *mount = project_mount(&path, target.clone(), *read_only);
        }
    }
}

fn project_mount(source: &str, target: String, read_only: bool) -> Mount {
    Mount::Project(ProjectMount { source: crate::project_paths::normalize(source), target, read_only, content: None })
}

/// Normalizes the host path of a bind mount.
fn bind_source(report: &mut Report<'_>, field: &Field<'_>, source: &str) -> String {
    let path = crate::source::normalize(source);
    if path.ends_with("/docker.sock") || path == "/var/lib/docker" || path.starts_with("/var/lib/docker/") {
        report.warn(
            "bind.docker",
            field,
            "the container will see only the Docker containers on its own node, not the whole cluster; the path \
             must exist on that node",
        );
    }
    path
}

/// Removes duplicate slashes, trailing slashes and `.` components from a path.
pub(super) fn normalize_path(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    format!("/{}", parts.join("/"))
}

fn volume_name(report: &mut Report<'_>, position: &impl Located, name: &str) -> Option<VolumeName> {
    if jaco_types::Placeholder::is_in(name) {
        report.invalid(
            position,
            "a volume key cannot contain a placeholder; mount a plain key and put the placeholder in the volume's \
             name: `volumes: {data: {name: \"data-{{ .Replica.Index }}\"}}`",
        );
        return None;
    }
    VolumeName::new(name).map_err(|problem| report.invalid(position, problem.to_string())).ok()
}

/// The fields of the long syntax.
#[derive(Default)]
struct LongSyntax {
    kind: Option<&'static str>,
    source: Option<String>,
    target: Option<String>,
    read_only: bool,
    nocopy: bool,
    subpath: Option<String>,
    create_host_path: bool,
    propagation: Option<String>,
    size: Option<u64>,
    mode: Option<u32>,
}

fn long_syntax(report: &mut Report<'_>, field: &Field<'_>) -> Option<Mount> {
    let mut long_syntax = LongSyntax::default();
    let mut blocks = Vec::new();
    for (key, value) in report.supported_fields(field, &keys::MOUNT) {
        if matches!(key, "bind" | "volume" | "tmpfs" | "image") && !value.is_unset() {
            blocks.push((key, value.clone()));
        }
        match key {
            "type" => {
                long_syntax.kind = read::word(report, &value, &["bind", "volume", "tmpfs", "npipe", "cluster", "image"])
            }
            "source" => long_syntax.source = read::text(report, &value),
            "target" => long_syntax.target = read::text(report, &value),
            "read_only" => long_syntax.read_only = read::boolean(report, &value).unwrap_or_default(),
            "bind" => long_bind(report, &value, &mut long_syntax),
            "volume" => long_volume(report, &value, &mut long_syntax),
            "tmpfs" => long_tmpfs(report, &value, &mut long_syntax),
            // `image:` applies to `type: image`, which is rejected below.
            _ => {}
        }
    }
    // As in Docker Compose, options for a different mount type have no effect.
    let kind = long_syntax.kind.unwrap_or_default();
    for (key, value) in blocks.iter().filter(|(key, _)| long_syntax.kind.is_some() && *key != kind) {
        let message = format!("`{key}` has no effect on a mount of type {kind}; remove it or change the type");
        report.warn("volumes.other_type", value, message);
    }
    let anonymous = kind == "volume" && long_syntax.source.is_none();
    if kind == "tmpfs" && long_syntax.source.is_some() {
        report.warn("volumes.other_type", field, "`source` has no effect on a mount of type tmpfs; remove it");
    } else if anonymous && long_syntax.subpath.is_some() {
        report.warn(
            "volumes.other_type",
            field,
            "`subpath` has no effect without a `source`, because an anonymous volume is empty",
        );
    }
    long_mount(report, field, long_syntax)
}

fn long_bind(report: &mut Report<'_>, field: &Field<'_>, long_syntax: &mut LongSyntax) {
    for (key, value) in report.supported_fields(field, &keys::MOUNT_BIND) {
        match key {
            "create_host_path" => long_syntax.create_host_path = read::boolean(report, &value).unwrap_or_default(),
            "propagation" => long_syntax.propagation = read::word(report, &value, &PROPAGATIONS).map(str::to_owned),
            _ => {
                let recursive = read::word(report, &value, &["enabled", "disabled", "writable", "readonly"]);
                if recursive.is_some_and(|word| word != "enabled") {
                    report.not_yet("volumes.bind.recursive", &value, "remove the key");
                }
            }
        }
    }
}

fn long_volume(report: &mut Report<'_>, field: &Field<'_>, long_syntax: &mut LongSyntax) {
    for (key, value) in report.supported_fields(field, &keys::MOUNT_VOLUME) {
        match key {
            "nocopy" => long_syntax.nocopy = read::boolean(report, &value).unwrap_or_default(),
            _ => long_syntax.subpath = read::text(report, &value),
        }
    }
}

fn long_tmpfs(report: &mut Report<'_>, field: &Field<'_>, long_syntax: &mut LongSyntax) {
    for (key, value) in report.supported_fields(field, &keys::MOUNT_TMPFS) {
        match key {
            "size" => long_syntax.size = read::size(report, &value),
            _ => {
                let digits = read::text(report, &value);
                long_syntax.mode =
                    digits.as_deref().and_then(|d| u32::from_str_radix(d.trim_start_matches("0o"), 8).ok());
                if digits.is_some() && long_syntax.mode.is_none_or(|mode| mode > 0o7777) {
                    report.wrong_type(&value, "octal permission bits such as 1777");
                }
            }
        }
    }
}

fn long_mount(report: &mut Report<'_>, field: &Field<'_>, long_syntax: LongSyntax) -> Option<Mount> {
    let Some(kind) = long_syntax.kind else {
        report.invalid(field, "`type` is missing or invalid; use bind, volume or tmpfs");
        return None;
    };
    if matches!(kind, "npipe" | "cluster" | "image") {
        report.reject(
            &format!("volumes.{kind}"),
            field,
            format!("mounts of type {kind} are not supported; use volume, bind or tmpfs"),
        );
        return None;
    }
    let Some(target) = long_syntax.target.filter(|target| read::check_container_path(report, field, target)) else {
        report.invalid(field, "`target` is missing or invalid");
        return None;
    };
    let target = normalize_path(&target);
    let read_only = long_syntax.read_only;
    match (kind, long_syntax.source) {
        ("tmpfs", _) => {
            Some(Mount::Tmpfs(TmpfsMount { target, size: long_syntax.size, mode: long_syntax.mode, read_only }))
        }
        ("bind", Some(source)) if !source.starts_with('/') => Some(project_mount(&source, target, read_only)),
        ("bind", Some(source)) => {
            let source = bind_source(report, field, &source);
            let create_host_path = long_syntax.create_host_path;
            let propagation = long_syntax.propagation;
            Some(Mount::Bind { source, target, read_only, create_host_path, propagation })
        }
        ("bind", None) => {
            report.invalid(field, "a bind mount requires a `source`");
            None
        }
        (_, Some(source)) => {
            let source = volume_name(report, field, &source)?;
            Some(Mount::Volume { source, target, read_only, nocopy: long_syntax.nocopy, subpath: long_syntax.subpath })
        }
        (_, None) => Some(Mount::Anonymous { target, read_only }),
    }
}

/// Parses `tmpfs`: one or more `path[:options]` entries.
pub(crate) fn read_tmpfs(report: &mut Report<'_>, field: &Field<'_>, tmpfs: &mut BTreeMap<String, String>) {
    for (item, text) in read::texts(report, field, true) {
        let (path, options) = text.split_once(':').unwrap_or((&text, ""));
        if read::check_container_path(report, &item, path) {
            tmpfs.insert(normalize_path(path), options.to_owned());
        }
    }
}

/// Parses `volumes_from` entries of the form `service[:ro|:rw]`. Each also adds a dependency on that service.
pub(crate) fn read_volumes_from(report: &mut Report<'_>, field: &Field<'_>, draft: &mut Draft) {
    for (item, text) in read::texts(report, field, false) {
        if text.starts_with("container:") {
            report.reject(
                "volumes_from.container",
                &item,
                "cannot refer to a container outside the deployment, because its node is unknown; use a service name",
            );
            continue;
        }
        let (service, mode) = text.split_once(':').unwrap_or((&text, "rw"));
        match (ServiceName::new(service), mode) {
            (Ok(service), "ro" | "rw") => {
                add_implied(service.clone(), item.position(), &mut draft.depends_on);
                draft.container.volumes_from.retain(|earlier| earlier.service != service);
                draft.container.volumes_from.push(VolumesFrom { service, read_only: mode == "ro" });
            }
            (Ok(_), _) => report.invalid(&item, "must be `service`, `service:ro` or `service:rw`"),
            (Err(problem), _) => report.invalid(&item, problem.to_string()),
        }
    }
}

/// Checks that no path is mounted twice.
pub(crate) fn check_targets(report: &mut Report<'_>, draft: &Draft) {
    let targets: BTreeSet<&str> = draft.container.mounts.iter().map(Mount::target).collect();
    let directory = jaco_types::SECRETS_DIRECTORY;
    for secret in &draft.container.secrets {
        let path = if secret.target.starts_with(&format!("{directory}/")) { directory } else { &secret.target };
        if targets.contains(path) || draft.container.tmpfs.contains_key(path) {
            report.invalid(
                &draft.position,
                format!("{path:?} is already a mount target, so `{}` cannot be mounted there", secret.source),
            );
        }
    }
    for path in draft.container.tmpfs.keys().filter(|path| targets.contains(path.as_str())) {
        report.invalid(&draft.position, format!("both `volumes` and `tmpfs` mount {path:?}; remove one of them"));
    }
}
