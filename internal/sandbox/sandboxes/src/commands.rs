//! Handles sandbox requests: creates, lists, extends and terminates sandboxes, and connects to their agents.

use std::time::Duration;

use jaco_proto::v1;
use jaco_state::{Growth, ProposeError, Retry, Transaction, UpdateError, View, update};
use jaco_types::secret::SecretText;
use jaco_types::{DeploymentName, Requester, Role, Sandbox, SandboxId, UserError};
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use crate::agent::Agent;
use crate::error::{InternalError, RequestError};
use crate::template::Template;
use crate::{Sandboxes, describe, records, relay};

/// How long a node waits for its copy of the cluster state to catch up before it reports that a sandbox does not exist.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// A running sandbox with its tokens, for a request that presents one of them or needs none.
#[derive(Debug, Clone)]
pub struct SandboxAccess {
    /// The sandbox record.
    pub sandbox: Sandbox,
    /// The tokens that the caller's token must be compared with.
    pub tokens: v1::SandboxTokens,
}

/// For whom and for how long a sandbox is created.
struct CreateParams {
    owner: String,
    creator: String,
    ttl_ms: u64,
    request_hash: Option<u64>,
}

impl Sandboxes {
    /// Creates a sandbox, and returns once it accepts commands.
    pub async fn create(
        &self,
        request: v1::CreateSandboxRequest,
        requester: &Requester,
    ) -> Result<v1::Sandbox, UserError> {
        let store = &self.parts.store;
        let clock = &self.parts.clock;
        let view = store.linearizable_view().await.map_err(|error| error.user_error())?;
        let template = Template::find(&view, &requester.deployments, &request.deployment, &request.template)?;
        if request.dry_run {
            // Require the deployer role, because the containers of a dry run count toward no owner's limit.
            if !requester.permissions.role.allows(Role::Deployer) {
                return Err(RequestError::DryRunDenied.into());
            }
            return self.find_container(&template, &request).await.map(|_| v1::Sandbox::default());
        }
        let (owner, ttl_ms) = records::check_request(&request, &template, requester)?;
        let capacity = || Ok(records::free_slots(&store.view(), &template, &owner, clock.now_ms())?.len());
        let prefix = Sandbox::prefix_of(&template.deployment, &template.name, &owner);
        let permit = self.admission.acquire(prefix.clone(), capacity).await;
        // Check for a retry before reporting the limit, because the first request may have created the last sandbox
        // that the owner's limit allows.
        let request_hash = records::request_hash(&request, requester);
        if let Some(existing) = records::find_by_request_hash(&store.view(), &prefix, request_hash, clock.now_ms()) {
            return self.with_tokens(existing);
        }
        let permit = permit?;
        // The creation continues if the caller disconnects. Otherwise a caller could start any number of containers
        // that count toward no owner's limit.
        let (sandboxes, creator) = (self.clone(), requester.identity.clone());
        let creation = self.manager.tasks.spawn(async move {
            let _permit = permit;
            sandboxes.start_and_record(template, request, CreateParams { owner, creator, ttl_ms, request_hash }).await
        });
        creation.await.map_err(InternalError::Creation)?
    }

