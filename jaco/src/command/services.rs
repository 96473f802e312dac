//! Implements `scale`, `restart`, `stop` and `start`, which change a deployment's services without new project files.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use jaco_proto::v1::{ApplyResponse, ChangeServicesRequest, ServiceChange};
use jaco_types::{ErrorCode, UserError};

use super::{
    NORMAL_TIMEOUT, ServiceReference, WAIT_TIMEOUT, parse_deployment_or_service, print_remarks, wait_and_show,
};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::view::change::Outcome;
use crate::view::remark::remarks;
use crate::view::services::{ServicesChanged, Verb};
use crate::wait::Target;

/// Arguments of `scale`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  jaco scale shop/web=3\n  jaco scale shop web=3 worker=0\n\nThe next apply \
                        restores the replica counts from jaco.yaml or the compose file.")]
pub struct ScaleArguments {
    /// <deployment>/<service>=<number>, or <deployment> <service>=<number>.
    #[arg(required = true, value_name = "SERVICE=NUMBER")]
    services: Vec<String>,
    /// Replica count for services that are given without one.
    #[arg(long, value_name = "NUMBER")]
    replicas: Option<u32>,
    /// Allow scaling a database, although new replicas lack its data.
    #[arg(long)]
    split_data: bool,
    /// Wait until all replicas are running.
    #[arg(long)]
    wait: bool,
}

/// Arguments of `restart`, `stop` and `start`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// A deployment, or one of its services.
    #[arg(required = true, value_name = "DEPLOYMENT[/SERVICE]", value_parser = parse_deployment_or_service)]
    targets: Vec<ServiceReference>,
    /// Wait until the change has taken effect on all replicas.
    #[arg(long)]
    wait: bool,
}

pub async fn scale(arguments: &ScaleArguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let (deployment, replicas) = parse_counts(&arguments.services, arguments.replicas)?;
    let names = replicas.iter().map(|(service, count)| format!("{deployment}/{service} to {count}")).collect();
    let change = ServiceChange::Scale.into();
    let request =
        ChangeServicesRequest { deployment, change, replicas, split_data: arguments.split_data, ..Default::default() };
    send_change(request, (Verb::Scale, names), arguments.wait, invocation).await
}

pub async fn change(arguments: &Arguments, verb: Verb, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let change = match verb {
        Verb::Scale => ServiceChange::Scale,
        Verb::Restart => ServiceChange::Restart,
        Verb::Stop => ServiceChange::Stop,
        Verb::Start => ServiceChange::Start,
    };
    for (deployment, services) in by_deployment(&arguments.targets) {
        let names = match services.is_empty() {
            true => vec![deployment.clone()],
            false => services.iter().map(|service| format!("{deployment}/{service}")).collect(),
        };
        let services = services.into_iter().collect();
        let request = ChangeServicesRequest { deployment, change: change.into(), services, ..Default::default() };
        send_change(request, (verb, names), arguments.wait, invocation).await?;
    }
    Ok(())
}

