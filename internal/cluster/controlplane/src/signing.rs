//! Signs node and operator certificates with the cluster CA, for the names in their records.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use jaco_identity::{Authority, Certificate, CertificateInfo, CertificateRequest, NodeGrant, OperatorGrant, SignError};
use jaco_scheduler::intent::NewToken;
use jaco_state::View;
use jaco_types::{Hostname, Node, PublicName, UserError};

use crate::error::{ClusterError, Step};

/// Validity period of a node certificate. It is renewed when a third of the period remains.
pub const NODE_CERTIFICATE_VALIDITY: Duration = Duration::from_secs(90 * 24 * 3600);
/// Validity period of an operator's client certificate.
pub const OPERATOR_CERTIFICATE_VALIDITY: Duration = Duration::from_secs(365 * 24 * 3600);

/// Signs a node certificate with the names and addresses in the node's record, valid for `validity` from `now_ms`.
///
/// # Errors
/// `csr_invalid` if the CSR names another node.
pub fn sign_node(
    authority: &Authority,
    request: &CertificateRequest,
    node: &Node,
    incarnation: u64,
    (now_ms, validity): (u64, Duration),
) -> Result<Certificate, UserError> {
    let (names, addresses) = names(node);
    let hostname = node.hostname.clone();
    let grant = NodeGrant { node_id: node.id, incarnation, hostname, names, addresses, validity };
    let sign = if node.is_manager() { Authority::sign_node } else { Authority::sign_worker };
    sign(authority, request, &grant, now_ms).map_err(sign_error)
}

/// Returns whether a certificate contains every name and address in the node's record.
pub fn has_names(certificate: &CertificateInfo, node: &Node) -> bool {
    if !node.is_manager() {
        return certificate.names.is_empty();
    }
    let (names, addresses) = names(node);
    let has_name = |name: &Hostname| certificate.names.iter().any(|known| known.eq_ignore_ascii_case(name.as_str()));
    has_name(&node.hostname)
        && names.iter().all(has_name)
        && addresses.iter().all(|address| certificate.addresses.contains(address))
}

fn sign_error(error: SignError) -> UserError {
    match error {
        SignError::Request(request) => request.user_error(),
        error => Step::Sign.failed(error).into(),
    }
}

/// Signs an operator's client certificate.
///
/// # Errors
/// `csr_invalid` if the CSR contains names.
pub fn sign_operator(
    authority: &Authority,
    request: &CertificateRequest,
    token: &NewToken,
    now_ms: u64,
) -> Result<Certificate, UserError> {
    let grant =
        OperatorGrant { identity: token.identity.clone(), role: token.role, validity: OPERATOR_CERTIFICATE_VALIDITY };
    authority.sign_operator(request, &grant, now_ms).map_err(sign_error)
}

/// Returns the deduplicated DNS names (other than the hostname) and IP addresses in a node's record.
fn names(node: &Node) -> (Vec<Hostname>, Vec<IpAddr>) {
    let ip_of = |text: &str| text.parse::<SocketAddr>().ok().map(|address| address.ip());
    let node_address = node.address.parse::<IpAddr>().ok();
    let public = node.public_names.iter().filter_map(|name| name.as_str().parse::<IpAddr>().ok());
    let addresses: BTreeSet<IpAddr> = node_address
        .into_iter()
        .chain(ip_of(&node.grpc_address))
        .chain(ip_of(&node.cluster_address))
        .chain(public)
        .collect();
    let is_address = |name: &PublicName| name.as_str().parse::<IpAddr>().is_ok();
    let names = node.public_names.iter().filter(|name| !is_address(name));
    let names: BTreeSet<Hostname> = names.filter_map(|name| Hostname::new(name.as_str()).ok()).collect();
    (names.into_iter().filter(|name| *name != node.hostname).collect(), addresses.into_iter().collect())
}

/// Returns the PEM-encoded CA certificate.
///
/// # Errors
/// `cluster_uninitialized` if there is none yet.
pub fn ca_certificate_pem(view: &View) -> Result<String, UserError> {
    view.list::<jaco_types::Authority>()
        .next()
        .map(|authority| authority.certificate.clone())
        .ok_or_else(|| ClusterError::Uninitialized.into())
}

/// Returns the SHA-256 of the CA certificate, in hexadecimal.
///
/// # Errors
/// `cluster_uninitialized`.
pub fn ca_fingerprint(view: &View) -> Result<String, UserError> {
    let certificate = jaco_identity::Certificate::from_pem(&ca_certificate_pem(view)?);
    Ok(certificate.map_err(|error| UserError::internal("cannot read the cluster CA", error))?.fingerprint().to_string())
}
