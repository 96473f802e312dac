//! Simulates a team that repeatedly deploys a shop, rolls it back, and drains nodes.
//!
//! The shop has a migration and a service with a route, so it exercises rollouts, aborts, jobs, standby replicas and
//! rescheduling.

use std::sync::Arc;

use jaco_scheduler::intent::{self, ApplyRequest};
use jaco_state::View;
use jaco_testkit::{deployment_name, deployment_spec, service, service_name};
use jaco_types::{
    Deployment, DeploymentSpec, DeploymentStatus, Domain, FailureAction, JobSpec, Node, NodeOperationKind, Requester,
    RestartMode, RevisionKind, RouteSpec, RouteTls, ServiceSpec,
};

use crate::invariant::{Failure, Invariant};
use crate::membership::commit_with_retry;
use crate::random::Random;
use crate::world::World;

const SHOP: &str = "shop";
/// The version that is applied after the faults have ended.
const LAST_VERSION: u64 = 1_000_000;

/// What a container does, as determined by its image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    /// Is not part of the shop, and simply runs.
    Other,
    /// Writes to the volume of [`crate::database`].
    Database,
    /// Migrates to this version, and exits.
    Migration(u64),
    /// Requires the migration of its version.
    Web { version: u64, crashes: bool },
}

impl Workload {
    pub(crate) fn of(service: &ServiceSpec) -> Workload {
        let parts = service.container.image.split_once(':');
        match parts.and_then(|(name, version)| Some((name, version.parse().ok()?))) {
            Some(("migration", version)) => Workload::Migration(version),
            Some((name @ ("good" | "bad"), version)) => Workload::Web { version, crashes: name == "bad" },
            None if service.container.image == "database" => Workload::Database,
            Some(_) | None => Workload::Other,
        }
    }
}

fn spec(version: u64, crashes: bool, random: &Random) -> DeploymentSpec {
    let mut web =
        service(&format!("{}:{version}", if crashes { "bad" } else { "good" }), 2 + u32::from(random.percent(50)));
    if random.percent(30) {
        web.update_config.failure_action = FailureAction::Continue;
    }
    let job = Some(JobSpec { pre_deploy: true, ..JobSpec::default() });
    let migration = ServiceSpec { job, restart: RestartMode::No, ..service(&format!("migration:{version}"), 0) };
    let mut spec = deployment_spec(SHOP, [("web", web), ("migration", migration)]);
    spec.routes.extend(Domain::new("shop.test").map(|domain| RouteSpec {
        domain,
        path: String::new(),
        service: service_name("web"),
        port: 80,
        tls: RouteTls::Off,
        strip_path: false,
        options: Default::default(),
    }));
    spec
}

async fn apply(world: &World, random: &Random, version: u64, crashes: bool) -> bool {
    let request = ApplyRequest {
        spec: Arc::new(spec(version, crashes, random)),
        jaco_yaml: String::new(),
        compose_yaml: String::new(),
        requester: Requester::local(),
        now_ms: 1,
        kind: RevisionKind::Apply,
        nodes_without_data: Default::default(),
        replication_support: Default::default(),
    };
    let plan = |view: &View| intent::apply(view, &request).map(|applied| Some(applied.transaction));
    commit_with_retry(world, random, &format!("deploys {version} (crashes: {crashes})"), plan).await
}

async fn uncordon_all(world: &World, random: &Random) {
    // A host whose join was interrupted knows no nodes.
    let views = world.members().into_iter().map(|(_, member)| jaco_state::Store::view(&member.store));
    let Some(view) = views.max_by_key(View::index) else { return };
    for node in view.list::<Node>() {
        let plan = |view: &View| {
            intent::uncordon(view, &node.hostname, "local").map(|change| (!change.is_empty()).then_some(change))
        };
        commit_with_retry(world, random, &format!("uncordons node {}", node.id), plan).await;
    }
}

/// Runs the team's operations until the future is dropped.
pub(crate) async fn team(world: Arc<World>, random: Random) {
    for version in 1..LAST_VERSION {
        match random.below(10) {
            _ if version == 1 => drop(apply(&world, &random, version, false).await),
            0..6 => drop(apply(&world, &random, version, random.percent(40)).await),
            6 => {
                let (name, by) = (deployment_name(SHOP), Requester::local());
                let plan =
                    |view: &View| intent::rollback(view, &name, None, &by, 1).map(|rolled| Some(rolled.transaction));
                commit_with_retry(&world, &random, "rolls back", plan).await;
            }
            7 | 8 => {
                let Some((node, _)) = random.pick(&world.members()) else { continue };
                let host = crate::host::hostname(node);
                let plan = |view: &View| {
                    intent::request_node_operation(view, &host, NodeOperationKind::Drain, false, view.now_ms(), "local")
                        .map(Some)
                };
                commit_with_retry(&world, &random, &format!("drains node {node}"), plan).await;
            }
            _ => uncordon_all(&world, &random).await,
        }
        tokio::time::sleep(random.millis(1_000, 7_000)).await;
    }
}

/// Uncordons all nodes, and applies a good version.
pub(crate) async fn deploy_last_version(world: Arc<World>, random: Random) {
    uncordon_all(&world, &random).await;
    if !apply(&world, &random, LAST_VERSION, false).await {
        world.fail(Invariant::Available.violated("a version was rejected after recovery"));
    }
}

/// Whether the last version is active, and its containers are running on the hosts.
pub(crate) fn is_rolled_out(view: &View, world: &World) -> bool {
    let (name, last) = (deployment_name(SHOP), Workload::Web { version: LAST_VERSION, crashes: false });
    let is_active = view.get::<Deployment>(SHOP).is_some_and(|shop| shop.status == DeploymentStatus::Active);
    let mut replicas = view.replicas_of(&name).filter(|replica| !replica.is_run());
    is_active
        && replicas.all(|replica| {
            world.containers(replica.node).get(&replica.id).is_some_and(|container| container.workload == last)
        })
}

/// Checks that an aborted update would roll back to a working version.
pub(crate) fn check_stable_revision(view: &View) -> Result<(), Failure> {
    let Some(shop) = view.get::<Deployment>(SHOP) else { return Ok(()) };
    let stable = shop.outcomes.baseline.and_then(|revision| view.spec(&shop.name, revision));
    match stable.and_then(|spec| spec.services.get("web")).map(Workload::of) {
        Some(Workload::Web { version, crashes: true }) => Err(Invariant::BaselineHasRun
            .violated(format!("version {version} crashes, but is marked stable at index {}", view.index()))),
        Some(Workload::Web { .. } | Workload::Migration(_) | Workload::Database | Workload::Other) | None => Ok(()),
    }
}

/// Describes the state of the shop, for a failure report.
pub(crate) fn describe(view: &View) -> String {
    let name = deployment_name(SHOP);
    let replicas: Vec<_> =
        view.replicas_of(&name).map(|replica| (&replica.id, replica.node, replica.revision)).collect();
    let runs: Vec<_> = view.of_deployment::<jaco_types::Job>(&name).filter_map(|job| job.runs.last()).collect();
    format!("{:?}\n{replicas:?}\n{runs:?}", view.get::<Deployment>(SHOP))
}
