//! Tests downloads through a proxy.

use jaco_http_client::Proxies;

use super::mock::{Fixture, Reply, Server, assert_message_contains, upstream_at};
use crate::Upstream;

#[tokio::test]
async fn a_rejected_tunnel_makes_a_registry_unreachable_unless_it_is_insecure() {
    // The proxy rejects `CONNECT`, and forwards plain HTTP.
    let proxy =
        Server::plain(|request| Reply::new(if request.target.starts_with("http://") { 200 } else { 403 }, "content"))
            .await;
    let fixture =
        Fixture::with_proxies(Proxies::new(|name| (name == "ALL_PROXY").then(|| proxy.url.clone()), |_| false));
    let origin = |is_insecure| Upstream { is_insecure, ..upstream_at("registry.test") };
    let error = fixture.manifest(&origin(false)).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    assert_message_contains(&error, &format!("proxy {}", proxy.host));

    assert_eq!(fixture.manifest(&origin(true)).await.unwrap(), "content");
    let targets = Vec::from_iter(proxy.requests().into_iter().map(|request| request.target));
    assert_eq!(targets, ["registry.test:443", "registry.test:443", "http://registry.test/v2/team/app/manifests/1.0"]);
}
