//! Runs the projects in `tests/projects` on a cluster of three hosts. Hosts 2 and 3 have the newest Docker version, and
//! host 3 uses the containerd image store.

pub(crate) mod builds;
mod faults;
mod fixture;
mod folders;
mod third_party;

use jaco_lab::{Case, cases};

pub(crate) use fixture::Fixture;

/// The projects stay deployed, so that the faults affect all of them. The last case destroys the cluster.
pub(crate) const CASES: &[Case<Fixture>] = cases![
    folders::blog,
    folders::database,
    folders::fleet,
    folders::certbot,
    folders::development,
    folders::media,
    folders::monitoring,
    folders::monorepo,
    folders::pipeline,
    folders::sidecar,
    folders::sqlite,
    folders::workers,
    third_party::a_real_repository_starts_with_one_apply,
    third_party::a_revision_keeps_its_image_when_the_tag_moves,
    third_party::images_outlive_their_registry_and_go_with_their_revisions,
    third_party::every_node_pulls_with_the_stored_credentials,
    builds::every_engine_builds_what_has_changed,
    builds::the_keys_of_a_build_reach_the_oldest_and_the_newest_engine,
    builds::a_build_gets_the_images_that_the_same_apply_builds,
    builds::every_engine_pushes_only_the_layers_that_the_cluster_lacks,
    builds::a_git_url_is_fetched_when_a_build_is_requested,
    builds::a_busy_build_on_the_leader_causes_no_election,
    builds::fifty_builds_use_no_more_disk_space_than_ten,
    builds::a_scoped_token_cannot_build_from_images_of_other_deployments,
    faults::a_built_image_outlives_its_builder,
    faults::files_need_a_quorum_of_disks_and_missing_copies_are_repaired,
    faults::a_node_loses_power_during_an_upload_and_a_move,
    faults::secrets_are_on_no_disk_and_come_back_without_a_leader,
    faults::a_restored_cluster_has_the_files_and_the_images,
];
