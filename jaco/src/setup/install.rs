//! Checks servers and installs JACO on them. Until every server has passed, only a staging directory and the package
//! lists change.

use std::net::IpAddr;

use jaco_client::ssh::Process;
use jaco_proto::v1::{NodeInfo, NodeState};
use jaco_types::probe::{Offer, Reached};
use jaco_types::{ErrorCode, UserError};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::Mutex;

use super::addresses::{Network, settings};
use super::package::Packages;
use super::server::Server;
use super::steps::Steps;
use crate::failure::Failure;
use crate::invocation::Invocation;

/// The checks of `jaco doctor` that fail until the package is installed, or until an address is chosen.
const FIXED_BY_SETUP: [&str; 6] = ["config", "engine", "apparmor", "nft", "builds", "service"];
const MAX_LINE_BYTES: u64 = 1 << 20;

/// A server that has passed the checks.
pub struct Checked {
    pub offer: Offer,
    pub address: IpAddr,
}

/// Uploads the package, if there is one, and checks that `apt-get` accepts it with these options.
pub async fn stage(server: &Server, packages: &Packages, options: &[&str]) -> Result<(), UserError> {
    let code = ErrorCode::ValidationFailed;
    match packages.of(server) {
        Some(package) => server.run(&[&["stage"], options].concat(), package, code).await.map(drop),
        None => server.run(&["clean_up"], &[], code).await.map(drop),
    }
}

/// Checks the servers and the network between them and the cluster's `nodes`.
pub async fn check(servers: &[&Server], nodes: &[NodeInfo], steps: &Steps) -> Result<Vec<Checked>, Failure> {
    let start = async |_, server: &Server| {
        doctor(server, &FIXED_BY_SETUP).await?;
        let process = server.start(&["staged", "probe"]).await;
        let mut probe = Some(process.map_err(|error| server.error(ErrorCode::Unreachable, error))?);
        let offer: Offer = exchange(server, &mut probe, String::new()).await?;
        Ok((offer, Mutex::new(probe)))
    };
    let (offers, probes): (Vec<_>, Vec<_>) =
        steps.each(servers, "checking the server", start).await?.into_iter().unzip();
    for (index, (server, offer)) in servers.iter().zip(&offers).enumerate() {
        let mut taken = nodes.iter().map(|node| &node.hostname).chain(offers[..index].iter().map(|own| &own.hostname));
        if taken.any(|name| *name == offer.hostname) {
            let text = format!(
                "another server or node is also named {}; rename this one with `hostnamectl set-hostname NAME`",
                offer.hostname
            );
            return Err(server.error(ErrorCode::NameConflict, text).into());
        }
    }
    let live = nodes.iter().filter(|node| node.status() == NodeState::Ready);
    let live = Vec::from_iter(live.filter_map(|node| Some((node.hostname.clone(), node.grpc_address.parse().ok()?))));
    let network = Network { offers: &offers, nodes: &live };
    let test = async |index: usize, server: &Server| {
        let targets = serde_json::json!(network.targets(&offers[index]));
        exchange::<Vec<Reached>>(server, &mut *probes[index].lock().await, format!("{targets}\n")).await
    };
    let reached = steps.each(servers, "testing the network", test).await?;
    let choose = async |index: usize, server: &Server| {
        // The daemon needs the ports that the probe holds.
        if let Some(probe) = probes[index].lock().await.take() {
            probe.finish().await.ok();
        }
        let address = network.choose(&offers[index], &reached);
        let address = address.map_err(|reason| server.error(ErrorCode::Unreachable, reason))?;
        Ok(Checked { offer: offers[index].clone(), address })
    };
    steps.each(servers, "testing the network", choose).await
}

/// Sends a line to a probe, and reads its next one. A probe that fails is consumed.
async fn exchange<T: DeserializeOwned>(
    server: &Server,
    probe: &mut Option<Process>,
    request: String,
) -> Result<T, UserError> {
    let mut process = probe.take().ok_or_else(|| server.error(ErrorCode::Internal, "the probe has ended"))?;
    let mut line = String::new();
    process.write_all(request.as_bytes()).await.ok();
    BufReader::new((&mut process).take(MAX_LINE_BYTES)).read_line(&mut line).await.ok();
    match serde_json::from_str(&line) {
        Ok(response) => {
            *probe = Some(process);
            Ok(response)
        }
        Err(invalid) => {
            let reason = process.finish().await.map_or_else(|error| error.to_string(), |_| invalid.to_string());
            Err(server.error(ErrorCode::ValidationFailed, reason))
        }
    }
}

/// Installs the staged package, starts the daemon on the chosen address, and prints the warnings of `jaco doctor`.
pub async fn install(
    server: &Server,
    Checked { offer, address }: &Checked,
    packages: &Packages,
    invocation: &Invocation<'_>,
) -> Result<(), UserError> {
    if packages.of(server).is_some() {
        server.run(&["install_package"], &[], ErrorCode::UpgradeFailed).await?;
    }
    let settings = settings(offer, *address);
    let arguments = Vec::from_iter(["prepare"].into_iter().chain(settings.iter().map(String::as_str)));
    server.run(&arguments, &[], ErrorCode::ValidationFailed).await?;
    let mut warnings = doctor(server, &[]).await?;
    if jaco_types::is_public_address(*address) {
        let ports = offer.ports.map(|(protocol, port)| format!("{port}/{}", protocol.as_str())).join(", ");
        warnings.push(format!("it uses the public address {address}; a firewall may limit {ports} to the nodes"));
    }
    warnings.iter().for_each(|text| invocation.warn(&format!("{}: {text}", server.destination())));
    Ok(())
}

#[derive(Deserialize)]
struct Report {
    checks: Vec<Check>,
}

#[derive(Deserialize)]
struct Check {
    name: String,
    result: String,
    details: String,
    fix: Option<String>,
}

/// Returns the warnings of `jaco doctor`, and fails if a requirement is missing.
async fn doctor(server: &Server, ignored: &[&str]) -> Result<Vec<String>, UserError> {
    let invalid = |reason: String| server.error(ErrorCode::ValidationFailed, reason);
    let output = server.run(&["staged", "doctor"], &[], ErrorCode::ValidationFailed).await?;
    let report: Report =
        serde_json::from_str(&output).map_err(|error| invalid(format!("jaco doctor failed: {error}")))?;
    let with_result = |result: &str| {
        let checks = report.checks.iter().filter(|check| check.result == result && !ignored.contains(&&*check.name));
        let describe = |Check { name, details, fix, .. }: &Check| {
            crate::text::one_line(&format!(
                "{name}: {details}; {}",
                fix.as_deref().unwrap_or("run `jaco doctor` there")
            ))
        };
        Vec::from_iter(checks.map(describe))
    };
    let missing = with_result("missing");
    if missing.is_empty() { Ok(with_result("warning")) } else { Err(invalid(missing.join(". "))) }
}
