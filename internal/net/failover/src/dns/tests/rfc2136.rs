//! Tests dynamic updates against Knot.

use std::time::Duration;

use jaco_testkit::{Knot, dead_address};
use jaco_types::ErrorCode::{Conflict, DnsNameNotFound, ProviderFailed, ValidationFailed};
use jaco_types::{DnsName, NodeState};
use tokio::time::Instant;

use super::{ALL, CALLER, Cluster, FIRST_TWO, WWW, ZONE};

async fn start(records: &str) -> Option<(Cluster, Knot)> {
    let (knot, cluster) = (Knot::start(records).await?, Cluster::new());
    cluster.login([ZONE, "rfc2136", &knot.address.to_string(), Knot::KEY]).await.unwrap();
    Some((cluster, knot))
}

#[tokio::test]
async fn a_rejected_login_gives_its_reason_and_keeps_the_earlier_key() {
    let Some((cluster, knot)) = start("").await else { return };
    let (server, dead) = (knot.address.to_string(), dead_address().to_string());
    let (server, other_name) = (server.as_str(), Knot::KEY.replace("jaco:", "other:"));
    let (_, secret) = Knot::KEY.split_once(':').unwrap();
    let cases = [
        (ZONE, server, "jaco:d3Jvbmcgc2VjcmV0", ProviderFailed, "secret is wrong"),
        (ZONE, server, other_name.as_str(), ProviderFailed, "no TSIG key with this name"),
        ("locked.example", server, Knot::KEY, ProviderFailed, "may update the zone"),
        ("unknown.example", server, Knot::KEY, ProviderFailed, "primary server"),
        (ZONE, dead.as_str(), Knot::KEY, ProviderFailed, "no response"),
        (ZONE, server, secret, ValidationFailed, "invalid TSIG key"),
        (ZONE, Knot::KEY, Knot::KEY, ValidationFailed, "HOST:PORT"),
        (Knot::KEY, server, Knot::KEY, ValidationFailed, "invalid DNS name"),
    ];
    for (zone, server, key, code, reason) in cases {
        let error = cluster.rejects(cluster.login([zone, "rfc2136", server, key]), code, reason).await;
        assert!(!error.contains(key.rsplit(':').next().unwrap()), "{error}");
    }
    assert_eq!(knot.serial(), 1);
    cluster.assert_is_encrypted(secret);
    cluster.add(WWW, 30).await.unwrap();
}

#[tokio::test]
async fn a_dead_node_is_removed_and_foreign_records_stay() {
    let records = "www A 203.0.113.9\nwww AAAA 2001:db8::9\nwww TXT kept\nmail A 192.0.2.3";
    let Some((cluster, knot)) = start(records).await else { return };
    assert_eq!(cluster.add(WWW, 30).await.unwrap().foreign_addresses, ["203.0.113.9", "2001:db8::9"]);
    assert_eq!(knot.query(WWW, "A"), format!("{ALL} 203.0.113.9"));
    cluster.set_state(3, NodeState::Unreachable);
    let start = Instant::now();
    cluster.lead(cluster.until_published(FIRST_TWO)).await;
    // The leader takes 3 of the 15 seconds to mark a node unreachable.
    assert!(start.elapsed() < Duration::from_secs(12));
    assert_eq!(knot.query(WWW, "A"), format!("{FIRST_TWO} 203.0.113.9"));
    assert_eq!([knot.query(WWW, "AAAA"), knot.query(WWW, "TXT")], ["2001:db8::9", "\"kept\""]);
    assert_eq!((knot.query("mail.shop.example", "A").as_str(), knot.serial()), ("192.0.2.3", 3));
}

#[tokio::test]
async fn a_name_that_cannot_be_published_changes_nothing() {
    let Some((cluster, knot)) = start("alias CNAME www\nwww A 203.0.113.9").await else { return };
    cluster.rejects(cluster.add("alias.shop.example", 30), ProviderFailed, "CNAME").await;
    cluster.rejects(cluster.add("myshop.example", 30), DnsNameNotFound, "jaco dns login").await;
    cluster.rejects(cluster.add(WWW, 0), ValidationFailed, "TTL").await;
    (1..=3).for_each(|node| cluster.set_state(node, NodeState::Down));
    cluster.rejects(cluster.add(WWW, 30), Conflict, "no node is ready").await;
    assert_eq!(knot.serial(), 1);
}

#[tokio::test]
async fn a_wildcard_can_be_managed_or_overridden() {
    let Some((cluster, knot)) = start("* A 203.0.113.9\n* A 192.0.2.1").await else { return };
    assert!(cluster.add(WWW, 30).await.unwrap().foreign_addresses.is_empty());
    assert_eq!([knot.query(WWW, "A"), knot.query("x.shop.example", "A")], [ALL, "192.0.2.1 203.0.113.9"]);
    assert_eq!(cluster.add("*.shop.example", 30).await.unwrap().foreign_addresses, ["203.0.113.9"]);
    assert_eq!(knot.query("x.shop.example", "A"), format!("{ALL} 203.0.113.9"));
}

#[tokio::test]
async fn a_paused_name_is_left_alone_until_it_is_added_again() {
    let Some((cluster, knot)) = start("").await else { return };
    cluster.add(ZONE, 30).await.unwrap();
    cluster.add(WWW, 30).await.unwrap();
    cluster.put(DnsName { is_paused: true, ..cluster.name(ZONE) });
    cluster.drain(3);
    cluster.lead(cluster.until_published(FIRST_TWO)).await;
    assert_eq!([knot.query(ZONE, "A"), knot.query(WWW, "A")], [ALL, FIRST_TWO]);
    assert_eq!(cluster.add(ZONE, 30).await.unwrap().state, "active");
    assert_eq!(knot.query(ZONE, "A"), FIRST_TWO);
}

#[tokio::test]
async fn logout_requires_removing_the_names_whose_records_stay() {
    let Some((cluster, knot)) = start("").await else { return };
    cluster.add(WWW, 30).await.unwrap();
    cluster.rejects(cluster.dns.logout(ZONE, CALLER), Conflict, WWW).await;
    cluster.dns.remove(WWW, CALLER).await.unwrap();
    cluster.dns.logout(ZONE, CALLER).await.unwrap();
    cluster.rejects(cluster.dns.logout(ZONE, CALLER), DnsNameNotFound, ZONE).await;
    assert_eq!(knot.query(WWW, "A"), ALL);
}
