//! Runs the projects of `tests/projects` on a cluster of three hosts. Host 2 has the newest engine.

#[allow(dead_code)] // Shared with the tests of clusters.
#[path = "../cluster/cluster.rs"]
mod cluster;
mod faults;
mod fixture;
#[allow(dead_code)] // Shared with the tests of the network.
#[path = "../network/fixture.rs"]
mod network;
mod outside;
#[allow(dead_code)]
#[path = "../cluster/workload.rs"]
mod workload;

use std::process::ExitCode;

use fixture::Fixture;
use jaco_e2e::{Case, announce, run};
use jaco_lab::{Capability, can_run};

macro_rules! projects {
    ($($name:literal)*) => { &[$(($name, |fixture| fixture.check($name)),)*] };
}

macro_rules! cases {
    ($($module:ident::$name:ident,)*) => { &[$((stringify!($name), $module::$name),)*] };
}

const PROJECTS: &[Case<Fixture>] = projects!["blog" "database" "fleet"];
const MORE_PROJECTS: &[Case<Fixture>] =
    projects!["certbot" "development" "media" "monitoring" "monorepo" "pipeline" "sidecar" "sqlite" "workers"];
const REAL_PROJECT: &[Case<Fixture>] = cases![outside::a_real_repository_starts_with_one_apply,];

/// These run while the projects are deployed. The last one destroys the cluster.
const CASES: &[Case<Fixture>] = cases![
    outside::every_node_pulls_with_the_stored_login,
    faults::files_need_a_majority_of_disks_and_are_made_up_later,
    faults::a_node_loses_power_during_an_upload_and_a_move,
    faults::secrets_are_on_no_disk_and_come_back_without_a_leader,
    faults::a_restored_cluster_has_the_files,
];

fn main() -> ExitCode {
    if !can_run("projects", &[Capability::Docker, Capability::Busybox, Capability::Ext4]) {
        return ExitCode::SUCCESS;
    }
    let mut long = [MORE_PROJECTS, REAL_PROJECT].concat();
    if network::setting("JACO_SOAK_PROJECTS", 0) == 0 {
        long.drain(..).for_each(|(name, _)| announce(&format!("SKIPPED projects::{name}: it is part of `make soak`")));
    }
    run("projects", &[PROJECTS, &long, CASES].concat())
}
