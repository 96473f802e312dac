//! Serves `Failover`: manages floating IPs and DNS records.

use jaco_failover::Caller;
use jaco_proto::v1;
use jaco_proto::v1::failover_server::Failover;
use jaco_types::UserError;
use tonic::Request;

use crate::Api;
use crate::caller::identity;
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};

fn caller(identity: &str, id: Option<v1::RequestId>) -> Result<Caller<'_>, UserError> {
    Ok(Caller { identity, request: request_id(id)? })
}

#[tonic::async_trait]
impl Failover for Api {
    async fn list(&self, _: Request<v1::ListRequest>) -> RpcResult<v1::FailoverStatus> {
        respond(async { Ok(jaco_failover::status(&self.view()?)) }).await
    }

    async fn add_floating_ip(&self, request: Request<v1::AddFloatingIpRequest>) -> RpcResult<v1::FloatingIp> {
        let (identity, mut request) = (identity(&request)?, request.into_inner());
        respond(async {
            let caller = caller(&identity, request.request_id.take())?;
            self.parts().failover()?.floating_ips.add(request, caller).await
        })
        .await
    }

    async fn move_floating_ip(&self, request: Request<v1::MoveFloatingIpRequest>) -> RpcResult<v1::FloatingIp> {
        let identity = identity(&request)?;
        let v1::MoveFloatingIpRequest { address, hostname, request_id } = request.into_inner();
        respond(async {
            self.parts().failover()?.floating_ips.move_to(&address, &hostname, caller(&identity, request_id)?).await
        })
        .await
    }

    async fn remove_floating_ip(&self, request: Request<v1::RemoveRequest>) -> RpcResult<v1::RemoveResponse> {
        let (identity, v1::RemoveRequest { name, request_id }) = (identity(&request)?, request.into_inner());
        respond(async {
            self.parts().failover()?.floating_ips.remove(&name, caller(&identity, request_id)?).await?;
            Ok(v1::RemoveResponse { name, removed: true })
        })
        .await
    }

    async fn login_dns(&self, request: Request<v1::DnsLoginRequest>) -> RpcResult<v1::DnsZone> {
        let (identity, mut request) = (identity(&request)?, request.into_inner());
        respond(async {
            let caller = caller(&identity, request.request_id.take())?;
            Box::pin(self.parts().failover()?.dns.login(&request, caller)).await
        })
        .await
    }

    async fn logout_dns(&self, request: Request<v1::RemoveRequest>) -> RpcResult<v1::RemoveResponse> {
        let (identity, v1::RemoveRequest { name, request_id }) = (identity(&request)?, request.into_inner());
        respond(async {
            self.parts().failover()?.dns.logout(&name, caller(&identity, request_id)?).await?;
            Ok(v1::RemoveResponse { name, removed: true })
        })
        .await
    }

    async fn add_dns_name(&self, request: Request<v1::AddDnsNameRequest>) -> RpcResult<v1::DnsName> {
        let (identity, v1::AddDnsNameRequest { name, ttl, request_id }) = (identity(&request)?, request.into_inner());
        respond(async { Box::pin(self.parts().failover()?.dns.add(&name, ttl, caller(&identity, request_id)?)).await })
            .await
    }

    async fn remove_dns_name(&self, request: Request<v1::RemoveRequest>) -> RpcResult<v1::RemoveResponse> {
        let (identity, v1::RemoveRequest { name, request_id }) = (identity(&request)?, request.into_inner());
        respond(async {
            self.parts().failover()?.dns.remove(&name, caller(&identity, request_id)?).await?;
            Ok(v1::RemoveResponse { name, removed: true })
        })
        .await
    }
}
