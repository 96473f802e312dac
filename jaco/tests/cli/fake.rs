//! Runs a fake daemon that serves scripted responses on a Unix socket.

mod cluster;
mod deployments;
mod remote;
mod samples;
mod script;
mod upgrades;

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use jaco_proto::v1::audit_server::{Audit, AuditServer};
use jaco_proto::v1::cluster_server::{Cluster, ClusterServer};
use jaco_proto::v1::deploy_server::{Deploy, DeployServer};
use jaco_proto::v1::node_server::{Node, NodeServer};
use jaco_proto::v1::tokens_server::{Tokens, TokensServer};
use jaco_proto::v1::upgrades_server::{Upgrades, UpgradesServer};
use jaco_proto::v1::volumes_server::VolumesServer;
use jaco_proto::v1::watch_server::{Watch, WatchServer};
use jaco_proto::v1::*;
use jaco_types::{ErrorCode, UserError};
use tokio::sync::{broadcast, oneshot};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::{BroadcastStream, UnixListenerStream};
use tonic::transport::Server;
use tonic::transport::server::Router;
use tonic::{Request, Response, Status};

pub use self::remote::Remote;
pub use self::samples::{FINGERPRINT, apply_response, audit_event, line, member, state};
pub use self::script::Script;
use crate::fake_volumes::FakeVolumes;
use crate::tls;

pub type Stream<T> = Pin<Box<dyn tokio_stream::Stream<Item = Result<T, Status>> + Send>>;

/// A running fake daemon; it stops when dropped.
pub struct Fake {
    pub script: Arc<Script>,
    directory: tempfile::TempDir,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Fake {
    /// Starts a daemon with an empty state.
    pub fn start() -> Fake {
        let directory = tempfile::tempdir().unwrap();
        let script = Arc::new(Script::new());
        let (stop, thread) = serve(script.clone(), directory.path().join("jaco.sock"));
        Fake { script, directory, stop: Some(stop), thread: Some(thread) }
    }

    /// Closes every connection and refuses new ones, as if the daemon had been killed.
    pub fn stop(&mut self) {
        self.stop.take().unwrap().send(()).ok();
        self.thread.take().unwrap().join().unwrap();
        std::fs::remove_file(self.socket()).unwrap();
    }

    /// Restarts the daemon after a stop.
    pub fn start_again(&mut self) {
        let (stop, thread) = serve(self.script.clone(), self.socket());
        (self.stop, self.thread) = (Some(stop), Some(thread));
    }

    /// Returns the path of the control socket.
    pub fn socket(&self) -> PathBuf {
        Path::new(self.directory.path()).join("jaco.sock")
    }
}

fn serve(script: Arc<Script>, path: PathBuf) -> (oneshot::Sender<()>, JoinHandle<()>) {
    let (stop, stopped) = oneshot::channel();
    let (ready, is_ready) = std::sync::mpsc::channel();
    let service = Service(script);
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = tokio::net::UnixListener::bind(path).unwrap();
            ready.send(()).unwrap();
            let serving = router(&service).serve_with_incoming(UnixListenerStream::new(listener));
            tokio::select! {
                result = serving => result.unwrap(),
                _ = stopped => {}
            }
        });
    });
    is_ready.recv().unwrap();
    (stop, thread)
}

fn router(service: &Service) -> Router {
    Server::builder()
        .add_service(AuditServer::new(service.clone()))
        .add_service(ClusterServer::new(service.clone()))
        .add_service(DeployServer::new(service.clone()))
        .add_service(NodeServer::new(service.clone()))
        .add_service(TokensServer::new(service.clone()))
        .add_service(UpgradesServer::new(service.clone()))
        .add_service(VolumesServer::from_arc(service.0.volumes.clone()))
        .add_service(WatchServer::new(service.clone()))
}

impl Drop for Fake {
    fn drop(&mut self) {
        if let (Some(stop), Some(thread)) = (self.stop.take(), self.thread.take()) {
            stop.send(()).ok();
            thread.join().ok();
        }
    }
}

#[derive(Clone)]
struct Service(Arc<Script>);

pub fn not_found() -> Status {
    let error = UserError::new(ErrorCode::DeploymentNotFound, "deployment \"shop\" not found");
    jaco_proto::to_status(&error.with("deployment", "shop"))
}

fn not_implemented<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("not part of the fake"))
}
