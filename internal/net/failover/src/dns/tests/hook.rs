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
async fn a_hook_that_cannot_list_or_change_records_is_rejected() {
    let cluster = Cluster::new();
    cluster.rejects(cluster.login([ZONE, "hook", "/bin/true", ""]), ValidationFailed, "file name").await;
    cluster.rejects(cluster.login([ZONE, "hook", "dns", ""]), ProviderFailed, "cannot run hook").await;
    let cases = [
        ("echo token expired; exit 1", "token expired"),
        ("echo ok", "only IP addresses"),
        ("[ $1 = list ] || { echo read-only token; exit 1; }", "read-only token"),
    ];
    for (script, reason) in cases {
        install(&cluster, script);
        cluster.rejects(cluster.login([ZONE, "hook", "dns", ""]), ProviderFailed, reason).await;
    }
}

#[tokio::test]
async fn a_name_that_is_only_partly_published_is_rolled_back() {
    let cluster = Cluster::new();
    let script = r#"case $1$4 in list) ls $0.d;; add192.0.2.2) echo quota; exit 1;;
                    add*) touch $0.d/$4;; remove*) rm -f $0.d/$4;; esac"#;
    install(&cluster, script);
    let records = cluster.hooks.path().join("dns.d");
    std::fs::create_dir(&records).unwrap();
    std::fs::write(records.join("192.0.2.3"), "").unwrap();
    cluster.login([ZONE, "hook", "dns", ""]).await.unwrap();
    cluster.rejects(cluster.add(WWW, 30), ProviderFailed, "quota").await;
    let left = Vec::from_iter(std::fs::read_dir(records).unwrap().map(|record| record.unwrap().file_name()));
    assert_eq!(left, ["192.0.2.3"]);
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
