//! Lets a worker request its addresses from the leader.

use ipnet::Ipv4Net;
use jaco_proto::v1::{self, address_request::Change};
use jaco_state::{BoxFuture, Store};
use jaco_types::UserError;

/// The leader, as seen by a worker.
pub trait AddressAllocator: Send + Sync + 'static {
    /// Calls [`crate::change_addresses`] on the leader.
    fn change(&self, request: v1::AddressRequest) -> BoxFuture<'_, Result<(), UserError>>;
}

impl dyn AddressAllocator {
    /// Requests a change, and waits until `store` shows it.
    pub(crate) async fn request(
        &self,
        store: &dyn Store,
        change: Change,
        (host_routes, avoid): (&[Ipv4Net], &[Ipv4Net]),
    ) -> Result<(), UserError> {
        let texts = |ranges: &[Ipv4Net]| ranges.iter().map(ToString::to_string).collect();
        self.change(v1::AddressRequest { change: Some(change), host_routes: texts(host_routes), avoid: texts(avoid) })
            .await?;
        store.linearizable_view().await.map(drop).map_err(|error| error.user_error())
    }
}
