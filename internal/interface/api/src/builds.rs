//! Serves `Builds`: validates a build, selects a builder node, and relays the messages.
//!
//! A manager that builds checks the permissions again, because the cluster state of the node that received the call may
//! be stale.

mod on_worker;
mod output;

use std::collections::BTreeMap;

use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_admission::{
    architecture, builders, check_feature_level, check_names, find_image, granted_credentials, resolve,
};
use jaco_builds::{Candidate, Job, Login, RequiredFeatures, choose, eligible_nodes};
use jaco_image_store::{Image, ManifestSource, Registry};
use jaco_proto::to_status;
use jaco_proto::v1::build_request::Message;
use jaco_proto::v1::{self, builds_server};
use jaco_state::{Transaction, View};
use jaco_types::{BuildNetwork, DeploymentName, ErrorCode, Node, NodeId, RegistryCredential, ServiceName, UserError};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Streaming};

use crate::caller::{Identity, operator};
use crate::daemon::Responses;
use crate::long_calls::requester;
use crate::node_requests::NodeHandler;
use crate::response_stream::{ResponseStream, RpcResult, respond};
use crate::{Api, open_node_stream};

/// The maximum number of output lines queued for the client.
const MAX_QUEUED_EVENTS: usize = 64;

type Messages = BoxStream<'static, v1::BuildRequest>;

#[tonic::async_trait]
impl builds_server::Builds for Api {
    type BuildStream = ResponseStream<v1::BuildEvent>;

    async fn build(&self, request: Request<Streaming<v1::BuildRequest>>) -> RpcResult<Self::BuildStream> {
        let caller = operator(&request)?;
        // A broken connection ends the message stream, and an incomplete context is not built.
        let messages = tokio_stream::StreamExt::map_while(request.into_inner(), Result::ok).boxed();
        respond(async { self.open_build(&caller, messages).await.map(to_wire) }).await
    }
}

impl Api {
    async fn open_build(
        &self,
        caller: &Identity,
        mut messages: Messages,
    ) -> Result<Responses<v1::BuildEvent>, UserError> {
        let permits = self.take_permits(caller)?;
        let start = start_of(messages.next().await)?;
        let (view, mut job) = self.authorize_build(&caller.name, &start).await?;
        let is_regular = start.is_regular && caller.deployments.original_of(&job.deployment).is_none();
        let node = self.choose_builder(&view, &builders(&view, &job.deployment, is_regular)?, &job).await?;
        let mut audit = Transaction::new(&*caller.name);
        let host = node.hostname.as_str();
        audit.audit("build", [("deployment", start.deployment.as_str()), ("service", &start.service), ("host", host)]);
        self.parts().store.propose(audit).await.map_err(|error| error.user_error())?;
        let events = if node.id == self.parts().node {
            self.build_here(&view, job, &start.service, messages)?
        } else if !node.is_manager() {
            let service = ServiceName::new(start.service)?;
            job.logins =
                granted_credentials(&view, node).map(|own| self.login(&view, own)).collect::<Result<_, _>>()?;
            self.store_output(job.deployment.clone(), service, self.build_on_worker(node, job, messages).await?)
        } else {
            let request = Some(v1::BuildRequest { message: Some(Message::Start(start)) });
            let first = v1::NodeBuildRequest { identity: caller.name.to_string(), request, authorized: None };
            self.forward_build(node, first, messages).await?
        };
        Ok(Box::pin(events.map(move |event| {
            let _keep_permits = &permits;
            event
        })))
    }

    async fn forward_build(
        &self,
        node: &Node,
        first: v1::NodeBuildRequest,
        messages: Messages,
    ) -> Result<Responses<v1::BuildEvent>, UserError> {
        let remaining = messages.map(|request| v1::NodeBuildRequest { request: Some(request), ..Default::default() });
        open_node_stream(&*self.parts().other_nodes, node, stream::iter([first]).chain(remaining).boxed()).await
    }

    /// Serves `Internal.Build`.
    pub(crate) async fn build_for_node(
        &self,
        requests: Streaming<v1::NodeBuildRequest>,
    ) -> Result<ResponseStream<v1::BuildEvent>, UserError> {
        let mut requests = tokio_stream::StreamExt::map_while(requests, Result::ok).boxed();
        let first = requests.next().await.unwrap_or_default();
        let messages = requests.map(|message| message.request.unwrap_or_default()).boxed();
        if let Some(authorized) = first.authorized {
            return Ok(to_wire(self.start_build(Job::from_wire(authorized)?, messages)));
        }
        let start = start_of(first.request)?;
        let (view, job) = self.authorize_build(&first.identity, &start).await?;
        self.build_here(&view, job, &start.service, messages).map(to_wire)
    }

