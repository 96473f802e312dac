//! Turns user requests into transactions.
//!
//! Each function reads one view of the cluster state, and either fails with a [`jaco_types::UserError`] or returns all
//! writes of the operation in one transaction. An error that is based on the cluster state is reliable only if the view
//! was linearizable.
//!
//! The transaction checks everything that the decision relied on, so the store rejects one of two conflicting
//! concurrent operations. The caller must then recompute the operation from a view that has reached the index of the
//! rejection, which yields the error to show to the user.

mod access;
mod adjust_spec;
mod apply;
mod change_services;
mod claims;
mod data_images;
mod delete;
mod exec;
mod growth;
mod host_access;
mod init;
mod joins;
mod lost_copies;
mod membership;
mod networks;
mod one_off;
mod pending;
mod pins;
mod pools;
mod projects;
mod pushes;
mod restored_nodes;
mod roles;
mod rollback;
mod rollouts;
mod routes;
mod sandboxes;
mod scope;
mod transfers;
mod volume_copies;
mod volume_users;
mod volumes;

pub use access::{InitialCredentials, NewToken, add_initial_credentials, issue_token, revoke_token};
pub use adjust_spec::{adjust_role_constraints, drop_unsupported_restarts, protect_used_paths};
pub use apply::{Applied, ApplyRequest, apply};
pub use change_services::ServiceChange;
pub use claims::is_port_skipped;
pub use data_images::{ImageChange, ImageConfigs, changed_images, image_changes};
pub use delete::{Deleted, delete};
pub use exec::authorize_exec;
pub use host_access::{AdmittedService, AllowedBinds, authorize_host_access};
pub use init::init;
pub use joins::{Admission, JoiningNode, MAX_JOIN_TOKEN_TTL, admit, issue_join_token, join};
pub use lost_copies::{RestoreTargets, restore_targets};
pub(crate) use membership::request_reboot_drain;
pub use membership::{cordon, find_node, request_node_operation, uncordon};
pub use networks::{create_network, remove_network};
pub use one_off::one_off_node;
pub use pins::{Lookups, NOT_BUILT, PinMode};
pub use pools::{PoolError, extra_pools};
pub use projects::{check_projects_level, find_secret, label_node};
pub use pushes::{delete_pushes, push_image, remove_image, validate_push};
pub use restored_nodes::accept_data;
pub use roles::{NodeUpdate, finish_demotion};
pub use rollback::{RolledBack, rollback};
pub(crate) use rollouts::abort;
pub use rollouts::{RolloutCommand, run_job, run_rollout_command};
pub use scope::{authorize_image_names, authorize_scope, authorize_unpinned_images, forbidden_repositories};
pub use transfers::{CopiedVolumes, begin_transfer, end_move};
pub use volume_copies::{
    AbandonedCopy, CopyChoice, adopt_restored_copies, check_volumes_not_abandoned, delete_copy_record,
};
pub use volume_users::{data_nodes, needs_copy};
pub use volumes::VolumeMove;

pub use crate::data::awaited::{copies_to_await, has_replacement, is_awaited_by, is_per_host, replacement_on};
pub use crate::data::ownership::{
    creates_volume, dependent_deployment, is_sole_remaining_writer, may_use_foreign_volume, owning_deployment,
    sole_claimant, spec_creates_volume,
};

use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, UserError};

use crate::error::DeploymentError;

/// Returns the deployment with this name.
///
/// Errors: `deployment_not_found`.
pub fn find_deployment<'a>(view: &'a View, name: &DeploymentName) -> Result<&'a Deployment, UserError> {
    view.get::<Deployment>(name.as_str()).ok_or_else(|| DeploymentError::NotFound(name.clone()).into())
}
