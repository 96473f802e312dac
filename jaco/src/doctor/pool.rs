//! Checks that no other network on this host overlaps the container address pool, without side effects.

use ipnet::Ipv4Net;

use super::facts::{Addresses, Config, NetworkUser, UsedNetwork};
use super::report::{Check, Severity};

/// The maximum number of overlapping networks to list. The rest are only counted.
const MAX_NAMES: usize = 5;

pub fn check(addresses: &Addresses, config: &Config) -> Check {
    let name = "ipam_pool".to_owned();
    let Some(pool) = addresses.pool else {
        let details = "not checked: the configured value is not a valid network".to_owned();
        let fix = Some("see the config check".to_owned());
        return Check { name, result: Severity::Warning, details, fix };
    };
    let overlapping: Vec<String> =
        foreign_networks(&addresses.used_networks).filter(|used| overlap(pool, used.network)).map(describe).collect();
    if overlapping.is_empty() {
        return Check { name, result: Severity::Ok, details: format!("{pool} is free"), fix: None };
    }
    let omitted = overlapping.len().saturating_sub(MAX_NAMES);
    let mut listed = overlapping.iter().take(MAX_NAMES).cloned().collect::<Vec<_>>().join(", ");
    if omitted > 0 {
        listed += &format!(" and {omitted} more");
    }
    let new_pool_advice = match free_pool(&addresses.used_networks) {
        Some(free) => format!("set `ipam_pool: {free}` in {}", config.path.display()),
        None => format!("set ipam_pool in {} to an unused network", config.path.display()),
    };
    let fix = format!(
        "before `jaco cluster init`, {new_pool_advice}. In an existing cluster the pool cannot change, so remove the \
         overlapping networks (docker network rm)"
    );
    Check { name, result: Severity::Warning, details: format!("{pool} overlaps {listed}"), fix: Some(fix) }
}

/// Skips the routes of Docker and JACO networks. Docker networks are already listed by name, and JACO networks are
/// expected to be in the pool.
fn foreign_networks(used: &[UsedNetwork]) -> impl Iterator<Item = &UsedNetwork> {
    used.iter().filter(|used| match &used.user {
        NetworkUser::Docker(_) => true,
        NetworkUser::Route(interface) => !["br-", "docker", "jaco"].iter().any(|prefix| interface.starts_with(prefix)),
    })
}

fn describe(used: &UsedNetwork) -> String {
    match &used.user {
        NetworkUser::Docker(name) => format!("Docker network {name} ({})", used.network),
        NetworkUser::Route(interface) => format!("the route to {} via {interface}", used.network),
    }
}

fn overlap(left: Ipv4Net, right: Ipv4Net) -> bool {
    left.contains(&right.network()) || right.contains(&left.network())
}

/// Returns a /16 network that is unused on this host. 10.243 is reserved for the WireGuard mesh.
fn free_pool(used: &[UsedNetwork]) -> Option<Ipv4Net> {
    let candidates = (244..=255).chain(128..=242).map(|second| [10, second]);
    let candidates = candidates.chain((16..=31).rev().map(|second| [172, second]));
    candidates
        .filter_map(|[first, second]| Ipv4Net::new([first, second, 0, 0].into(), 16).ok())
        .find(|candidate| !used.iter().any(|used| overlap(*candidate, used.network)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::facts::FileState;

    fn checked(used: &[(&str, NetworkUser)]) -> Check {
        let used = used.iter().map(|(network, by)| UsedNetwork { network: network.parse().unwrap(), user: by.clone() });
        let addresses = Addresses { pool: "10.244.0.0/16".parse().ok(), used_networks: used.collect() };
        check(&addresses, &Config { path: "/etc/jaco/jacod.yaml".into(), file: FileState::Present })
    }

    #[test]
    fn overlapping_networks_and_routes_are_named_with_a_free_pool() {
        let docker = |name: &str| NetworkUser::Docker(name.to_owned());
        let route = |name: &str| NetworkUser::Route(name.to_owned());
        assert_eq!(
            checked(&[("172.17.0.0/16", docker("bridge")), ("192.168.1.0/24", route("eth0"))]).result,
            Severity::Ok
        );

        let found = checked(&[("10.244.3.0/24", docker("shop")), ("10.245.0.0/20", route("wg0"))]);
        assert_eq!(found.result, Severity::Warning);
        assert_eq!(found.details, "10.244.0.0/16 overlaps Docker network shop (10.244.3.0/24)");
        assert!(found.fix.unwrap().contains("`ipam_pool: 10.246.0.0/16`"));

        let found = checked(&[("10.0.0.0/8", route("tun0"))]);
        assert!(found.details.contains("10.0.0.0/8 via tun0"), "{found:?}");
        assert!(found.fix.unwrap().contains("`ipam_pool: 172.31.0.0/16`"));
    }

    #[test]
    fn routes_of_docker_and_jaco_interfaces_are_ignored() {
        let route = |name: &str| NetworkUser::Route(name.to_owned());
        assert_eq!(
            checked(&[("10.244.0.0/26", route("br-1a2b")), ("10.244.1.0/26", route("jaco0"))]).result,
            Severity::Ok
        );
    }
}
