//! Tests when plain HTTP is used, and which certificates are trusted.

use super::mock::{Fixture, Reply, Server, assert_message_contains, skip_seconds, with_login};
use crate::Upstream;

#[tokio::test]
async fn plain_http_is_only_for_an_insecure_registry() {
    let (fixture, registry) = (Fixture::new(), Server::plain(|_| Reply::new(200, "content")).await);
    let secure = Upstream { is_insecure: false, ..registry.upstream() };
    for _ in 0..2 {
        assert_eq!(fixture.manifest(&registry.upstream()).await.unwrap(), "content");
    }
    assert_eq!(registry.connections(), [true, false, false]);
    assert!(fixture.manifest(&secure).await.unwrap_err().is_unreachable());
    assert_eq!(registry.connections()[3..], [true]);
    assert_eq!(fixture.manifest(&registry.upstream()).await.unwrap(), "content");
}

#[tokio::test]
async fn secure_registry_cannot_redirect_to_plain_http() {
    let (fixture, plain) = (Fixture::new(), Server::plain(|_| Reply::new(200, "")).await);
    let url = plain.url.clone();
    let registry = Server::tls(move |request| match request.number {
        0 => Reply::redirect(&url),
        _ => Reply::challenge(&format!("Bearer realm=\"{url}\"")),
    })
    .await;
    fixture.trust(&registry);
    for subject in ["a redirect", "its token server"] {
        let error = fixture.blob(&with_login(registry.upstream(), "secret")).await.unwrap_err();
        assert_message_contains(&error, &format!("{subject} points to plain HTTP"));
    }
    assert!(plain.connections().is_empty());
}

#[tokio::test]
async fn ca_is_trusted_only_from_a_crt_file_in_the_registrys_own_directory() {
    let (fixture, registry) = (Fixture::new(), Server::tls(|_| Reply::new(200, "content")).await);
    fixture.install("localhost", "ca.crt", &registry.root);
    fixture.install(&registry.host, "ca.pem", &registry.root);
    let error = fixture.manifest(&registry.upstream()).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    assert_message_contains(&error, "UnknownIssuer");

    fixture.trust(&registry);
    fixture.install(&registry.host, "other.crt", "no certificate");
    skip_seconds(30).await;
    for is_insecure in [false, true] {
        assert_eq!(fixture.blob(&Upstream { is_insecure, ..registry.upstream() }).await.unwrap(), "content");
    }
    assert_eq!(registry.connections(), [true; 3]);
}

#[tokio::test]
async fn certificate_for_another_name_is_rejected() {
    let (fixture, registry) = (Fixture::new(), Server::certified_for("other.test", |_| Reply::new(200, "")).await);
    fixture.trust(&registry);
    assert_message_contains(&fixture.manifest(&registry.upstream()).await.unwrap_err(), "not valid for name");
    assert!(registry.requests().is_empty());
}

#[tokio::test]
async fn an_insecure_registry_that_has_only_https_is_reported_with_its_certificate() {
    let (fixture, registry) = (Fixture::new(), Server::tls(|_| Reply::new(200, "")).await);
    let error = fixture.manifest(&Upstream { is_insecure: true, ..registry.upstream() }).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    assert_message_contains(&error, "UnknownIssuer");
}

#[tokio::test]
async fn port_that_rejects_plain_http_is_left_to_docker() {
    let (fixture, registry) = (Fixture::new(), Server::plain(|_| Reply::new(400, "")).await);
    assert!(fixture.manifest(&registry.upstream()).await.unwrap_err().is_unreachable());
}
