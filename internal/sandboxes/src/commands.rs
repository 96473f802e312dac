//! Carries out what callers ask for: creates, lists, extends and ends sandboxes, and leads to their agents.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_proto::v1;
use jaco_state::{Growth, ProposeError, Retry, Transaction, UpdateError, View, update};
use jaco_types::secret::SecretText;
use jaco_types::{DeploymentName, ErrorCode, Node, NodeId, Requester, Sandbox, SandboxId, UserError};
use rand::seq::IndexedRandom;
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use crate::agent::Agent;
use crate::template::{NO_NODE, Template};
use crate::{Sandboxes, describe, records, relay};

/// The nodes that are asked for a container of their pool, and the time for each. A node that takes longer may be dead.
const WARM_NODES: usize = 8;
const WARM_LIMIT: Duration = Duration::from_secs(2);
/// The time for a node to start a container, if another is left to ask. It may be pulling the image.
const COLD_LIMIT: Duration = Duration::from_secs(10);
/// The time for all attempts to start a container. Clients wait for 30 s.
const START_LIMIT: Duration = Duration::from_secs(25);
/// How long a node waits for its view to catch up before it says that a sandbox does not exist.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(1);

/// A running sandbox, for a request that brings one of its tokens, or needs none.
#[derive(Debug, Clone)]
pub struct Entrance {
    /// Its record.
    pub sandbox: Sandbox,
    /// The tokens with which the caller's must be compared.
    pub tokens: v1::SandboxTokens,
}

/// For whom and for how long a sandbox is created.
struct Terms {
    owner: String,
    creator: String,
    ttl_ms: u64,
}

impl Sandboxes {
    /// Returns when the sandbox takes commands.
    pub async fn create(&self, request: v1::CreateSandboxRequest, by: &Requester) -> Result<v1::Sandbox, UserError> {
        let (store, clock) = (&self.parts.store, &self.parts.clock);
        let view = store.linearizable_view().await.map_err(|error| error.user_error())?;
        let template = Template::find(&view, &by.deployments, &request.deployment, &request.template)?;
        let (owner, ttl_ms) = records::check_request(&request, &template, by)?;
        let room = || Ok(records::free_slots(&store.view(), &template, &owner, clock.now_ms())?.len());
        let admitted =
            self.admission.enter(Sandbox::prefix_of(&template.deployment, &template.name, &owner), room).await?;
        // It goes on when the caller leaves. Else a caller could start any number of containers that count for no owner.
        let (own, creator) = (self.clone(), by.identity.clone());
        let creation = self.keeper.tasks.spawn(async move {
            let _admitted = admitted;
            own.start_and_record(template, request, Terms { owner, creator, ttl_ms }).await
        });
        creation.await.map_err(|error| UserError::internal("the creation of a sandbox has failed", error))?
    }

    async fn start_and_record(
        &self,
        template: Template,
        request: v1::CreateSandboxRequest,
        Terms { owner, creator, ttl_ms }: Terms,
    ) -> Result<v1::Sandbox, UserError> {
        let clock = &self.parts.clock;
        let too_slow =
            |_| cannot_start(&template, "no node has started one in time; its image may still be on its way");
        let (node, id) = timeout(START_LIMIT, self.find_container(&template, &request)).await.map_err(too_slow)??;
        let token = SecretText::from(hex::encode(rand::random::<[u8; 32]>()));
        let plan = |view: &View| {
            let now_ms = clock.now_ms();
            // A random slot keeps the creations of other nodes out of each other's way.
            let slot =
                records::free_slots(view, &template, &owner, now_ms)?.choose(&mut rand::rng()).copied().unwrap_or(0);
            let key = Sandbox::prefix_of(&template.deployment, &template.name, &owner) + &slot.to_string();
            let mut transaction = Transaction::new(creator.as_str());
            transaction.within_quota(Growth::default());
            let sealed = self.parts.sealing.keyring_for(&mut transaction, view)?.seal_text::<Sandbox>(&key, &token);
            let sandbox = Sandbox {
                id: id.clone(),
                deployment: template.deployment.clone(),
                template: template.name.clone(),
                revision: template.revision,
                owner: owner.clone(),
                slot,
                creator: creator.clone(),
                node,
                created_at_ms: now_ms,
                expires_at_ms: now_ms.saturating_add(ttl_ms),
                token: sealed.map_err(|error| UserError::internal("the token cannot be sealed", error))?,
                is_private: request.is_private,
                metadata: request.metadata.clone(),
                stopped: None,
            };
            records::put(&mut transaction, view, sandbox.clone());
            Ok((transaction, sandbox))
        };
        let sandbox = self.commit(plan).await?;
        self.with_tokens(&sandbox)
    }

