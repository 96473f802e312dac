//! Saves the address that a node selected for itself, and detects when the host loses it.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use jaco_network::InterfaceWatch;

use crate::config::{Config, Interface, PreviousAddress, candidates, choose_address, interfaces, is_fallback};

/// The interval between interface checks. An address must be missing in two checks, because a DHCP lease renewal may
/// drop it briefly.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum wait for an interface change while the node has its address. The check after this timeout only retries a
/// failed save of the address.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);

/// Saves the address for the next start.
pub(crate) fn save(config: &Config) {
    if let IpAddr::V4(address) = config.cluster_addr.ip()
        && let Err(error) = PreviousAddress::save(&config.data_dir, address, &interfaces().unwrap_or_default())
    {
        tracing::debug!(%error, "cannot save the node's address; the node may use a different one after a restart");
    }
}

/// Returns a note that tells the operator which address was selected, if there were several candidates.
pub(crate) fn selection_note(config: &Config) -> String {
    note(config, &interfaces().unwrap_or_default()).unwrap_or_default()
}

fn note(config: &Config, interfaces: &[Interface]) -> Option<String> {
    let current = config.cluster_addr.ip();
    let alternatives = candidates(interfaces).into_iter().filter(|other| other.address != current);
    let alternatives: Vec<String> =
        alternatives.map(|Interface { name, address }| format!("{address} ({name})")).collect();
    (config.is_address_auto_selected && config.advertise_ip.is_none() && !alternatives.is_empty()).then(|| {
        format!(
            "this node uses the address {current}, and also has {}; if other nodes cannot reach the selected address, \
             set listen_addr and cluster_addr in jacod.yaml and restart jacod",
            alternatives.join(", ")
        )
    })
}

/// Returns the address that the next start would select, if that warrants a restart: the node's own address is back, or
/// a new one has replaced it.
fn replacement(config: &Config, present: &[Interface]) -> Option<Ipv4Addr> {
    if !config.is_address_auto_selected {
        return None;
    }
    let current = config.cluster_addr.ip();
    let previous = PreviousAddress::read(&config.data_dir);
    let next = choose_address(present, previous)?;
    if next == current {
        return None;
    }
    let has_current = present.iter().any(|interface| interface.address == current);
    let is_new = present.iter().any(|interface| interface.address == next && !is_fallback(&config.data_dir, interface));
    let is_back = previous == PreviousAddress::Address(next);
    let is_replaced = !has_current && is_new;
    (is_back || is_replaced).then_some(next)
}

/// Completes with the new address when the daemon must restart to use it.
pub(crate) async fn until_replaced(config: &Config) -> Ipv4Addr {
    let current = config.cluster_addr.ip();
    if !current.is_ipv4() || current.is_loopback() {
        return std::future::pending().await;
    }
    let mut previous_next = None;
    let mut had_current = true;
    let mut pending_watch: Option<InterfaceWatch> = None;
    loop {
        until_next_check(pending_watch.take().map(InterfaceWatch::changed)).await;
        // Start watching before the check, so that no change is missed in between.
        let watch = InterfaceWatch::begin();
        let Ok(present) = interfaces() else { continue };
        let next = replacement(config, &present);
        if next == previous_next
            && let Some(address) = next
        {
            return address;
        }
        let has_current = present.iter().any(|interface| interface.address == current);
        if has_current && PreviousAddress::read(&config.data_dir) != PreviousAddress::Nothing {
            save(config);
        } else if !has_current && had_current {
            tracing::warn!(address = %current, "this host no longer has the node's address; see cluster_addr in jacod.yaml");
        }
        if has_current && next.is_none() {
            pending_watch = watch.ok();
        }
        previous_next = next;
        had_current = has_current;
    }
}

/// Waits for the next check, which is always delayed after a change. A new address may appear just before the old one
/// is removed, and an immediate check would save it as a secondary address.
async fn until_next_check(change: Option<impl Future<Output = ()>>) {
    if let Some(change) = change {
        let _elapsed = tokio::time::timeout(IDLE_INTERVAL, change).await;
    }
    tokio::time::sleep(CHECK_INTERVAL).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::HostEnvironment;

    #[tokio::test(start_paused = true)]
    async fn check_waits_for_a_change_to_settle() {
        for (change_after, check_after) in [(None, 5), (Some(20), 25), (Some(3600), 65)] {
            let begun = tokio::time::Instant::now();
            until_next_check(change_after.map(Duration::from_secs).map(tokio::time::sleep)).await;
            assert_eq!(begun.elapsed().as_secs(), check_after);
        }
    }

    #[test]
    fn node_switches_to_a_new_address_but_never_permanently_to_a_fallback() {
        let [lan, vpn, new] = [("eth0", [10, 0, 0, 1]), ("tailscale0", [100, 64, 0, 1]), ("eth0", [10, 0, 0, 2])]
            .map(|(name, address)| Interface { name: name.into(), address: address.into() });
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("node")).unwrap();
        let start = |interfaces: &[Interface]| {
            let environment =
                HostEnvironment { system_hostname: "a".into(), interfaces: interfaces.to_vec(), log_override: None };
            let config = Config::parse(&format!("data_dir: {}", directory.path().display()), &environment).unwrap();
            PreviousAddress::save(directory.path(), config.cluster_addr.ip().to_string().parse().unwrap(), interfaces)
                .unwrap();
            config
        };
        let both = [lan.clone(), vpn.clone()];
        let only_vpn = [vpn.clone()];
        let usual = start(&both);
        assert_eq!([replacement(&usual, &both), replacement(&usual, &only_vpn)], [None, None]);
        assert_eq!(replacement(&usual, &[new.clone(), vpn]), Some(new.address));
        let before_the_lease = start(&only_vpn);
        assert_eq!(
            [replacement(&before_the_lease, &only_vpn), replacement(&before_the_lease, &both)],
            [None, Some(lan.address)]
        );
    }

    #[test]
    fn other_candidates_are_listed_unless_the_file_sets_the_address() {
        let interfaces = [("eth0", [10, 0, 0, 1]), ("eth1", [10, 1, 0, 1])]
            .map(|(name, address)| Interface { name: name.into(), address: address.into() });
        let environment =
            HostEnvironment { system_hostname: "a".into(), interfaces: interfaces.to_vec(), log_override: None };
        let note_with = |text, interfaces| note(&Config::parse(text, &environment).unwrap(), interfaces);
        assert!(
            note_with("", &interfaces).unwrap().contains("uses the address 10.0.0.1, and also has 10.1.0.1 (eth1)")
        );
        assert_eq!(
            [note_with("", &interfaces[..1]), note_with("cluster_addr: 10.0.0.1:7001", &interfaces)],
            [None, None]
        );
    }
}
