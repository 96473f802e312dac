use std::time::Duration;

use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::{Authority, AuthorityError, CA_VALIDITY, MAX_VALIDITY, SignError};
use crate::fixture::{self, CLUSTER, DAY_MS, INCARNATION, START_MS};
use crate::key::PrivateKey;
use crate::request::{CertificateRequest, RequestError, RequestNames};
use crate::subject::Subject;

#[test]
fn a_ca_round_trips_through_pem_and_signs() {
    let generated = fixture::authority();
    let read = Authority::from_pem(&generated.certificate().to_pem(), &generated.key_pem()).unwrap();
    assert_eq!((read.fingerprint(), read.cluster_id()), (generated.fingerprint(), CLUSTER));
    fixture::node(&read, 1, 30);
    let info = generated.certificate().info();
    let validity = Duration::from_millis(info.not_after_ms - START_MS);
    assert_eq!((validity, validity.as_secs() / (365 * 24 * 60 * 60)), (CA_VALIDITY, 20));
    assert_eq!(info.not_before_ms, START_MS - 365 * fixture::DAY_MS);
}

#[test]
fn a_mismatched_ca_certificate_and_key_are_rejected() {
    let (first, second) = (fixture::authority(), fixture::authority());
    let mixed = Authority::from_pem(&first.certificate().to_pem(), &second.key_pem());
    assert!(matches!(mixed, Err(AuthorityError::Mismatch)));
    let (node, key) = fixture::node(&first, 1, 30);
    assert!(matches!(Authority::from_pem(&node.to_pem(), &key.to_pem()), Err(AuthorityError::Mismatch)));
}

#[test]
fn a_ca_needs_a_valid_cluster_id_and_time() {
    for wrong in ["", "a/b", "a b", &"a".repeat(65)] {
        assert!(matches!(Authority::generate(wrong, START_MS), Err(AuthorityError::ClusterId { .. })), "{wrong}");
    }
    assert!(matches!(Authority::generate(CLUSTER, u64::MAX), Err(AuthorityError::Clock { .. })));
    Authority::generate(CLUSTER, 0).unwrap();
}

#[test]
fn a_node_certificate_matches_its_grant() {
    let authority = fixture::authority();
    let (certificate, key) = fixture::node(&authority, 0xab, 365);
    let info = certificate.info();
    let subject =
        Subject::Node { cluster_id: CLUSTER.to_owned(), node_id: jaco_types::NodeId(0xab), incarnation: INCARNATION };
    assert_eq!((&info.subject, info.public_key), (&subject, key.public_key()));
    assert_eq!(info.serial.len(), 32);
    assert_ne!(info.serial, fixture::node(&authority, 0xab, 365).0.info().serial);
    let (_, parsed) = X509Certificate::from_der(certificate.der()).unwrap();
    let names = &parsed.subject_alternative_name().unwrap().unwrap().value.general_names;
    assert!(names.contains(&GeneralName::DNSName("alpha")) && names.contains(&GeneralName::IPAddress(&[10, 1, 2, 3])));
    let usage = parsed.extended_key_usage().unwrap().unwrap().value;
    assert!(usage.server_auth && usage.client_auth && !usage.any);
    let key_usage = parsed.key_usage().unwrap().unwrap().value;
    assert!(key_usage.digital_signature() && !key_usage.key_cert_sign());
    assert!(!parsed.is_ca());
}

#[test]
fn an_operator_certificate_is_for_clients_only() {
    let (certificate, _) = fixture::operator(&fixture::authority(), "ci");
    let (_, parsed) = X509Certificate::from_der(certificate.der()).unwrap();
    let usage = parsed.extended_key_usage().unwrap().unwrap().value;
    assert!(usage.client_auth && !usage.server_auth);
    assert_eq!(certificate.info().subject.to_string(), format!("jaco://{CLUSTER}/operator/ci?role=deployer"));
}

#[test]
fn the_validity_of_a_certificate_is_bounded() {
    let authority = fixture::authority();
    let request = CertificateRequest::new(&PrivateKey::generate().unwrap(), &fixture::names()).unwrap();
    let mut grant = fixture::grant(1, 365);
    assert_eq!(grant.validity, MAX_VALIDITY);
    authority.sign_node(&request, &grant, START_MS).unwrap();
    for wrong in [Duration::ZERO, MAX_VALIDITY + Duration::from_secs(1), Duration::MAX] {
        grant.validity = wrong;
        assert!(matches!(authority.sign_node(&request, &grant, START_MS), Err(SignError::Validity { .. })));
    }
    grant.validity = MAX_VALIDITY;
    let end = authority.certificate().info().not_after_ms;
    let late = authority.sign_node(&request, &grant, end - DAY_MS).unwrap();
    assert_eq!(late.info().not_after_ms, end, "no certificate outlives its authority");
    for wrong in [0, end, u64::MAX] {
        assert!(matches!(authority.sign_node(&request, &grant, wrong), Err(SignError::AuthorityNotValid)));
    }
    grant.addresses = vec![fixture::address(); 65];
    assert!(matches!(authority.sign_node(&request, &grant, START_MS), Err(SignError::Addresses { found: 65 })));
}

#[test]
fn a_request_that_names_another_host_is_not_signed() {
    let names = RequestNames {
        hostname: Some(jaco_types::Hostname::new("beta").unwrap()),
        addresses: Vec::new(),
        ..RequestNames::default()
    };
    let request = CertificateRequest::new(&PrivateKey::generate().unwrap(), &names).unwrap();
    let signed = fixture::authority().sign_node(&request, &fixture::grant(1, 30), START_MS);
    assert!(matches!(signed, Err(SignError::Request(RequestError::NameNotAllowed { .. }))), "{signed:?}");
}

#[test]
fn debug_shows_no_key() {
    let authority = fixture::authority();
    let pem = authority.key_pem();
    let shown = format!("{authority:?}");
    assert!(pem.lines().filter(|line| !line.starts_with("---")).all(|line| !shown.contains(line)));
    assert!(!shown.to_lowercase().contains("private"), "{shown}");
}
