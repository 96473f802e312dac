//! Tests the previews of branches.

use jaco_proto::v1::GitSettings;
use jaco_testkit::deployment_name;
use jaco_types::{Deployment, Preview};

use super::rig::{Rig, values};

fn with_previews() -> GitSettings {
    GitSettings { previews: values(&["feature*"]), ..Default::default() }
}

fn deployments(rig: &Rig) -> Vec<String> {
    rig.view().list::<Deployment>().map(|deployment| deployment.name.to_string()).collect()
}

#[tokio::test]
async fn previews_get_their_own_secret_files_and_never_host_access() {
    let files = [(".env", "live"), (".env.preview", "test"), ("version", "bound")];
    let secret_files = files.map(|(path, text)| (path.to_owned(), text.into())).into();
    let rig = Rig::following(GitSettings { secret_files, allows_privileged: Some(true), ..with_previews() }).await;
    let production = rig.last_call();
    assert_eq!(production.files, [(".env".into(), "live".into()), ("version".into(), "bound".into())].into());
    assert!(production.token.allows_privileged);
    rig.sh("git branch feature/Cart; git branch other");
    rig.settle().await;
    let preview = rig.last_call();
    assert_eq!(deployments(&rig), ["shop", "shop--feature-cart"]);
    assert_eq!(preview.files, [(".env.preview".into(), "test".into()), ("version".into(), "1".into())].into());
    assert_eq!((preview.token.allows_privileged, preview.token.deployments.to_string()), (false, "shop--*".into()));
    let stored = serde_json::to_string(rig.view().get::<jaco_types::GitSource>("shop").unwrap()).unwrap();
    assert!(!stored.contains("bGl2ZQ") && !stored.contains(&rig.source().webhook_secret));
}

#[tokio::test]
async fn a_preview_is_deleted_only_after_a_complete_listing_lacks_its_branch() {
    let rig = Rig::following(with_previews()).await;
    rig.sh("git branch feature-a");
    rig.settle().await;
    let clean_up = |rig: &Rig| jaco_controlplane::clean_up_previews(&rig.view(), 1, u64::MAX).len();
    assert_eq!(clean_up(&rig), 0, "the preview expired");
    for (damage, repair) in [
        ("mv .git hidden", "mv hidden .git"),
        ("mv .git hidden; git init -q", "rm -rf .git; mv hidden .git"),
        ("git branch -m main trunk; git branch -D feature-a", "git branch feature-a; git branch -m trunk main"),
    ] {
        rig.sh(damage);
        rig.settle().await;
        assert_eq!(deployments(&rig), ["shop", "shop--feature-a"], "{damage}");
        rig.sh(repair);
    }
    rig.set(GitSettings { previews: values(&[""]), ..Default::default() }).await.unwrap();
    rig.settle().await;
    assert_eq!(deployments(&rig).len(), 2, "the branch still exists");
    rig.sh("git branch -D feature-a");
    rig.settle().await;
    assert_eq!((deployments(&rig), rig.source().runs.len()), (vec!["shop".to_owned()], 1));
    assert!(rig.view().list::<Preview>().all(|preview| preview.has_ended));
}

#[tokio::test]
async fn branch_names_are_text_and_never_share_a_preview() {
    let rig = Rig::following(with_previews()).await;
    rig.sh(&format!(
        "git branch feature-a; git branch feature/a; git branch 'feature$(id);<b>'; git branch feature{}",
        "x".repeat(200)
    ));
    rig.settle().await;
    let expected = ["shop", "shop--feature-a", "shop--feature-a-", "shop--feature-id-b", "shop--featurexxx"];
    let names = deployments(&rig);
    assert!(names.len() == 5 && names.iter().zip(expected).all(|(name, start)| name.starts_with(start)), "{names:?}");
    rig.sh("git branch -D feature-a");
    rig.settle().await;
    assert_eq!(rig.view().branch_of_preview(&deployment_name(&names[2])), Some("feature/a"));
    assert_eq!((deployments(&rig).len(), rig.applies().len()), (4, 5));
}

#[tokio::test]
async fn the_previews_of_a_removed_source_get_three_more_days() {
    let rig = Rig::following(with_previews()).await;
    rig.sh("git branch feature-a");
    rig.settle().await;
    rig.sources.remove("shop", "local", None).await.unwrap();
    let view = rig.view();
    let preview = view.list::<Preview>().next().unwrap();
    assert_eq!(preview.expires_at_ms, view.now_ms() + jaco_types::PreviewRules::DEFAULT_TTL_MS);
    assert_eq!(view.branch_of_preview(&preview.name), None);
}

#[tokio::test]
async fn a_branch_that_cannot_be_fetched_is_given_up_and_delays_no_other() {
    let rig = Rig::following(with_previews()).await;
    rig.sh("git branch feature-b; git checkout -qb feature-a");
    rig.commit("2");
    rig.sh("rm .git/objects/$(git hash-object version | sed 's|..|&/|')");
    rig.settle().await;
    assert_eq!(deployments(&rig), ["shop", "shop--feature-b"]);
    let run = rig.view().git_runs(&deployment_name("shop--feature-a"))[0].clone();
    assert!(run.attempts == 3 && format!("{:?}", run.state).contains("cannot fetch"), "{run:?}");
}

#[tokio::test]
async fn a_branch_beyond_the_limit_gets_its_preview_once_there_is_room() {
    let rig = Rig::following(with_previews()).await;
    rig.sh("for n in 1 2 3 4 5 6; do git branch feature-$n; done");
    rig.settle().await;
    let sixth = || format!("{:?}", rig.view().git_runs(&deployment_name("shop--feature-6"))[0].state);
    assert!(sixth().contains("previews.max"), "{}", sixth());
    rig.sh("git branch -D feature-1");
    rig.settle().await;
    assert_eq!(sixth(), "Applied(1)");
}
