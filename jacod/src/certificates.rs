//! Connects the certificate issuer to every node's ingress, and gives the ingress access to this node's key.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_certificates::{IssuerNetwork, nodes_to_confirm};
use jaco_client::NodeClient;
use jaco_controlplane::Encryption;
use jaco_data_plane::DataPlane;
use jaco_identity::Keyring;
use jaco_ingress::Decryptor;
use jaco_state::{BoxFuture, Store, View};
use jaco_types::{Deployment, DeploymentName, DeploymentRevision, Domain, HTTP_PORT, NodeId, RouteSpec};

/// A node that does not serve an ACME challenge within this time counts as unreachable.
pub(crate) const ROUTES_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct IssuerEnvironment {
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) node: NodeId,
    pub(crate) client: NodeClient,
}

impl IssuerNetwork for IssuerEnvironment {
    fn routes_applied(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let view = self.store.view();
            let peers = nodes_to_confirm(&view, self.node).into_iter();
            let peers = join_all(peers.map(|node| async {
                let request = jaco_proto::v1::RoutesAppliedRequest { index };
                if let Err(error) = self.client.request(node.id, &node.cluster_address, request, ROUTES_TIMEOUT).await {
                    tracing::info!(node = %node.hostname, %error, "a node did not confirm an ACME challenge");
                }
            }));
            let _elapsed =
                tokio::join!(peers, tokio::time::timeout(ROUTES_TIMEOUT, self.data_plane.until_applied(index)));
        })
    }

    fn resolve<'a>(&'a self, domain: &'a Domain) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            match tokio::net::lookup_host((domain.as_str(), HTTP_PORT)).await {
                Ok(addresses) => Ok(addresses.collect()),
                // The standard library exposes EAI_NONAME only as text. If that text changes, the only effect is that
                // the ACME order is not delayed.
                Err(error) if error.to_string().ends_with("Name or service not known") => {
                    Err(io::ErrorKind::NotFound.into())
                }
                Err(error) => Err(io::Error::other(error)),
            }
        })
    }
}

#[derive(Debug)]
pub(crate) struct NodeKey(pub(crate) Encryption);

impl Decryptor for NodeKey {
    fn keyring(&self, view: &View) -> Keyring {
        // On an error, return no keys. The ingress then logs each value that it cannot decrypt.
        self.0.keyring(view).unwrap_or_default()
    }

    fn routes(&self, view: &View, deployment: &DeploymentName) -> Option<Vec<RouteSpec>> {
        let active = view.get::<Deployment>(deployment.as_str())?.active_revision;
        let decrypted = self.0.decrypt_revision(view, view.get(&DeploymentRevision::key_of(deployment, active))?);
        if let Err(error) = &decrypted {
            tracing::warn!(%deployment, %error, "cannot decrypt the routes; those with secrets respond with 503");
        }
        Some(decrypted.ok()?.spec.routes.clone())
    }
}
