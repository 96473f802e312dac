//! Defines the reasons why a node may not be rebooted.

use jaco_types::{ErrorCode, Hostname, UserError};

#[derive(Debug, thiserror::Error)]
pub(crate) enum RebootError {
    #[error("{0} is being rebooted; wait until that reboot ends, or run `jaco node reboot --cancel`")]
    InProgress(Hostname),
    #[error("a node is being upgraded; retry when the upgrade has finished")]
    UpgradeInProgress,
    #[error("no reboot is in progress")]
    NotInProgress,
    #[error("{0} is not responding; start it, or specify only the other nodes")]
    Unresponsive(Hostname),
    #[error("{0} is being removed")]
    BeingRemoved(Hostname),
    #[error(
        "without {hostname}, only {remaining} of {voters} voting nodes would be running, so the cluster could make \
         no changes and no failover until it is back; to reboot it anyway, pass --allow-quorum-loss"
    )]
    QuorumAtRisk { hostname: Hostname, remaining: usize, voters: usize },
}

impl From<RebootError> for UserError {
    fn from(error: RebootError) -> Self {
        UserError::new(ErrorCode::Conflict, error.to_string())
    }
}
