//! Serves `Certificates` and `Settings`: manages ingress certificates, the internal CA and the cluster settings.

use jaco_certificates::{Change, dashboard_settings, settings_of};
use jaco_identity::{WebCertificate, WebCertificateInfo};
use jaco_proto::v1;
use jaco_proto::v1::certificates_server::Certificates;
use jaco_proto::v1::settings_server::Settings;
use jaco_types::{CLUSTER_KEY, Domain, ErrorCode, InternalAuthority, UserError};
use tonic::Request;

use crate::caller::{identity, operator};
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};
use crate::{Api, render};

fn domain(text: &str) -> Result<Domain, UserError> {
    Domain::new(text).map_err(|error| UserError::new(ErrorCode::ValidationFailed, error.to_string()))
}

impl Api {
    async fn commit_change(&self, change: Change, actor: &str, id: Option<v1::RequestId>) -> Result<(), UserError> {
        let parts = self.parts();
        let encryption = parts.enrollment()?.encryption();
        change.commit(&*parts.store, encryption, actor, request_id(id)?, parts.deployments.now_ms()).await
    }

    async fn change_certificate(
        &self,
        change: fn(Domain) -> Change,
        request: Request<v1::ChangeCertificateRequest>,
    ) -> RpcResult<v1::ChangeCertificateResponse> {
        let actor = identity(&request)?;
        let request = request.into_inner();
        respond(async {
            self.commit_change(change(domain(&request.domain)?), &actor, request.request_id).await?;
            Ok(v1::ChangeCertificateResponse {})
        })
        .await
    }

    fn read_internal_ca(&self) -> Result<v1::InternalAuthority, UserError> {
        let view = self.view()?;
        let text =
            "the cluster has no internal CA yet; create one with `jaco certificate authority --domains lan,home.arpa`";
        let authority = view
            .get::<InternalAuthority>(CLUSTER_KEY)
            .ok_or_else(|| UserError::new(ErrorCode::CertificateNotFound, text))?;
        let domains = authority.domains.iter().map(Domain::to_string).collect();
        Ok(v1::InternalAuthority { domains, root: authority.root.chain.clone() })
    }

    fn read_settings(&self) -> Result<v1::SettingsResponse, UserError> {
        let view = self.view()?;
        let values = view
            .cluster()
            .zip(view.get(CLUSTER_KEY))
            .into_iter()
            .flat_map(|(cluster, acme)| settings_of(cluster, acme))
            .chain(dashboard_settings(&view));
        Ok(v1::SettingsResponse { values: values.map(|(key, value)| (key.to_owned(), value)).collect() })
    }
}

#[tonic::async_trait]
impl Certificates for Api {
    async fn list(&self, request: Request<v1::ListCertificatesRequest>) -> RpcResult<v1::ListCertificatesResponse> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.view_for(&caller)?;
            let mut certificates = render::certificates(&view, self.parts().deployments.now_ms());
            if caller.deployments.is_limited() {
                let is_routed =
                    |domain: &str| view.list::<jaco_types::Route>().any(|route| route.domain.as_str() == domain);
                certificates.retain(|certificate| is_routed(&certificate.domain));
            }
            Ok(v1::ListCertificatesResponse { certificates })
        })
        .await
    }

    async fn add(&self, request: Request<v1::AddCertificateRequest>) -> RpcResult<v1::AddCertificateResponse> {
        let actor = identity(&request)?;
        respond(async {
            let request = request.into_inner();
            let domains = WebCertificateInfo::read(&request.chain)
                .into_iter()
                .flat_map(|info| info.domains)
                .map(String::from)
                .collect();
            let certificate = WebCertificate { chain: request.chain, key: request.key.into() };
            self.commit_change(Change::Add(certificate), &actor, request.request_id).await?;
            Ok(v1::AddCertificateResponse { domains })
        })
        .await
    }

    async fn remove(&self, request: Request<v1::ChangeCertificateRequest>) -> RpcResult<v1::ChangeCertificateResponse> {
        self.change_certificate(Change::Remove, request).await
    }

    async fn retry(&self, request: Request<v1::ChangeCertificateRequest>) -> RpcResult<v1::ChangeCertificateResponse> {
        self.change_certificate(Change::Retry, request).await
    }

    async fn create_authority(&self, request: Request<v1::CreateAuthorityRequest>) -> RpcResult<v1::InternalAuthority> {
        let actor = identity(&request)?;
        respond(async {
            let request = request.into_inner();
            let domains =
                request.domains.iter().map(|text| domain(text.trim_start_matches('.'))).collect::<Result<_, _>>()?;
            self.commit_change(Change::Authority { domains, replace: request.replace }, &actor, request.request_id)
                .await?;
            self.read_internal_ca()
        })
        .await
    }

    async fn get_authority(&self, request: Request<v1::GetAuthorityRequest>) -> RpcResult<v1::InternalAuthority> {
        identity(&request)?;
        respond(async { self.read_internal_ca() }).await
    }
}

#[tonic::async_trait]
impl Settings for Api {
    async fn get(&self, request: Request<v1::GetSettingsRequest>) -> RpcResult<v1::SettingsResponse> {
        identity(&request)?;
        respond(async { self.read_settings() }).await
    }

    async fn set(&self, request: Request<v1::SetSettingsRequest>) -> RpcResult<v1::SettingsResponse> {
        let actor = identity(&request)?;
        respond(async {
            let request = request.into_inner();
            let values = request.values.into_iter().map(|(key, value)| (key, value.into())).collect();
            self.commit_change(Change::Set(values), &actor, request.request_id).await?;
            self.read_settings()
        })
        .await
    }
}
