//! Authenticates and authorizes API calls.
//!
//! On the control socket and the API port, the [`authorizer`] runs these steps before a call reaches its handler:
//!
//! 1. [`calls`] looks up who may make the call, and what the call requires from the cluster, such as a quorum.
//! 2. [`credentials`] reads what the caller presented: the socket, a token, a cookie or a certificate.
//! 3. [`identify`] finds the operator or node with these credentials in a view of the cluster state.
//! 4. [`permit`] checks the caller against the call's rule.
//! 5. [`quorum`] rejects the call if it requires a quorum and this node has none.
//! 6. [`call_limits`] counts the call against its caller's limits, even if it is rejected.
//!
//! Steps 1 to 4 are pure. [`layer`] puts the authorizer in front of the services, and tracks open streams in
//! [`open_response`] so that their callers can be reauthorized. The node-to-node port has its own check, [`node_gate`].

pub(crate) mod authorizer;
pub(crate) mod call_limits;
pub(crate) mod calls;
mod credentials;
pub(crate) mod identify;
mod layer;
pub(crate) mod node_gate;
mod open_response;
mod permit;
pub(crate) mod quorum;
mod token_index;
