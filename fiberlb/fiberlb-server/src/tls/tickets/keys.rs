//! Ticket keys, which rotate every six hours and which each node derives independently. Pure.
//!
//! A ticket carries its key's epoch in the clear, and reveals nothing else. The key is derived on each use,
//! so no key cache or lock is needed.

use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf::{HKDF_SHA256, Prk},
};

/// How long a key is used to seal new tickets.
const EPOCH_S: u32 = 6 * 60 * 60;

/// For how many further epochs its tickets are accepted.
const GRACE_EPOCHS: u32 = 2;

/// The ticket lifetime announced to clients.
pub(super) const LIFETIME_S: u32 = GRACE_EPOCHS * EPOCH_S;

/// The HKDF key from which each epoch's key is derived.
#[derive(Debug)]
pub(super) struct Keys(Prk);

impl Keys {
    /// Derives keys that are bound to all of `parts`.
    pub(super) fn new(source: Prk, parts: &[&[u8]]) -> Option<Self> {
        // Expand once per part, so that the boundaries between parts affect the key.
        let source =
            parts.iter().try_fold(source, |source, &part| source.expand(&[part], HKDF_SHA256).map(Prk::from));
        source.ok().map(Self)
    }

    /// Encrypts `plaintext` into a ticket. `nonce` must be random.
    pub(super) fn seal(&self, now_s: u64, nonce: [u8; NONCE_LEN], plaintext: &[u8]) -> Option<Vec<u8>> {
        let epoch = epoch(now_s).to_be_bytes();
        let mut ticket = [&epoch[..], &nonce[..], plaintext].concat();
        let sealed = ticket.get_mut(epoch.len() + NONCE_LEN..)?;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.key(epoch)?.seal_in_place_separate_tag(nonce, Aad::empty(), sealed).ok()?;
        ticket.extend(tag.as_ref());
        Some(ticket)
    }

    /// Decrypts a ticket. Returns `None` if it was sealed with other keys or has expired.
    pub(super) fn open(&self, now_s: u64, ticket: &[u8]) -> Option<Vec<u8>> {
        let (ticket_epoch, ticket) = ticket.split_first_chunk::<8>()?;
        let (nonce, sealed) = ticket.split_first_chunk::<NONCE_LEN>()?;
        let current_epoch = epoch(now_s);
        // The issuing node's clock may be ahead.
        let accepted_epochs = current_epoch.saturating_sub(GRACE_EPOCHS.into())..=current_epoch + 1;
        if !accepted_epochs.contains(&u64::from_be_bytes(*ticket_epoch)) {
            return None;
        }
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let mut plaintext = sealed.to_vec();
        let length = self.key(*ticket_epoch)?.open_in_place(nonce, Aad::empty(), &mut plaintext).ok()?.len();
        plaintext.truncate(length);
        Some(plaintext)
    }

    /// With ChaCha20-Poly1305, a repeated nonce compromises only those two tickets, not the key.
    fn key(&self, epoch: [u8; 8]) -> Option<LessSafeKey> {
        let key = self.0.expand(&[&epoch], &CHACHA20_POLY1305).map(UnboundKey::from);
        key.ok().map(LessSafeKey::new)
    }
}

fn epoch(now_s: u64) -> u64 {
    now_s / u64::from(EPOCH_S)
}

#[cfg(test)]
mod tests {
    use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

    use super::*;

    fn keys(parts: &[&[u8]]) -> Keys {
        Keys::new(Prk::new_less_safe(HKDF_SHA256, &[7; 32]), parts).unwrap()
    }

    #[test]
    fn ticket_opens_only_intact_and_with_same_keys() {
        let issuer = keys(&[b"ab", b"c"]);
        let peer = keys(&[b"ab", b"c"]);
        let others = [keys(&[b"a", b"bc"]), keys(&[b"ab"]), keys(&[b"ab", b"c", b""]), keys(&[b"c", b"ab"])];
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let bytes = random.random_range(0..300);
            let plaintext: Vec<u8> = (0..bytes).map(|_| random.random()).collect();
            let now_s = random.random_range(1_000_000_000..10_000_000_000);
            let mut ticket = issuer.seal(now_s, random.random(), &plaintext).unwrap();
            assert_eq!(peer.open(now_s, &ticket).as_ref(), Some(&plaintext), "seed {seed}");
            for other in &others {
                assert_eq!(other.open(now_s, &ticket), None, "seed {seed}");
            }
            let length = random.random_range(0..ticket.len());
            assert_eq!(peer.open(now_s, &ticket[..length]), None, "seed {seed}: {length} bytes");
            let byte = random.random_range(0..ticket.len());
            let bit = random.random_range(0..8);
            ticket[byte] ^= 1_u8 << bit;
            assert_eq!(peer.open(now_s, &ticket), None, "seed {seed}: bit {bit} of byte {byte}");
        }
    }

    #[test]
    fn ticket_is_valid_for_lifetime_and_tolerates_clock_skew() {
        let keys = keys(&[]);
        let epoch_s = u64::from(EPOCH_S);
        for seed in 0..500 {
            let mut random = StdRng::seed_from_u64(seed);
            let issued_s = random.random_range(1_000_000_000..10_000_000_000);
            let ticket = keys.seal(issued_s, random.random(), b"session").unwrap();
            let is_valid = |now_s: u64| keys.open(now_s, &ticket).is_some();
            let age_s = random.random_range(0..=u64::from(LIFETIME_S));
            let ahead_s = random.random_range(0..=epoch_s);
            assert!(is_valid(issued_s + age_s), "seed {seed}: {age_s} s old");
            assert!(is_valid(issued_s - ahead_s), "seed {seed}: made {ahead_s} s ahead");
            let too_old_s = u64::from(LIFETIME_S) + epoch_s + age_s;
            assert!(!is_valid(issued_s + too_old_s), "seed {seed}: {too_old_s} s old");
            assert!(!is_valid(issued_s - 2 * epoch_s - ahead_s), "seed {seed}: made too far ahead");
        }
    }
}
