//! Parses, requests and issues website certificates. Their root CAs are separate from the cluster CA.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use jaco_types::Domain;
use jaco_types::secret::SecretText;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints,
};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

use crate::authority::{MAX_TIME_MS, MIN_BACKDATING, serial};
use crate::certificate::{dns_names_of, milliseconds};
use crate::key::{generate_pair, pem};

/// Maximum size of a chain. Every node keeps it in memory, and sends it in each full handshake.
const MAX_CHAIN_BYTES: usize = 32 * 1024;
const ROOT_VALIDITY: Duration = Duration::from_hours(20 * 365 * 24);
const LEAF_VALIDITY: Duration = Duration::from_hours(30 * 24);

/// Why a certificate cannot be used or created. The message is user-facing and never includes a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct WebError(pub(crate) String);

impl WebError {
    pub(crate) fn of(reason: impl std::fmt::Display) -> Self {
        WebError(reason.to_string())
    }
}

/// A certificate chain and its private key, both PEM-encoded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebCertificate {
    /// The certificate, followed by its intermediates.
    pub chain: String,
    /// The private key.
    pub key: SecretText,
}

/// The parsed fields of a chain's leaf certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebCertificateInfo {
    /// The chain, stripped of anything else in the input, such as a private key.
    pub chain: String,
    /// DNS names.
    pub domains: Vec<Domain>,
    /// The issuer's name.
    pub issuer: String,
    /// Serial number in lowercase hex.
    pub serial: String,
    /// Start of the validity period, in milliseconds since the Unix epoch.
    pub not_before_ms: u64,
    /// End of the validity period, in milliseconds since the Unix epoch.
    pub not_after_ms: u64,
    /// The issuer's key ID and the serial number, in ARI format (RFC 9773, 4.1).
    pub renewal_id: Option<(String, String)>,
}

pub(crate) fn read_chain(text: &str) -> Result<Vec<CertificateDer<'static>>, WebError> {
    if text.len() > MAX_CHAIN_BYTES {
        return Err(WebError(format!(
            "the certificate chain is {} bytes, which exceeds the limit of {MAX_CHAIN_BYTES}",
            text.len()
        )));
    }
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(no_certificate)
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

pub(crate) fn certified_key(certificate: &WebCertificate) -> Result<CertifiedKey, WebError> {
    let chain = read_chain(&certificate.chain)?;
    let key = PrivateKeyDer::from_pem_slice(certificate.key.reveal().as_bytes()).map_err(|_| {
        WebError::of(
            "no PEM private key found; pass the key file after the certificate file, and remove any passphrase with \
             `openssl pkey`",
        )
    })?;
    CertifiedKey::from_der(chain, key, &provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => {
            WebError::of("the private key does not match the first certificate in the chain")
        }
        other => WebError::of(other),
    })
}

fn no_certificate() -> WebError {
    WebError::of(
        "no PEM certificate (-----BEGIN CERTIFICATE-----) found; pass the certificate file before the key file",
    )
}

fn parse<'a>(chain: &'a [CertificateDer<'_>]) -> Result<Vec<X509Certificate<'a>>, WebError> {
    chain.iter().map(|der| Ok(X509Certificate::from_der(der).map_err(|_| no_certificate())?.1)).collect()
}

impl WebCertificateInfo {
    /// Parses a PEM chain.
    pub fn read(text: &str) -> Result<Self, WebError> {
        let chain = read_chain(text)?;
        let parsed = parse(&chain)?;
        let leaf = parsed.first().ok_or_else(no_certificate)?;
        let issuer = leaf.issuer().iter_organization().chain(leaf.issuer().iter_common_name());
        let issuer = issuer.filter_map(|part| part.as_str().ok()).collect::<Vec<_>>().join(" ");
        let key_id = leaf.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(found) => found.key_identifier.as_ref(),
            _ => None,
        });
        Ok(WebCertificateInfo {
            chain: chain.iter().map(|der| pem("CERTIFICATE", der).to_string()).collect(),
            domains: dns_names_of(leaf).iter().filter_map(|name| Domain::new(name).ok()).collect(),
            issuer: issuer.chars().filter(|c| !c.is_control()).take(128).collect(),
            serial: hex::encode(leaf.raw_serial()),
            not_before_ms: milliseconds(leaf.validity().not_before.timestamp()),
            not_after_ms: milliseconds(leaf.validity().not_after.timestamp()),
            renewal_id: key_id
                .map(|id| (BASE64_URL_SAFE_NO_PAD.encode(id.0), BASE64_URL_SAFE_NO_PAD.encode(leaf.raw_serial()))),
        })
    }
}