    /// Asks some nodes for a container of their pool, and then one after the other for a new one.
    async fn find_container(
        &self,
        template: &Template,
        request: &v1::CreateSandboxRequest,
    ) -> Result<(NodeId, SandboxId), UserError> {
        let view = self.parts.store.view();
        if template.is_stopped(&view) {
            return Err(cannot_start(template, &format!("it is stopped; run `jaco start {}`", template.key())));
        }
        let question = |is_warm_only| v1::OfferSandboxRequest {
            deployment: template.deployment.to_string(),
            template: template.name.to_string(),
            revision: template.revision,
            index: view.index(),
            variables: request.variables.clone(),
            is_offline: request.is_offline,
            is_warm_only,
        };
        let mut nodes = template.nodes(&view, self.parts.node);
        let mut hosts_by_reason = BTreeMap::<String, Vec<&str>>::new();
        for node in Vec::from_iter(nodes.iter().copied().take(WARM_NODES)) {
            match timeout(WARM_LIMIT, self.ask(node, question(true))).await {
                Ok(Ok(Some(id))) => return Ok((node.id, id)),
                Ok(Ok(None)) => {}
                Ok(Err(_)) | Err(_) => nodes.sort_by_key(|other| other.id == node.id),
            }
        }
        for (position, node) in nodes.iter().enumerate() {
            let limit = if position + 1 < nodes.len() { COLD_LIMIT } else { START_LIMIT };
            let reason = match timeout(limit, self.ask(node, question(false))).await {
                Ok(Ok(Some(id))) => return Ok((node.id, id)),
                Ok(Ok(None)) => continue,
                Ok(Err(error)) => error.message,
                Err(_) => "it is slow, or still pulls the image".to_owned(),
            };
            hosts_by_reason.entry(reason).or_default().push(node.hostname.as_str());
        }
        let reasons = hosts_by_reason.iter().take(3).map(|(reason, hosts)| format!("{}: {reason}", hosts.join(", ")));
        let mut reasons = Vec::from_iter(reasons);
        reasons.sort();
        Err(cannot_start(template, &if reasons.is_empty() { NO_NODE.to_owned() } else { reasons.join("; ") }))
    }

    async fn ask(&self, node: &Node, request: v1::OfferSandboxRequest) -> Result<Option<SandboxId>, UserError> {
        let answer = if node.id == self.parts.node {
            self.offer(request).await
        } else {
            self.parts.peers.offer(node, request).await
        };
        Ok(SandboxId::new(answer?.id).ok())
    }

    /// Gives a container of this node to a node that is about to record it.
    pub async fn offer(&self, request: v1::OfferSandboxRequest) -> Result<v1::OfferSandboxResponse, UserError> {
        let view = self.parts.store.reached(request.index).await.map_err(|error| error.user_error())?;
        let template = Template::at(&view, &request.deployment, request.revision, &request.template);
        let mut template =
            template.ok_or_else(|| UserError::new(ErrorCode::Conflict, "the template has changed meanwhile"))?;
        if request.is_offline {
            template.settings.egress = Default::default();
        }
        let variables = request.variables.unwrap_or_default().values;
        let id = self.keeper.offer(template, variables, request.is_warm_only).await?;
        Ok(v1::OfferSandboxResponse { id: id.map(String::from).unwrap_or_default() })
    }

