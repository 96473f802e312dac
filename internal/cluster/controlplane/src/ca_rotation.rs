//! Rotates the cluster CA without downtime.
//!
//! An attacker with a copy of any node's disk can sign certificates with the CA key. Rotating the data key, which
//! encrypts the CA key in the cluster state, does not prevent that; only a new CA does. Nodes learn the new CA only
//! from the cluster state, never from a certificate that a peer presents.
//!
//! 1. [`Enrollment::trust_both`]: an operator requests a new CA. Nodes trust it alongside the old one, which keeps
//!    signing.
//! 2. [`sign_with_new`]: once every node trusts the new CA, it takes over signing, and nodes renew their certificates.
//! 3. [`drop_old_ca`]: once every node has a certificate from the new CA, nodes stop trusting the old one.

use std::collections::BTreeMap;
use std::sync::Arc;

use jaco_identity::{Authority as Signer, Certificate};
use jaco_state::{Leadership, RequestId, Transaction, View, commit};
use jaco_types::{Actor, Authority, JoinToken, NextAuthority, Node, NodeId, OperatorName, Token, UserError};

use crate::encryption::CA_KEY_CONTEXT;
use crate::enrollment::Enrollment;
use crate::error::{ClusterError, InternalError, Step};
use crate::feature_level::CA_ROTATION_LEVEL;
use crate::sessions::{NodeReport, SessionTable, is_responsive};

/// Key of the singleton CA record.
const KEY: &str = "authority";

fn rotation_error(reason: impl std::fmt::Display) -> InternalError {
    Step::RotateCa.failed(reason)
}

fn record(view: &View) -> Result<&Authority, ClusterError> {
    view.get::<Authority>(KEY).ok_or(ClusterError::Uninitialized)
}

/// Credentials that a CA rotation invalidates. Client contexts and pinned fingerprints also stop working, but are not
/// tracked in any record.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct InvalidatedCredentials {
    /// Number of join tokens that are still usable.
    pub join_tokens: usize,
    /// Operators with a client certificate.
    pub client_certificates: Vec<OperatorName>,
}

impl InvalidatedCredentials {
    /// Collects the affected credentials from a view.
    pub fn of(view: &View) -> Self {
        let is_usable = |token: &&JoinToken| token.used_by.is_none() && view.now_ms() < token.expires_at_ms;
        let has_certificate = |token: &&Token| token.revoked_at_ms.is_none() && !token.certificate_keys.is_empty();
        let operators = view.list::<Token>().filter(has_certificate).map(|token| token.identity.clone());
        InvalidatedCredentials {
            join_tokens: view.list::<JoinToken>().filter(is_usable).count(),
            client_certificates: operators.collect(),
        }
    }
}

/// Returns the next step of the current rotation, or `None` if there is no rotation or it is waiting for a node.
///
/// `reports` holds each node's latest report in this term. `is_present` returns whether the leader is currently in
/// contact with a node.
fn next_step(
    view: &View,
    reports: &BTreeMap<NodeId, NodeReport>,
    is_present: impl Fn(NodeId) -> bool,
) -> Option<Transaction> {
    let record = view.get::<Authority>(KEY)?;
    // Wait for every node, unless an operator allowed the rotation to skip absent nodes.
    let awaited = view.list::<Node>().map(|node| node.id).filter(|node| !record.drop_old || is_present(*node));
    let reports: Vec<&[String]> = awaited
        .map(|node| reports.get(&node).map(|report| report.authorities.as_slice()).unwrap_or_default())
        .collect();
    match (&record.next, &record.previous) {
        (Some(next), _) => sign_with_new(view, record, next, &reports),
        (None, Some(_)) => drop_old_ca(view, record, &reports),
        (None, None) => None,
    }
}

/// Switches signing to the new CA once every node trusts it.
///
/// `reports` holds the fingerprints of the CAs that each node trusts.
fn sign_with_new(view: &View, record: &Authority, next: &NextAuthority, reports: &[&[String]]) -> Option<Transaction> {
    let new = fingerprint(&next.certificate)?;
    if !reports.iter().all(|trusted| trusted.contains(&new)) {
        return None;
    }
    let mut transaction = guarded_transaction(view, Actor::System);
    // Unused join tokens pin the old CA's fingerprint, so a node joining with one would reject the new CA.
    for token in view.list::<JoinToken>().filter(|token| token.used_by.is_none()) {
        transaction.delete::<JoinToken>(token.hash.clone());
    }
    transaction.audit("ca_rotated", [("ca_fingerprint", new)]);
    transaction.put(Authority {
        certificate: next.certificate.clone(),
        key: next.key.clone(),
        next: None,
        previous: Some(record.certificate.clone()),
        drop_old: record.drop_old,
    });
    Some(transaction)
}

/// Drops the old CA once every node has a certificate from the new one.
///
/// `reports` holds the fingerprints of the CAs that each node trusts, starting with the issuer of its certificate.
fn drop_old_ca(view: &View, record: &Authority, reports: &[&[String]]) -> Option<Transaction> {
    let new = fingerprint(&record.certificate)?;
    if !reports.iter().all(|trusted| trusted.first() == Some(&new)) {
        return None;
    }
    let mut transaction = guarded_transaction(view, Actor::System);
    transaction.put(Authority::only(record.certificate.clone(), record.key.clone()));
    Some(transaction)
}

