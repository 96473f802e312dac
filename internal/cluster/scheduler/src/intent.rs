//! Turns user requests into transactions.
//!
//! Each function reads one view, and either fails with a [`jaco_types::UserError`] or returns all writes of the
//! operation in one transaction. An error that is based on the cluster state is reliable only if the view was
//! linearizable.
//!
//! The transaction checks everything that the decision relied on, so the store rejects one of two conflicting
//! concurrent operations. The caller must then recompute the operation from a view that has reached the index of the
//! rejection, which yields the error to show to the user.

mod access;
mod apply;
mod change_services;
mod claims;
mod data_images;
mod delete;
mod exec;
mod fit_spec;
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
mod projects;
mod pushes;
mod put_back;
mod reach;
mod rollback;
mod rollouts;
mod routes;
mod sandboxes;
mod volume_copies;
mod volume_users;
mod volumes;

pub use access::{Founding, NewToken, found, issue_token, revoke_token};
pub use apply::{Applied, ApplyRequest, apply};
pub use change_services::ServiceChange;
pub use data_images::{Configs, ImageChange, changed_images, image_changes};
pub use delete::{Deleted, delete};
pub use exec::judge_exec;
pub use fit_spec::{drop_unsupported_restarts, spare_used_paths};
pub use host_access::{Admitted, AllowedBinds, judge_host_access};
pub use init::init;
pub use joins::{Admission, Joining, MAX_JOIN_TOKEN_LIFE, admit, issue_join_token, join};
pub use lost_copies::{NewHomes, new_homes};
pub use membership::{cordon, find_node, operate, uncordon};
pub use networks::{create_network, remove_network};
pub use one_off::one_off_node;
pub use pins::{Lookups, NOT_BUILT, Pinning};
pub use projects::{check_projects_level, find_secret, label_node};
pub use pushes::{forget_pushes, judge_push, push_image, remove_image};
pub use put_back::accept_data;
pub use reach::{closed_repositories, judge_image_names, judge_reach, judge_unpinned_images};
pub use rollback::{RolledBack, rollback};
pub(crate) use rollouts::abort;
pub use rollouts::{RolloutCommand, command_rollouts, run_job};
pub use volume_copies::{CopyChoice, GivenUp, check_keeps_volumes, forget_copy, take_restored};
pub use volume_users::{data_nodes, needs_copy};
pub use volumes::VolumeMove;

pub use crate::data::awaited::{copies_to_await, has_heir, heir_on, is_awaited_by, is_of_host};
pub use crate::data::holder::{borrows, dependent, holder, is_left_to, is_own_in, makes_volume, sole_claimant};

use jaco_state::View;
use jaco_types::{Deployment, DeploymentName, UserError};

use crate::error::DeploymentError;

/// Returns the deployment with this name.
///
/// Errors: `deployment_not_found`.
pub fn find_deployment<'a>(view: &'a View, name: &DeploymentName) -> Result<&'a Deployment, UserError> {
    view.get::<Deployment>(name.as_str()).ok_or_else(|| DeploymentError::NotFound(name.clone()).into())
}
