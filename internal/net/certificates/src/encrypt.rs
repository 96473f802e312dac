//! Converts a certificate to its stored form, in which the private key is encrypted.

use jaco_identity::{Keyring, WebCertificate, WebCertificateInfo};
use jaco_types::{IssuedCertificate, Stored};

use crate::error::KeyError;

/// Returns the stored form of a certificate, for the record of type `T` with the key `record_key`.
pub(crate) fn encrypt_certificate<T: Stored>(
    keyring: &Keyring,
    record_key: &str,
    certificate: &WebCertificate,
    now_ms: u64,
) -> Result<IssuedCertificate, KeyError> {
    let WebCertificateInfo { chain, issuer, serial, not_before_ms, not_after_ms, .. } =
        WebCertificateInfo::read(&certificate.chain)?;
    let key = keyring.encrypt_text::<T>(record_key, &certificate.key)?;
    Ok(IssuedCertificate { chain, key, issuer, serial, not_before_ms, not_after_ms, stored_at_ms: now_ms })
}
