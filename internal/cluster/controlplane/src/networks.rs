//! Creates and removes external networks.

use jaco_scheduler::intent;
use jaco_state::{RequestId, Retry, Store, UpdateError, View, update};
use jaco_types::{NetworkName, UserError};

/// A change to an external network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkChange {
    /// See [`intent::create_network`].
    Create,
    /// See [`intent::remove_network`].
    Remove,
}

impl NetworkChange {
    /// Commits the change. A retry of a committed request succeeds.
    pub async fn commit(
        self,
        store: &dyn Store,
        name: &NetworkName,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<(), UserError> {
        let plan = |view: &View| {
            if request_id.is_some_and(|request_id| view.commit_of(&request_id).is_some()) {
                return Ok(None);
            }
            let mut transaction = match self {
                NetworkChange::Create => intent::create_network(view, name, actor)?,
                NetworkChange::Remove => intent::remove_network(view, name, actor)?,
            };
            if let Some(request_id) = request_id {
                transaction.request_id(request_id);
            }
            Ok(Some(transaction))
        };
        update(store, Retry::default(), plan).await.map(drop).map_err(UpdateError::<UserError>::into_user_error)
    }
}
