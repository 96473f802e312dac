//! Creates certificate signing requests (CSRs), and validates them before the CA signs a certificate.

use std::fmt;
use std::net::IpAddr;

use jaco_types::{ErrorCode, Hostname, UserError};
use rcgen::string::Ia5String;
use rcgen::{
    CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType, DnValue, IsCa, PublicKeyData,
    SanType,
};
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use crate::hash::PublicKeyHash;
use crate::key::{KeyError, PrivateKey};

/// Larger input is not parsed. Callers control what they send, and no legitimate CSR is this large.
const MAX_BYTES: usize = 16 * 1024;

/// The names requested in a CSR.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RequestNames {
    /// The hostname, also used as the common name. An operator's CSR has none.
    pub hostname: Option<Hostname>,
    /// Additional DNS names.
    pub names: Vec<Hostname>,
    /// IP addresses.
    pub addresses: Vec<IpAddr>,
}

/// Why a CSR was rejected. Users see the code `csr_invalid`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The input is not a CSR, or is too large.
    #[error("malformed certificate signing request: {reason}")]
    Malformed {
        /// What is wrong.
        reason: String,
    },
    /// The CSR was not signed with its own key.
    #[error("the signature of the certificate signing request does not match its public key")]
    InvalidSignature,
    /// The CSR contains a name or address that does not belong to the caller.
    #[error(
        "the certificate signing request contains {name}, but may contain only the caller's own hostname and \
         addresses"
    )]
    NameNotAllowed {
        /// The disallowed name.
        name: String,
    },
    /// The CSR requests privileges that are never granted.
    #[error("the certificate signing request asks for {what}, which is not allowed")]
    Privileges {
        /// The requested privileges.
        what: &'static str,
    },
}

impl RequestError {
    /// Converts this to a user-facing error.
    pub fn user_error(&self) -> UserError {
        UserError::new(ErrorCode::CsrInvalid, self.to_string())
    }
}

/// A CSR with a valid signature, which proves that its sender holds the private key.
#[derive(Clone)]
pub struct CertificateRequest {
    der: Vec<u8>,
    parsed: CertificateSigningRequestParams,
    public_key: PublicKeyHash,
}

impl CertificateRequest {
    /// Creates a CSR for a key.
    pub fn new(key: &PrivateKey, names: &RequestNames) -> Result<CertificateRequest, KeyError> {
        let unusable = |error: rcgen::Error| KeyError::Unusable { reason: error.to_string() };
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        if let Some(hostname) = &names.hostname {
            params.distinguished_name.push(DnType::CommonName, common_name(hostname.as_str()));
        }
        params.subject_alt_names = alternative_names(names).map_err(unusable)?;
        let request = params.serialize_request(&key.pair()?).map_err(unusable)?;
        CertificateRequest::from_der(request.der()).map_err(|error| KeyError::Unusable {
            reason: format!("the generated certificate signing request is invalid: {error}"),
        })
    }

    /// Parses a DER-encoded CSR and verifies its signature.
    pub fn from_der(der: &[u8]) -> Result<CertificateRequest, RequestError> {
        let malformed = |reason: String| RequestError::Malformed { reason };
        if der.len() > MAX_BYTES {
            return Err(malformed(format!("{} bytes exceeds the limit of {MAX_BYTES}", der.len())));
        }
        let (rest, raw) = X509CertificationRequest::from_der(der).map_err(|error| malformed(error.to_string()))?;
        if !rest.is_empty() {
            return Err(malformed(format!("{} trailing bytes", rest.len())));
        }
        let parsed = CertificateSigningRequestParams::from_der(&der.into()).map_err(|error| match error {
            rcgen::Error::InvalidCertificationRequestSignature => RequestError::InvalidSignature,
            other => malformed(other.to_string()),
        })?;
        let key = raw.certification_request_info.subject_pki.raw;
        // The library infers the key type from the signature algorithm. If the two differ, it would issue a certificate
        // for a different key than the one that signed the CSR.
        if parsed.public_key.subject_public_key_info() != key {
            return Err(malformed("the key type does not match the signature algorithm".to_owned()));
        }
        Ok(CertificateRequest { der: der.to_vec(), public_key: PublicKeyHash::of_der(key), parsed })
    }

    /// Returns the DER encoding.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    /// Returns the hash of the CSR's public key.
    pub fn public_key(&self) -> PublicKeyHash {
        self.public_key
    }

    pub(crate) fn key(&self) -> &rcgen::PublicKey {
        &self.parsed.public_key
    }

    /// Rejects a CSR that contains a name or address other than the caller's, or that requests CA privileges. The CSR
    /// need not contain all of the caller's names.
    pub fn check(&self, caller: &RequestNames) -> Result<(), RequestError> {
        let params = &self.parsed.params;
        if matches!(params.is_ca, IsCa::Ca(_)) {
            return Err(RequestError::Privileges { what: "CA privileges" });
        }
        let is_caller_name = |name: &str| {
            let mut names = caller.hostname.iter().chain(&caller.names);
            names.any(|host| host.as_str().eq_ignore_ascii_case(name))
        };
        for (kind, value) in params.distinguished_name.iter() {
            let text = dn_text(value);
            let expected = caller.hostname.as_ref().map(|host| common_name(host.as_str()));
            if *kind != DnType::CommonName || expected.is_none_or(|expected| !expected.eq_ignore_ascii_case(&text)) {
                return Err(RequestError::NameNotAllowed { name: text });
            }
        }
        for name in &params.subject_alt_names {
            let allowed = match name {
                SanType::DnsName(name) => is_caller_name(name.as_str()),
                SanType::IpAddress(address) => caller.addresses.contains(address),
                // The library's enum is non-exhaustive. Nodes have no other kinds of names.
                _ => false,
            };
            if !allowed {
                return Err(RequestError::NameNotAllowed { name: san_text(name) });
            }
        }
        Ok(())
    }
}

impl fmt::Debug for CertificateRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateRequest").field("public_key", &self.public_key).finish_non_exhaustive()
    }
}

/// Converts the names to the certificate library's SAN type.
pub(crate) fn alternative_names(names: &RequestNames) -> Result<Vec<SanType>, rcgen::Error> {
    let hosts = names.hostname.iter().chain(&names.names);
    let hosts = hosts.map(|host| Ok(SanType::DnsName(Ia5String::try_from(host.as_str())?)));
    hosts.chain(names.addresses.iter().map(|address| Ok(SanType::IpAddress(*address)))).collect()
}

/// Truncates a name to the 64 characters allowed in a common name (X.520 `ub-common-name`); a hostname may have 253.
/// TLS matches only the SANs, which are not truncated.
pub(crate) fn common_name(text: &str) -> String {
    text.chars().take(64).collect()
}

fn dn_text(value: &DnValue) -> String {
    match value {
        DnValue::Utf8String(text) => text.clone(),
        DnValue::PrintableString(text) => text.as_str().to_owned(),
        DnValue::Ia5String(text) => text.as_str().to_owned(),
        other => format!("{other:?}"),
    }
}

fn san_text(name: &SanType) -> String {
    match name {
        SanType::DnsName(text) | SanType::Rfc822Name(text) | SanType::URI(text) => text.as_str().to_owned(),
        SanType::IpAddress(address) => address.to_string(),
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests;
