//! Tests changes that are committed between a decision of the issuer and its write.

use jaco_certificates::{Change, LETS_ENCRYPT};
use jaco_state::{Store, Transaction, Write};
use jaco_testkit::{DisturbedStore, claim, route};
use jaco_types::{Claim, ClaimKind, DashboardSite, Kind, ManagedCertificate, Route, RouteTls};

use crate::leader::{Leader, domain};

fn deletes(transaction: &Transaction, deleted: Kind) -> bool {
    transaction.writes.iter().any(|write| matches!(write, Write::Delete { kind, .. } if *kind == deleted))
}

/// Ends the use of the certificate of `a.lan`, and commits `comeback` just before the deletion.
async fn assert_certificate_stays(comeback: Transaction) {
    let mut leader = Leader::new();
    let store = DisturbedStore::new(leader.store.clone());
    store.overtake(
        |proposal| deletes(proposal, Kind::ManagedCertificate),
        move |store| _ = store.commit(comeback).unwrap(),
    );
    leader.lead(LETS_ENCRYPT, |issuer| issuer.store = store).await;
    leader.change(Change::Authority { domains: vec![domain("lan")], replace: false }).await.unwrap();
    leader.route("a.lan", RouteTls::Internal);
    let serial = leader.issued("a.lan", "").await.serial;

    leader.route("a.lan", RouteTls::Off);
    leader.passes().await;
    let view = leader.store.view();
    assert!(view.certificate_domains().contains_key(&domain("a.lan")), "no deletion was proposed");
    let issued = view.get::<ManagedCertificate>("a.lan").and_then(|record| record.issued.as_ref());
    assert_eq!(issued.map(|issued| &issued.serial), Some(&serial));
}

#[tokio::test]
async fn a_route_that_comes_back_during_the_deletion_keeps_its_certificate() {
    let mut apply = Transaction::new("local");
    apply.put(Route { tls: RouteTls::Internal, ..route("a.lan", "d", "s", 80) });
    apply.put(Claim { detail: RouteTls::Internal.as_str().to_owned(), ..claim(ClaimKind::Domain, "a.lan", "d") });
    assert_certificate_stays(apply).await;
}

#[tokio::test]
async fn a_dashboard_that_takes_the_domain_during_the_deletion_keeps_its_certificate() {
    let mut setting = Transaction::new("local");
    setting.put(DashboardSite { domain: Some(domain("a.lan")), tls: RouteTls::Internal, serves_api: false });
    assert_certificate_stays(setting).await;
}
