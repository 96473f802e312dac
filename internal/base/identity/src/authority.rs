//! Creates the cluster's certificate authority (CA), and signs node and operator certificates.
//!
//! The CA signs them directly, without intermediate certificates.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use jaco_types::{Hostname, NodeId, OperatorName, Role};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType, SerialNumber,
};
use zeroize::Zeroizing;

use crate::certificate::{Certificate, CertificateError};
use crate::hash::Fingerprint;
use crate::key::{KeyError, PrivateKey};
use crate::random::{self, RandomError};
use crate::request::{CertificateRequest, RequestError, RequestNames, alternative_names, common_name};
use crate::subject::{Subject, is_cluster_id};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Validity of the CA certificate: 20 years.
pub const CA_VALIDITY: Duration = Duration::from_secs(20 * 365 * DAY.as_secs() + 5 * DAY.as_secs());

/// Maximum validity of a node or operator certificate: one year.
pub const MAX_VALIDITY: Duration = Duration::from_secs(365 * DAY.as_secs());

/// Minimum time by which a certificate is backdated, so that machines whose clocks are slightly behind accept it.
pub const MIN_BACKDATING: Duration = Duration::from_secs(60 * 60);

/// How far the CA certificate is backdated, in case the first node's clock was ahead.
const CA_BACKDATING: Duration = MAX_VALIDITY;

/// Maximum number of addresses in a node certificate. The same limit applies to names.
const MAX_ADDRESSES: usize = 64;

/// The year 2500. A later time means that the clock is wrong, and dates could overflow.
pub(crate) const MAX_TIME_MS: u64 = 16_725_225_600_000;

/// The contents of a node certificate. The cluster ID comes from the CA.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeGrant {
    /// The node ID.
    pub node_id: NodeId,
    /// The cluster's current incarnation ID: a random number that changes on every `jaco cluster recover` or
    /// `jaco restore`.
    pub incarnation: u64,
    /// The node's hostname.
    pub hostname: Hostname,
    /// Additional DNS names, at most 64.
    pub names: Vec<Hostname>,
    /// IP addresses, at most 64.
    pub addresses: Vec<IpAddr>,
    /// How long the certificate is valid from now, at most [`MAX_VALIDITY`].
    pub validity: Duration,
}

/// The contents of an operator certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorGrant {
    /// The operator's name.
    pub identity: OperatorName,
    /// The operator's current role.
    pub role: Role,
    /// How long the certificate is valid from now, at most [`MAX_VALIDITY`].
    pub validity: Duration,
}

