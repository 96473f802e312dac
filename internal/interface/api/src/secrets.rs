//! Serves `Secrets`, `Registry` and `NodeLabels`: manages secrets, registry credentials and node labels.

use jaco_controlplane::{RecordChange, find_node, specs_using_secret};
use jaco_proto::v1;
use jaco_proto::v1::node_labels_server::NodeLabels;
use jaco_proto::v1::registry_server::Registry;
use jaco_proto::v1::secrets_server::Secrets;
use jaco_types::secret::SecretText;
use jaco_types::{ErrorCode, Hostname, RegistryCredential, Secret, SecretName, UserError};
use tonic::Request;

use crate::Api;
use crate::caller::{Identity, operator};
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};

impl Api {
    async fn change_record(
        &self,
        change: RecordChange,
        caller: &Identity,
        id: Option<v1::RequestId>,
    ) -> Result<(), UserError> {
        let parts = self.parts();
        let id = request_id(id)?;
        // Wait until this node's state is current. On stale state, a change could appear to have no effect, and would
        // then not be proposed.
        parts.store.linearizable_view().await.map_err(|error| error.user_error())?;
        change
            .commit(
                &*parts.store,
                parts.enrollment()?.encryption(),
                &caller.requester(),
                id,
                parts.deployments.now_ms(),
            )
            .await
    }

    fn labels_of(&self, hostname: &str) -> Result<v1::NodeLabelsResponse, UserError> {
        Ok(v1::NodeLabelsResponse {
            labels: find_node(&self.parts().store.view(), &Hostname::new(hostname)?)?.labels.clone(),
        })
    }
}

#[tonic::async_trait]
impl Secrets for Api {
    async fn set(&self, request: Request<v1::SetSecretRequest>) -> RpcResult<v1::SetSecretResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            let name = SecretName::new(request.name)?;
            let change = RecordChange::SetSecret {
                name: name.clone(),
                value: SecretText::encode(&request.value),
                must_exist: request.must_exist,
            };
            let api = self.clone();
            // Commit the value inside `offload_change`, so that a call that times out while it waits for its turn
            // changes nothing.
            let restart = self.offload_change(async move |deployments| {
                api.change_record(change, &caller, request.request_id).await?;
                deployments.restart_for_secret(&name, &caller.requester()).await
            });
            Ok(v1::SetSecretResponse { restarted: restart.await? })
        })
        .await
    }

    async fn remove(&self, request: Request<v1::RemoveRequest>) -> RpcResult<v1::RemoveResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            self.change_record(
                RecordChange::RemoveSecret(SecretName::new(&request.name)?),
                &caller,
                request.request_id,
            )
            .await?;
            Ok(v1::RemoveResponse { name: request.name, removed: true })
        })
        .await
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> RpcResult<v1::ListSecretsResponse> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.view_for(&caller)?;
            let summary = |secret: &Secret| {
                let mut deployments: Vec<String> =
                    specs_using_secret(&view, &secret.name).map(|spec| spec.name.to_string()).collect();
                deployments.dedup();
                v1::SecretSummary { name: secret.name.to_string(), updated_at_ms: secret.updated_at_ms, deployments }
            };
            Ok(v1::ListSecretsResponse { secrets: view.list().map(summary).collect() })
        })
        .await
    }
}

/// Normalizes a registry name. The error does not echo the input, which may be a URL with a password.
fn registry_key(given: &str) -> Result<String, UserError> {
    RegistryCredential::key_of(given).ok_or_else(|| {
        UserError::new(ErrorCode::ValidationFailed, "invalid registry; expected host[:port][/namespace]")
    })
}

#[tonic::async_trait]
impl Registry for Api {
    async fn login(&self, request: Request<v1::LoginRequest>) -> RpcResult<v1::RegistryLogin> {
        let caller = operator(&request)?;
        respond(async {
            let v1::LoginRequest { registry, username, password, request_id } = request.into_inner();
            let registry = registry_key(&registry)?;
            self.change_record(
                RecordChange::Login {
                    registry: registry.clone(),
                    username: username.clone(),
                    password: password.into(),
                },
                &caller,
                request_id,
            )
            .await?;
            Ok(v1::RegistryLogin { registry, username, updated_at_ms: self.parts().deployments.now_ms() })
        })
        .await
    }

    async fn logout(&self, request: Request<v1::RemoveRequest>) -> RpcResult<v1::RemoveResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            let view = self.linearizable_view().await?;
            let name = registry_key(&request.name)?;
            self.change_record(RecordChange::Logout(name.clone()), &caller, request.request_id).await?;
            Ok(v1::RemoveResponse { removed: view.get::<RegistryCredential>(&name).is_some(), name })
        })
        .await
    }

    async fn list(&self, _: Request<v1::ListRequest>) -> RpcResult<v1::ListLoginsResponse> {
        respond(async {
            let summary = |login: &RegistryCredential| v1::RegistryLogin {
                registry: login.registry.clone(),
                username: login.username.clone(),
                updated_at_ms: login.updated_at_ms,
            };
            Ok(v1::ListLoginsResponse { logins: self.view()?.list().map(summary).collect() })
        })
        .await
    }
}

#[tonic::async_trait]
impl NodeLabels for Api {
    async fn get(&self, request: Request<v1::NodeLabelsRequest>) -> RpcResult<v1::NodeLabelsResponse> {
        respond(async {
            self.view()?;
            self.labels_of(&request.get_ref().hostname)
        })
        .await
    }

    async fn change(&self, request: Request<v1::NodeLabelsRequest>) -> RpcResult<v1::NodeLabelsResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            let changes = request
                .remove
                .into_iter()
                .map(|name| (name, None))
                .chain(request.set.into_iter().map(|(name, value)| (name, Some(value))))
                .collect();
            self.change_record(
                RecordChange::LabelNode(Hostname::new(&request.hostname)?, changes),
                &caller,
                request.request_id,
            )
            .await?;
            self.labels_of(&request.hostname)
        })
        .await
    }
}
