//! Signing keys, their DNSKEY and DS records, and RRSIG generation (RFC 4034).
//!
//! Every algorithm here is deterministic: ECDSA by RFC 6979, Ed25519 and RSA PKCS #1 v1.5 by design.

use std::sync::Arc;

use p256::ecdsa::signature::Signer as _;
use ring::{
    digest::{self, digest},
    rand::SystemRandom,
    rsa,
    signature::{Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256, RSA_PKCS1_SHA512},
};

use crate::{Name, RrSet, rdata, rtype};

/// The numbers of the supported algorithms.
pub mod algorithm {
    /// RFC 5702.
    pub const RSASHA256: u8 = 8;
    /// RFC 5702.
    pub const RSASHA512: u8 = 10;
    /// RFC 6605.
    pub const ECDSAP256SHA256: u8 = 13;
    /// RFC 6605.
    pub const ECDSAP384SHA384: u8 = 14;
    /// RFC 8080.
    pub const ED25519: u8 = 15;
}

const ZONE_KEY_FLAG: u16 = 256;
const PROTOCOL: u8 = 3;
const DIGEST_SHA1: u8 = 1;
const DIGEST_SHA256: u8 = 2;
const DIGEST_SHA384: u8 = 4;

/// A private key with its DNSKEY record.
#[derive(Debug, Clone)]
pub struct Key {
    secret: Secret,
    dnskey: Box<[u8]>,
}

#[derive(Debug, Clone)]
enum Secret {
    P256(p256::ecdsa::SigningKey),
    P384(p384::ecdsa::SigningKey),
    Ed25519(Arc<Ed25519KeyPair>),
    Rsa(Arc<rsa::KeyPair>),
}

impl Secret {
    fn parse(number: u8, bytes: &[u8]) -> Option<Secret> {
        Some(match number {
            algorithm::ECDSAP256SHA256 => Secret::P256(p256::ecdsa::SigningKey::from_slice(bytes).ok()?),
            algorithm::ECDSAP384SHA384 => Secret::P384(p384::ecdsa::SigningKey::from_slice(bytes).ok()?),
            algorithm::ED25519 => Secret::Ed25519(Arc::new(Ed25519KeyPair::from_seed_unchecked(bytes).ok()?)),
            algorithm::RSASHA256 | algorithm::RSASHA512 => {
                Secret::Rsa(Arc::new(rsa::KeyPair::from_der(bytes).ok()?))
            }
            _ => return None,
        })
    }

    /// The public key field of a DNSKEY record.
    fn public_key(&self) -> Option<Vec<u8>> {
        Some(match self {
            Secret::P256(key) => key.verifying_key().to_sec1_point(false).as_bytes().get(1..)?.to_vec(),
            Secret::P384(key) => key.verifying_key().to_sec1_point(false).as_bytes().get(1..)?.to_vec(),
            Secret::Ed25519(key) => key.public_key().as_ref().to_vec(),
            Secret::Rsa(key) => {
                // RFC 3110 §2.
                let rsa::PublicKeyComponents::<Vec<u8>> { n, e } = key.public().into();
                [vec![u8::try_from(e.len()).ok()?], e, n].concat()
            }
        })
    }

    fn sign(&self, number: u8, input: &[u8]) -> Option<Vec<u8>> {
        Some(match self {
            Secret::P256(key) => {
                let signature: p256::ecdsa::Signature = key.sign(input);
                signature.to_bytes().to_vec()
            }
            Secret::P384(key) => {
                let signature: p384::ecdsa::Signature = key.sign(input);
                signature.to_bytes().to_vec()
            }
            Secret::Ed25519(key) => key.sign(input).as_ref().to_vec(),
            Secret::Rsa(key) => {
                let padding =
                    if number == algorithm::RSASHA512 { &RSA_PKCS1_SHA512 } else { &RSA_PKCS1_SHA256 };
                let mut signature = vec![0; key.public().modulus_len()];
                // This padding takes no random bytes.
                key.sign(padding, &SystemRandom::new(), input, &mut signature).ok()?;
                signature
            }
        })
    }
}