    /// Authorizes a build. Returns the view used for the check, and the job without registry credentials and base image
    /// references.
    async fn authorize_build(&self, identity: &str, start: &v1::BuildStart) -> Result<(View, Job), UserError> {
        let view = self.linearizable_view().await?;
        let build_requester = requester(&view, identity)?;
        build_requester.deployments.check(identity, &start.deployment)?;
        check_feature_level(&view)?;
        let (jaco_yaml, compose_yaml) = (start.jaco_yaml.clone(), start.compose_yaml.clone());
        let request = v1::ApplyRequest { jaco_yaml, compose_yaml, ..Default::default() };
        let spec = self.offload(move |api| resolve(&request, &api.manifest_limits())).await?.spec;
        let unknown = || {
            let text = "the manifests do not define this deployment, or the service has no `build` section";
            UserError::new(ErrorCode::UnknownService, text)
        };
        // The caller's scope was checked against the name in the request, so the manifests must not belong to another
        // deployment.
        if spec.name.as_str() != start.deployment {
            return Err(unknown());
        }
        let (name, service) = spec.services.get_key_value(start.service.as_str()).ok_or_else(unknown)?;
        let build = service.build.clone().ok_or_else(unknown)?;
        if let Some(reason) = &build.deferred_error {
            return Err(UserError::new(ErrorCode::ValidationFailed, reason));
        }
        if build.network == BuildNetwork::Host && !build_requester.permissions.has_host_access() {
            let text = format!(
                "{identity} lacks the host access permission, which `build.network: host` requires; remove that \
                 setting, or use an admin token or a token issued with `--allow-privileged`"
            );
            return Err(UserError::new(ErrorCode::PrivilegeDenied, text).with("fields", "build.network"));
        }
        let job = Job {
            architecture: architecture(&view, &spec.name, name, service),
            deployment: spec.name.clone(),
            bases: self.base_images(&view, &spec.name, &start.bases).await?,
            base_references: BTreeMap::new(),
            build: *build,
            secrets: start.secrets.clone().unwrap_or_default().values,
            logins: Vec::new(),
            denied_repositories: jaco_controlplane::forbidden_repositories(&view, &spec, &build_requester)?,
            pull: start.pull,
        };
        Ok((view, job))
    }

    /// Returns the base images listed in a build's start message.
    async fn base_images(
        &self,
        view: &View,
        deployment: &DeploymentName,
        bases: &BTreeMap<String, v1::BuildBase>,
    ) -> Result<BTreeMap<String, v1::BuiltImageResponse>, UserError> {
        check_names(bases.keys())?;
        let mut images = BTreeMap::new();
        for (name, base) in bases {
            let result = match &base.ticket {
                Some(ticket) => Some(self.build_result(deployment, ticket).await?),
                None => None,
            };
            let image = find_image(view, deployment, &base.fingerprint, result.as_ref());
            let missing_error = || {
                UserError::new(
                    ErrorCode::Conflict,
                    format!("base image {name} is no longer in the cluster; apply again"),
                )
            };
            images.insert(name.clone(), image.ok_or_else(missing_error)?);
        }
        Ok(images)
    }

    /// Fetches the result of a build from the node that ran it.
    pub(crate) async fn build_result(
        &self,
        deployment: &DeploymentName,
        ticket: &v1::BuildTicket,
    ) -> Result<v1::BuiltImageResponse, UserError> {
        // The client chooses the node. A worker's result counts only once a manager has imported it under a new ticket.
        if self.parts().store.view().worker(NodeId(ticket.node_id)).is_some() {
            return Ok(v1::BuiltImageResponse::default());
        }
        let request = v1::BuiltImageRequest { deployment: deployment.to_string(), ticket: ticket.id.clone() };
        self.call_node(NodeId(ticket.node_id), request).await
    }