/// Why the CA could not be created or loaded.
#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    /// The cluster ID is not valid in a certificate.
    #[error("invalid cluster ID {given:?}: expected 1 to 64 letters, digits or hyphens")]
    ClusterId {
        /// The cluster ID, truncated to 80 characters.
        given: String,
    },
    /// The clock is too far in the future for a certificate.
    #[error("the system clock is wrong: it reads {now_ms} ms since 1970")]
    Clock {
        /// The time that the clock reported.
        now_ms: u64,
    },
    /// The private key is not valid.
    #[error("invalid CA key")]
    Key(#[from] KeyError),
    /// The certificate is not valid.
    #[error("invalid CA certificate")]
    Certificate(#[from] CertificateError),
    /// The certificate is not a CA certificate, or does not match the key.
    #[error("the CA certificate does not match the CA key")]
    Mismatch,
    /// The random number generator failed.
    #[error(transparent)]
    Random(#[from] RandomError),
    /// The certificate library returned an error.
    #[error("cannot create the CA certificate: {reason}")]
    Library {
        /// The library's error message.
        reason: String,
    },
}

/// Why a certificate could not be signed.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// The CSR was rejected.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The validity is zero or longer than a year.
    #[error("certificate validity must be greater than zero and at most 365 days, got {requested:?}")]
    Validity {
        /// The requested validity.
        requested: Duration,
    },
    /// Too many names or addresses.
    #[error("a node certificate can have at most {MAX_ADDRESSES} names and {MAX_ADDRESSES} addresses, got {found}")]
    Addresses {
        /// The larger of the two counts.
        found: usize,
    },
    /// The CA is outside its validity period, or the clock is wrong.
    #[error("the cluster CA has expired or is not yet valid; check this node's clock")]
    AuthorityNotValid,
    /// The random number generator failed.
    #[error(transparent)]
    Random(#[from] RandomError),
    /// The certificate library returned an error.
    #[error("cannot create the certificate: {reason}")]
    Library {
        /// The library's error message.
        reason: String,
    },
}

/// The CA and its private key. `Debug` shows only the certificate.
pub struct Authority {
    certificate: Certificate,
    key: PrivateKey,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Generates a CA for a cluster, valid for [`CA_VALIDITY`] from `now_ms`.
    pub fn generate(cluster_id: &str, now_ms: u64) -> Result<Authority, AuthorityError> {
        if !is_cluster_id(cluster_id) {
            return Err(AuthorityError::ClusterId { given: cluster_id.chars().take(80).collect() });
        }
        if now_ms >= MAX_TIME_MS {
            return Err(AuthorityError::Clock { now_ms });
        }
        let library_error = |error: rcgen::Error| AuthorityError::Library { reason: error.to_string() };
        let subject = Subject::Authority { cluster_id: cluster_id.to_owned() };
        let period = Period::starting(now_ms, CA_VALIDITY, CA_BACKDATING);
        let mut params = parameters(&subject, &format!("JACO {cluster_id}"), period, Vec::new(), serial()?)
            .map_err(library_error)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = PrivateKey::generate()?;
        let certificate = params.self_signed(&key.pair()?).map_err(library_error)?;
        Authority::assemble(Certificate::from_der(certificate.der())?, key)
    }

    /// Parses a PEM certificate and key, and checks that they match.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Authority, AuthorityError> {
        Authority::assemble(Certificate::from_pem(certificate)?, PrivateKey::from_pem(key)?)
    }

    fn assemble(certificate: Certificate, key: PrivateKey) -> Result<Authority, AuthorityError> {
        let info = certificate.info();
        if !matches!(info.subject, Subject::Authority { .. }) || info.public_key != key.public_key() {
            return Err(AuthorityError::Mismatch);
        }
        let issuer = Issuer::from_ca_cert_der(certificate.pki_der(), key.pair()?)
            .map_err(|error| AuthorityError::Library { reason: error.to_string() })?;
        Ok(Authority { certificate, key, issuer })
    }

    /// Returns the CA certificate, which is stored as `ca.crt`.
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Returns the PEM-encoded private key. It must be encrypted before it is stored or sent.
    pub fn key_pem(&self) -> Zeroizing<String> {
        self.key.to_pem()
    }

    /// Returns the SHA-256 fingerprint of the DER-encoded certificate.
    pub fn fingerprint(&self) -> Fingerprint {
        self.certificate.fingerprint()
    }

    /// Returns the cluster's UUID.
    pub fn cluster_id(&self) -> &str {
        self.certificate.info().subject.cluster_id()
    }

    /// Signs a node certificate for server and client authentication. The CSR may contain only names and addresses from
    /// the [`NodeGrant`]. The certificate contains all of them.
    ///
    /// The certificate is backdated as far as [`MAX_VALIDITY`] permits, so that it stays valid if the signer's clock
    /// was ahead and is corrected later.
    pub fn sign_node(
        &self,
        request: &CertificateRequest,
        grant: &NodeGrant,
        now_ms: u64,
    ) -> Result<Certificate, SignError> {
        let found = grant.addresses.len().max(grant.names.len());
        if found > MAX_ADDRESSES {
            return Err(SignError::Addresses { found });
        }
        let names = RequestNames {
            hostname: Some(grant.hostname.clone()),
            names: grant.names.clone(),
            addresses: grant.addresses.clone(),
        };
        self.sign_node_with(request, grant, &names, now_ms)
    }

    /// Like [`Authority::sign_node`], without any name or address. Clients verify the name that they connect to, so a
    /// worker cannot pose as a manager to them, whatever address it claims.
    pub fn sign_worker(
        &self,
        request: &CertificateRequest,
        grant: &NodeGrant,
        now_ms: u64,
    ) -> Result<Certificate, SignError> {
        self.sign_node_with(request, grant, &RequestNames::default(), now_ms)
    }

    fn sign_node_with(
        &self,
        request: &CertificateRequest,
        grant: &NodeGrant,
        names: &RequestNames,
        now_ms: u64,
    ) -> Result<Certificate, SignError> {
        request.check(names)?;
        let subject = Subject::Node {
            cluster_id: self.cluster_id().to_owned(),
            node_id: grant.node_id,
            incarnation: grant.incarnation,
        };
        let sans = alternative_names(names).map_err(library_error)?;
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let period =
            self.period(grant.validity, MAX_VALIDITY.saturating_sub(grant.validity).max(MIN_BACKDATING), now_ms)?;
        let params = parameters(&subject, grant.hostname.as_str(), period, sans, serial()?).map_err(library_error)?;
        self.sign(request, params, usages)
    }

    /// Signs an operator certificate, for client authentication only. The CSR must not contain names.
    pub fn sign_operator(
        &self,
        request: &CertificateRequest,
        grant: &OperatorGrant,
        now_ms: u64,
    ) -> Result<Certificate, SignError> {
        request.check(&RequestNames::default())?;
        let subject = Subject::Operator {
            cluster_id: self.cluster_id().to_owned(),
            identity: grant.identity.clone(),
            role: grant.role,
        };
        let period = self.period(grant.validity, MIN_BACKDATING, now_ms)?;
        let params =
            parameters(&subject, grant.identity.as_str(), period, Vec::new(), serial()?).map_err(library_error)?;
        self.sign(request, params, vec![ExtendedKeyUsagePurpose::ClientAuth])
    }

    /// Returns the validity period of a certificate signed now, clamped to that of the CA.
    fn period(&self, validity: Duration, backdating: Duration, now_ms: u64) -> Result<Period, SignError> {
        if validity < Duration::from_secs(1) || validity > MAX_VALIDITY {
            return Err(SignError::Validity { requested: validity });
        }
        let info = self.certificate.info();
        if now_ms < info.not_before_ms || now_ms >= info.not_after_ms {
            return Err(SignError::AuthorityNotValid);
        }
        let period = Period::starting(now_ms, validity, backdating);
        let first = info.not_before_ms / 1000;
        let last = info.not_after_ms / 1000;
        Ok(Period { not_before: period.not_before.max(first), not_after: period.not_after.min(last) })
    }

    fn sign(
        &self,
        request: &CertificateRequest,
        mut params: CertificateParams,
        usages: Vec<ExtendedKeyUsagePurpose>,
    ) -> Result<Certificate, SignError> {
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        let signed = params.signed_by(request.key(), &self.issuer).map_err(library_error)?;
        Certificate::from_der(signed.der()).map_err(|error| SignError::Library { reason: error.to_string() })
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// A validity period, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy)]
struct Period {
    not_before: u64,
    not_after: u64,
}

impl Period {
    fn starting(now_ms: u64, validity: Duration, backdating: Duration) -> Period {
        let now = now_ms / 1000;
        Period {
            not_before: now.saturating_sub(backdating.as_secs()),
            not_after: now.saturating_add(validity.as_secs()),
        }
    }
}

// Takes the error by value, because `map_err` passes it that way.
#[allow(clippy::needless_pass_by_value)]
fn library_error(error: rcgen::Error) -> SignError {
    SignError::Library { reason: error.to_string() }
}

/// Returns the parameters common to all certificates: validity, serial number, and SANs, starting with the subject URI.
fn parameters(
    subject: &Subject,
    name: &str,
    period: Period,
    mut names: Vec<SanType>,
    serial: SerialNumber,
) -> Result<CertificateParams, rcgen::Error> {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    names.insert(0, SanType::URI(Ia5String::try_from(subject.to_string())?));
    let mut params = CertificateParams::default();
    params.not_before = epoch + Duration::from_secs(period.not_before);
    params.not_after = epoch + Duration::from_secs(period.not_after);
    params.serial_number = Some(serial);
    params.subject_alt_names = names;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name(name));
    Ok(params)
}

/// Returns a random serial number that is positive and has no leading zero byte (RFC 5280, 4.1.2.2).
pub(crate) fn serial() -> Result<SerialNumber, RandomError> {
    let mut bytes = random::bytes::<16>()?;
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(SerialNumber::from_slice(bytes.as_slice()))
}

#[cfg(test)]
mod tests;
