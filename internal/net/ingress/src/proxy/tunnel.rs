//! Connects a client to a replica after a protocol upgrade, such as to WebSocket.

use std::sync::Arc;

use http::Response;
use http::header::{CONNECTION, HeaderValue, UPGRADE};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;

use crate::client::ClientConnection;
use crate::proxy::headers;
use crate::proxy::response_body::ResponseBody;
use crate::upstream::InFlightGuard;

/// Forwards the upstream's 101 response, and joins the two connections once both have switched protocols. Until it
/// closes, the tunnel counts as in flight for its upstream and as a connection of its client.
pub(crate) fn switch(
    client: &Arc<ClientConnection>,
    client_upgrade: OnUpgrade,
    mut response: Response<Incoming>,
    target: InFlightGuard,
) -> Response<ResponseBody> {
    let upstream_upgrade = hyper::upgrade::on(&mut response);
    let protocol = response.headers_mut().remove(UPGRADE);
    headers::clean_response(response.headers_mut());
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
    if let Some(protocol) = protocol {
        response.headers_mut().insert(UPGRADE, protocol);
    }
    let connection = Arc::clone(client);
    client.worker.clients.spawn(async move {
        let relay = async {
            let (client_upgrade, upstream_upgrade) = tokio::try_join!(client_upgrade, upstream_upgrade)?;
            let mut client_upgrade = TokioIo::new(client_upgrade);
            let mut upstream_upgrade = TokioIo::new(upstream_upgrade);
            copy_bidirectional(&mut client_upgrade, &mut upstream_upgrade).await?;
            Ok::<(), Box<dyn std::error::Error + Send + Sync>>(())
        };
        if let Some(Err(error)) = target.upstream().new_lost_token().run_until_cancelled(relay).await {
            tracing::debug!(error, "tunnel closed");
        }
        drop(target);
        drop(connection);
    });
    response.map(|_| ResponseBody::empty())
}
