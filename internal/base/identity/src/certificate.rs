//! Parses JACO cluster certificates: subject, public key, serial number, validity and SANs.

use std::fmt;
use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::hash::{Fingerprint, PublicKeyHash};
use crate::subject::Subject;

/// Larger input is not parsed. Peers control what they send, and no JACO certificate is this large.
const MAX_BYTES: usize = 16 * 1024;

/// The parsed fields of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The certificate's subject.
    pub subject: Subject,
    /// Hash of the subject's public key.
    pub public_key: PublicKeyHash,
    /// Serial number in lowercase hex, unique per CA.
    pub serial: String,
    /// Start of the validity period, in milliseconds since the Unix epoch.
    pub not_before_ms: u64,
    /// End of the validity period, in milliseconds since the Unix epoch.
    pub not_after_ms: u64,
    /// DNS names.
    pub names: Vec<String>,
    /// IP addresses.
    pub addresses: Vec<IpAddr>,
}

/// Why the input is not a JACO cluster certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// The input is not valid PEM or DER, is too large, or has trailing bytes.
    #[error("malformed certificate: {reason}")]
    Malformed {
        /// What is wrong.
        reason: String,
    },
    /// The certificate was not issued by a JACO cluster.
    #[error("certificate was not issued by a JACO cluster: {reason}")]
    NotJaco {
        /// What is missing or wrong.
        reason: String,
    },
}

/// The certificate of a JACO cluster's CA, node or operator.
///
/// The signature is not checked here. The TLS code verifies it against the CA.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    der: CertificateDer<'static>,
    info: CertificateInfo,
}

impl Certificate {
    /// Parses a DER-encoded certificate.
    pub fn from_der(der: &[u8]) -> Result<Certificate, CertificateError> {
        let info = parse_info(der)?;
        Ok(Certificate { der: CertificateDer::from(der.to_vec()), info })
    }

    /// Parses the first certificate in a PEM text.
    pub fn from_pem(text: &str) -> Result<Certificate, CertificateError> {
        let der = CertificateDer::from_pem_slice(text.as_bytes())
            .map_err(|error| CertificateError::Malformed { reason: error.to_string() })?;
        Certificate::from_der(&der)
    }

    /// Parses all certificates in a PEM text, in order. Fails if there are none.
    pub fn all_from_pem(text: &str) -> Result<Vec<Certificate>, CertificateError> {
        let malformed = |reason: String| CertificateError::Malformed { reason };
        let all = CertificateDer::pem_slice_iter(text.as_bytes())
            .map(|der| Certificate::from_der(&der.map_err(|error| malformed(error.to_string()))?))
            .collect::<Result<Vec<_>, _>>()?;
        if all.is_empty() { Err(malformed("no certificate found in the PEM text".to_owned())) } else { Ok(all) }
    }

    /// Returns the DER encoding.
    pub fn der(&self) -> &[u8] {
        &self.der
    }

    pub(crate) fn pki_der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// Returns the PEM encoding, with a trailing newline.
    pub fn to_pem(&self) -> String {
        crate::key::pem("CERTIFICATE", &self.der).to_string()
    }

    /// Returns the SHA-256 fingerprint of the DER encoding.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of_der(&self.der)
    }

    /// Returns the parsed fields.
    pub fn info(&self) -> &CertificateInfo {
        &self.info
    }
}

impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").field("info", &self.info).finish_non_exhaustive()
    }
}

fn parse_info(der: &[u8]) -> Result<CertificateInfo, CertificateError> {
    let malformed = |reason: String| CertificateError::Malformed { reason };
    if der.len() > MAX_BYTES {
        return Err(malformed(format!("{} bytes exceeds the limit of {MAX_BYTES}", der.len())));
    }
    let (rest, certificate) = X509Certificate::from_der(der).map_err(|error| malformed(error.to_string()))?;
    if !rest.is_empty() {
        return Err(malformed(format!("{} trailing bytes", rest.len())));
    }
    let validity = certificate.validity();
    Ok(CertificateInfo {
        subject: subject_of(&certificate)?,
        public_key: PublicKeyHash::of_der(certificate.public_key().raw),
        serial: hex::encode(certificate.raw_serial()),
        not_before_ms: milliseconds(validity.not_before.timestamp()),
        not_after_ms: milliseconds(validity.not_after.timestamp()),
        names: dns_names_of(&certificate),
        addresses: addresses_of(&certificate),
    })
}

pub(crate) fn dns_names_of(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names);
    names
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        })
        .collect()
}

fn addresses_of(certificate: &X509Certificate<'_>) -> Vec<IpAddr> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let address = |bytes: &[u8]| -> Option<IpAddr> {
        let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
        v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
    };
    names
        .filter_map(|name| match name {
            GeneralName::IPAddress(bytes) => address(bytes),
            _ => None,
        })
        .collect()
}

/// Parses the subject from the certificate's only URI SAN.
fn subject_of(certificate: &X509Certificate<'_>) -> Result<Subject, CertificateError> {
    let not_jaco = |reason: String| CertificateError::NotJaco { reason };
    let names = certificate
        .subject_alternative_name()
        .map_err(|error| CertificateError::Malformed { reason: error.to_string() })?
        .ok_or_else(|| not_jaco("no subject alternative names".to_owned()))?;
    let mut uris = names.value.general_names.iter().filter_map(|name| match name {
        GeneralName::URI(uri) => Some(*uri),
        _ => None,
    });
    match (uris.next(), uris.next()) {
        (Some(uri), None) => uri.parse().map_err(|error: crate::InvalidSubject| not_jaco(error.to_string())),
        (None, _) => Err(not_jaco("no URI in the subject alternative names".to_owned())),
        (Some(_), Some(_)) => Err(not_jaco("more than one URI in the subject alternative names".to_owned())),
    }
}

pub(crate) fn milliseconds(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1000)
}

#[cfg(test)]
mod tests;
