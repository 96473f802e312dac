use super::{KeyError, PrivateKey};

#[test]
fn a_key_round_trips_through_pem() {
    let key = PrivateKey::generate().unwrap();
    let read = PrivateKey::from_pem(&key.to_pem()).unwrap();
    assert_eq!(read.public_key(), key.public_key());
    assert_ne!(PrivateKey::generate().unwrap().public_key(), key.public_key());
}

#[test]
fn keys_of_nodes_and_websites_are_p256() {
    let website = PrivateKey::from_pem(crate::WebCertificate::new_key().unwrap().reveal()).unwrap();
    for key in [PrivateKey::generate().unwrap(), website] {
        assert_eq!(key.pair().unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

#[test]
fn an_invalid_key_is_rejected_without_showing_it() {
    assert_eq!(PrivateKey::from_pem("secret words").unwrap_err(), KeyError::Malformed);
    let pem = super::pem("PRIVATE KEY", b"secret words");
    let error = PrivateKey::from_pem(&pem).unwrap_err();
    assert!(matches!(error, KeyError::Unusable { .. }) && !format!("{error:?}").contains("secret"), "{error:?}");
}

#[test]
fn debug_shows_the_public_half_only() {
    let key = PrivateKey::generate().unwrap();
    let shown = format!("{key:?}");
    assert!(shown.contains(&key.public_key().to_string()));
    assert!(!shown.contains(&hex::encode(&key.der[36..60])), "{shown}");
    assert!(shown.len() < 200);
}
