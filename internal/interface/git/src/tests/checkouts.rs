//! Tests what a commit can make the node do.

use jaco_identity::OperatorToken;
use jaco_proto::v1::GitSettings;
use jaco_types::{GitRunState, GitSource};

use super::rig::Rig;
use crate::{Applier, ApplyError, Job, Log};

/// Commits what the script creates, and returns why that was not applied.
async fn rejection(rig: &Rig, script: &str) -> String {
    let applies = rig.applies().len();
    rig.sh(&format!("{script}; git add -A; git commit -qm bad"));
    rig.settle().await;
    let GitRunState::Failed(reason) = rig.latest().state else { panic!("{script} was applied") };
    assert_eq!(rig.applies().len(), applies, "{script}");
    rig.sh("git reset -q --hard HEAD^");
    reason
}

#[tokio::test]
async fn a_link_that_may_leave_the_checkout_is_rejected() {
    let rig = Rig::following(GitSettings::default()).await;
    for script in [
        "ln -s /etc/passwd .env",
        "ln -s ../../key .dockerignore",
        "mkdir a; ln -s ../../x a/b",
        "mkdir a; ln -s .. a/up; ln -s a/up/../../key b",
        "ln -s .git/config c",
    ] {
        assert!(rejection(&rig, script).await.contains("may point outside the repository"), "{script}");
    }
    rig.sh("mkdir a; ln -s ../version a/v; ln -s ./a/v linked; git add -A; git commit -qm links");
    rig.settle().await;
    assert_eq!(rig.last_call().files["linked"], "1");
}

#[tokio::test]
async fn a_commit_beyond_the_limits_is_rejected() {
    let rig = Rig::following(GitSettings::default()).await;
    for script in ["head -c 2000000 /dev/urandom >large", "head -c 2000000 /dev/zero >compressible", "touch $(seq 101)"]
    {
        assert!(rejection(&rig, script).await.contains("larger than the limit"), "{script}");
    }
}

#[tokio::test]
async fn attributes_do_not_make_a_file_larger_than_its_blob() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.sh(
        "printf '$Id$' >version; git add -A; echo '* ident' >.gitattributes; git add .gitattributes; git commit -qm id",
    );
    rig.settle().await;
    assert_eq!(rig.last_call().files["version"], "$Id$");
}

#[tokio::test]
async fn a_commit_that_cannot_be_checked_out_is_rejected() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.sh(
        "git update-index --add --cacheinfo 100644,$(git hash-object version),$(printf %0300d 0); git commit -qm long",
    );
    rig.settle().await;
    let run = rig.latest();
    assert!(matches!(&run.state, GitRunState::Failed(reason) if reason.starts_with("cannot check out")), "{run:?}");
    assert_eq!((run.attempts, rig.source().failure.as_str()), (1, ""));
}

#[tokio::test]
async fn a_secret_file_is_not_written_through_a_link() {
    let rig = Rig::new().await;
    rig.sh("mkdir app; printf 2 >app/version; ln -s version app/.env; git add -A; git commit -qm link");
    let secret_files = [(".env".into(), b"A=1".into())].into();
    rig.add(GitSettings { secret_files, directory: Some("./app/".into()), ..Default::default() }).await.unwrap();
    let mut follower = rig.follower(crate::plan::Lane::Production);
    follower.name = jaco_testkit::deployment_name("app");
    assert!(Box::pin(follower.step()).await.unwrap());
    assert_eq!(rig.last_call().files, [(".env".into(), "A=1".into()), ("version".into(), "2".into())].into());
}

#[tokio::test]
async fn a_commit_message_stays_one_line_of_text() {
    let rig = Rig::following(GitSettings::default()).await;
    rig.sh(r"git commit -q --allow-empty -m $(printf '\033[2Ja\rb')$(printf %05000d 0)");
    rig.settle().await;
    let subject = rig.latest().subject;
    assert!(subject.starts_with("[2Ja b000") && subject.len() < 130, "{subject:?}");
}

#[tokio::test]
async fn jaco_gets_the_token_on_stdin_and_none_of_the_environment() {
    let rig = Rig::following(GitSettings::default()).await;
    let (source, root) = (rig.view().get::<GitSource>("shop").unwrap().clone(), rig.directory.path());
    let token = OperatorToken::generate().unwrap();
    let secret = token.reveal().to_string();
    let job = Job { source, root: root.into(), preview: None, token, ca_fingerprint: "ab".into() };
    let run = async |script: &str| {
        let log = Log::default();
        (Rig::applier(root, script).apply(&job, &log).await, log.text())
    };
    let (result, log) = run(r#"echo "$@"; env | cut -d= -f1 | grep -vx 'PWD\|SHLVL\|_\|OLDPWD'; cat"#).await;
    assert_eq!(result, Ok(()));
    assert!(log.ends_with(&format!("\nPATH\n{secret}")) && log.lines().count() == 3, "{log}");
    assert_eq!(log.matches(&secret).count(), 1);
    assert_eq!(run("cat /proc/self/oom_score_adj").await.1, "1000\n");
    assert_eq!(run("echo 'Error: bad' >&2; exit 3").await.0, Err(ApplyError::Rejected("bad".into())));
    let no_leader = format!("echo 'Error: no leader'; exit {}", jaco_types::ErrorCode::NoLeader.exit_code());
    assert_eq!(run(&no_leader).await.0, Err(ApplyError::Interrupted("no leader".into())));
    let (_, log) = run("seq 100000").await;
    assert!(log.len() <= 32 << 10 && log.ends_with("\n100000\n") && log.lines().next().unwrap().len() == 5);
}
