//! Parses the `sandboxes` section of `jaco.yaml`.

use ipnet::Ipv4Net;
use jaco_types::{Domain, Egress, RouteOptions, RouteSpec, RouteTls, SandboxTemplate, ServiceName};

use super::key;
use super::routes::Route;
use crate::reading::keys::Table;
use crate::reading::read;
use crate::reading::report::{Field, FieldPosition, Report};

/// Roughly the memory that the sandbox agent and a shell need.
const MIN_MEMORY_BYTES: u64 = 16 << 20;
const MAX_POOL_SIZE: i64 = 100;
const MAX_PER_OWNER: i64 = 5_000;
/// The sandbox agent's port, used because every route requires a port.
const ROUTE_PORT: u16 = 49983;

pub(crate) const NO_TEMPLATES: &str =
    "`sandboxes` requires `templates`, such as `templates: {base: {image: python:3.13}}`";

/// An entry of `sandboxes.templates`.
#[derive(Debug, Clone)]
pub(crate) struct TemplateEntry {
    pub(crate) name: ServiceName,
    pub(crate) settings: SandboxTemplate,
    pub(crate) position: FieldPosition,
}

static SANDBOXES: Table = Table { scope: "jaco.sandboxes", keys: &[key("domain"), key("tls"), key("templates")] };

static TEMPLATE: Table = Table {
    scope: "jaco.sandboxes.templates",
    keys: &[
        key("image"),
        key("build"),
        key("command"),
        key("environment"),
        key("constraints"),
        key("cpus"),
        key("memory"),
        key("processes"),
        key("home_size"),
        key("tmp_size"),
        key("egress"),
        key("runtime"),
        key("pool"),
        key("max_per_owner"),
        key("ttl"),
        key("max_ttl"),
    ],
};

/// Returns the templates and the route for the sandbox domain.
pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>, acme: bool) -> (Vec<TemplateEntry>, Option<Route>) {
    let mut templates = Vec::new();
    let mut domain = None;
    let mut tls = if acme { RouteTls::Auto } else { RouteTls::Off };
    for (key, value) in report.supported_fields(field, &SANDBOXES) {
        match key {
            "domain" => domain = wildcard(report, &value).map(|domain| (domain, value.position())),
            "tls" => {
                let modes = [RouteTls::Auto, RouteTls::Internal, RouteTls::Off];
                tls = read::variant(report, &value, modes, RouteTls::as_str).unwrap_or(tls);
            }
            _ => templates = self::templates(report, &value),
        }
    }
    if field.node.get("templates").is_none_or(|templates| templates.entries().is_empty()) {
        report.invalid(field, NO_TEMPLATES);
    }
    let route = domain.zip(templates.first()).map(|((domain, position), first)| {
        let path = String::new();
        let service = first.name.clone();
        let options = RouteOptions::default();
        Route { spec: RouteSpec { domain, path, service, port: ROUTE_PORT, tls, strip_path: false, options }, position }
    });
    (templates, route)
}

fn wildcard(report: &mut Report<'_>, field: &Field<'_>) -> Option<Domain> {
    let domain = Domain::new(&format!("*.{}", read::text(report, field)?.to_ascii_lowercase())).ok();
    if domain.is_none() {
        report.wrong_type(field, "a domain name such as sandboxes.example.net, without `*.`");
    }
    domain
}

fn templates(report: &mut Report<'_>, field: &Field<'_>) -> Vec<TemplateEntry> {
    let entries = report.entries(field);
    if entries.len() > SandboxTemplate::MAX_TEMPLATES {
        report.deployment_too_large(field, "templates", SandboxTemplate::MAX_TEMPLATES);
    }
    let mut templates = Vec::new();
    for entry in entries.iter().take(SandboxTemplate::MAX_TEMPLATES) {
        let child = field.child(entry);
        let settings = settings(report, &child);
        // An invalid name is reported when the template's service is parsed.
        let Ok(name) = ServiceName::new(entry.key.as_str()) else { continue };
        templates.push(TemplateEntry { name, settings, position: child.position() });
    }
    templates
}