async fn send_change(
    request: ChangeServicesRequest,
    (verb, names): (Verb, Vec<String>),
    wait: bool,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let client = invocation.connect().await?;
    let wait_deadline = invocation.deadline(WAIT_TIMEOUT);
    let response = client.change_services(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    print_remarks(invocation, &remarks(response.remarks.clone())?);
    let target = Target {
        deployment: response.deployment.clone(),
        revision: response.applied_revision,
        attempt: response.attempt,
        index: response.index,
    };
    let view = |response: ApplyResponse, outcome: Option<Outcome>| ServicesChanged::new(response, outcome, verb, names);
    if !wait {
        return invocation.printer().show(&view(response, None)?);
    }
    wait_and_show(&client, &target, wait_deadline, invocation, |outcome| view(response, Some(outcome))).await
}

/// Groups the targets by deployment. An empty set means the whole deployment.
fn by_deployment(targets: &[ServiceReference]) -> BTreeMap<String, BTreeSet<String>> {
    let mut deployments: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for target in targets.iter().filter(|target| !target.service.is_empty()) {
        deployments.entry(target.deployment.clone()).or_default().insert(target.service.clone());
    }
    for target in targets.iter().filter(|target| target.service.is_empty()) {
        deployments.insert(target.deployment.clone(), BTreeSet::new());
    }
    deployments
}

/// Parses the deployment and each service's replica count from `shop/web=3`, `shop web=3`, `shop/web 3` or
/// `shop/web --replicas 3`.
fn parse_counts(words: &[String], default: Option<u32>) -> Result<(String, BTreeMap<String, u32>), UserError> {
    let mut deployment: Option<&str> = None;
    let mut services: Vec<(&str, Option<u32>)> = Vec::new();
    for word in words {
        if let (Ok(count), Some((_, missing @ None))) = (word.parse(), services.last_mut()) {
            *missing = Some(count);
            continue;
        }
        let (name, count) = match word.split_once('=') {
            Some((name, count)) => (name, Some(parse_count(word, count)?)),
            None => (word.as_str(), None),
        };
        let service = match name.split_once('/') {
            Some((prefix, service)) if deployment.is_none_or(|current| current == prefix) => {
                deployment = Some(prefix);
                service
            }
            Some((prefix, _)) => {
                return Err(usage(format!("{prefix} is a different deployment; scale one deployment at a time")));
            }
            None if deployment.is_none() && count.is_none() => {
                deployment = Some(name);
                continue;
            }
            None => name,
        };
        services.push((service, count));
    }
    let example = |service: &str| format!("for example `jaco scale {}/{service}=3`", deployment.unwrap_or("shop"));
    let Some(deployment) = deployment.filter(|name| !name.is_empty()) else {
        return Err(usage(format!(
            "specify the deployment, {}",
            example(services.first().map_or("web", |(service, _)| *service))
        )));
    };
    if services.is_empty() {
        return Err(usage(format!("specify a service of {deployment} and its replica count, {}", example("web"))));
    }
    let counts = services.into_iter().map(|(service, count)| {
        let count = count.or(default);
        let count =
            count.ok_or_else(|| usage(format!("specify the replica count for {service}, {}", example(service))))?;
        Ok((service.to_owned(), count))
    });
    Ok((deployment.to_owned(), counts.collect::<Result<_, UserError>>()?))
}

fn parse_count(word: &str, text: &str) -> Result<u32, UserError> {
    text.parse().map_err(|_| usage(format!("{word}: {text:?} is not a valid replica count")))
}

fn usage(message: String) -> UserError {
    UserError::new(ErrorCode::Usage, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str, default: Option<u32>) -> Result<String, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let (deployment, services) = parse_counts(&words, default).map_err(|error| error.message)?;
        let services: BTreeMap<_, _> = services.into_iter().collect();
        Ok(services.iter().map(|(name, count)| format!("{deployment}/{name}={count}")).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn replica_counts_are_parsed_in_all_supported_forms() {
        for (line, default, expected) in [
            ("shop/web=3", None, "shop/web=3"),
            ("shop web=3 worker=0", None, "shop/web=3 shop/worker=0"),
            ("shop/web 3", None, "shop/web=3"),
            ("shop/web=3 shop/worker=1", None, "shop/web=3 shop/worker=1"),
            ("shop/web", Some(2), "shop/web=2"),
        ] {
            assert_eq!(read(line, default).unwrap(), expected, "{line}");
        }
        for (line, named) in [
            ("web=3", "jaco scale shop/web=3"),
            ("shop", "jaco scale shop/web=3"),
            ("shop/web", "jaco scale shop/web=3"),
            ("shop/web=many", "\"many\""),
            ("shop/web=1 blog/web=1", "one deployment at a time"),
        ] {
            let message = read(line, None).unwrap_err();
            assert!(message.contains(named), "{line}: {message}");
        }
    }

    #[test]
    fn whole_deployment_target_overrides_its_services() {
        let targets = ["shop/web", "blog/web", "shop"].map(|text| parse_deployment_or_service(text).unwrap());
        let grouped = by_deployment(&targets);
        assert!(grouped["shop"].is_empty() && grouped["blog"].len() == 1, "{grouped:?}");
    }
}
