//! Tests which commits are applied, and how often.

use jaco_proto::v1::GitSettings;
use jaco_types::{ClusterMeta, Deployment, ErrorCode, GitRun, GitRunState, Role, Token};
use tokio::task::JoinSet;

use super::rig::{Fault, Rig};
use crate::ApplyError;
use crate::plan::Lane;

#[tokio::test]
async fn each_commit_is_applied_once_with_a_scoped_token_that_ends_with_the_run() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.settle().await;
    rig.commit("2");
    rig.settle().await;
    assert_eq!(rig.applies(), ["shop 1", "shop 2"]);
    let (token, run, commit) = (rig.last_call().token, rig.latest(), rig.sh("git rev-parse HEAD"));
    assert_eq!(
        (token.role, token.allows_privileged, token.deployments.to_string()),
        (Role::Deployer, false, "shop".into())
    );
    assert_eq!(token.identity.as_str(), format!("git:shop@{commit:.8}"));
    assert_eq!((run.commit, run.subject.as_str(), run.state), (commit, "Version 2", GitRunState::Applied(2)));
    assert_eq!(rig.view().count::<Token>(), 0);
    assert!(rig.sources.runs(&rig.view(), "shop", 0).unwrap().log.ends_with("Version 2\nbuilding with hunter2\n"));
    assert!(!serde_json::to_string(&rig.latest()).unwrap().contains("hunter2"), "the log is stored in plaintext");
}

#[tokio::test]
async fn a_bad_commit_is_tried_again_only_on_request() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.commit("2");
    rig.inject([Fault::Fail(ApplyError::Rejected("the build failed".into()))]);
    rig.settle().await;
    rig.settle().await;
    assert_eq!(rig.applies(), ["shop 1", "shop 2"]);
    assert_eq!(rig.latest().state, GitRunState::Failed("the build failed".into()));
    assert_eq!(rig.view().get::<Deployment>("shop").unwrap().active_revision, 1);
    assert_eq!(rig.sources.sync("shop", "local", None).await.unwrap(), 2);
    rig.settle().await;
    assert_eq!((rig.applies().len(), rig.latest().state), (3, GitRunState::Applied(2)));
}

#[tokio::test]
async fn a_rollback_holds_until_the_next_commit_and_a_force_push_is_followed() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.commit("2");
    rig.settle().await;
    let rolled_back = Deployment { active_revision: 1, ..rig.view().get::<Deployment>("shop").unwrap().clone() };
    let written = rig.cluster.write(|transaction| {
        transaction.put(rolled_back);
    });
    written.unwrap();
    rig.set(GitSettings { secret_files: [(".env".into(), b"A=1".into())].into(), ..Default::default() }).await.unwrap();
    rig.settle().await;
    assert_eq!(rig.applies(), ["shop 1", "shop 2"]);
    rig.sh("git reset -q --hard HEAD^");
    rig.settle().await;
    rig.sh("git checkout -q --orphan other; printf 3 >version; git commit -qam other; git branch -M main");
    rig.settle().await;
    assert_eq!(rig.applies(), ["shop 1", "shop 2", "shop 1", "shop 3"]);
}

/// Runs a step until its apply hangs, and abandons it as a leader does that loses power.
async fn interrupt(rig: &Rig, fault: Fault) {
    rig.inject([fault]);
    let follower = rig.follower(Lane::Production);
    let steps = async { while Box::pin(follower.step()).await.unwrap() {} };
    tokio::select! {
        () = steps => panic!("nothing was applied"),
        () = rig.apply.is_hanging.notified() => assert_eq!(rig.view().count::<Token>(), 1),
    }
}

#[tokio::test]
async fn a_new_leader_repeats_a_run_only_if_it_had_not_committed() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.commit("2");
    interrupt(&rig, Fault::HangAfterCommit).await;
    rig.settle().await;
    assert_eq!((rig.applies().len(), rig.latest().state), (2, GitRunState::Applied(2)));
    rig.commit("3");
    interrupt(&rig, Fault::HangBeforeCommit).await;
    assert!(Box::pin(rig.follower(Lane::Production).step()).await.unwrap());
    assert_eq!(rig.view().count::<Token>(), 0, "the old leader's apply can still commit");
    rig.settle().await;
    assert_eq!((rig.applies().len(), rig.latest().state), (4, GitRunState::Applied(3)));
    // The revision of an earlier run of the same commit has the same identity, but must not count.
    rig.sources.sync("shop", "local", None).await.unwrap();
    interrupt(&rig, Fault::HangBeforeCommit).await;
    rig.settle().await;
    assert_eq!(rig.latest().state, GitRunState::Applied(4));
}

