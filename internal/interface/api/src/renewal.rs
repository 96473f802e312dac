//! Renews node certificates on the API port, which serves no other `Internal` call.
//!
//! The node-to-node port rejects expired certificates, so a node whose certificate expired while it was offline must
//! renew it here.

use std::convert::Infallible;
use std::future::ready;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use jaco_identity::CertificateRequest;
use jaco_proto::{rpc, to_status, v1};
use jaco_types::{ErrorCode, NodeId, UserError};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::{Grpc, NamedService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::{Service, service_fn};

use crate::Api;
use crate::caller::{Caller, caller};

impl Api {
    /// Signs a new certificate for `node`. The request must contain the node's current key.
    pub(crate) fn sign_node(
        &self,
        node: NodeId,
        request: &v1::SignNodeCertRequest,
    ) -> Result<Response<v1::SignNodeCertResponse>, Status> {
        let sign = || {
            let request =
                CertificateRequest::from_der(&request.certificate_request).map_err(|error| error.user_error())?;
            self.parts().enrollment()?.renew(node, &request)
        };
        let certificate = sign().map_err(|error| to_status(&error))?;
        Ok(Response::new(v1::SignNodeCertResponse { certificate }))
    }
}

/// The subset of `Internal` that the API port serves.
#[derive(Clone)]
pub(crate) struct Renewal(pub(crate) Api);

impl NamedService for Renewal {
    const NAME: &'static str = v1::internal_server::SERVICE_NAME;
}

impl Service<http::Request<Body>> for Renewal {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path() != rpc::internal::SIGN_NODE_CERT.path {
            return Box::pin(ready(Ok(wrong_port().into_http())));
        }
        let api = self.0.clone();
        let mut server = Grpc::new(ProstCodec::default()).max_decoding_message_size(api.parts().limits.request_bytes);
        let sign = service_fn(move |request: Request<v1::SignNodeCertRequest>| {
            let Caller::Node(node) = caller(&request) else { return ready(Err(wrong_port())) };
            ready(api.sign_node(node, request.get_ref()))
        });
        Box::pin(async move { Ok(server.unary(sign, request).await) })
    }
}

fn wrong_port() -> Status {
    to_status(&UserError::new(ErrorCode::PermissionDenied, "this call is served only on the node-to-node port"))
}
