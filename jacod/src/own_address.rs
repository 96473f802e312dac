//! Keeps the address that a node has chosen for itself, and notices when the machine loses it.

use std::net::IpAddr;
use std::time::Duration;

use crate::config::{Config, Earlier, Interface, candidates, interfaces};

/// Time between two looks at the interfaces. An address must be gone at two of them: a renewal of a lease may drop it for a moment.
const INTERVAL: Duration = Duration::from_secs(5);

/// Notes the address for the next start.
pub(crate) fn keep(config: &Config) {
    if let IpAddr::V4(address) = config.cluster_addr.ip()
        && let Err(error) = Earlier::keep(&config.data_dir, address)
    {
        tracing::warn!(%error, "the node's address cannot be noted; it may have another one after a restart");
    }
}

/// Tells the operator about the choice, if there was one to make.
pub(crate) fn note_on_choice(config: &Config) -> String {
    note(config, &interfaces().unwrap_or_default()).unwrap_or_default()
}

fn note(config: &Config, interfaces: &[Interface]) -> Option<String> {
    let own = config.cluster_addr.ip();
    let others = candidates(interfaces).into_iter().filter(|other| other.address != own);
    let others: Vec<String> = others.map(|Interface { name, address }| format!("{address} ({name})")).collect();
    (config.is_address_chosen && config.advertise_ip.is_none() && !others.is_empty()).then(|| {
        format!(
            "this node uses the address {own}, and also has {}. If other nodes do not reach it there, set listen_addr and \
             cluster_addr in jacod.yaml, and restart jacod",
            others.join(", ")
        )
    })
}

/// Completes when the machine has lost the chosen address and has another one. The daemon must then start anew.
pub(crate) async fn until_replaced(config: &Config) {
    let own = config.cluster_addr.ip();
    if !own.is_ipv4() || own.is_loopback() {
        return std::future::pending().await;
    }
    let mut misses = 0_u32;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Ok(present) = interfaces() else { continue };
        misses = if present.iter().any(|interface| interface.address == own) { 0 } else { misses.saturating_add(1) };
        if misses >= 2 && config.is_address_chosen && !candidates(&present).is_empty() {
            return;
        }
        if misses == 2 {
            tracing::warn!(address = %own, "this machine no longer has the node's address; see cluster_addr in jacod.yaml");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Surroundings;

    #[test]
    fn the_other_candidates_are_named_unless_the_file_has_chosen() {
        let interfaces = [("eth0", [10, 0, 0, 1]), ("eth1", [10, 1, 0, 1])]
            .map(|(name, address)| Interface { name: name.into(), address: address.into() });
        let around = Surroundings { system_hostname: "a".into(), interfaces: interfaces.to_vec(), log_override: None };
        let note_with = |text, interfaces| note(&Config::parse(text, &around).unwrap(), interfaces);
        assert!(
            note_with("", &interfaces).unwrap().contains("uses the address 10.0.0.1, and also has 10.1.0.1 (eth1)")
        );
        assert_eq!(
            [note_with("", &interfaces[..1]), note_with("cluster_addr: 10.0.0.1:7001", &interfaces)],
            [None, None]
        );
    }
}
