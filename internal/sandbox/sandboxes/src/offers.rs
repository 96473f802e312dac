//! Finds a node that can offer (reserve) a container for a new sandbox, and serves such requests on this node.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_proto::v1;
use jaco_types::{Node, NodeId, PENDING_DETAIL, SandboxId, UserError};
use tokio::time::timeout;

use crate::Sandboxes;
use crate::error::{RequestError, Unavailable};
use crate::template::{NO_NODE, Template};

/// Maximum number of nodes that are asked for a pre-started (pooled) container, and the timeout for each. A slower node
/// may be dead.
const MAX_WARM_NODES: usize = 8;
const WARM_START_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node may take to start a container while other nodes remain to be tried. It may be pulling the image.
const COLD_START_TIMEOUT: Duration = Duration::from_secs(10);
/// The total timeout for all attempts to start a container. Clients wait for 30 s.
const START_TIMEOUT: Duration = Duration::from_secs(25);

const SLOW_NODE: &str = "the node is slow or is still pulling the image";

impl Sandboxes {
    pub(crate) async fn find_container(
        &self,
        template: &Template,
        request: &v1::CreateSandboxRequest,
    ) -> Result<(NodeId, SandboxId), UserError> {
        timeout(START_TIMEOUT, self.request_from_nodes(template, request)).await.unwrap_or_else(|_| {
            let reason = "no node started the sandbox in time; the image pull may still be in progress";
            Err(cannot_start(template, reason).with(PENDING_DETAIL, true))
        })
    }

    /// Asks several nodes for a pooled container, and then asks one node at a time to start a new one.
    async fn request_from_nodes(
        &self,
        template: &Template,
        request: &v1::CreateSandboxRequest,
    ) -> Result<(NodeId, SandboxId), UserError> {
        let view = self.parts.store.view();
        if template.is_stopped(&view) {
            return Err(cannot_start(
                template,
                &format!("the template is stopped; run `jaco start {}`", template.key()),
            ));
        }
        let offer_request = |is_warm_only| v1::OfferSandboxRequest {
            deployment: template.deployment.to_string(),
            template: template.name.to_string(),
            revision: template.revision,
            index: view.index(),
            variables: request.variables.clone(),
            is_offline: request.is_offline,
            is_warm_only,
            dry_run: request.dry_run,
        };
        let mut nodes = template.nodes(&view, self.parts.node);
        let mut hosts_by_reason = BTreeMap::<String, Vec<&str>>::new();
        let has_other_egress = request.is_offline && template.settings.egress != Default::default();
        let may_be_warm = template.settings.pool > 0 && !has_other_egress && !request.dry_run;
        let warm_nodes = if may_be_warm { MAX_WARM_NODES } else { 0 };
        for node in Vec::from_iter(nodes.iter().copied().take(warm_nodes)) {
            match timeout(WARM_START_TIMEOUT, self.request_offer(node, offer_request(true))).await {
                Ok(Ok(Some(id))) => return Ok((node.id, id)),
                Ok(Ok(None)) => {}
                Ok(Err(_)) | Err(_) => nodes.sort_by_key(|other| other.id == node.id),
            }
        }
        for (position, node) in nodes.iter().enumerate() {
            let node_timeout = if position + 1 < nodes.len() { COLD_START_TIMEOUT } else { START_TIMEOUT };
            let reason = match timeout(node_timeout, self.request_offer(node, offer_request(false))).await {
                Ok(Ok(Some(id))) => return Ok((node.id, id)),
                Ok(Ok(None)) => continue,
                Ok(Err(error)) => error.message,
                Err(_) => SLOW_NODE.to_owned(),
            };
            hosts_by_reason.entry(reason).or_default().push(node.hostname.as_str());
        }
        let reasons = hosts_by_reason.iter().take(3).map(|(reason, hosts)| format!("{}: {reason}", hosts.join(", ")));
        let mut reasons = Vec::from_iter(reasons);
        reasons.sort();
        let error = cannot_start(template, &if reasons.is_empty() { NO_NODE.to_owned() } else { reasons.join("; ") });
        Err(if hosts_by_reason.contains_key(SLOW_NODE) { error.with(PENDING_DETAIL, true) } else { error })
    }

    async fn request_offer(
        &self,
        node: &Node,
        request: v1::OfferSandboxRequest,
    ) -> Result<Option<SandboxId>, UserError> {
        let response = if node.id == self.parts.node {
            self.offer(request).await
        } else {
            self.parts.peers.offer(node, request).await
        };
        Ok(SandboxId::new(response?.id).ok())
    }

    /// Offers a container on this node to a node that is about to write its record.
    pub async fn offer(&self, request: v1::OfferSandboxRequest) -> Result<v1::OfferSandboxResponse, UserError> {
        let view = self.parts.store.reached(request.index).await.map_err(|error| error.user_error())?;
        let template = Template::at(&view, &request.deployment, request.revision, &request.template);
        let mut template = template.ok_or(RequestError::TemplateChanged)?;
        if request.dry_run {
            return Ok(v1::OfferSandboxResponse { id: self.manager.check(template).await?.into() });
        }
        if request.is_offline {
            template.settings.egress = Default::default();
        }
        let variables = request.variables.unwrap_or_default().values;
        let id = self.manager.offer(template, variables, request.is_warm_only).await?;
        Ok(v1::OfferSandboxResponse { id: id.map(String::from).unwrap_or_default() })
    }
}

fn cannot_start(template: &Template, reason: &str) -> UserError {
    Unavailable::CannotStart { template: template.key(), reason: reason.to_owned() }.into()
}