#[tokio::test]
async fn a_commit_that_is_always_interrupted_is_given_up() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.commit("2");
    rig.inject((0..5).map(|_| Fault::Fail(ApplyError::Interrupted("no leader".into()))));
    rig.settle().await;
    assert_eq!(rig.applies(), ["shop 1", "shop 2", "shop 2", "shop 2"]);
    assert!(!rig.latest().is_sync_requested);
}

#[tokio::test]
async fn a_deposed_leader_applies_nothing() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.commit("2");
    let mut deposed = rig.follower(Lane::Production);
    deposed.term += 1;
    assert!(Box::pin(deposed.step()).await.is_err());
    assert_eq!(rig.applies(), ["shop 1"]);
}

#[tokio::test]
async fn a_missing_branch_or_repository_is_reported_and_changes_nothing() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.sh("git branch -m main trunk");
    rig.settle().await;
    assert!(rig.source().failure.starts_with("the repository has no branch main;"));
    rig.sh("git branch -m trunk main; mv .git hidden");
    rig.settle().await;
    assert!(rig.source().failure.contains("repository not exported"), "{}", rig.source().failure);
    let index = rig.view().index();
    rig.settle().await;
    assert_eq!(rig.view().index(), index, "an unchanged failure was written again");
    rig.sh("mv hidden .git");
    rig.settle().await;
    assert_eq!((rig.source().failure.as_str(), rig.applies().len()), ("", 1));
}

#[tokio::test]
async fn add_stores_nothing_if_the_branch_cannot_be_read_or_a_node_is_too_old() {
    let mut rig = Rig::new().await;
    let error = rig.add(GitSettings { branch: Some("trunk".into()), ..Default::default() }).await.err().unwrap();
    assert!(error.code == ErrorCode::GitFailed && error.message.contains("no branch trunk"), "{error}");
    let url = std::mem::replace(&mut rig.url, "git://127.0.0.1:1/shop".into());
    assert!(rig.add(GitSettings::default()).await.err().unwrap().message.contains("Connection refused"));
    rig.url = url;
    let older = ClusterMeta { feature_level: 7, ..jaco_testkit::cluster_meta() };
    let written = rig.cluster.write(|transaction| {
        transaction.put(older);
    });
    written.unwrap();
    assert_eq!(rig.add(GitSettings::default()).await.err().unwrap().code, ErrorCode::VersionIncompatible);
    assert_eq!(rig.view().count::<jaco_types::GitSource>(), 0);
}

#[tokio::test]
async fn a_paused_source_deploys_nothing_and_a_removed_one_leaves_only_the_deployment() {
    let rig = Rig::following(GitSettings::default()).await;
    assert_eq!(rig.add(GitSettings::default()).await.err().unwrap().code, ErrorCode::NameConflict);
    rig.set(GitSettings { is_paused: Some(true), ..Default::default() }).await.unwrap();
    rig.commit("2");
    rig.settle().await;
    assert_eq!(rig.sources.sync("shop", "local", None).await.unwrap_err().code, ErrorCode::Conflict);
    assert_eq!(rig.applies(), ["shop 1"]);
    rig.set(GitSettings { is_paused: Some(false), ..Default::default() }).await.unwrap();
    interrupt(&rig, Fault::HangBeforeCommit).await;
    rig.sources.remove("shop", "local", None).await.unwrap();
    let view = rig.view();
    assert_eq!([view.count::<GitRun>(), view.count::<Token>(), view.count::<Deployment>()], [0, 0, 1]);
}

#[tokio::test]
async fn old_runs_are_deleted_unless_they_explain_a_revision() {
    let rig = Rig::following(GitSettings::default()).await;
    for version in ["2", "3", "4", "5"] {
        rig.commit(version);
        rig.inject([Fault::Fail(ApplyError::Rejected("bad".into()))]);
        rig.settle().await;
    }
    assert_eq!(Vec::from_iter(rig.view().list::<GitRun>().map(|run| run.number)), [1, 3, 4, 5]);
}

#[tokio::test]
async fn a_new_source_a_webhook_and_a_sync_each_start_a_poll() {
    let rig = Rig::new().await;
    let _running = JoinSet::from_iter([rig.sources.clone().run()]);
    rig.add(GitSettings::default()).await.unwrap();
    let applied = async |revision| {
        let is_applied = || rig.source().runs.first().is_some_and(|run| run.revision == Some(revision));
        // Well below the poll interval.
        let waiting = async {
            while !is_applied() {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(20), waiting).await.unwrap();
    };
    applied(1).await;
    rig.commit("2");
    rig.sources.poll("shop");
    applied(2).await;
    rig.sources.sync("shop", "local", None).await.unwrap();
    applied(3).await;
}