    /// Commits what `plan` makes of the newest view, and returns its sandbox once this node's view has the change.
    async fn commit(
        &self,
        plan: impl Fn(&View) -> Result<(Transaction, Sandbox), UserError>,
    ) -> Result<Sandbox, UserError> {
        let (store, mut planned) = (&self.parts.store, None);
        let attempt = |view: &View| {
            let (transaction, sandbox) = plan(view)?;
            planned = Some(sandbox);
            Ok::<_, UserError>(Some(transaction).filter(|transaction| !transaction.is_empty()))
        };
        if let Some(commit) = update(store, Retry::default(), attempt).await.map_err(UpdateError::into_user_error)? {
            store.reached(commit.index).await.map_err(|error| error.user_error())?;
        }
        planned.ok_or_else(|| ProposeError::Stopped.user_error())
    }

    /// By this node's view.
    pub fn list(&self, request: &v1::ListSandboxesRequest, by: &Requester) -> v1::SandboxList {
        describe::list(&self.parts.store.view(), by, request, self.parts.clock.now_ms())
    }

    /// The record, if it exists for this caller.
    pub async fn find(&self, id: &str, by: &Requester) -> Result<Sandbox, UserError> {
        records::find(&self.view_with(id).await, by, id, self.parts.clock.now_ms()).cloned()
    }

    /// With its tokens.
    pub async fn get(&self, id: &str, by: &Requester) -> Result<v1::Sandbox, UserError> {
        let view = self.parts.store.linearizable_view().await.map_err(|error| error.user_error())?;
        self.with_tokens(records::find(&view, by, id, self.parts.clock.now_ms())?)
    }

    /// Moves the deadline. The answer has the tokens.
    pub async fn extend(&self, request: &v1::ExtendSandboxRequest, by: &Requester) -> Result<v1::Sandbox, UserError> {
        let extend = |view: &View, sandbox: &Sandbox| {
            if describe::is_on_dead_node(view, sandbox) {
                return Err(relay::silent_node(view, sandbox, "is down"));
            }
            records::extended(view, sandbox, request, self.parts.clock.now_ms())
        };
        self.with_tokens(&self.change(&request.id, by, extend).await?)
    }

    /// Has its node remove the container. The record stays until its deadline.
    pub async fn stop(&self, id: &str, by: &Requester) -> Result<v1::Sandbox, UserError> {
        let stop = |_: &View, sandbox: &Sandbox| {
            let stopped = sandbox.stopped.clone().or_else(|| Some(format!("it was stopped by {}", by.identity)));
            Ok(Sandbox { stopped, ..sandbox.clone() })
        };
        let stopped = self.change(id, by, stop).await?;
        Ok(describe::sandbox(&self.parts.store.view(), &stopped))
    }

    async fn change(
        &self,
        id: &str,
        by: &Requester,
        change: impl Fn(&View, &Sandbox) -> Result<Sandbox, UserError>,
    ) -> Result<Sandbox, UserError> {
        self.commit(|view| {
            let before = records::find(view, by, id, self.parts.clock.now_ms())?;
            let (after, mut transaction) = (change(view, before)?, Transaction::new(by.identity.as_str()));
            if after != *before {
                records::put(&mut transaction, view, after.clone());
            }
            Ok((transaction, after))
        })
        .await
    }

