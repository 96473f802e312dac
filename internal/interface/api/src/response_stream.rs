//! Defines the response types of the handlers.

use std::pin::Pin;

use futures_util::Stream;
use tonic::Status;

/// A stream of responses, which an error may terminate.
pub type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The result of a gRPC handler.
pub(crate) type RpcResult<T> = Result<tonic::Response<T>, tonic::Status>;

/// Runs a handler and converts its `UserError` to a gRPC status.
pub(crate) async fn respond<T>(handler: impl Future<Output = Result<T, jaco_types::UserError>>) -> RpcResult<T> {
    handler.await.map(tonic::Response::new).map_err(|error| jaco_proto::to_status(&error))
}
