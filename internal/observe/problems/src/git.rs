//! Detects Git sources whose latest commit is not deployed. A failed rollout is a problem of its own. Does no I/O.

use jaco_state::View;
use jaco_types::{GitRunState, GitSource};

use crate::problem::{Kind, Problem};

pub(crate) fn find(view: &View) -> Vec<Problem> {
    let mut problems = Vec::new();
    for source in view.list::<GitSource>() {
        let name = &source.name;
        let failure = source.failure.as_ref().filter(|_| !source.is_paused).map(|reason| {
            let what = format!("new commits of {name} cannot be fetched: {reason}");
            let advice = format!("check the URL, the branch and the deploy key in `jaco git show {name}`");
            Problem::new(Kind::GitSource, name.as_str(), &what, &advice)
        });
        // A failed preview is left to the branch's author, who finds it in `jaco git list`.
        let rejection = view.git_runs(name).first().filter(|run| !run.is_sync_requested).and_then(|run| {
            let GitRunState::Failed(reason) = &run.state else { return None };
            let what = format!("commit {} of {name} was not applied: {reason}", run.short_commit());
            let advice = format!("read `jaco git logs {name}`, and push a fix or retry with `jaco git sync {name}`");
            let problem = Problem::new(Kind::GitCommit, name.as_str(), &what, &advice);
            Some(Problem { since_ms: Some(run.started_at_ms), ..problem })
        });
        let found = failure.into_iter().chain(rejection);
        problems.extend(found.map(|problem| Problem { deployment: Some(name.clone()), ..problem }));
    }
    problems
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, git_run, git_source};
    use jaco_types::GitRun;

    use super::*;

    #[test]
    fn a_failure_is_a_problem_unless_it_is_being_retried_or_the_source_is_paused() {
        let problems = |is_sync_requested, is_paused| {
            let run = GitRun { state: GitRunState::Failed("bad".into()), is_sync_requested, ..git_run("shop", "") };
            let source = GitSource { failure: Some("gone".into()), is_paused, ..git_source("shop") };
            let store = cluster_store(&["a"]);
            store.write(|transaction| _ = transaction.put(source).put(run)).unwrap();
            Vec::from_iter(find(&store.view()).into_iter().map(|problem| problem.what))
        };
        let both = ["new commits of shop cannot be fetched: gone", "commit c0ffee12 of shop was not applied: bad"];
        assert_eq!(problems(false, false), both);
        assert!(problems(true, true).is_empty());
    }
}
