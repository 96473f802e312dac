//! Encrypts TLS session tickets with keys that all nodes derive identically, so that a client can resume on any node.
//!
//! A ticket consists of its hour of issue (8 bytes), a nonce, and the encrypted session. Its key is derived from that
//! hour and a cluster secret.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use chacha20poly1305::aead::Aead;
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};
use hkdf::Hkdf;
use jaco_types::secret::SecretText;
use rustls::server::ProducesTickets;
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::clock::WallClock;
use crate::random::{self, RandomError};

const TTL_HOURS: u32 = 12;
const NONCE_BYTES: usize = 24;

/// Issues and decrypts session tickets. Issues none until a secret is set.
pub struct SessionTickets {
    secrets: ArcSwap<Vec<Hkdf<Sha256>>>,
    clock: Box<dyn WallClock>,
}

impl SessionTickets {
    /// Creates a ticket issuer that uses this clock for expiry.
    pub fn new(clock: impl WallClock) -> Self {
        SessionTickets { secrets: ArcSwap::default(), clock: Box::new(clock) }
    }

    /// Generates a random secret.
    pub fn new_secret() -> Result<SecretText, RandomError> {
        Ok(hex::encode(random::bytes::<32>()?.as_slice()).into())
    }

    /// Replaces the secrets. The first is used to encrypt, and all are used to decrypt.
    pub fn set_secrets(&self, secrets: &[SecretText]) {
        let extract = |secret: &SecretText| Hkdf::new(Some(b"jaco session tickets"), secret.reveal().as_bytes());
        self.secrets.store(Arc::new(secrets.iter().map(extract).collect()));
    }

    fn hour(&self) -> u64 {
        self.clock.now_ms() / 3_600_000
    }
}

fn cipher(secret: &Hkdf<Sha256>, hour: [u8; 8]) -> Option<XChaCha20Poly1305> {
    let mut key = Zeroizing::new([0; 32]);
    secret.expand(&hour, key.as_mut_slice()).ok()?;
    XChaCha20Poly1305::new_from_slice(key.as_slice()).ok()
}

impl ProducesTickets for SessionTickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        TTL_HOURS * 3600
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        let hour = self.hour().to_be_bytes();
        let nonce = *random::bytes::<NONCE_BYTES>().ok()?;
        let ciphertext = cipher(self.secrets.load().first()?, hour)?.encrypt(&nonce.into(), session).ok()?;
        Some([&hour[..], &nonce, &ciphertext].concat())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let (hour, rest) = ticket.split_first_chunk()?;
        let (nonce, ciphertext) = rest.split_first_chunk::<NONCE_BYTES>()?;
        // The issuing node's clock may already have been in the next hour.
        let accepted = self.hour().saturating_sub(TTL_HOURS.into())..=self.hour() + 1;
        if !accepted.contains(&u64::from_be_bytes(*hour)) {
            return None;
        }
        self.secrets.load().iter().find_map(|secret| cipher(secret, *hour)?.decrypt(nonce.into(), ciphertext).ok())
    }
}

impl fmt::Debug for SessionTickets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionTickets")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(hour: u64, secrets: &[&str]) -> SessionTickets {
        let tickets = SessionTickets::new(move || hour * 3_600_000);
        tickets.set_secrets(&secrets.iter().map(|secret| secret.to_string().into()).collect::<Vec<_>>());
        tickets
    }

    #[test]
    fn a_ticket_works_on_other_nodes_until_it_expires_or_its_secret_is_dropped() {
        let mut ticket = node(100, &["a"]).encrypt(b"session").unwrap();
        let decrypts =
            |hour, secrets| node(hour, secrets).decrypt(&ticket).is_some_and(|plaintext| plaintext == b"session");
        assert_eq!([98, 99, 112, 113].map(|hour| decrypts(hour, &["a"])), [false, true, true, false]);
        assert!(decrypts(100, &["b", "a"]) && !decrypts(100, &["c", "b"]));
        ticket[7] += 13;
        assert_eq!(node(113, &["a"]).decrypt(&ticket), None, "a client cannot move the hour");
        assert_eq!(node(100, &[]).encrypt(b"session"), None);
    }
}