    async fn choose_builder<'v>(&self, view: &View, nodes: &[&'v Node], job: &Job) -> Result<&'v Node, UserError> {
        let leader = self.parts().consensus.status().leader;
        let mut responses = Vec::new();
        for node in eligible_nodes(nodes, &job.architecture) {
            responses.push(async move {
                let status_request = v1::BuilderStatusRequest {
                    deployment: job.deployment.to_string(),
                    has_closed_images: job.required_features().source_policy,
                    has_named_contexts: job.required_features().named_contexts,
                };
                let status = if view.is_lost(node.id) {
                    Err("the node is down".to_owned())
                } else {
                    self.call_node(node.id, status_request).await.map_err(|error| error.message)
                };
                Candidate { node, is_leader: leader == Some(node.id), status }
            });
        }
        choose(&join_all(responses).await, &job.architecture).map_err(|mut error| {
            if let Some(worker) = nodes.iter().find(|node| !node.is_manager()) {
                let advice = "change the assignment with `jaco node label`";
                error.message +=
                    &format!("; only assigned workers, such as {}, build this deployment; {advice}", worker.hostname);
            }
            error
        })
    }

    /// Builds on this manager, with all registry credentials.
    fn build_here(
        &self,
        view: &View,
        mut job: Job,
        service: &str,
        messages: Messages,
    ) -> Result<Responses<v1::BuildEvent>, UserError> {
        let deployment = job.deployment.clone();
        let service = ServiceName::new(service)?;
        job.logins = view.list().map(|credential| self.login(view, credential)).collect::<Result<_, _>>()?;
        Ok(self.store_output(deployment, service, self.start_build(job, messages)))
    }

    fn login(&self, view: &View, credential: &RegistryCredential) -> Result<Login, UserError> {
        let password = self.parts().deployments.decrypt_password(view, credential)?;
        Ok(Login { registry: credential.registry.clone(), username: credential.username.clone(), password })
    }

    fn start_build(&self, mut job: Job, messages: Messages) -> Responses<v1::BuildEvent> {
        let (events, responses) = mpsc::channel(MAX_QUEUED_EVENTS);
        let api = self.clone();
        self.inner.tasks.spawn(async move {
            let api = &api;
            let parts = api.parts();
            let store = |tag: String| async move {
                let image = parts.containers.store_image(&tag).await?;
                if parts.consensus.is_worker() {
                    return Ok(image);
                }
                // Replicate the image to a quorum now. The apply checks this again, but its deadline is too short to
                // replicate a large image.
                api.replicate_image(&image).await.map(|()| image).map_err(|error| error.message)
            };
            let building = async {
                let _registries = api.serve_base_images(&mut job).await?;
                parts.builder.build(job, (messages, &events), store).await
            };
            let built = Box::pin(building).await.map(|ticket| api.built_event(ticket));
            // The client may have disconnected.
            drop(events.send(built.map_err(|error| error.with("host", &parts.hostname))).await);
        });
        ReceiverStream::new(responses).boxed()
    }

    fn built_event(&self, ticket: String) -> v1::BuildEvent {
        let ticket = v1::BuildTicket { node_id: self.parts().node.0, id: ticket };
        v1::BuildEvent { event: Some(v1::build_event::Event::Built(ticket)) }
    }

    /// Serves the job's base images from a loopback registry. A tag in Docker would be visible to other deployments,
    /// and `--pull` would ignore it.
    async fn serve_base_images(&self, job: &mut Job) -> Result<Vec<Registry>, UserError> {
        let mut registries = Vec::new();
        for (name, base) in &job.bases {
            let image = Image { digest: base.digest.parse()?, repository: None };
            let registry = self.parts().images()?.serve_pull(&image, ManifestSource::Original).await?;
            let login = registry.login();
            job.logins.push(Login {
                registry: registry.reference().to_owned(),
                username: login.username.clone(),
                password: login.password.clone().into(),
            });
            job.base_references.insert(name.clone(), registry.reference().to_owned());
            registries.push(registry);
        }
        Ok(registries)
    }
}

fn start_of(first: Option<v1::BuildRequest>) -> Result<v1::BuildStart, UserError> {
    let Some(Message::Start(start)) = first.and_then(|first| first.message) else {
        return Err(UserError::new(ErrorCode::ValidationFailed, "the first message does not specify what to build"));
    };
    Ok(start)
}

fn to_wire(events: Responses<v1::BuildEvent>) -> ResponseStream<v1::BuildEvent> {
    events.map_err(|error| to_status(&error)).boxed()
}

impl NodeHandler for v1::BuilderStatusRequest {
    const TIMEOUT: std::time::Duration = jaco_builds::STATUS_TIMEOUT.saturating_add(std::time::Duration::from_secs(2));

    async fn reply(self, api: &Api) -> Result<v1::BuilderStatusResponse, UserError> {
        let required =
            RequiredFeatures { source_policy: self.has_closed_images, named_contexts: self.has_named_contexts };
        Ok(api.parts().builder.status(&DeploymentName::new(self.deployment)?, required).await)
    }
}

impl NodeHandler for v1::BuiltImageRequest {
    async fn reply(self, api: &Api) -> Result<v1::BuiltImageResponse, UserError> {
        Ok(api.parts().builder.result(&DeploymentName::new(self.deployment)?, &self.ticket))
    }
}