impl WebCertificate {
    /// Checks that the key matches the certificate, and that any intermediates include its issuer.
    pub fn check(&self) -> Result<WebCertificateInfo, WebError> {
        certified_key(self)?;
        if let [leaf, rest @ ..] = parse(&read_chain(&self.chain)?)?.as_slice()
            && !rest.is_empty()
            && !rest.iter().any(|other| other.subject().to_string() == leaf.issuer().to_string())
        {
            return Err(WebError::of(
                "the chain's intermediate certificates do not include the issuer of the first certificate",
            ));
        }
        WebCertificateInfo::read(&self.chain)
    }

    /// Generates a root CA that can sign only for these domains and their subdomains.
    pub fn new_root(name: &str, domains: &[Domain], now_ms: u64) -> Result<Self, WebError> {
        let mut params = parameters(None, now_ms, ROOT_VALIDITY)?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        // A name constraint applies only to its own name type, so IP addresses are excluded separately.
        let every_address = [IpAddr::from([0u8; 4]), IpAddr::from([0u8; 16])];
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: domains.iter().map(|domain| GeneralSubtree::DnsName(domain.to_string())).collect(),
            excluded_subtrees: every_address
                .map(|all| GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(all, 0)))
                .into(),
        });
        with_new_key(|key| params.self_signed(key))
    }

    /// Issues a 30-day certificate signed by this root CA.
    pub fn issue(&self, domain: &Domain, now_ms: u64) -> Result<Self, WebError> {
        let issuer = Issuer::from_ca_cert_pem(&self.chain, key_pair(&self.key)?).map_err(WebError::of)?;
        let mut params = parameters(Some(domain), now_ms, LEAF_VALIDITY)?;
        params.distinguished_name.push(DnType::OrganizationName, "JACO");
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        with_new_key(|key| params.signed_by(key, &issuer))
    }

    /// Generates a certificate with no DNS names, so that the ingress can respond to an unknown host with 404.
    pub fn placeholder(now_ms: u64) -> Result<Self, WebError> {
        let mut params = parameters(None, now_ms, ROOT_VALIDITY)?;
        params.distinguished_name.push(DnType::CommonName, "JACO has no certificate for this name");
        with_new_key(|key| params.self_signed(key))
    }

    /// Generates a private key.
    pub fn new_key() -> Result<SecretText, WebError> {
        Ok(generate_pair().map_err(WebError::of)?.serialize_pem().into())
    }

    /// Returns a DER-encoded CSR for this domain and key.
    pub fn request(domain: &Domain, key: &SecretText) -> Result<Vec<u8>, WebError> {
        let mut params = CertificateParams::new([domain.to_string()]).map_err(WebError::of)?;
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&key_pair(key)?).map_err(WebError::of)?.der().to_vec())
    }
}

fn key_pair(key: &SecretText) -> Result<KeyPair, WebError> {
    KeyPair::from_pem(key.reveal()).map_err(|_| WebError::of("cannot parse a stored private key"))
}

fn with_new_key(
    sign: impl FnOnce(&KeyPair) -> Result<rcgen::Certificate, rcgen::Error>,
) -> Result<WebCertificate, WebError> {
    let key = WebCertificate::new_key()?;
    Ok(WebCertificate { chain: sign(&key_pair(&key)?).map_err(WebError::of)?.pem(), key })
}

fn parameters(domain: Option<&Domain>, now_ms: u64, validity: Duration) -> Result<CertificateParams, WebError> {
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(now_ms.min(MAX_TIME_MS) / 1000);
    let mut params = CertificateParams::new(Vec::from_iter(domain.map(Domain::to_string))).map_err(WebError::of)?;
    (params.not_before, params.not_after) = (now - MIN_BACKDATING, now + validity);
    params.serial_number = Some(serial().map_err(WebError::of)?);
    params.distinguished_name = DistinguishedName::new();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    Ok(params)
}
