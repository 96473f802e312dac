//! Shows the routes, their certificates, and the addresses through which clients reach them.

use jaco_proto::v1;
use jaco_types::UserError;
use maud::{Markup, html};

use crate::components::{
    Row, Tone, empty_state, formatted_message, relative_time, section, state, table, text, truncation_notice,
};
use crate::request_context::{RequestContext, UserContext, deadline};
use crate::urls;

const MAX_ROWS: usize = 500;
const EXAMPLE: &str = "routes:\n  - {domain: shop.example.com, service: web, port: 80}";

pub(super) async fn load(context: &RequestContext, status: &v1::StatusResponse) -> Result<Markup, UserError> {
    let response = context.client.certificate_list(v1::ListCertificatesRequest::default(), deadline()).await?;
    Ok(html! {
        (render(&context.user, &status.routes, &response.certificates))
        @if let Some(status) = &status.failover { (failover(status)) }
    })
}

fn render(user: &UserContext, routes: &[v1::Route], certificate_list: &[v1::Certificate]) -> Markup {
    html! {
        h1 { "Routes" }
        div.card {
            @if routes.is_empty() {
                (empty_state("No routes yet. To route a domain to a service, add this to jaco.yaml and apply it:", EXAMPLE))
            } @else {
                (list(routes))
            }
        }
        (section("Certificates", &certificates(certificate_list, user.now_ms)))
    }
}

/// Renders a route's URL as a link, or as plain text if its domain is a wildcard.
pub(super) fn url(route: &v1::Route) -> Markup {
    let scheme = if route.tls == "off" { "http" } else { "https" };
    let name = format!("{}{}", route.domain, route.path.trim_end_matches('/'));
    html! {
        @if route.domain.contains('*') { (name) } @else { a href={ (scheme) "://" (name) } rel="noreferrer" { (name) } }
    }
}

pub(super) fn list(routes: &[v1::Route]) -> Markup {
    let row = |route: &v1::Route| {
        if route.is_for_sandboxes {
            return [
                url(route),
                html! { a href="/sandboxes" { "sandboxes of " (route.deployment) } },
                crate::components::empty_value(),
                text(&route.tls),
            ];
        }
        let tone = match (route.ready_replicas, route.total_replicas) {
            (_, 0) => Tone::Off,
            (0, _) => Tone::Bad,
            (ready, total) if ready < total => Tone::Warning,
            (_, _) => Tone::Good,
        };
        [
            url(route),
            html! { a href=(urls::deployment(&route.deployment)) { (route.deployment) "/" (route.service) } span.faint { ":" (route.port) } },
            state(tone, &format!("{} of {}", route.ready_replicas, route.total_replicas)),
            text(&route.tls),
        ]
    };
    html! {
        (table(["URL", "Service", "Replicas", "TLS"], routes.iter().take(MAX_ROWS).map(row)))
        (truncation_notice(routes.len(), MAX_ROWS, "jaco get routes"))
    }
}

fn certificates(certificate_list: &[v1::Certificate], now_ms: u64) -> Markup {
    if certificate_list.is_empty() {
        return empty_state(
            "No certificates yet. A certificate is issued automatically for each route that does not set `tls: off`.",
            "",
        );
    }
    let row = |certificate: &v1::Certificate| {
        let tone = match certificate.last_result.as_str() {
            "issued" if certificate.warning.is_some() => Tone::Warning,
            "issued" => Tone::Good,
            "pending" => Tone::Busy,
            "unused" => Tone::Off,
            _ => Tone::Bad,
        };
        let cells = [
            text(&certificate.domain),
            state(tone, &certificate.last_result),
            text(certificate.issuer.as_ref().unwrap_or(&certificate.environment)),
            relative_time(certificate.not_after_ms, now_ms),
        ];
        Row { cells, note: certificate.message.as_deref().or(certificate.warning.as_deref()).map(formatted_message) }
    };
    html! {
        (table(["Domain", "State", "Issuer", "Expires"], certificate_list.iter().take(MAX_ROWS).map(row)))
        (truncation_notice(certificate_list.len(), MAX_ROWS, "jaco certificate list"))
    }
}

fn failover(status: &v1::FailoverStatus) -> Markup {
    let note = |failure: &str| (!failure.is_empty()).then(|| formatted_message(failure));
    let badge = |word: &str| match word {
        "active" => state(Tone::Good, word),
        "moving" => state(Tone::Busy, word),
        "paused" => state(Tone::Off, word),
        _ => state(Tone::Bad, word),
    };
    let floating_ip = |ip: &v1::FloatingIp| Row {
        cells: [text(&ip.address), badge(&ip.state), text(&ip.hostname), text(ip.candidates.join(", "))],
        note: note(&ip.failure),
    };
    let dns_name = |name: &v1::DnsName| Row {
        cells: [text(&name.name), badge(&name.state), text(name.addresses.join(", ")), text(format!("{} s", name.ttl))],
        note: note(&name.failure),
    };
    html! {
        @if !status.floating_ips.is_empty() {
            (section("Floating IPs", &table(["Address", "State", "Node", "Candidates"], status.floating_ips.iter().map(floating_ip))))
        }
        @if !status.dns_names.is_empty() {
            (section("DNS records", &table(["Name", "State", "Addresses", "TTL"], status.dns_names.iter().map(dns_name))))
        }
    }
}
