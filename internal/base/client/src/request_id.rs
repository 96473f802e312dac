//! Generates request IDs, which deduplicate retried writes.

use jaco_proto::v1::{ClusterStatusRequest, RequestId};
use jaco_types::UserError;

use crate::{Client, Deadline};

impl Client {
    /// Returns a new request ID for one write: the daemon's current Raft log index and 16 random bytes. The index is
    /// queried because the cluster remembers IDs for a limited number of log entries and rejects older ones.
    pub async fn new_request_id(&self, deadline: Deadline) -> Result<RequestId, UserError> {
        let status = self.cluster_status(ClusterStatusRequest {}, deadline).await?;
        let mut token = vec![0; 16];
        getrandom::fill(&mut token)
            .map_err(|error| UserError::internal("cannot generate a random request ID", error))?;
        Ok(RequestId { base_index: status.raft_index, token })
    }
}