impl Key {
    /// An ECDSA P-256 key from 32 secret bytes; `None` if they are not a valid scalar.
    pub fn new(secret: &[u8], is_ksk: bool) -> Option<Key> {
        Key::with_algorithm(algorithm::ECDSAP256SHA256, ZONE_KEY_FLAG | u16::from(is_ksk), secret)
    }

    /// A key of any supported [`algorithm`], with the flags of its DNSKEY record.
    ///
    /// `secret` is an ECDSA scalar, an Ed25519 seed, or an `RSAPrivateKey` in DER (RFC 8017) of 2,048, 3,072
    /// or 4,096 bits. Returns `None` if it is not.
    pub fn with_algorithm(number: u8, flags: u16, secret: &[u8]) -> Option<Key> {
        let secret = Secret::parse(number, secret)?;
        // Inconsistent RSA parameters show only when the key signs.
        if matches!(secret, Secret::Rsa(_)) {
            secret.sign(number, &[])?;
        }
        let dnskey = [&flags.to_be_bytes()[..], &[PROTOCOL, number], &secret.public_key()?].concat().into();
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
            &[key_algorithm(&self.dnskey), u8::try_from(labels).unwrap_or(u8::MAX)],
            &set.ttl.to_be_bytes(),
            &expiration.to_be_bytes(),
            &inception.to_be_bytes(),
            &key_tag(&self.dnskey).to_be_bytes(),
            zone.to_lowercase().as_wire(),
        ]
        .concat()
    }

    /// Completes an RRSIG (RFC 4034 §3.1.8.1). The same input always gives the same signature.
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
        // The constructor has rejected keys that cannot sign.
        let signature = self.secret.sign(key_algorithm(&self.dnskey), &input).unwrap_or_default();
        [header, &signature].concat().into()
    }
}

/// The algorithm number of a DNSKEY record, or 0 if it is too short.
pub fn key_algorithm(dnskey: &[u8]) -> u8 {
    dnskey.get(3).copied().unwrap_or(0)
}

/// The tag of a DNSKEY record (RFC 4034 appendix B).
pub fn key_tag(dnskey: &[u8]) -> u16 {
    let sum: u32 =
        dnskey.iter().zip([8, 0].into_iter().cycle()).map(|(&byte, shift)| u32::from(byte) << shift).sum();
    let [_, _, high, low] = (sum + (sum >> 16)).to_be_bytes();
    u16::from_be_bytes([high, low])
}

/// The data of the SHA-256 DS record for a DNSKEY record (RFC 4509).
pub fn ds(zone: &Name, dnskey: &[u8]) -> Box<[u8]> {
    ds_with_digest(zone, dnskey, DIGEST_SHA256, &digest::SHA256)
}

/// Whether the data of a DS record, of any common digest type, refers to this DNSKEY record.
pub fn ds_matches(zone: &Name, dnskey: &[u8], ds: &[u8]) -> bool {
    let (digest_type, hash) = match ds.get(3) {
        Some(&DIGEST_SHA1) => (DIGEST_SHA1, &digest::SHA1_FOR_LEGACY_USE_ONLY),
        Some(&DIGEST_SHA384) => (DIGEST_SHA384, &digest::SHA384),
        _ => (DIGEST_SHA256, &digest::SHA256),
    };
    *ds_with_digest(zone, dnskey, digest_type, hash) == *ds
}

fn ds_with_digest(
    zone: &Name,
    dnskey: &[u8],
    digest_type: u8,
    hash: &'static digest::Algorithm,
) -> Box<[u8]> {
    let hash = digest(hash, &[zone.to_lowercase().as_wire(), dnskey].concat());
    [&key_tag(dnskey).to_be_bytes()[..], &[key_algorithm(dnskey), digest_type], hash.as_ref()].concat().into()
}
