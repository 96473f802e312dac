//! Implements `ps`, an alias of `get replicas` for Docker users.

use clap::Args;
use jaco_proto::v1::GetReplicasRequest;

use super::{NORMAL_TIMEOUT, ServiceReference, parse_deployment_or_service};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::replica_detail::List;

/// Arguments of `ps`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Only list replicas of this deployment or service.
    #[arg(value_name = "DEPLOYMENT[/SERVICE]", value_parser = parse_deployment_or_service)]
    target: Option<ServiceReference>,
    /// Accepted for Docker compatibility; always in effect.
    #[arg(short, long, hide = true)]
    all: bool,
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let target = arguments.target.as_ref();
    let request = GetReplicasRequest {
        deployment: target.map(|target| target.deployment.clone()).unwrap_or_default(),
        service: target.map(|target| target.service.clone()).unwrap_or_default(),
        id: String::new(),
    };
    let client = invocation.connect().await?;
    invocation
        .printer()
        .show(&List::try_from(client.get_replicas(request, invocation.deadline(NORMAL_TIMEOUT)).await?)?)
}
