//! Provides a repository `shop`, a cluster that can follow it, and a stand-in for `jaco apply`.

use std::collections::{BTreeMap, VecDeque};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use jaco_controlplane::{Encryption, first_data_key};
use jaco_identity::{Authority, EncryptionSecretKey, RecoveryKey};
use jaco_proto::v1;
use jaco_state::{BoxFuture, Leadership, Store, View};
use jaco_testkit::{TestStore, cluster_meta, cluster_store, deployed, deployment_name, deployment_spec, service};
use jaco_types::{
    ClusterMeta, Deployment, DeploymentRevision, GitRun, NodeId, Preview, Requester, Token, UserError, preview_name,
};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::follower::Follower;
use crate::plan::Lane;
use crate::tree::Limits;
use crate::{Applier, ApplyError, GitSources, JacoApply, Job, Log, Parts};

/// What the stand-in does instead of applying.
pub(super) enum Fault {
    Fail(ApplyError),
    HangBeforeCommit,
    HangAfterCommit,
}

/// One call of the stand-in.
#[derive(Clone)]
pub(super) struct Applied {
    pub(super) deployment: String,
    /// The files in the project directory.
    pub(super) files: BTreeMap<String, String>,
    pub(super) token: Token,
}

pub(super) struct FakeApply {
    cluster: TestStore,
    pub(super) calls: Mutex<Vec<Applied>>,
    pub(super) faults: Mutex<VecDeque<Fault>>,
    pub(super) is_hanging: tokio::sync::Notify,
}

impl FakeApply {
    fn commit(&self, name: &str, token: &Token, job: &Job) {
        let view = self.cluster.view();
        let mut new = deployed(deployment_spec(name, [("web", service("web:1", 1))]));
        let revision =
            view.list::<DeploymentRevision>().filter(|old| old.deployment.as_str() == name).count() as u64 + 1;
        (new.revision.revision, new.revision.identity) = (revision, token.identity.to_string());
        let preview = (job.preview.is_some() && view.preview(&new.deployment.name).is_none()).then(|| Preview {
            name: new.deployment.name.clone(),
            original: job.source.name.clone(),
            slot: view.count::<Preview>() as u32,
            expires_at_ms: 1,
            began_empty_on: Default::default(),
            has_ended: false,
            cleared_by: Default::default(),
        });
        let written = self.cluster.write(|transaction| {
            transaction.put(new.revision).put(Deployment { active_revision: revision, ..new.deployment });
            if let Some(preview) = preview {
                transaction.put(preview);
            }
        });
        written.unwrap();
    }
}

impl Applier for FakeApply {
    fn apply<'a>(&'a self, job: &'a Job, log: &'a Log) -> BoxFuture<'a, Result<(), ApplyError>> {
        Box::pin(async move {
            let name = job.source.name.as_str();
            let name = job.preview.as_ref().map_or(name.to_owned(), |label| preview_name(name, label).unwrap().into());
            let entries = std::fs::read_dir(job.root.join(&job.source.directory)).unwrap().map(Result::unwrap);
            let read = |entry: std::fs::DirEntry| {
                Some((entry.file_name().into_string().unwrap(), std::fs::read_to_string(entry.path()).ok()?))
            };
            let view = self.cluster.view();
            let token = view.list::<Token>().find(|token| token.hash == job.token.hash().to_string()).unwrap().clone();
            let call = Applied { deployment: name.clone(), files: entries.filter_map(read).collect(), token };
            self.calls.lock().unwrap().push(call.clone());
            log.append(b"building with hunter2\n");
            let fault = self.faults.lock().unwrap().pop_front();
            if matches!(fault, None | Some(Fault::HangAfterCommit)) {
                self.commit(&name, &call.token, job);
            }
            match fault {
                None => Ok(()),
                Some(Fault::Fail(error)) => Err(error),
                Some(Fault::HangBeforeCommit | Fault::HangAfterCommit) => {
                    self.is_hanging.notify_one();
                    std::future::pending().await
                }
            }
        })
    }
}

pub(super) struct Rig {
    pub(super) cluster: TestStore,
    pub(super) sources: Arc<GitSources>,
    pub(super) apply: Arc<FakeApply>,
    pub(super) url: String,
    pub(super) directory: tempfile::TempDir,
    _server: JoinSet<()>,
}

async fn serve(listener: TcpListener, base: std::path::PathBuf) {
    loop {
        let stream = listener.accept().await.unwrap().0.into_std().unwrap();
        stream.set_nonblocking(false).unwrap();
        let mut daemon = tokio::process::Command::new("git");
        daemon.args(["daemon", "--inetd", "--export-all", "--log-destination=none"]);
        daemon.arg(format!("--base-path={}", base.display())).stderr(Stdio::null());
        daemon.stdin(OwnedFd::from(stream.try_clone().unwrap())).stdout(OwnedFd::from(stream)).spawn().unwrap();
    }
}

