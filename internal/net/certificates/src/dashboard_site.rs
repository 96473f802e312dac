//! Reads and changes the dashboard domain settings. Does no I/O.

use std::net::IpAddr;

use jaco_state::{Transaction, View};
use jaco_types::{CLUSTER_KEY, Claim, ClaimKind, ClusterMeta, DashboardLogin, DashboardSite, Domain, Route, RouteTls};

use crate::error::{SettingError, SettingProblem};

/// The common prefix of the dashboard setting keys.
pub(crate) const PREFIX: &str = "dashboard_";

pub(crate) fn site_of(view: &View) -> DashboardSite {
    view.get(CLUSTER_KEY).cloned().unwrap_or_default()
}

/// Returns the dashboard settings by key.
pub fn dashboard_settings(view: &View) -> [(&'static str, String); 3] {
    settings_of(&site_of(view))
}

pub(crate) fn settings_of(site: &DashboardSite) -> [(&'static str, String); 3] {
    [
        ("dashboard_api", site.serves_api.to_string()),
        ("dashboard_domain", site.domain.as_ref().map(ToString::to_string).unwrap_or_default()),
        ("dashboard_tls", site.tls.as_str().to_owned()),
    ]
}

pub(crate) fn set_one(site: &mut DashboardSite, key: &str, value: &str) -> Result<(), SettingProblem> {
    match (key, value) {
        ("dashboard_api", "true") => site.serves_api = true,
        ("dashboard_api", "false" | "") => site.serves_api = false,
        ("dashboard_api", _) => return Err(SettingProblem::NotBoolean),
        ("dashboard_tls", "auto" | "") => site.tls = RouteTls::Auto,
        ("dashboard_tls", "internal") => site.tls = RouteTls::Internal,
        ("dashboard_tls", "off") => site.tls = RouteTls::Off,
        ("dashboard_tls", _) => return Err(SettingProblem::InvalidTlsMode),
        ("dashboard_domain", "") => site.domain = None,
        ("dashboard_domain", _) => {
            if value.contains('*') || value.parse::<IpAddr>().is_ok() {
                return Err(SettingProblem::InvalidDomain);
            }
            site.domain = Some(Domain::new(&value.to_ascii_lowercase()).map_err(|_| SettingProblem::InvalidDomain)?);
        }
        _ => return Err(SettingProblem::UnknownDashboardKey),
    }
    Ok(())
}

/// Writes the record if it has changed.
pub(crate) fn write(transaction: &mut Transaction, view: &View, site: DashboardSite) -> Result<(), SettingError> {
    let before = site_of(view);
    if site == before {
        return Ok(());
    }
    if !view.cluster().is_some_and(ClusterMeta::has_dashboard_site) {
        return Err(SettingError::DashboardUpgradePending);
    }
    if site.domain != before.domain {
        check_no_route(transaction, view, &site)?;
        // End all logins, because browsers would send their cookies to whatever serves the old domain next.
        delete_logins(transaction, view, view.list());
    }
    transaction.check_unchanged::<DashboardSite>(CLUSTER_KEY, view.version::<DashboardSite>(CLUSTER_KEY)).put(site);
    Ok(())
}

/// Deletes these browser sessions and login links.
pub fn delete_logins<'a>(
    transaction: &mut Transaction,
    view: &View,
    logins: impl IntoIterator<Item = &'a DashboardLogin>,
) {
    for DashboardLogin { hash, .. } in logins {
        // Fail if a login link is redeemed concurrently, because its new browser session would not be deleted.
        transaction.check_unchanged::<DashboardLogin>(hash, view.version::<DashboardLogin>(hash));
        transaction.delete::<DashboardLogin>(hash);
    }
}

fn check_no_route(transaction: &mut Transaction, view: &View, site: &DashboardSite) -> Result<(), SettingError> {
    let Some(domain) = &site.domain else { return Ok(()) };
    if let Some(route) = view.list::<Route>().find(|route| site.collides_with(&route.domain, route.tls)) {
        return Err(SettingError::DashboardDomainTaken {
            domain: route.domain.clone(),
            owner: route.deployment.clone(),
        });
    }
    // Fail if a concurrent apply adds a route for this domain or its wildcard. Such an apply writes the `Claim` record
    // that reserves the domain.
    let wildcard = domain.as_str().split_once('.').map(|(_, base)| format!("*.{base}"));
    for name in [domain.to_string()].into_iter().chain(wildcard) {
        let key = Claim::key_of(ClaimKind::Domain, &name);
        transaction.check_unchanged::<Claim>(key.as_str(), view.version::<Claim>(&key));
    }
    Ok(())
}
