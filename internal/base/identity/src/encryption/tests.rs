//! Tests encryption, and compares the stored forms with golden files.
//!
//! `JACO_WRITE_GOLDEN=1 cargo test -p jaco-identity golden` writes any missing golden file. Existing ones must never
//! change, since clusters have stored data in these formats.

use std::path::PathBuf;

use proptest::prelude::*;
use zeroize::Zeroizing;

use super::{
    Ciphertext, DataKey, DataKeyCopy, EncryptionContext, EncryptionError, EncryptionPublicKey, EncryptionSecretKey,
    KeyCopyError, Keyring, RecoveryKey, RecoveryKeyError,
};

const CONTEXT: EncryptionContext<'static> = EncryptionContext { kind: "authority", key: "cluster" };
const CLUSTER: &str = "5b3c1e9e-6a53";
/// The text form of 32 bytes of 0xa5, computed independently of this code.
const GOLDEN_RECOVERY: &str = "MPJTB9D-5MPJTB9-D5MPJTB-9D5MPJT-B9D5MPJ-TB9D5MP-JTB9D5M-PJR9HZM";

fn golden(name: &str, fresh: &[u8]) -> Vec<u8> {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if !path.exists() && std::env::var_os("JACO_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, fresh).unwrap();
    }
    std::fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn fixed_key(epoch: u64) -> DataKey {
    DataKey::from_parts(epoch, Zeroizing::new([7; 32]))
}

fn fixed_secret(byte: u8) -> EncryptionSecretKey {
    EncryptionSecretKey::from_bytes(Zeroizing::new([byte; 32]))
}

#[test]
fn golden_encrypted_value() {
    let fresh = fixed_key(3).encrypt_with([9; 24], CONTEXT, b"the value").unwrap();
    let stored = golden("sealed-v1.bin", &fresh.to_bytes());
    assert_eq!(stored, fresh.to_bytes());
    let read = Ciphertext::from_bytes(&stored).unwrap();
    assert_eq!(fixed_key(3).decrypt(CONTEXT, &read).unwrap().as_slice(), b"the value");
    assert_eq!(Ciphertext::from_record(&read.to_record()).unwrap(), read);
}

#[test]
fn golden_copy_of_a_data_key() {
    let recipient = fixed_secret(4);
    let fresh = DataKeyCopy::encrypt_with(&fixed_secret(5), &fixed_key(3), &recipient.public(), CLUSTER).unwrap();
    let stored = golden("data-key-copy-v1.bin", &fresh.to_bytes());
    assert_eq!(stored, fresh.to_bytes());
    let decrypted = DataKeyCopy::from_bytes(&stored).unwrap().decrypt(&recipient, CLUSTER).unwrap();
    assert_eq!((decrypted.epoch(), decrypted.bytes()), (3, fixed_key(3).bytes()));
    assert_eq!(DataKeyCopy::from_text(&fresh.to_text()).unwrap(), fresh);
}

#[test]
fn golden_recovery_key() {
    let key = RecoveryKey::parse(GOLDEN_RECOVERY).unwrap();
    assert_eq!(key.secret().bytes(), &[0xa5; 32]);
    assert_eq!(key.reveal().as_str(), GOLDEN_RECOVERY);
}

#[test]
fn a_value_decrypts_only_in_its_own_context() {
    let key = DataKey::generate(1).unwrap();
    let encrypted = key.encrypt(CONTEXT, b"value").unwrap();
    assert_ne!(encrypted, key.encrypt(CONTEXT, b"value").unwrap(), "every sealing has its own nonce");
    assert_eq!(key.decrypt(CONTEXT, &encrypted).unwrap().as_slice(), b"value");
    for wrong in [
        EncryptionContext { kind: "authority", key: "other" },
        EncryptionContext { kind: "secret", key: "cluster" },
        EncryptionContext { kind: "authorityc", key: "luster" },
        EncryptionContext { kind: "", key: "authoritycluster" },
    ] {
        assert!(matches!(key.decrypt(wrong, &encrypted), Err(EncryptionError::DecryptionFailed)), "{wrong:?}");
    }
    let other = DataKey::generate(1).unwrap();
    assert!(matches!(other.decrypt(CONTEXT, &encrypted), Err(EncryptionError::DecryptionFailed)));
    let next = DataKey::generate(2).unwrap();
    assert!(matches!(next.decrypt(CONTEXT, &encrypted), Err(EncryptionError::UnknownEpoch { epoch: 1 })));
    assert_eq!(key.decrypt(CONTEXT, &key.encrypt(CONTEXT, b"").unwrap()).unwrap().len(), 0);
}

#[test]
fn a_modified_value_or_key_copy_fails_to_decrypt() {
    let (key, recipient) = (fixed_key(1), fixed_secret(4));
    let encrypted = key.encrypt(CONTEXT, b"value").unwrap().to_bytes();
    for at in 0..encrypted.len() {
        let mut bytes = encrypted.clone();
        bytes[at] ^= 1;
        let decrypted = Ciphertext::from_bytes(&bytes).and_then(|encrypted| key.decrypt(CONTEXT, &encrypted));
        assert!(decrypted.is_err(), "byte {at}");
    }
    let copy = DataKeyCopy::encrypt(&key, &recipient.public(), CLUSTER).unwrap().to_bytes();
    for at in 0..copy.len() {
        let mut bytes = copy.clone();
        bytes[at] ^= 1;
        let decrypted = DataKeyCopy::from_bytes(&bytes).and_then(|copy| copy.decrypt(&recipient, CLUSTER));
        // This includes the highest bit of the public key: X25519 ignores it, but the key derivation does not.
        assert!(decrypted.is_err(), "byte {at}");
    }
    for cut in 0..encrypted.len() {
        assert!(
            Ciphertext::from_bytes(&encrypted[..cut]).and_then(|encrypted| key.decrypt(CONTEXT, &encrypted)).is_err()
        );
    }
    for cut in 0..copy.len() {
        assert!(DataKeyCopy::from_bytes(&copy[..cut]).is_err());
    }
}

#[test]
fn a_key_copy_decrypts_only_for_its_recipient_and_cluster() {
    let (recipient, other_node) = (EncryptionSecretKey::generate().unwrap(), EncryptionSecretKey::generate().unwrap());
    let key = DataKey::generate(5).unwrap();
    let copy = DataKeyCopy::encrypt(&key, &recipient.public(), CLUSTER).unwrap();
    let decrypted = copy.decrypt(&recipient, CLUSTER).unwrap();
    assert_eq!((decrypted.epoch(), decrypted.bytes()), (5, key.bytes()));
    assert!(matches!(copy.decrypt(&other_node, CLUSTER), Err(KeyCopyError::DecryptionFailed)));
    assert!(matches!(copy.decrypt(&recipient, "another"), Err(KeyCopyError::DecryptionFailed)));
    let zero = EncryptionPublicKey::from_bytes([0; 32]);
    assert!(matches!(DataKeyCopy::encrypt(&key, &zero, CLUSTER), Err(KeyCopyError::WeakKey)));
}

#[test]
fn a_newer_format_is_rejected_with_its_number() {
    let mut encrypted = fixed_key(1).encrypt(CONTEXT, b"value").unwrap().to_bytes();
    encrypted[3] = 2;
    assert!(matches!(Ciphertext::from_bytes(&encrypted), Err(EncryptionError::Format { found: 2 })));
    let mut copy = DataKeyCopy::encrypt(&fixed_key(1), &fixed_secret(4).public(), CLUSTER).unwrap().to_bytes();
    copy[3] = 9;
    assert!(matches!(DataKeyCopy::from_bytes(&copy), Err(KeyCopyError::Format { found: 9 })));
    let mut record = fixed_key(1).encrypt(CONTEXT, b"value").unwrap().to_record();
    record.epoch = 2;
    assert!(matches!(Ciphertext::from_record(&record), Err(EncryptionError::Malformed)));
}

#[test]
fn a_rotated_keyring_encrypts_with_the_new_key_and_decrypts_with_both() {
    let mut keyring = Keyring::new();
    assert!(matches!(keyring.encrypt(CONTEXT, b"value"), Err(EncryptionError::NoKey)));
    keyring.insert(DataKey::generate(1).unwrap());
    let old = keyring.encrypt(CONTEXT, b"old").unwrap();
    assert!(!keyring.is_stale(&old));
    keyring.insert(DataKey::generate(2).unwrap());
    let new = keyring.encrypt(CONTEXT, b"new").unwrap();
    assert_eq!((old.key_epoch(), new.key_epoch(), keyring.newest_epoch()), (1, 2, Some(2)));
    assert!(keyring.is_stale(&old) && !keyring.is_stale(&new));
    assert_eq!(keyring.decrypt(CONTEXT, &old).unwrap().as_slice(), b"old");
    assert_eq!(keyring.decrypt(CONTEXT, &new).unwrap().as_slice(), b"new");
    keyring.remove_before(2);
    assert!(matches!(keyring.decrypt(CONTEXT, &old), Err(EncryptionError::UnknownEpoch { epoch: 1 })));
    assert_eq!(keyring.iter().map(DataKey::epoch).collect::<Vec<_>>(), [2]);
}

#[test]
fn a_recovery_key_tolerates_transcription_variants() {
    let key = RecoveryKey::generate().unwrap();
    let text = key.reveal();
    assert_eq!((text.len(), text.split('-').count()), (63, 8));
    let copy = DataKeyCopy::encrypt(&fixed_key(1), &key.public(), CLUSTER).unwrap();
    let sloppy = text.to_lowercase().replace('-', " ").replace('0', "o").replace('1', "l");
    for written in [text.as_str(), &sloppy, &text.replace('-', ""), &format!("\n {} \t", text.replace('-', " - "))] {
        copy.decrypt(RecoveryKey::parse(written).unwrap().secret(), CLUSTER).unwrap();
    }
}

#[test]
fn typing_errors_in_a_recovery_key_are_found() {
    let text = RecoveryKey::parse(GOLDEN_RECOVERY).unwrap().reveal();
    let characters: Vec<char> = text.chars().filter(|c| *c != '-').collect();
    let parse = |characters: &[char]| RecoveryKey::parse(&characters.iter().collect::<String>()).map(|_| ());
    for at in 0..characters.len() {
        for character in "0123456789ABCDEFGHJKMNPQRSTVWXYZ".chars().filter(|c| *c != characters[at]) {
            let mut wrong = characters.clone();
            wrong[at] = character;
            assert_eq!(parse(&wrong), Err(RecoveryKeyError::Checksum), "{at} {character}");
        }
        let mut wrong = characters.clone();
        wrong[at] = 'U';
        assert_eq!(parse(&wrong), Err(RecoveryKeyError::Character { position: at + 1 }));
        wrong.remove(at);
        assert_eq!(parse(&wrong), Err(RecoveryKeyError::Length { found: 55 }));
        wrong.insert(at, characters[at]);
        wrong.push('0');
        assert_eq!(parse(&wrong), Err(RecoveryKeyError::Length { found: 57 }));
    }
    for at in 1..characters.len() {
        let mut wrong = characters.clone();
        wrong.swap(at - 1, at);
        assert_eq!(parse(&wrong).is_ok(), wrong == characters, "swapped at {at}");
    }
}

#[test]
fn debug_and_errors_show_no_key() {
    let recovery = RecoveryKey::parse(GOLDEN_RECOVERY).unwrap();
    let mut keyring = Keyring::new();
    keyring.insert(fixed_key(1));
    let error = RecoveryKey::parse(&GOLDEN_RECOVERY.replace('5', "6")).unwrap_err();
    let shown = format!("{recovery:?} {:?} {keyring:?} {error} {error:?}", recovery.secret());
    assert!(
        !shown.contains("a5a5") && !shown.contains("0707") && !shown.contains("7, 7") && !shown.contains("MPJ"),
        "{shown}"
    );
}

proptest! {
    #[test]
    fn any_bytes_and_text_are_read_without_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
        magic in prop::sample::select(vec![b"JSV\x01".to_vec(), b"JDK\x01".to_vec(), Vec::new()]),
        text in "\\PC{0,80}",
        letters in "[0-9A-Za-z -]{50,64}",
    ) {
        let bytes = [magic, bytes].concat();
        if let Ok(encrypted) = Ciphertext::from_bytes(&bytes) {
            prop_assert_eq!(encrypted.to_bytes(), bytes.clone());
            prop_assert!(fixed_key(1).decrypt(CONTEXT, &encrypted).is_err());
        }
        if let Ok(copy) = DataKeyCopy::from_bytes(&bytes) {
            prop_assert_eq!(copy.to_bytes(), bytes);
        }
        let _ = (RecoveryKey::parse(&text), RecoveryKey::parse(&letters), EncryptionSecretKey::from_file_text(&text));
        let _ = (DataKeyCopy::from_text(&text), text.parse::<EncryptionPublicKey>());
    }

    #[test]
    fn a_recovery_key_round_trips(bytes: [u8; 32]) {
        let key = RecoveryKey::from_secret(EncryptionSecretKey::from_bytes(Zeroizing::new(bytes)));
        let read = RecoveryKey::parse(&key.reveal()).unwrap();
        prop_assert_eq!(read.secret().bytes(), &bytes);
    }
}
