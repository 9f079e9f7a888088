//! Session tickets that are valid on every node and across restarts. Clients can therefore resume their
//! sessions after a process starts or a node fails over.
//!
//! A ticket is the encrypted session state. Its key is derived from the cluster's sealing keys and the time,
//! so no keys are stored or distributed, and an undecryptable ticket only costs a full handshake. Each
//! handshake issues two tickets, because clients use each once and often open several connections. They add
//! about 350 bytes to the first response, and more with a client certificate.
//!
//! # Forward secrecy
//! Only TLS 1.3 sessions are shared. Sealing keys last for years, and an attacker who obtains one may have
//! recorded earlier traffic. A TLS 1.3 session does not decrypt that traffic, because each resumption does a
//! new key exchange (`psk_dhe_ke`); it reveals only the client's certificate. A TLS 1.2 session contains the
//! master secret, so its tickets use per-process keys that are discarded within hours.
//!
//! # Invariants
//! - Resumption skips authentication of both sides. A ticket is therefore valid only on the listener that
//!   issued it, since another project's listener could otherwise impersonate the host, and only with the same
//!   client authentication mode, CAs and CRLs. All of these are inputs to its key.
//! - A session cannot be resumed after its client certificate has expired.
//! - The first sealing key is enough to forge tickets for any client. Putting a new key first revokes that
//!   ability.
//! - Early data (0-RTT) is not accepted, because it can be replayed.

mod keys;
mod session;

use std::sync::Arc;

use parking_lot::Mutex;
use photon_records::unix_ms;
use photon_runtime::SealingKeys;
use rustls::{crypto::ring::Ticketer, server::ProducesTickets};
use uuid::Uuid;

use self::{
    keys::{Keys, LIFETIME_S},
    session::Session,
};
use super::TrustStore;
use crate::{certificates::Vault, metadata::tls::Authentication};

/// The key derivation label. It includes the rustls version, because the session format depends on it.
const PURPOSE: &str = "sessions of TLS 1.3 by rustls 0.23";

/// Encrypts and decrypts the session tickets of one listener.
#[derive(Debug)]
pub(super) struct Tickets {
    sealing: SealingKeys,
    /// The other inputs of the key derivation.
    context: [Vec<u8>; 4],
    /// The derived keys, with the fingerprint of the sealing keys that they came from.
    shared: Mutex<Option<(u64, Arc<Keys>)>>,
    /// Per-process keys, for TLS 1.2 sessions.
    local: Arc<dyn ProducesTickets>,
}

impl Tickets {
    /// Derives the ticket keys of a listener. Returns `None` without sealing keys, in which case sessions end
    /// with the process.
    pub(super) fn new(
        vault: &Vault,
        listener: Uuid,
        authentication: Authentication,
        trust_store: &TrustStore,
    ) -> Option<Self> {
        // These strings are key derivation inputs, so they must stay the same across versions.
        let authentication = match authentication {
            Authentication::None => "none",
            Authentication::Optional => "optional",
            Authentication::Mandatory => "mandatory",
        };
        let [ca, crl] = trust_store.pems().map(|text| text.unwrap_or_default().as_bytes());
        let context: [&[u8]; 4] = [listener.as_bytes(), authentication.as_bytes(), ca, crl];
        let context = context.map(<[u8]>::to_vec);
        Some(Self { sealing: vault.keys()?, context, shared: Mutex::default(), local: Ticketer::new().ok()? })
    }

    /// Returns the keys that all nodes derive from the current first sealing key.
    fn shared(&self) -> Option<Arc<Keys>> {
        let fingerprint = self.sealing.fingerprint();
        let mut shared = self.shared.lock();
        if shared.as_ref().is_none_or(|(source, _)| *source != fingerprint) {
            let keys = Keys::new(self.sealing.derive(PURPOSE), &self.context.each_ref().map(Vec::as_slice))?;
            *shared = Some((fingerprint, Arc::new(keys)));
        }
        shared.as_ref().map(|(_, keys)| Arc::clone(keys))
    }

    fn open(&self, now_s: u64, ticket: &[u8]) -> Option<Vec<u8>> {
        let plaintext = self.shared()?.open(now_s, ticket).or_else(|| self.local.decrypt(ticket))?;
        let is_valid = Session::read(&plaintext)?.is_valid_at(now_s);
        is_valid.then_some(plaintext)
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        LIFETIME_S
    }

    fn encrypt(&self, plaintext: &[u8]) -> Option<Vec<u8>> {
        if Session::read(plaintext)?.is_tls13 {
            self.shared()?.seal(unix_ms() / 1_000, rand::random(), plaintext)
        } else {
            self.local.encrypt(plaintext)
        }
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.open(unix_ms() / 1_000, ticket)
    }
}

#[cfg(test)]
mod examples;
#[cfg(test)]
mod tests;
