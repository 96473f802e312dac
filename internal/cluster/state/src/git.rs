//! Queries the runs of Git sources.

use jaco_types::{DeploymentName, GitRun};

use crate::View;

impl View {
    /// Returns a deployment's stored runs, newest first.
    pub fn git_runs(&self, deployment: &DeploymentName) -> Vec<&GitRun> {
        let mut runs = Vec::from_iter(self.list::<GitRun>().filter(|run| run.deployment == *deployment));
        runs.reverse();
        runs
    }

    /// Returns the newest run of each deployment.
    pub fn latest_git_runs(&self) -> Vec<&GitRun> {
        let runs = Vec::from_iter(self.list::<GitRun>());
        runs.chunk_by(|a, b| a.deployment == b.deployment).filter_map(|runs| runs.last().copied()).collect()
    }

    /// Returns the branch from which a Git source has deployed this preview. Such a preview does not expire.
    pub fn branch_of_preview(&self, preview: &DeploymentName) -> Option<&str> {
        let is_applied = |run: &&GitRun| run.source != run.deployment && run.revision().is_some();
        self.git_runs(preview).into_iter().find(is_applied).map(|run| run.branch.as_str())
    }
}
