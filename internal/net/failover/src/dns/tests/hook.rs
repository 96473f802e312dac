//! Tests the calls that a DNS hook receives.

use std::process::Command;
use std::time::Duration;

use jaco_state::Leadership;
use jaco_types::Domain;
use jaco_types::ErrorCode::{ProviderFailed, ValidationFailed};

use super::{Cluster, FIRST_TWO, WWW, ZONE};

/// A child process writes the file. If this process did, a concurrent fork could inherit it and make it "busy".
fn install(cluster: &Cluster, script: &str) {
    let mut shell = Command::new("sh");
    shell.args(["-c", r#"printf '#!/bin/sh\n%s\n' "$0" >dns && chmod +x dns"#, script]);
    assert!(shell.current_dir(cluster.hooks.path()).status().unwrap().success());
}

#[tokio::test]
async fn a_hook_that_cannot_list_records_is_rejected() {
    let cluster = Cluster::new();
    cluster.rejects(cluster.login([ZONE, "hook", "/bin/true", ""]), ValidationFailed, "file name").await;
    cluster.rejects(cluster.login([ZONE, "hook", "dns", ""]), ProviderFailed, "cannot run hook").await;
    for (script, reason) in [("echo token expired; exit 1", "token expired"), ("echo ok", "only IP addresses")] {
        install(&cluster, script);
        cluster.rejects(cluster.login([ZONE, "hook", "dns", ""]), ProviderFailed, reason).await;
    }
}

#[tokio::test]
async fn only_the_leader_calls_the_hook_and_it_adds_before_it_removes() {
    let cluster = Cluster::new();
    install(&cluster, r#"if [ $1 = list ]; then echo 192.0.2.3; echo 203.0.113.9; else echo "$*" >>$0.log; fi"#);
    let log = cluster.hooks.path().join("dns.log");
    cluster.login([ZONE, "hook", "dns", ""]).await.unwrap();
    assert_eq!(cluster.add(WWW, 30).await.unwrap().foreign_addresses, ["203.0.113.9"]);
    std::fs::remove_file(&log).unwrap();
    cluster.drain(3);
    cluster.store.set_leadership(Leadership::Follower { leader: None });
    cluster.lead(tokio::time::sleep(Duration::from_millis(300))).await;
    assert!(!log.exists());
    cluster.store.set_leadership(Leadership::Leader { term: 2 });
    cluster.lead(cluster.until_published(FIRST_TWO)).await;
    let wildcard = Domain::new("*.shop.example").unwrap();
    Box::pin(cluster.dns.add_challenge(&wildcard, "proof")).await.unwrap();
    Box::pin(cluster.dns.remove_challenge(&wildcard, "proof")).await.unwrap();
    let expected = [
        "add www.shop.example A 192.0.2.1 30",
        "add www.shop.example A 192.0.2.2 30",
        "remove www.shop.example A 192.0.2.3 30",
        "add _acme-challenge.shop.example TXT proof 60",
        "remove _acme-challenge.shop.example TXT proof 60",
    ];
    assert_eq!(Vec::from_iter(std::fs::read_to_string(log).unwrap().lines()), expected);
}
