//! Simulates node certificates: their renewal, and their verification on each new connection.
//!
//! Renewal uses the real policy. The other end of a connection verifies a certificate against its own date and its own
//! store. A day passes in a fraction of a second, so that every node renews several times per run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jaco_consensus::{BoxStream, PeerRequest, PeerResponse, RaftTarget, Transport, TransportError};
use jaco_controlplane::{
    MembershipStatus, NODE_CERTIFICATE_VALIDITY, is_listed_at_join, membership_status, nodes_for_joiner,
    nodes_to_query, trusts_certificates,
};
use jaco_identity::{JoinedNode, MAX_VALIDITY, renewal_reason};
use jaco_state::{BoxFuture, Store, View};
use jaco_testkit::{INCARNATION, SeededStore};
use jaco_types::{Node, NodeId};
use tokio::time::Instant;

use crate::host::key_of;
use crate::random::Random;
use crate::sabotage::Sabotage;
use crate::world::World;

const DAY_MS: u64 = 24 * 3600 * 1000;
/// Days that pass per simulated second.
const DAYS_PER_SECOND: u64 = 4;
/// The initial date of every node, in days. It is far from zero, so that earlier dates are possible.
const FIRST_DAY: u64 = 20_000;

/// The certificate that a node presents in a handshake.
#[derive(Debug, Clone)]
struct Certificate {
    public_key: String,
    not_before_ms: u64,
    not_after_ms: u64,
}

/// The certificates on the nodes' disks, and each node's date offset.
pub(crate) struct Certificates {
    begun: Instant,
    held: Mutex<BTreeMap<NodeId, Certificate>>,
    /// The nodes listed in each node's join response.
    named: Mutex<BTreeMap<NodeId, Vec<JoinedNode>>>,
    offset_days: Mutex<BTreeMap<NodeId, i64>>,
}

impl Certificates {
    pub(crate) fn new() -> Self {
        Certificates {
            begun: Instant::now(),
            held: Mutex::default(),
            named: Mutex::default(),
            offset_days: Mutex::default(),
        }
    }

    /// Offsets a node's date from the true date by this many days.
    pub(crate) fn set_date_offset(&self, node: NodeId, offset_days: i64) {
        self.offset_days.lock().unwrap_or_else(PoisonError::into_inner).insert(node, offset_days);
    }

    /// Resets every node's date to the true date.
    pub(crate) fn reset_dates(&self) {
        self.offset_days.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Returns the true date.
    fn date_ms(&self) -> u64 {
        let passed = self.begun.elapsed().as_millis() * u128::from(DAYS_PER_SECOND * DAY_MS) / 1000;
        FIRST_DAY * DAY_MS + u64::try_from(passed).unwrap_or(u64::MAX)
    }

    fn now_ms(&self, node: NodeId) -> u64 {
        let right = self.date_ms();
        let off = self.offset_days.lock().unwrap_or_else(PoisonError::into_inner).get(&node).copied().unwrap_or(0);
        right.saturating_add_signed(off.saturating_mul(DAY_MS.cast_signed()))
    }

    fn of(&self, node: NodeId) -> Option<Certificate> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner).get(&node).cloned()
    }

    fn named_to(&self, joiner: NodeId) -> Vec<JoinedNode> {
        self.named.lock().unwrap_or_else(PoisonError::into_inner).get(&joiner).cloned().unwrap_or_default()
    }

    /// Signs a certificate like the CA does, backdating it as far as allowed.
    fn sign(&self, node: NodeId, public_key: String, now_ms: u64) {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let certificate = Certificate {
            public_key,
            not_before_ms: now_ms.saturating_sub(ms(MAX_VALIDITY) - ms(NODE_CERTIFICATE_VALIDITY)),
            not_after_ms: now_ms.saturating_add(ms(NODE_CERTIFICATE_VALIDITY)),
        };
        self.held.lock().unwrap_or_else(PoisonError::into_inner).insert(node, certificate);
    }

    fn is_valid(&self, certificate: &Certificate, verifier: NodeId) -> bool {
        (certificate.not_before_ms..=certificate.not_after_ms).contains(&self.now_ms(verifier))
    }
}

/// Renews a node's certificate like the daemon's control loop: using the node's own store, without help from other
/// nodes.
pub(crate) async fn renewal_loop(world: Arc<World>, node: NodeId, store: SeededStore, random: Random) {
    let certificates = &world.certificates;
    loop {
        // A join is retried with the same token until its response arrives.
        let key = node.to_string();
        let views = || world.members().into_iter().map(|(_, member)| member.store.view());
        if (certificates.of(node).is_none() || store.view().get::<Node>(&key).is_none())
            && let Some(responder) = views().find(|view| view.get::<Node>(&key).is_some())
        {
            let mut named = certificates.named.lock().unwrap_or_else(PoisonError::into_inner);
            named.entry(node).or_insert_with(|| nodes_for_joiner(&responder, node));
            drop(named);
            // A node cannot renew until its store contains its node record. A real node has the record within ten
            // minutes or is removed, but here the 90 days of validity pass in 23 seconds. Until then, keep the
            // certificate fresh, using the true date.
            certificates.sign(node, key_of(node), certificates.date_ms());
        }
        let held = certificates.of(node);
        let due = held.is_some_and(|held| {
            let times = (held.not_before_ms, held.not_after_ms);
            renewal_reason(times, NODE_CERTIFICATE_VALIDITY, certificates.now_ms(node)).is_some()
        });
        if due && let Some(record) = store.view().get::<Node>(&node.to_string()) {
            world.trace.note(format_args!("node {node} renews its certificate"));
            let key = match world.is_broken(Sabotage::NewKeys) {
                true => format!("another key of {node}"),
                false => record.public_keys.first().cloned().unwrap_or_default(),
            };
            certificates.sign(node, key, certificates.now_ms(node));
        }
        tokio::time::sleep(random.millis(200, 600)).await;
    }
}

