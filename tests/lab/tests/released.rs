//! Tests the current binaries against the data that each release stored. `tests/released/README.md` describes the
//! fixtures.

mod fixtures;
mod stage;
mod upgrade;

use jaco_lab::{Case, cases};

pub(crate) use fixtures::{MAKE_FIXTURE, make_fixture};

pub(crate) const CASES: &[Case<stage::Hosts>] = cases![
    fixtures::the_data_directories_of_each_release_open_intact,
    fixtures::the_snapshot_of_each_release_opens_intact,
    fixtures::the_backup_of_each_release_is_restored_intact,
    fixtures::the_repository_of_each_release_is_restored_intact,
    upgrade::a_cluster_of_the_last_release_is_upgraded_under_load,
    upgrade::a_cluster_of_each_earlier_release_is_upgraded_under_load,
];
