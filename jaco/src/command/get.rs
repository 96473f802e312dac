//! Implements `get`, which prints details of deployments, replicas or routes.

use clap::{Args, Subcommand};
use jaco_proto::v1::{
    GetDeploymentRequest, GetDeploymentsRequest, GetReplicasRequest, GetRouteRequest, GetRoutesRequest,
};
use jaco_types::{ErrorCode, UserError};

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::{deployment, replica_detail, route};

/// Subcommands of `get`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List deployments.
    #[command(alias = "deploy")]
    Deployments,
    /// Show a deployment with its services and manifests.
    Deployment(DeploymentArguments),
    /// List replicas.
    #[command(aliases = ["pods", "pod", "po", "containers"])]
    Replicas(ReplicasArguments),
    /// Show a replica and its history.
    Replica {
        /// Replica ID, such as shop-web-0.
        #[arg(value_name = "REPLICA")]
        id: String,
    },
    /// List routes.
    #[command(aliases = ["ingress", "ingresses", "ing"])]
    Routes(RoutesArguments),
    /// Show a domain's routes in matching order.
    Route {
        /// The domain.
        domain: String,
    },
}

/// Arguments of `get deployment`.
#[derive(Debug, Args)]
pub struct DeploymentArguments {
    /// Deployment name.
    #[arg(value_name = "DEPLOYMENT")]
    name: String,
    /// Show this stored revision [default: the active revision].
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
}

/// Filters for `get replicas`.
#[derive(Debug, Args)]
pub struct ReplicasArguments {
    /// Only list replicas of this deployment.
    #[arg(long, default_value = "", hide_default_value = true)]
    deployment: String,
    /// Only list replicas of this service.
    #[arg(long, default_value = "", hide_default_value = true)]
    service: String,
}

/// Filter for `get routes`.
#[derive(Debug, Args)]
pub struct RoutesArguments {
    /// Only list routes for this domain.
    #[arg(long, default_value = "", hide_default_value = true)]
    domain: String,
}

pub async fn run(command: &Command, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let deadline = invocation.deadline(NORMAL_TIMEOUT);
    let mut printer = invocation.printer();
    match command {
        Command::Deployments => {
            let response = client.get_deployments(GetDeploymentsRequest {}, deadline).await?;
            printer.show(&deployment::List::try_from(response)?)
        }
        Command::Deployment(arguments) => {
            let request = GetDeploymentRequest {
                name: arguments.name.clone(),
                revision: arguments.revision,
                with_changes: false,
            };
            printer.show(&deployment::Detail::try_from(client.get_deployment(request, deadline).await?)?)
        }
        Command::Replicas(arguments) => {
            let request = GetReplicasRequest {
                deployment: arguments.deployment.clone(),
                service: arguments.service.clone(),
                id: String::new(),
            };
            printer.show(&replica_detail::List::try_from(client.get_replicas(request, deadline).await?)?)
        }
        Command::Replica { id } => {
            let request = GetReplicasRequest { id: id.clone(), ..GetReplicasRequest::default() };
            let list = replica_detail::List::try_from(client.get_replicas(request, deadline).await?)?;
            match list.0.into_iter().next() {
                Some(replica) => printer.show(&replica),
                None => Err(UserError::new(ErrorCode::ReplicaNotFound, format!("replica {id:?} not found")).into()),
            }
        }
        Command::Routes(arguments) => {
            let request = GetRoutesRequest { domain: arguments.domain.clone() };
            printer.show(&route::List::from(client.get_routes(request, deadline).await?))
        }
        Command::Route { domain } => {
            let request = GetRouteRequest { domain: domain.clone() };
            printer.show(&route::Domain::from(client.get_route(request, deadline).await?))
        }
    }
}