/// Whether `verifier` allows `caller` to open a consensus connection.
async fn accepts(world: &World, verifier: NodeId, caller: NodeId) -> bool {
    let Some(certificate) = world.certificates.of(caller) else { return false };
    if !world.certificates.is_valid(&certificate, verifier) {
        return false;
    }
    let Some(member) = world.member(verifier) else { return true };
    let view = member.store.view();
    match membership_status(&view, caller, &certificate.public_key, INCARNATION) {
        MembershipStatus::Known => true,
        MembershipStatus::Removed | MembershipStatus::OtherIncarnation => false,
        MembershipStatus::Unknown(_) => {
            let named = world.certificates.named_to(verifier);
            if is_listed_at_join(&view, verifier, &named, caller, &certificate.public_key) {
                return true;
            }
            let mut witnesses = nodes_to_query(&view, &named);
            witnesses.retain(|witness, _| *witness != verifier && *witness != caller);
            let confirmed = query_witnesses(world, &witnesses, verifier, caller, &certificate.public_key).await;
            confirmed.unwrap_or_else(|| witnesses.len() == 1 && trusts_certificates(&view, caller))
        }
    }
}

/// Whether a node can accept no other node of `cluster`, because every peer that it knows has been replaced.
pub(crate) fn is_stranded(world: &World, cluster: &View, node: NodeId) -> bool {
    let Some(view) = world.member(node).map(|member| member.store.view()) else { return false };
    let mut witnesses = nodes_to_query(&view, &world.certificates.named_to(node));
    witnesses.remove(&node);
    let is_rejected = |other: &Node| {
        !witnesses.contains_key(&other.id) && !(witnesses.len() == 1 && trusts_certificates(&view, other.id))
    };
    let mut others = cluster.managers().filter(|other| other.id != node).peekable();
    !witnesses.is_empty() && others.peek().is_some() && others.all(is_rejected)
}

/// Whether one of these nodes knows the caller; `None` if none of them responds to the verifier.
async fn query_witnesses(
    world: &World,
    witnesses: &BTreeMap<NodeId, String>,
    verifier: NodeId,
    caller: NodeId,
    public_key: &str,
) -> Option<bool> {
    let mut result = None;
    for witness in witnesses.keys().copied() {
        let Some(member) = world.member(witness) else { continue };
        let request = tokio::time::timeout(Duration::from_secs(1), async {
            world.network.pass(verifier, witness).await && world.network.pass(witness, verifier).await
        });
        let knows = membership_status(&member.store.view(), caller, public_key, INCARNATION) == MembershipStatus::Known;
        if request.await == Ok(true) {
            if knows {
                return Some(true);
            }
            result = Some(false);
        }
    }
    result
}

/// Whether both ends of a new session connection accept each other. A removed node is accepted, because the session is
/// how it learns of its removal.
pub(crate) fn may_open_session(world: &World, from: NodeId, to: NodeId) -> bool {
    let certificates = &world.certificates;
    let valid =
        |node, verifier| certificates.of(node).is_some_and(|certificate| certificates.is_valid(&certificate, verifier));
    let Some((member, certificate)) = world.member(to).zip(certificates.of(from)) else { return false };
    let status = membership_status(&member.store.view(), from, &certificate.public_key, INCARNATION);
    valid(from, to) && valid(to, from) && matches!(status, MembershipStatus::Known | MembershipStatus::Removed)
}

/// A node's transport to the other nodes. Both ends must accept each other's certificate.
pub(crate) struct TlsTransport {
    pub(crate) world: Arc<World>,
    pub(crate) node: NodeId,
    pub(crate) inner: Arc<dyn Transport>,
}

fn handshake_error() -> TransportError {
    TransportError::Unreachable { reason: "the handshake failed".to_owned() }
}

async fn handshake(world: &World, from: NodeId, to: NodeId) -> Result<(), TransportError> {
    let certificate = world.certificates.of(to);
    let valid = certificate.is_some_and(|certificate| world.certificates.is_valid(&certificate, from));
    if valid && accepts(world, to, from).await { Ok(()) } else { Err(handshake_error()) }
}

impl Transport for TlsTransport {
    fn call(
        &self,
        target: RaftTarget,
        request: PeerRequest,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<PeerResponse, TransportError>> {
        let (world, node, inner) = (self.world.clone(), self.node, self.inner.clone());
        Box::pin(async move {
            handshake(&world, node, target.node_id).await?;
            inner.call(target, request, deadline).await
        })
    }

    fn stream(
        &self,
        target: RaftTarget,
        requests: BoxStream<PeerRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<Result<PeerResponse, TransportError>>, TransportError>> {
        let (world, node, inner) = (self.world.clone(), self.node, self.inner.clone());
        Box::pin(async move {
            handshake(&world, node, target.node_id).await?;
            inner.stream(target, requests).await
        })
    }
}
