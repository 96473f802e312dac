use std::net::{IpAddr, Ipv4Addr};

use jaco_types::Hostname;
use rcgen::{CertificateParams, DnType, IsCa, KeyPair, SanType};

use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::prelude::FromDer;

use super::{CertificateRequest, RequestError, RequestNames};
use crate::fixture;
use crate::key::PrivateKey;

/// Creates a CSR with the library directly, since our own code creates only valid ones.
fn foreign(change: impl FnOnce(&mut CertificateParams)) -> CertificateRequest {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    change(&mut params);
    let request = params.serialize_request(&KeyPair::generate().unwrap()).unwrap();
    CertificateRequest::from_der(request.der()).unwrap()
}

fn rejected_name(request: &CertificateRequest) -> String {
    match request.check(&fixture::names()) {
        Err(RequestError::NameNotAllowed { name }) => name,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_request_may_contain_the_callers_names_or_none() {
    let key = PrivateKey::generate().unwrap();
    for names in [fixture::names(), RequestNames::default()] {
        let request = CertificateRequest::new(&key, &names).unwrap();
        assert_eq!(request.public_key(), key.public_key());
        request.check(&fixture::names()).unwrap();
        assert_eq!(CertificateRequest::from_der(request.der()).unwrap().public_key(), key.public_key());
    }
}

#[test]
fn a_csr_with_a_foreign_name_is_rejected() {
    let uri = "jaco://c/node/0000000000000001?incarnation=0000000000000000";
    let dns = |text: &str| SanType::DnsName(text.try_into().unwrap());
    let foreign_address = IpAddr::V4(Ipv4Addr::new(10, 1, 2, 4));
    assert_eq!(rejected_name(&foreign(|p| p.subject_alt_names.push(dns("beta")))), "beta");
    assert_eq!(rejected_name(&foreign(|p| p.subject_alt_names.extend([dns("alpha"), dns("*.alpha")]))), "*.alpha");
    assert_eq!(rejected_name(&foreign(|p| p.subject_alt_names.push(SanType::IpAddress(foreign_address)))), "10.1.2.4");
    assert_eq!(rejected_name(&foreign(|p| p.subject_alt_names.push(SanType::URI(uri.try_into().unwrap())))), uri);
    let mail = SanType::Rfc822Name("root@alpha".try_into().unwrap());
    assert_eq!(rejected_name(&foreign(|p| p.subject_alt_names.push(mail))), "root@alpha");
    assert_eq!(rejected_name(&foreign(|p| p.distinguished_name.push(DnType::CommonName, "beta"))), "beta");
    assert_eq!(rejected_name(&foreign(|p| p.distinguished_name.push(DnType::OrganizationName, "alpha"))), "alpha");
    let authority = foreign(|p| p.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained));
    let error = authority.check(&fixture::names()).unwrap_err();
    assert!(matches!(error, RequestError::Privileges { .. }));
    assert_eq!(error.user_error().code.as_str(), "csr_invalid");
}

#[test]
fn an_operators_request_must_not_contain_names() {
    let request = CertificateRequest::new(&PrivateKey::generate().unwrap(), &fixture::names()).unwrap();
    assert!(matches!(request.check(&RequestNames::default()), Err(RequestError::NameNotAllowed { .. })));
}

#[test]
fn a_long_host_name_fits_in_a_request() {
    let long = Hostname::new([["a"; 63].concat(), ["b"; 63].concat()].join(".")).unwrap();
    let names = RequestNames { hostname: Some(long), addresses: Vec::new(), ..RequestNames::default() };
    let request = CertificateRequest::new(&PrivateKey::generate().unwrap(), &names).unwrap();
    request.check(&names).unwrap();
}

/// Flips every signed byte in turn, to show that a CSR's key and names cannot be replaced.
#[test]
fn a_modified_csr_is_rejected() {
    let request = CertificateRequest::new(&PrivateKey::generate().unwrap(), &fixture::names()).unwrap();
    let (_, parsed) = X509CertificationRequest::from_der(request.der()).unwrap();
    let signed = parsed.certification_request_info.raw;
    let start = request.der().windows(signed.len()).position(|window| window == signed).unwrap();
    for at in start..start + signed.len() {
        let mut der = request.der().to_vec();
        der[at] ^= 1;
        match CertificateRequest::from_der(&der) {
            Err(RequestError::InvalidSignature | RequestError::Malformed { .. }) => {}
            other => panic!("byte {at}: {other:?}"),
        }
    }
    let mut trailing = request.der().to_vec();
    trailing.push(0);
    assert!(matches!(CertificateRequest::from_der(&trailing), Err(RequestError::Malformed { .. })));
    assert!(matches!(CertificateRequest::from_der(&vec![0x30; 20_000]), Err(RequestError::Malformed { .. })));
}
