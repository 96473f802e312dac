use futures_util::FutureExt;
use jaco_testkit::deployment_spec;

use super::*;
use crate::testing::{TestCluster, service};

fn shop(replicas: u32) -> (TestCluster, NameTable) {
    let cluster = TestCluster::new(3, "10.244.0.0/16");
    cluster.run(deployment_spec("shop", [("web", service(replicas, "{}")), ("db", service(1, "{}"))]));
    let table = cluster.world(&Default::default()).names;
    (cluster, table)
}

/// Passes an update through its encoding to a resolver.
fn deliver(updates: &mut DnsUpdates, resolver: &DnsService) {
    let json = serde_json::to_string(&updates.next().now_or_never().unwrap()).unwrap();
    let sockets = (0..20).find_map(|_| DnsSockets::bind(0).ok()).unwrap();
    resolver.update(serde_json::from_str(&json).unwrap(), sockets).unwrap();
    updates.confirm(resolver.resolved().borrow().clone());
}

#[tokio::test]
async fn the_resolver_gets_the_same_names_and_only_when_they_change() {
    let (link, resolver) = (ResolverLink::default(), DnsService::new(Vec::new(), Duration::ZERO));
    let mut updates = link.subscribe();
    assert!(updates.next().now_or_never().is_none(), "the daemon has no names yet");
    let (_, table) = shop(3);
    link.publish(&table);
    assert!(link.until_served().now_or_never().is_none());
    deliver(&mut updates, &resolver);
    assert!(link.until_served().now_or_never().is_some() && resolver.is_running());
    let received = Arc::clone(&resolver.table.borrow());
    assert!(!table.by_address.is_empty() && received.by_address == table.by_address);
    assert!(received.by_subnet == table.by_subnet && received.all_services == table.all_services);

    link.publish(&shop(3).1);
    assert!(updates.next().now_or_never().is_none());
    link.publish(&shop(2).1);
    assert!(updates.next().now_or_never().is_some_and(|update| update.names.is_some()));
}

#[tokio::test]
async fn resolved_addresses_survive_a_restart_of_either_side() {
    let (cluster, table) = shop(3);
    let first = DnsService::new(Vec::new(), Duration::ZERO);
    let (client, _) = table.client(cluster.address("shop-web-0")).unwrap();
    let client = crate::dns::table::Client { container: "c".to_owned(), ..client.clone() };
    first.tracker.resolved.send_modify(|resolved| resolved.assume_all_resolved(&client));
    let expected = first.resolved().borrow().clone();
    assert_ne!(expected, ResolvedAddresses::default());

    let new_daemon = ResolverLink::default();
    new_daemon.publish(&table);
    deliver(&mut new_daemon.subscribe(), &first);
    let new_resolver = DnsService::new(Vec::new(), Duration::ZERO);
    deliver(&mut new_daemon.subscribe(), &new_resolver);
    assert_eq!(*new_resolver.resolved().borrow(), expected);
}