/// Lets the current rotation continue without absent nodes.
fn skip_absent_nodes(view: &View, record: &Authority, actor: impl Into<Actor>) -> Transaction {
    let mut transaction = guarded_transaction(view, actor);
    transaction.put(Authority { drop_old: true, ..record.clone() });
    transaction
}

/// Starts a transaction that fails if the CA record has changed since this view.
fn guarded_transaction(view: &View, actor: impl Into<Actor>) -> Transaction {
    let mut transaction = Transaction::new(actor);
    transaction.check_unchanged::<Authority>(KEY, view.version::<Authority>(KEY));
    transaction
}

fn fingerprint(pem: &str) -> Option<String> {
    Certificate::from_pem(pem).ok().map(|certificate| certificate.fingerprint().to_string())
}

impl Enrollment {
    /// Starts a CA rotation and returns the new PEM certificate. The leader's control loop does the rest. A call during
    /// a rotation, or a retried request, does not create another CA.
    ///
    /// With `skip_absent`, the rotation does not wait for absent nodes, which must then be removed and rejoined.
    ///
    /// # Errors
    /// `version_incompatible` while a node runs a version that cannot trust two CAs, and write errors.
    pub async fn rotate_ca(
        &self,
        skip_absent: bool,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<String, UserError> {
        let plan = |view: &View| {
            let current = record(view)?;
            if !current.is_rotating() {
                return self.trust_both(view, current, skip_absent, actor).map(Some);
            }
            Ok((skip_absent && !current.drop_old).then(|| skip_absent_nodes(view, current, actor)))
        };
        self.commit(request_id, plan).await?;
        let view = self.store.view();
        let record = record(&view)?;
        Ok(record.next.as_ref().map_or(&record.certificate, |next| &next.certificate).clone())
    }

    /// Generates a new CA, which nodes trust alongside the current one. The current CA keeps signing.
    fn trust_both(
        &self,
        view: &View,
        current: &Authority,
        skip_absent: bool,
        actor: &str,
    ) -> Result<Transaction, UserError> {
        let cluster = view.cluster().map(|cluster| (cluster.cluster_id.clone(), cluster.feature_level));
        let (cluster_id, level) = cluster.unwrap_or_default();
        if level < CA_ROTATION_LEVEL {
            return Err(ClusterError::CaRotationUnsupported.into());
        }
        // Use the cluster's time, not this node's: a CA that is not yet valid could not sign anything.
        let new = Signer::generate(&cluster_id, view.now_ms()).map_err(rotation_error)?;
        let key =
            self.encryption.keyring(view)?.encrypt(CA_KEY_CONTEXT, new.key_pem().as_bytes()).map_err(rotation_error)?;
        let next = NextAuthority { certificate: new.certificate().to_pem(), key: key.to_record() };
        let mut transaction = guarded_transaction(view, actor);
        transaction.put(Authority { next: Some(next), drop_old: skip_absent, ..current.clone() });
        Ok(transaction)
    }

    /// Runs one pass of the leader's control loop: commits the next rotation step, in a transaction that fails if the
    /// leader's term has ended. Does nothing on a follower.
    ///
    /// # Errors
    /// Write errors.
    pub async fn advance_ca_rotation(&self, sessions: &SessionTable) -> Result<(), UserError> {
        let Leadership::Leader { term } = self.store.leadership() else { return Ok(()) };
        let view = self.store.view();
        let down_after = view.cluster().map(|cluster| cluster.node_down_after()).unwrap_or_default();
        let Some((_, contacts)) = sessions.liveness() else { return Ok(()) };
        // A newly elected or resumed leader has received no heartbeats yet, so treat all nodes as present until it has
        // led for `down_after`.
        let has_led_long_enough = contacts.leading_for >= down_after;
        let is_present =
            |node| !has_led_long_enough || node == sessions.local_node() || is_responsive(&contacts, node, down_after);
        let Some(mut step) = next_step(&view, &sessions.reports(), is_present) else { return Ok(()) };
        step.check_term(term);
        commit(&self.store, step).await.map(drop).map_err(|error| error.user_error())
    }
}

/// Returns the fingerprints of the CAs that this node trusts, for its heartbeats. The issuer of its certificate comes
/// first.
pub fn trusted_ca_fingerprints(
    credential: &jaco_identity::LiveCredential,
    trusted: &Arc<jaco_identity::LiveAuthorities>,
) -> Vec<String> {
    let issuer = credential.current().ca().to_string();
    let trusted = trusted.certificates().into_iter().map(|certificate| certificate.fingerprint().to_string());
    let other_fingerprints = trusted.filter(|fingerprint| *fingerprint != issuer).collect::<Vec<_>>();
    std::iter::once(issuer).chain(other_fingerprints).collect()
}

#[cfg(test)]
mod tests;
