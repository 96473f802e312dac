//! Parses `jaco.yaml`, which holds the settings that a compose file cannot express.
//!
//! An unknown key is an error at any level. Keys that start with `x-` are ignored.

mod autoscale;
mod jobs;
mod previews;
mod probe;
mod route_options;
mod route_target;
mod routes;
mod sandboxes;
mod services;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::BTreeMap;

use jaco_types::DeploymentName;

pub(crate) use jobs::JobEntry;
pub use routes::Route;
pub(crate) use sandboxes::TemplateEntry;
pub use services::ServiceOverride;
pub(crate) use volumes::VolumeEntry;

use crate::project_paths::{SeedChoice, normalize};
use crate::reading::keys::{Key, SupportStatus, Table};
use crate::reading::read;
use crate::reading::report::{Field, Report};
use crate::{Diagnostics, Node, ParsingMode, Position};
pub(crate) use sandboxes::NO_TEMPLATES;

/// A parsed `jaco.yaml`, not yet validated against the compose file. The default value represents a missing
/// `jaco.yaml`, for validating a compose file on its own.
#[derive(Debug, Clone, Default)]
pub struct JacoFile {
    /// The deployment name, or `None` if it is missing or invalid. The error has already been reported.
    pub deployment: Option<DeploymentName>,
    /// The path of the project env file as written, relative to `jaco.yaml`, and its position.
    pub environment: Option<(String, Position)>,
    /// Whether the project is read in [`ParsingMode::ComposeUp`].
    pub(crate) is_compose_up: bool,
    /// Whether `reading` is set.
    pub(crate) has_reading: bool,
    /// Whether services may be privileged without the label `jaco.io/allow-privileged`.
    pub(crate) allows_privileged: bool,
    /// The contact email address for ACME certificate requests.
    pub acme_email: Option<String>,
    /// The routes, in file order.
    pub routes: Vec<Route>,
    /// Overrides for compose services. Names are unique.
    pub services: Vec<ServiceOverride>,
    /// How `jaco apply` handles changed files in a seeded volume (a volume initialized from project files), by project
    /// path.
    pub seeds: BTreeMap<String, SeedChoice>,
    /// The volumes with replication settings. Names are unique.
    pub(crate) volumes: Vec<VolumeEntry>,
    /// The jobs, in file order.
    pub(crate) jobs: Vec<JobEntry>,
    /// The settings for the deployment's previews.
    pub(crate) previews: Option<jaco_types::PreviewRules>,
    /// The sandbox templates, in file order.
    pub(crate) templates: Vec<TemplateEntry>,
    /// The route for the sandbox domain.
    pub(crate) sandbox_route: Option<Route>,
}

impl JacoFile {
    /// Applies the mode of the compose file, which overrides `reading` unless that file has no marker.
    pub(crate) fn in_mode(self, mode: ParsingMode) -> JacoFile {
        let is_compose_up = mode == ParsingMode::ComposeUp || (mode == ParsingMode::Earlier && self.is_compose_up);
        JacoFile { is_compose_up, ..self }
    }
}

const fn key(name: &'static str) -> Key {
    Key { name, status: SupportStatus::Supported }
}

static FILE: Table = Table {
    scope: "jaco",
    keys: &[
        key("deployment"),
        key("environment"),
        key("acme"),
        key("acme_email"),
        key("routes"),
        key("services"),
        key("jobs"),
        key("seeds"),
        key("volumes"),
        key("previews"),
        key("sandboxes"),
        key("reading"),
        key("shell_variables"),
        key("allow_privileged"),
    ],
};

/// Parses the file and reports problems to `diagnostics`. Returns `None` if the document is not a mapping.
pub fn read(node: &Node, diagnostics: &mut Diagnostics) -> Option<JacoFile> {
    let root = Field::root(node);
    let mut report = Report::new(diagnostics);
    report.ignore_extensions();
    if !matches!(node.value, crate::Value::Map(_)) {
        report.invalid(&root, "jaco.yaml must be a mapping with a `deployment` key");
        return None;
    }
    let mut file = JacoFile::default();
    let mut acme = true;
    let mut email = None;
    let mut routes = None;
    let mut sandboxes = None;
    let mut has_name = false;
    for (key, value) in report.supported_fields(&root, &FILE) {
        match key {
            "deployment" => {
                has_name = !value.is_unset();
                file.deployment = deployment(&mut report, &value);
            }
            "environment" => {
                file.environment = read::text(&mut report, &value).map(|path| (path, value.node.at.clone()));
            }
            "acme" => acme = on_off(&mut report, &value).unwrap_or(true),
            "acme_email" => email = Some(value),
            "jobs" => file.jobs = jobs::read(&mut report, &value),
            "seeds" => file.seeds = seeds(&mut report, &value),
            "volumes" => file.volumes = volumes::read(&mut report, &value),
            "previews" => file.previews = Some(previews::read(&mut report, &value)),
            "reading" => {
                let mode = read::variant(&mut report, &value, ParsingMode::ALL, ParsingMode::as_str);
                file.is_compose_up = mode == Some(ParsingMode::ComposeUp);
                file.has_reading = true;
            }
            // The client has already applied this key.
            "shell_variables" => _ = on_off(&mut report, &value),
            "allow_privileged" => file.allows_privileged = on_off(&mut report, &value).unwrap_or_default(),
            "routes" => routes = Some(value),
            "sandboxes" => sandboxes = Some(value),
            _ => file.services = services::read(&mut report, &value),
        }
    }
    if !has_name {
        report.invalid(&root, "`deployment` is required; set it to the deployment name");
    }
    file.acme_email = email.and_then(|field| acme_email(&mut report, &field, acme));
    file.routes = routes.map(|field| routes::read(&mut report, &field, acme)).unwrap_or_default();
    if let Some(field) = sandboxes {
        (file.templates, file.sandbox_route) = sandboxes::read(&mut report, &field, acme);
    }
    Some(file)
}

fn deployment(report: &mut Report<'_>, field: &Field<'_>) -> Option<DeploymentName> {
    let name = read::text(report, field)?;
    DeploymentName::new(name).map_err(|problem| report.invalid(field, problem.to_string())).ok()
}

fn seeds(report: &mut Report<'_>, field: &Field<'_>) -> BTreeMap<String, SeedChoice> {
    let choice_name = |choice| if choice == SeedChoice::Merge { "merge" } else { "keep" };
    let mut seeds = BTreeMap::new();
    for entry in report.entries(field) {
        let choice = read::variant(report, &field.child(entry), [SeedChoice::Merge, SeedChoice::Keep], choice_name);
        seeds.extend(choice.map(|choice| (normalize(&entry.key), choice)));
    }
    seeds
}

/// Parses `on`, `off` or any other spelling of a boolean.
fn on_off(report: &mut Report<'_>, field: &Field<'_>) -> Option<bool> {
    let text = read::text(report, field)?;
    let value = crate::reading::scalar::parse_bool(&text);
    if value.is_none() {
        report.wrong_type(field, "on or off");
    }
    value
}

fn acme_email(report: &mut Report<'_>, field: &Field<'_>, acme: bool) -> Option<String> {
    let address = read::text(report, field)?;
    if acme && !jaco_types::is_email_address(&address) {
        report.wrong_type(field, "an email address such as ops@example.org");
        return None;
    }
    Some(address)
}