impl Rig {
    /// The repository has one commit on `main`, in which the file `version` says 1.
    pub(super) async fn new() -> Rig {
        let (cluster, secret) = (cluster_store(&["a"]), EncryptionSecretKey::generate().unwrap());
        let meta = ClusterMeta { feature_level: ClusterMeta::DELIVERY_LEVEL, ..cluster_meta() };
        let (authority, recovery) =
            (Authority::generate(&meta.cluster_id, 1).unwrap(), RecoveryKey::generate().unwrap());
        let (key, ca_key) = first_data_key(&meta, &authority, NodeId(1), &secret.public(), &recovery.public()).unwrap();
        let authority = jaco_types::Authority::only(authority.certificate().to_pem(), ca_key);
        let written = cluster.write(|transaction| {
            transaction.put(meta).put(key).put(authority);
        });
        written.unwrap();
        let directory = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("git://{}/shop", listener.local_addr().unwrap());
        let apply = Arc::new(FakeApply {
            cluster: cluster.clone(),
            calls: Mutex::default(),
            faults: Mutex::default(),
            is_hanging: Default::default(),
        });
        let mut sources = GitSources::new(Parts {
            store: cluster.store.clone(),
            encryption: Encryption::new(NodeId(1), secret),
            clock: cluster.clock.clone(),
            directory: directory.path().join("work"),
            applier: apply.clone(),
        });
        sources.limits = Limits { bytes: 1 << 20, entries: 100 };
        std::fs::create_dir(directory.path().join("shop")).unwrap();
        let server = JoinSet::from_iter([serve(listener, directory.path().to_owned())]);
        let rig = Rig { cluster, sources: Arc::new(sources), apply, url, directory, _server: server };
        rig.sh("git init -q -b main");
        rig.commit("1");
        rig
    }

    /// Returns a rig whose source has deployed the first commit.
    pub(super) async fn following(settings: v1::GitSettings) -> Rig {
        let rig = Rig::new().await;
        rig.add(settings).await.unwrap();
        rig.settle().await;
        rig
    }

    /// Runs a script in the repository.
    pub(super) fn sh(&self, script: &str) -> String {
        let mut sh = Command::new("sh");
        sh.args(["-ec", script]).current_dir(self.directory.path().join("shop")).env("GIT_CONFIG_GLOBAL", "/dev/null");
        for role in ["AUTHOR", "COMMITTER"] {
            sh.env(format!("GIT_{role}_NAME"), "test").env(format!("GIT_{role}_EMAIL"), "test@example.org");
        }
        let output = sh.output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    pub(super) fn commit(&self, version: &str) {
        self.sh(&format!("printf {version} >version; git add -A; git commit -qm 'Version {version}'"));
    }

    pub(super) async fn add(&self, settings: v1::GitSettings) -> Result<v1::GitSource, UserError> {
        let request = v1::AddGitSourceRequest { url: self.url.clone(), settings: Some(settings), ..Default::default() };
        self.sources.add(&request, &Requester::local(), None).await
    }

    pub(super) async fn set(&self, settings: v1::GitSettings) -> Result<v1::GitSource, UserError> {
        let request = v1::SetGitSourceRequest { name: "shop".into(), settings: Some(settings), request_id: None };
        self.sources.set(&request, &Requester::local(), None).await
    }

    pub(super) fn follower(&self, lane: Lane) -> Follower {
        let Leadership::Leader { term } = self.cluster.leadership() else { panic!("not the leader") };
        Follower { sources: self.sources.clone(), name: deployment_name("shop"), term, lane }
    }

    /// Takes steps until there are none.
    pub(super) async fn settle(&self) {
        for lane in [Lane::Production, Lane::Previews] {
            let mut steps = 0;
            while Box::pin(self.follower(lane).step()).await.unwrap() {
                steps += 1;
                assert!(steps < 20, "the source does not settle");
            }
        }
    }

    /// Returns each apply so far, such as `shop 1`.
    pub(super) fn applies(&self) -> Vec<String> {
        let calls = self.apply.calls.lock().unwrap();
        calls.iter().map(|call| format!("{} {}", call.deployment, call.files["version"])).collect()
    }

    pub(super) fn last_call(&self) -> Applied {
        self.apply.calls.lock().unwrap().last().unwrap().clone()
    }

    pub(super) fn inject(&self, faults: impl IntoIterator<Item = Fault>) {
        self.apply.faults.lock().unwrap().extend(faults);
    }

    pub(super) fn view(&self) -> View {
        self.cluster.view()
    }

    pub(super) fn latest(&self) -> GitRun {
        self.view().git_runs(&deployment_name("shop"))[0].clone()
    }

    pub(super) fn source(&self) -> v1::GitSource {
        self.sources.describe(&self.view(), "shop", &Requester::local()).unwrap()
    }

    /// Returns the real applier, with a script in place of `jaco`.
    pub(super) fn applier(directory: &Path, script: &str) -> JacoApply {
        let program = directory.join("jaco");
        // A file that this process has open for writing could be busy in another test's child.
        let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$0"; chmod +x "$0""#;
        assert!(Command::new("sh").args(["-c", write]).arg(&program).arg(script).status().unwrap().success());
        JacoApply { program, server: "127.0.0.1:7000".parse().unwrap(), hostname: jaco_testkit::hostname("a") }
    }
}

pub(super) fn values(values: &[&str]) -> Option<v1::git_settings::Values> {
    Some(v1::git_settings::Values { values: values.iter().map(|value| (*value).to_owned()).collect() })
}