fn settings(report: &mut Report<'_>, field: &Field<'_>) -> SandboxTemplate {
    let values = report.supported_fields(field, &TEMPLATE);
    let is_set = |name: &str| values.iter().any(|(key, _)| *key == name);
    let memory = values.iter().find(|(key, _)| *key == "memory").and_then(|(_, value)| read::size(report, value));
    let mut template = memory.map_or_else(SandboxTemplate::default, SandboxTemplate::with_memory);
    for (key, value) in &values {
        let mut count = |min, max, fallback| read::integer(report, value, min, max).map_or(fallback, |n| n as u32);
        match *key {
            "processes" => template.processes = count(16, 32_768, template.processes),
            "pool" => template.pool = count(0, MAX_POOL_SIZE, template.pool),
            "max_per_owner" => template.max_per_owner = count(1, MAX_PER_OWNER, template.max_per_owner),
            "cpus" => template.nano_cpus = read::cpus(report, value).unwrap_or(template.nano_cpus),
            "home_size" => template.home_bytes = read::size(report, value).unwrap_or(template.home_bytes),
            "tmp_size" => template.tmp_bytes = read::size(report, value).unwrap_or(template.tmp_bytes),
            "ttl" => template.ttl_ms = milliseconds(report, value).unwrap_or(template.ttl_ms),
            "max_ttl" => template.max_ttl_ms = milliseconds(report, value).unwrap_or(template.max_ttl_ms),
            "egress" => template.egress = egress(report, value),
            "runtime" => template.runtime = read::text(report, value),
            // The remaining keys belong to the template's service.
            _ => {}
        }
    }
    if !is_set("ttl") {
        template.ttl_ms = template.ttl_ms.min(template.max_ttl_ms);
    }
    if let Some((keys, problem)) = problem(&template) {
        let invalid_entry = values.iter().find(|(key, _)| keys.contains(key));
        report.invalid(invalid_entry.map_or(field, |(_, value)| value), problem);
    }
    template
}

/// Returns the template's first validation error and the keys that it applies to.
fn problem(template: &SandboxTemplate) -> Option<(&'static [&'static str], &'static str)> {
    if template.memory_bytes < MIN_MEMORY_BYTES {
        Some((&["memory"], "`memory` must be at least 16m"))
    } else if template.nano_cpus < 10_000_000 {
        Some((&["cpus"], "`cpus` must be at least 0.01"))
    } else if template.home_bytes == 0 || template.tmp_bytes == 0 {
        Some((&["home_size", "tmp_size"], "`home_size` and `tmp_size` must be greater than 0"))
    } else if template.home_bytes.saturating_add(template.tmp_bytes) >= template.memory_bytes {
        Some((
            &["home_size", "tmp_size"],
            "`home_size` and `tmp_size` count toward `memory`; set `memory` higher than their sum",
        ))
    } else if template.ttl_ms == 0 || template.ttl_ms > template.max_ttl_ms {
        Some((&["ttl", "max_ttl"], "`ttl` must be greater than 0 and at most `max_ttl`, which defaults to 24h"))
    } else if template.runtime.as_ref().is_some_and(String::is_empty) {
        Some((&["runtime"], "`runtime` is empty; specify a runtime such as runsc"))
    } else {
        None
    }
}

fn milliseconds(report: &mut Report<'_>, field: &Field<'_>) -> Option<u64> {
    read::long_duration(report, field).map(|time| time.as_millis() as u64)
}

fn egress(report: &mut Report<'_>, field: &Field<'_>) -> Egress {
    let mut egress = Egress::default();
    let items = read::texts(report, field, true);
    for (item, text) in &items {
        let range = text.parse::<Ipv4Net>().ok().or_else(|| text.parse::<std::net::Ipv4Addr>().ok().map(Ipv4Net::from));
        match (text.as_str(), range) {
            ("none", _) if items.len() == 1 => {}
            ("internet", _) => egress.internet = true,
            (_, Some(range)) if range.network().is_link_local() => {
                report.invalid(
                    item,
                    "sandboxes cannot access link-local addresses, because cloud metadata endpoints expose \
                     credentials there",
                );
            }
            (_, Some(range)) => egress.ranges.push(range.trunc()),
            (_, None) => {
                report.wrong_type(item, "`none` on its own, `internet`, or an IPv4 range such as 203.0.113.0/24")
            }
        }
    }
    egress.ranges.sort();
    egress.ranges.dedup();
    if egress.ranges.len() > Egress::MAX_RANGES {
        report.too_large(field, "ranges", Egress::MAX_RANGES);
    }
    egress
}
