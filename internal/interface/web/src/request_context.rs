//! Queries the API for what every page needs: the user's identity and the status of the cluster's nodes.

use std::time::Duration;

use jaco_client::{Client, Deadline, Endpoint, InProcessServices, Staleness};
use jaco_proto::v1;
use jaco_types::{Role, UserError};

/// The context of one browser request, or of one refresh of its event stream.
pub(crate) struct RequestContext {
    pub(crate) client: Client,
    pub(crate) user: UserContext,
}

/// The user and cluster information that the rendering functions need.
#[derive(Debug, Clone)]
pub(crate) struct UserContext {
    pub(crate) identity: String,
    pub(crate) role: Role,
    /// Whether the user's token is scoped to certain deployments.
    pub(crate) is_scoped: bool,
    /// Whether the browser is logged in on the dashboard's domain.
    pub(crate) has_session: bool,
    pub(crate) cluster: v1::ClusterStatusResponse,
    /// How long this node has been unable to reach a quorum.
    pub(crate) no_quorum_for: Option<Duration>,
    pub(crate) now_ms: u64,
}

/// Returns the deadline for a single API call.
pub(crate) fn deadline() -> Deadline {
    Deadline::after(Duration::from_secs(20))
}

impl RequestContext {
    pub(crate) async fn connect(services: InProcessServices) -> Result<RequestContext, UserError> {
        RequestContext::load(Client::connect(Endpoint::InProcess(services)).await?).await
    }

    pub(crate) async fn load(client: Client) -> Result<RequestContext, UserError> {
        let staleness = Staleness::default();
        let client = client.with_staleness(staleness.clone());
        let token = client.own_token(v1::GetOwnTokenRequest {}, deadline()).await?;
        let cluster = client.cluster_status(v1::ClusterStatusRequest {}, deadline()).await?;
        let user = UserContext {
            role: Role::try_from(token.role()).unwrap_or(Role::Viewer),
            is_scoped: !token.deployments.is_empty(),
            identity: token.identity,
            has_session: false,
            cluster,
            no_quorum_for: staleness.get(),
            now_ms: jaco_text::now_ms(),
        };
        Ok(RequestContext { client, user })
    }
}
