//! Provides sandbox records for the API tests. `jaco-sandboxes` tests the sandbox containers.

use std::collections::BTreeSet;

use futures_util::stream::BoxStream;
use jaco_sandboxes::{Machine, Peers, SandboxInfo, SandboxSpec, Sandboxes, Template};
use jaco_state::BoxFuture;
use jaco_types::{Egress, LoggedContainer, Sandbox};

use super::*;

struct NoEngine;

fn fail<'a, T: Send + 'a>() -> BoxFuture<'a, Result<T, UserError>> {
    Box::pin(async { Err(UserError::new(ErrorCode::DockerError, "there is no engine")) })
}

impl Machine for NoEngine {
    fn has_been_used(&self) -> bool {
        false
    }
    fn prepare<'a>(&'a self, _: &'a Template) -> BoxFuture<'a, Result<(), UserError>> {
        fail()
    }
    fn start<'a>(&'a self, _: &'a SandboxSpec) -> BoxFuture<'a, Result<SandboxInfo, UserError>> {
        fail()
    }
    fn exit_reason<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async { None })
    }
    fn remove<'a>(&'a self, _: &'a SandboxInfo) -> BoxFuture<'a, Result<(), UserError>> {
        fail()
    }
    fn list(&self) -> BoxFuture<'_, Result<Vec<SandboxInfo>, UserError>> {
        fail()
    }
    fn exits(&self) -> BoxStream<'_, String> {
        Box::pin(futures_util::stream::empty())
    }
    fn remove_networks<'a>(&'a self, _: &'a BTreeSet<Egress>) -> BoxFuture<'a, Result<(), UserError>> {
        fail()
    }
    fn follow_logs(&self, _: Vec<LoggedContainer>) {}
}

impl Peers for NoEngine {
    fn offer<'a>(
        &'a self,
        _: &'a Node,
        _: v1::OfferSandboxRequest,
    ) -> BoxFuture<'a, Result<v1::OfferSandboxResponse, UserError>> {
        fail()
    }
}

pub(super) fn without_containers(store: &Arc<MemoryStore>) -> Sandboxes {
    Sandboxes::new(jaco_sandboxes::Parts {
        node: NodeId(1),
        store: store.clone(),
        clock: Arc::new(ManualClock::new(1_000_000)),
        encryption: jaco_controlplane::Encryption::new(
            NodeId(1),
            jaco_identity::EncryptionSecretKey::generate().unwrap(),
        ),
        machine: Arc::new(NoEngine),
        peers: Arc::new(NoEngine),
    })
}

/// Returns the ID of a deployment's sandbox.
pub(super) fn id_in(deployment: &str) -> String {
    format!("{deployment:0<20}")
}

/// Returns a sandbox that stopped for this reason. No key can decrypt its token.
pub(super) fn stopped_in(deployment: &str, reason: &str) -> Sandbox {
    Sandbox { stopped: Some(reason.into()), ..jaco_testkit::sandbox(&id_in(deployment), deployment) }
}