    /// Deletes the record, and so has its node remove the container.
    pub async fn remove(&self, id: &str, by: &Requester) -> Result<v1::Sandbox, UserError> {
        let plan = |view: &View| {
            let sandbox = records::find(view, by, id, self.parts.clock.now_ms())?;
            let mut transaction = Transaction::new(by.identity.as_str());
            records::delete(&mut transaction, view, sandbox);
            Ok((transaction, Sandbox { stopped: Some("it was removed".to_owned()), ..sandbox.clone() }))
        };
        let removed = self.commit(plan).await?;
        Ok(describe::sandbox(&self.parts.store.view(), &removed))
    }

    fn with_tokens(&self, sandbox: &Sandbox) -> Result<v1::Sandbox, UserError> {
        let view = self.parts.store.view();
        Ok(v1::Sandbox { tokens: Some(self.tokens(&view, sandbox)?), ..describe::sandbox(&view, sandbox) })
    }

    fn tokens(&self, view: &View, sandbox: &Sandbox) -> Result<v1::SandboxTokens, UserError> {
        let opened = self.parts.sealing.keyring(view)?.open_text(sandbox, &sandbox.token);
        let access =
            opened.map_err(|error| UserError::internal("the token cannot be opened", error))?.reveal().to_owned();
        // It is given to visitors, and must not lead back to the other.
        let url = sandbox.is_private.then(|| hex::encode(Sha256::digest(format!("url {access}"))));
        Ok(v1::SandboxTokens { access, url: url.unwrap_or_default() })
    }

    /// This node's view; a newer one if it lacks the sandbox, which another node may have just created.
    async fn view_with(&self, id: &str) -> View {
        let store = &self.parts.store;
        if SandboxId::new(id).is_ok() && records::by_id(&store.view(), id).is_none() {
            let catch_up = async {
                let _turn = self.catch_ups.acquire().await;
                store.linearizable_view().await
            };
            drop(timeout(CATCH_UP_LIMIT, catch_up).await);
        }
        store.view()
    }

    /// The deployment whose sandboxes have this domain.
    pub fn deployment_at(&self, domain: &str) -> Option<DeploymentName> {
        let view = self.parts.store.view();
        let mut routes = view.list::<jaco_types::Route>().filter(|route| route.domain.wildcard_base() == Some(domain));
        let route = routes.find(|route| {
            view.active_spec(&route.deployment).is_some_and(|spec| spec.is_sandbox_template(&route.service))
        });
        route.map(|route| route.deployment.clone())
    }

    /// The running sandbox of a deployment with this id. It checks no right.
    pub async fn entrance(&self, deployment: &DeploymentName, id: &str) -> Result<Entrance, UserError> {
        let (view, now_ms) = (self.view_with(id).await, self.parts.clock.now_ms());
        let sandbox =
            records::by_id(&view, id).filter(|found| found.deployment == *deployment && found.is_live(now_ms));
        let sandbox = sandbox.ok_or_else(|| records::not_found(id))?;
        Ok(Entrance { tokens: self.tokens(&view, sandbox)?, sandbox: sandbox.clone() })
    }

    /// Whether a sandbox has ended, by all that the cluster knows now.
    pub async fn has_ended(&self, sandbox: &Sandbox) -> bool {
        drop(timeout(CATCH_UP_LIMIT, self.parts.store.linearizable_view()).await);
        let view = self.parts.store.view();
        records::by_id(&view, sandbox.id.as_str()).is_none_or(|now| !now.is_live(self.parts.clock.now_ms()))
    }

    /// A connection to the agent of a sandbox on any node. It checks no right.
    pub async fn connect(&self, sandbox: &Sandbox) -> Result<Agent, UserError> {
        records::check_runs(sandbox)?;
        let view = self.parts.store.view();
        if sandbox.node == self.parts.node {
            return self.keeper.connect(&sandbox.id, view.index()).await;
        }
        relay::connect(&view, sandbox).await
    }
}

fn cannot_start(template: &Template, reason: &str) -> UserError {
    let text = format!("no sandbox of {} can start: {reason}", template.key());
    UserError::new(ErrorCode::SandboxUnavailable, text).with("template", template.key())
}