    async fn start_and_record(
        &self,
        template: Template,
        request: v1::CreateSandboxRequest,
        CreateParams { owner, creator, ttl_ms, request_hash }: CreateParams,
    ) -> Result<v1::Sandbox, UserError> {
        let clock = &self.parts.clock;
        let (node, id) = self.find_container(&template, &request).await?;
        let token = SecretText::from(hex::encode(rand::random::<[u8; 32]>()));
        let plan = |view: &View| {
            let now_ms = clock.now_ms();
            let mut transaction = Transaction::new(creator.as_str());
            let prefix = Sandbox::prefix_of(&template.deployment, &template.name, &owner);
            if let Some(existing) = records::find_by_request_hash(view, &prefix, request_hash, now_ms) {
                return Ok((transaction, existing.clone()));
            }
            let slot = records::choose_slot(&mut transaction, view, &template, &owner, request_hash, now_ms)?;
            let key = format!("{prefix}{slot}");
            transaction.within_quota(Growth::default());
            let encrypted =
                self.parts.encryption.keyring_for(&mut transaction, view)?.encrypt_text::<Sandbox>(&key, &token);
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
                token: encrypted.map_err(|error| InternalError::Encryption(error.to_string()))?,
                is_private: request.is_private,
                metadata: request.metadata.clone(),
                request_hash,
                stopped: None,
            };
            if let Some(replaced) = view.get::<Sandbox>(&key) {
                records::audit(&mut transaction, view, "sandbox_remove", replaced);
            }
            records::audit(&mut transaction, view, "sandbox_create", &sandbox);
            records::put(&mut transaction, view, sandbox.clone());
            Ok((transaction, sandbox))
        };
        let sandbox = self.commit(plan).await?;
        self.with_tokens(&sandbox)
    }

    /// Commits the transaction that `plan` builds from the latest view, and returns its sandbox once this node's view
    /// includes the change.
    async fn commit(
        &self,
        plan: impl Fn(&View) -> Result<(Transaction, Sandbox), UserError>,
    ) -> Result<Sandbox, UserError> {
        let store = &self.parts.store;
        let mut planned = None;
        let attempt = |view: &View| {
            let (transaction, sandbox) = plan(view)?;
            planned = Some(sandbox);
            Ok::<_, UserError>(if transaction.is_empty() { None } else { Some(transaction) })
        };
        if let Some(commit) = update(store, Retry::default(), attempt).await.map_err(UpdateError::into_user_error)? {
            store.reached(commit.index).await.map_err(|error| error.user_error())?;
        }
        planned.ok_or_else(|| ProposeError::Stopped.user_error())
    }

    /// Lists the sandboxes in this node's view.
    pub fn list(&self, request: &v1::ListSandboxesRequest, requester: &Requester) -> v1::SandboxList {
        describe::list(&self.parts.store.view(), requester, request, self.parts.clock.now_ms())
    }

    /// Returns the record, if it is visible to this caller.
    pub async fn find(&self, id: &str, requester: &Requester) -> Result<Sandbox, UserError> {
        records::find(&self.view_with(id).await, requester, id, self.parts.clock.now_ms()).cloned()
    }

    /// Returns the sandbox, including its tokens.
    pub async fn get(&self, id: &str, requester: &Requester) -> Result<v1::Sandbox, UserError> {
        let view = self.parts.store.linearizable_view().await.map_err(|error| error.user_error())?;
        self.with_tokens(records::find(&view, requester, id, self.parts.clock.now_ms())?)
    }

    /// Changes the deadline. The response includes the tokens.
    pub async fn extend(
        &self,
        request: &v1::ExtendSandboxRequest,
        requester: &Requester,
    ) -> Result<v1::Sandbox, UserError> {
        let extend = |view: &View, sandbox: &Sandbox| {
            if describe::is_on_dead_node(view, sandbox) {
                return Err(relay::node_unresponsive(view, sandbox, "is down"));
            }
            records::extended(view, sandbox, request, self.parts.clock.now_ms())
        };
        self.with_tokens(&self.change(&request.id, requester, extend).await?)
    }

    /// Marks the sandbox as stopped, so that its node removes the container. The record is kept until its deadline.
    pub async fn stop(&self, id: &str, requester: &Requester) -> Result<v1::Sandbox, UserError> {
        let stop = |_: &View, sandbox: &Sandbox| {
            let stopped = sandbox.stopped.clone().or_else(|| Some(format!("it was stopped by {}", requester.identity)));
            Ok(Sandbox { stopped, ..sandbox.clone() })
        };
        let stopped = self.change(id, requester, stop).await?;
        Ok(describe::sandbox(&self.parts.store.view(), &stopped))
    }

    async fn change(
        &self,
        id: &str,
        requester: &Requester,
        change: impl Fn(&View, &Sandbox) -> Result<Sandbox, UserError>,
    ) -> Result<Sandbox, UserError> {
        self.commit(|view| {
            let before = records::find(view, requester, id, self.parts.clock.now_ms())?;
            let after = change(view, before)?;
            let mut transaction = Transaction::new(requester.identity.as_str());
            if after.stopped != before.stopped {
                records::audit(&mut transaction, view, "sandbox_stop", &after);
            }
            if after != *before {
                records::put(&mut transaction, view, after.clone());
            }
            Ok((transaction, after))
        })
        .await
    }

    /// Deletes the record, so that the sandbox's node removes the container.
    pub async fn remove(&self, id: &str, requester: &Requester) -> Result<v1::Sandbox, UserError> {
        let plan = |view: &View| {
            let sandbox = records::find(view, requester, id, self.parts.clock.now_ms())?;
            let mut transaction = Transaction::new(requester.identity.as_str());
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
        let decrypted = self.parts.encryption.keyring(view)?.decrypt_text(sandbox, &sandbox.token);
        let access = decrypted.map_err(|error| InternalError::Decryption(error.to_string()))?.reveal().to_owned();
        // The URL token is shared with clients, so it must not reveal the access token.
        let url = sandbox.is_private.then(|| hex::encode(Sha256::digest(format!("url {access}"))));
        Ok(v1::SandboxTokens { access, url: url.unwrap_or_default() })
    }

    /// Returns this node's view, catching up first if it lacks the sandbox, which another node may have just created.
    async fn view_with(&self, id: &str) -> View {
        let store = &self.parts.store;
        if SandboxId::new(id).is_ok() && records::by_id(&store.view(), id).is_none() {
            let catch_up = async {
                let _permit = self.catch_up_permit.acquire().await;
                store.linearizable_view().await
            };
            drop(timeout(CATCH_UP_TIMEOUT, catch_up).await);
        }
        store.view()
    }

    /// Returns the deployment that has this sandbox domain.
    pub fn deployment_for_domain(&self, domain: &str) -> Option<DeploymentName> {
        let view = self.parts.store.view();
        let mut routes = view.list::<jaco_types::Route>().filter(|route| route.domain.wildcard_base() == Some(domain));
        let route = routes.find(|route| {
            view.active_spec(&route.deployment).is_some_and(|spec| spec.is_sandbox_template(&route.service))
        });
        route.map(|route| route.deployment.clone())
    }

    /// Returns the deployment's running sandbox with this ID. Does not check permissions.
    pub async fn lookup_access(&self, deployment: &DeploymentName, id: &str) -> Result<SandboxAccess, UserError> {
        let view = self.view_with(id).await;
        let now_ms = self.parts.clock.now_ms();
        let sandbox =
            records::by_id(&view, id).filter(|found| found.deployment == *deployment && found.is_live(now_ms));
        let sandbox = sandbox.ok_or_else(|| RequestError::NotFound(id.to_owned()))?;
        Ok(SandboxAccess { tokens: self.tokens(&view, sandbox)?, sandbox: sandbox.clone() })
    }

    /// Returns whether a sandbox has terminated, according to the latest cluster state.
    pub async fn has_terminated(&self, sandbox: &Sandbox) -> bool {
        drop(timeout(CATCH_UP_TIMEOUT, self.parts.store.linearizable_view()).await);
        let view = self.parts.store.view();
        records::by_id(&view, sandbox.id.as_str()).is_none_or(|latest| !latest.is_live(self.parts.clock.now_ms()))
    }

    /// Connects to the agent of a sandbox on any node. Does not check permissions.
    pub async fn connect(&self, sandbox: &Sandbox) -> Result<Agent, UserError> {
        records::check_running(sandbox)?;
        let view = self.parts.store.view();
        if sandbox.node == self.parts.node {
            return self.manager.connect(&sandbox.id, view.index()).await;
        }
        relay::connect(&view, sandbox).await
    }
}
