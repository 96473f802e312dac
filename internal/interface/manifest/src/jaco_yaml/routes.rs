//! Parses the `routes` section of `jaco.yaml`.

use std::collections::BTreeMap;

use jaco_types::{Domain, ErrorCode, RouteOptions, RouteSpec, RouteTls};

use super::route_target::{port, service};
use super::{key, route_options};
use crate::reading::keys::Table;
use crate::reading::read;
use crate::reading::report::{Field, FieldPosition, Report, shorten};

/// A route and its position in the file.
#[derive(Debug, Clone)]
pub struct Route {
    /// The route spec. Its service is validated later, against the compose file.
    pub spec: RouteSpec,
    /// Position of the whole entry.
    pub(crate) position: FieldPosition,
}

static ROUTE: Table = Table {
    scope: "jaco.routes",
    keys: &[
        key("domain"),
        key("service"),
        key("port"),
        key("tls"),
        key("path"),
        key("strip_path"),
        key("allow"),
        key("rate_limit"),
        key("basic_auth"),
        key("forward_auth"),
        key("redirect"),
        key("headers"),
        key("max_body"),
        key("timeout"),
        key("sticky"),
        key("compress"),
        key("max_5xx"),
    ],
};

/// Parses the route list. Invalid entries are reported and skipped. A route without `tls` uses TLS if `acme` is
/// enabled.
pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>, acme: bool) -> Vec<Route> {
    let items = report.items(field);
    let routes: Vec<Route> = items.into_iter().filter_map(|item| route(report, &item, acme)).collect();
    check_unique(report, &routes);
    routes
}

fn route(report: &mut Report<'_>, field: &Field<'_>, acme: bool) -> Option<Route> {
    let mut domain = None;
    let mut service = None;
    let mut port = None;
    let mut tls = if acme { RouteTls::Auto } else { RouteTls::Off };
    let mut path = Some(String::new());
    let mut strip_path = false;
    let mut present_keys = Vec::new();
    let mut options = RouteOptions::default();
    for (key, value) in report.supported_fields(field, &ROUTE) {
        if !value.is_null() {
            present_keys.push(key);
        }
        match key {
            "domain" => domain = read::text(report, &value).and_then(|text| self::domain(report, &value, &text)),
            "service" => service = self::service(report, &value),
            "port" => port = self::port(report, &value),
            "tls" => tls = read::variant(report, &value, RouteTls::ALL, RouteTls::as_str).unwrap_or(tls),
            "path" => path = normalize_path(report, &value),
            "strip_path" => strip_path = read::boolean(report, &value).unwrap_or_default(),
            _ => route_options::read(report, key, &value, &mut options),
        }
    }
    for required in ["domain", "service", "port"] {
        if !present_keys.contains(&required) {
            report.invalid(field, format!("the route requires `{required}`"));
        }
    }
    let http_only_key = present_keys.iter().find(|key| !["domain", "service", "port", "tls", "allow"].contains(key));
    if let (RouteTls::Passthrough, Some(key)) = (tls, http_only_key) {
        report.invalid(field, format!("with `tls: passthrough`, the ingress cannot inspect requests; remove `{key}`"));
    }
    let spec = RouteSpec { domain: domain?, path: path?, service: service?, port: port?, tls, strip_path, options };
    let route_url = format!("{}://{}", if spec.tls == RouteTls::Off { "http" } else { "https" }, spec.domain);
    if spec.options.redirect.as_ref().is_some_and(|redirect| {
        spec.path.is_empty() && redirect.to.trim_end_matches('/').eq_ignore_ascii_case(&route_url)
    }) {
        report.invalid(
            field,
            "the route redirects to itself; remove `redirect`, because a domain with a certificate already \
             redirects HTTP to HTTPS",
        );
    }
    Some(Route { spec, position: field.position() })
}

fn domain(report: &mut Report<'_>, field: &Field<'_>, text: &str) -> Option<Domain> {
    Domain::new(text).map_err(|problem| report.invalid(field, problem.to_string())).ok()
}

/// Normalizes a path prefix. `/api`, `/api/` and `/api/*` are equivalent; `/` or an empty path is the catch-all.
fn normalize_path(report: &mut Report<'_>, field: &Field<'_>) -> Option<String> {
    let Some(text) = read::text(report, field) else {
        return field.scalar().map(|_| String::new());
    };
    let prefix = text.strip_suffix("/*").unwrap_or(&text).trim_end_matches('/');
    if !text.starts_with('/') {
        report.invalid(field, format!("a path must start with `/`; write {:?}", shorten(&format!("/{text}"))));
        return None;
    }
    let is_invalid = |c: char| c.is_whitespace() || c.is_control() || matches!(c, '?' | '#' | '*' | '\\');
    if prefix.contains("//") || prefix.split('/').any(|part| matches!(part, "." | "..")) || prefix.contains(is_invalid)
    {
        report.invalid(field, format!("{:?} is not a valid path prefix; use a prefix such as `/api`", shorten(&text)));
        return None;
    }
    Some(prefix.to_owned())
}

/// Checks that each domain has unique paths, at most one catch-all route, and a single TLS mode.
fn check_unique(report: &mut Report<'_>, routes: &[Route]) {
    let mut paths: BTreeMap<(&Domain, &str), ()> = BTreeMap::new();
    let mut modes: BTreeMap<&Domain, RouteTls> = BTreeMap::new();
    for Route { spec, position } in routes {
        if paths.insert((&spec.domain, &spec.path), ()).is_some() {
            if spec.path.is_empty() {
                let message = format!("{} has two routes without a path; add a `path` to one of them", spec.domain);
                report.error(ErrorCode::RouteMultipleCatchall, position, message);
            } else {
                report
                    .invalid(position, format!("duplicate route for {}{}; remove one of them", spec.domain, spec.path));
            }
        }
        if *modes.entry(&spec.domain).or_insert(spec.tls) != spec.tls {
            let message = format!(
                "the routes for {} use different `tls` modes; use the same mode for all routes of a domain",
                spec.domain
            );
            report.error(ErrorCode::RouteTlsMixed, position, message);
        }
        if spec.strip_path && spec.path.is_empty() {
            report.note("jaco.routes.strip_path", position, "`strip_path` has no effect without a `path`");
        }
    }
}
