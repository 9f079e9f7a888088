//! ECDSA P-256 keys (RFC 6605), their DNSKEY and DS records, and RRSIG generation (RFC 4034).

use p256::ecdsa::{Signature, SigningKey, signature::Signer as _};
use ring::digest::{SHA256, digest};

use crate::{Name, RrSet, rdata, rtype};

/// ECDSAP256SHA256.
const ALGORITHM: u8 = 13;
const DIGEST_SHA256: u8 = 2;

/// A private key with its DNSKEY record.
#[derive(Debug, Clone)]
pub struct Key {
    secret: SigningKey,
    dnskey: Box<[u8]>,
}

impl Key {
    /// A key-signing or zone-signing key from 32 secret bytes; `None` if they are not a valid scalar.
    pub fn new(secret: &[u8], is_ksk: bool) -> Option<Key> {
        let secret = SigningKey::from_slice(secret).ok()?;
        let point = secret.verifying_key().to_sec1_point(false);
        let dnskey = [&[1, u8::from(is_ksk), 3, ALGORITHM], point.as_bytes().get(1..)?].concat().into();
        Some(Key { secret, dnskey })
    }

    /// The RDATA of the key's DNSKEY record.
    pub fn dnskey(&self) -> &[u8] {
        &self.dnskey
    }

    /// The fields of an RRSIG that precede the signature.
    pub(super) fn rrsig_header(&self, zone: &Name, set: &RrSet, inception: u32, expiration: u32) -> Vec<u8> {
        let labels = set.owner.depth() - usize::from(set.owner.is_wildcard());
        [
            &set.rtype.to_be_bytes()[..],
            &[ALGORITHM, u8::try_from(labels).unwrap_or(u8::MAX)],
            &set.ttl.to_be_bytes(),
            &expiration.to_be_bytes(),
            &inception.to_be_bytes(),
            &key_tag(&self.dnskey).to_be_bytes(),
            zone.to_lowercase().as_wire(),
        ]
        .concat()
    }

    /// Completes an RRSIG (RFC 4034 §3.1.8.1). The same input always gives the same signature (RFC 6979).
    pub(super) fn sign(&self, header: &[u8], set: &RrSet) -> Box<[u8]> {
        let mut records: Vec<_> = set.data.iter().map(|data| rdata::canonical(set.rtype, data)).collect();
        records.sort_unstable();
        records.dedup();
        let mut input = header.to_vec();
        let owner = set.owner.to_lowercase();
        for data in records {
            input.extend(owner.as_wire());
            input.extend(set.rtype.to_be_bytes());
            input.extend(rtype::CLASS_IN.to_be_bytes());
            input.extend(set.ttl.to_be_bytes());
            input.extend(u16::try_from(data.len()).unwrap_or(u16::MAX).to_be_bytes());
            input.extend(data);
        }
        let signature: Signature = self.secret.sign(&input);
        [header, &signature.to_bytes()[..]].concat().into()
    }
}

/// The tag of a DNSKEY record (RFC 4034 appendix B).
pub fn key_tag(dnskey: &[u8]) -> u16 {
    let sum: u32 =
        dnskey.iter().zip([8, 0].into_iter().cycle()).map(|(&byte, shift)| u32::from(byte) << shift).sum();
    let [_, _, high, low] = (sum + (sum >> 16)).to_be_bytes();
    u16::from_be_bytes([high, low])
}

/// The data of the SHA-256 DS record for one of our DNSKEY records (RFC 4509).
pub fn ds(zone: &Name, dnskey: &[u8]) -> Box<[u8]> {
    let hash = digest(&SHA256, &[zone.to_lowercase().as_wire(), dnskey].concat());
    [&key_tag(dnskey).to_be_bytes()[..], &[ALGORITHM, DIGEST_SHA256], hash.as_ref()].concat().into()
}
