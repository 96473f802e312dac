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
    client_side: OnUpgrade,
    mut response: Response<Incoming>,
    target: InFlightGuard,
) -> Response<ResponseBody> {
    let upstream_side = hyper::upgrade::on(&mut response);
    let protocol = response.headers_mut().remove(UPGRADE);
    headers::clean_response(response.headers_mut());
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
    if let Some(protocol) = protocol {
        response.headers_mut().insert(UPGRADE, protocol);
    }
    let connection = Arc::clone(client);
    client.worker.clients.spawn(async move {
        let joined = async {
            let (client_side, upstream_side) = tokio::try_join!(client_side, upstream_side)?;
            let mut client_side = TokioIo::new(client_side);
            let mut upstream_side = TokioIo::new(upstream_side);
            copy_bidirectional(&mut client_side, &mut upstream_side).await?;
            Ok::<(), Box<dyn std::error::Error + Send + Sync>>(())
        };
        if let Some(Err(error)) = target.upstream().new_lost_token().run_until_cancelled(joined).await {
            tracing::debug!(error, "tunnel closed");
        }
        drop(target);
        drop(connection);
    });
    response.map(|_| ResponseBody::empty())
}
