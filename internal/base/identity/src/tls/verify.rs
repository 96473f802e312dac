//! Verifies server and client certificates during the handshake.
//!
//! The TLS library's path validation checks signatures, validity and key usages. This module is stricter, with one
//! exception: on the API port, a node may renew a certificate that expired up to 90 days ago or is not yet valid.

use std::sync::Arc;
use std::time::Duration;

use jaco_types::NodeId;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError as TlsCertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    PeerIncompatible, SignatureScheme,
};

use super::authorities::{LiveAuthorities, Root, try_each_root};
use super::name::NodeName;
use super::verify_error::VerifyError;
use crate::certificate::Certificate;
use crate::hash::Fingerprint;
use crate::subject::Subject;

/// How long an expired node certificate is still accepted on the API port, for renewal only: 90 days.
pub const EXPIRED_NODE_GRACE: Duration = Duration::from_secs(90 * 24 * 60 * 60);

/// The node that a client expects to connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpectedNode {
    /// Any node in the cluster. Do not use this for connections that carry secrets.
    Any,
    /// Only the node with this ID.
    Only(NodeId),
    /// A node whose certificate has this name or address.
    Named(NodeName),
}

impl From<VerifyError> for Error {
    fn from(rejection: VerifyError) -> Error {
        Error::InvalidCertificate(TlsCertificateError::Other(OtherError(Arc::new(rejection))))
    }
}

fn parse_certificate(der: &CertificateDer<'_>) -> Result<Certificate, VerifyError> {
    Certificate::from_der(der).map_err(|error| VerifyError::Unreadable { reason: error.to_string() })
}

/// The CAs that a client trusts.
#[derive(Debug, Clone)]
pub(super) enum ClientRoot {
    Known(Arc<LiveAuthorities>),
    Pinned(Fingerprint),
}

impl ClientRoot {
    /// Returns the CAs that are allowed to have signed this chain.
    fn candidates(&self, chain: &[CertificateDer<'_>]) -> Result<Arc<Vec<Root>>, VerifyError> {
        match self {
            ClientRoot::Known(authorities) => Ok(authorities.roots()),
            ClientRoot::Pinned(expected) => {
                let found = chain.iter().find(|der| Fingerprint::of_der(der) == *expected);
                let Some(found) = found else {
                    let presented = chain.last().map(|der| Fingerprint::of_der(der));
                    return Err(VerifyError::FingerprintMismatch { expected: *expected, presented });
                };
                let root = Root::new(&parse_certificate(found)?);
                Ok(Arc::new(vec![root.map_err(|error| VerifyError::Other { reason: error.to_string() })?]))
            }
        }
    }

    /// Returns the CA that signed a verified server's certificate.
    pub(super) fn signer(&self, leaf: &Certificate, chain: &[CertificateDer<'_>]) -> Result<Root, VerifyError> {
        match self {
            ClientRoot::Known(authorities) => authorities.signer(leaf).ok_or(VerifyError::UnknownCa),
            ClientRoot::Pinned(_) => self.candidates(chain)?.first().cloned().ok_or(VerifyError::UnknownCa),
        }
    }
}

/// Accepts a server only if it is the expected node and its certificate is from a trusted CA.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) root: ClientRoot,
    pub(super) expected: ExpectedNode,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // Check the CA first: under the wrong CA, the rest of the certificate is meaningless.
        let roots = self.root.candidates(intermediates)?;
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let leaf = try_each_root(&roots, |root| {
            // The CA signs node certificates directly, so intermediates are ignored.
            verify_server_cert_signed_by_trust_anchor(&parsed, &root.store, &[], now, self.algorithms.all)
                .map_err(|error| VerifyError::of(&error).map_or(error, Error::from))?;
            let leaf = parse_certificate(end_entity)?;
            root.check(&leaf, now)?;
            Ok(leaf)
        })?;
        match (&leaf.info().subject, &self.expected) {
            (Subject::Node { .. }, ExpectedNode::Any) => Ok(ServerCertVerified::assertion()),
            (Subject::Node { node_id, .. }, ExpectedNode::Only(expected)) if node_id == expected => {
                Ok(ServerCertVerified::assertion())
            }
            (Subject::Node { node_id, .. }, ExpectedNode::Only(expected)) => {
                Err(VerifyError::NodeMismatch { expected: *expected, found: *node_id }.into())
            }
            (Subject::Node { .. }, ExpectedNode::Named(name)) => {
                name.check(&parsed, leaf.info())?;
                Ok(ServerCertVerified::assertion())
            }
            (subject @ (Subject::Authority { .. } | Subject::Operator { .. }), _) => {
                Err(VerifyError::NotANode { subject: subject.to_string() }.into())
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The clients that a port admits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    /// Nodes, operators, and clients without a certificate.
    Api,
    /// Nodes only.
    Nodes,
}

/// Accepts clients that the port admits and whose certificate is from a trusted CA.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) authorities: Arc<LiveAuthorities>,
    pub(super) admission: Admission,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// Validates the certificate path at `now`. To renew its certificate, a node on the API port may present one that
    /// has expired, or is not yet valid because the signer's clock was ahead. Validation then uses the nearest time
    /// within the certificate's validity period.
    fn verify_chain(&self, root: &Root, leaf: &Certificate, now: UnixTime) -> Result<(), Error> {
        let verify = |time| root.client_verifier.verify_client_cert(leaf.pki_der(), &[], time).map(|_| ());
        let verified = verify(now);
        let info = leaf.info();
        let nearest_valid = match verified.as_ref().err().and_then(VerifyError::of) {
            Some(VerifyError::Expired) => {
                let end = info.not_after_ms / 1000;
                (now.as_secs() <= end.saturating_add(EXPIRED_NODE_GRACE.as_secs())).then_some(end)
            }
            Some(VerifyError::NotYetValid) => Some(info.not_before_ms.div_ceil(1000)),
            Some(_) | None => None,
        };
        let is_node = matches!(info.subject, Subject::Node { .. });
        let allows_expired = is_node && self.admission == Admission::Api;
        match nearest_valid {
            Some(seconds) if allows_expired => verify(super::unix_time(seconds * 1000)),
            Some(_) | None => verified,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        match self.admission {
            Admission::Api => false,
            Admission::Nodes => true,
        }
    }

    /// Sends no hints, because a JACO client has only one certificate to choose from.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let leaf = parse_certificate(end_entity)?;
        try_each_root(&self.authorities.roots(), |root| {
            self.verify_chain(root, &leaf, now).map_err(|error| VerifyError::of(&error).map_or(error, Error::from))?;
            Ok(root.check(&leaf, now)?)
        })?;
        match (&leaf.info().subject, self.admission) {
            (Subject::Node { .. }, Admission::Api | Admission::Nodes) | (Subject::Operator { .. }, Admission::Api) => {
                Ok(ClientCertVerified::assertion())
            }
            (subject @ Subject::Operator { .. }, Admission::Nodes)
            | (subject @ Subject::Authority { .. }, Admission::Api | Admission::Nodes) => {
                Err(VerifyError::NotANode { subject: subject.to_string() }.into())
            }
        }
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
