//! Tests redirects, and what must not be sent along with them.

use super::mock::{Fixture, Reply, Request, Server, assert_message_contains, with_login};

const SIGNED: &str = "/SIGNED-path?signature=SIGNED";

/// Requires credentials, and then redirects.
fn redirect_to(location: String) -> impl Fn(&Request) -> Reply {
    move |request| match request.header("authorization") {
        "" => Reply::challenge("Basic"),
        _ if request.target == "/moved" => Reply::new(200, "content"),
        _ => Reply::redirect(&location),
    }
}

#[tokio::test]
async fn credentials_follow_a_redirect_within_the_registry() {
    let (fixture, registry) = (Fixture::new(), Server::plain(redirect_to("/moved".to_owned())).await);
    assert_eq!(fixture.blob(&with_login(registry.upstream(), "secret")).await.unwrap(), "content");
}

#[tokio::test]
async fn credentials_are_not_sent_to_another_host_or_port() {
    let fixture = Fixture::new();
    let echo = |request: &Request| Reply::new(200, &request.target);
    for storage in [Server::plain(echo).await, Server::tls(echo).await] {
        let registry = Server::plain(redirect_to(format!("{}{SIGNED}", storage.url))).await;
        fixture.install(&registry.host, "storage.crt", &storage.root);
        assert_eq!(fixture.blob(&with_login(registry.upstream(), "secret")).await.unwrap(), SIGNED);
        assert_eq!(storage.headers("authorization"), [""]);
        assert_eq!(storage.headers("host"), [storage.host.as_str()]);
    }
}

#[tokio::test]
async fn token_server_cannot_redirect_the_credentials() {
    let (fixture, other) = (Fixture::new(), Server::plain(|_| Reply::new(200, r#"{"token":"t"}"#)).await);
    let tokens = Server::plain(redirect_to(other.url.clone())).await;
    let challenge = format!("Bearer realm=\"{}\"", tokens.url);
    let registry = Server::plain(move |request| match request.header("authorization") {
        "Bearer t" => Reply::new(200, "content"),
        _ => Reply::challenge(&challenge),
    })
    .await;
    assert_eq!(fixture.blob(&with_login(registry.upstream(), "secret")).await.unwrap(), "content");
    assert_eq!(other.headers("authorization"), [""]);
}

#[tokio::test]
async fn challenge_from_another_host_is_ignored() {
    let (fixture, tokens) = (Fixture::new(), Server::plain(|_| Reply::new(200, r#"{"token":"t"}"#)).await);
    let challenge = format!("Bearer realm=\"{}\"", tokens.url);
    let storage = Server::plain(move |_| Reply::challenge(&challenge)).await;
    let registry = Server::plain(redirect_to(storage.url.clone())).await;
    assert!(fixture.blob(&with_login(registry.upstream(), "secret")).await.unwrap_err().is_unreachable());
    assert_eq!(storage.headers("authorization"), [""]);
    assert!(tokens.connections().is_empty());
}

#[tokio::test]
async fn no_error_has_a_signed_url() {
    let fixture = Fixture::new();
    let scripts: [fn(&Request) -> Reply; 6] = [
        |request| Reply::error(403, &request.target),
        |request| Reply::error(404, &request.target),
        |request| Reply::error(429, &request.target).header("retry-after", "600"),
        |request| Reply::raw(&request.target),
        |request| Reply::redirect(&request.target),
        |request| Reply::redirect(&format!("unknown:{}", request.target)),
    ];
    for script in scripts {
        let storage = Server::plain(script).await;
        // The storage is either another server or the registry itself.
        for location in [format!("{}{SIGNED}", storage.url), SIGNED.to_owned()] {
            let registry = Server::plain(move |request| match request.target.as_str() {
                SIGNED => script(request),
                _ => Reply::redirect(&location),
            })
            .await;
            let error = fixture.blob(&registry.upstream()).await.unwrap_err();
            assert!(!format!("{error} {error:?}").contains("SIGNED"), "{error}");
        }
        assert_eq!(storage.requests()[0].target, SIGNED);
    }
}

#[tokio::test]
async fn redirect_loop_is_stopped() {
    let (fixture, registry) = (Fixture::new(), Server::plain(|_| Reply::redirect("/again")).await);
    assert_message_contains(&fixture.blob(&registry.upstream()).await.unwrap_err(), "more than 10 redirects");
    assert_eq!(registry.requests().len(), 11);
}
