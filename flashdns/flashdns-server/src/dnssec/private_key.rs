//! Private keys of all supported algorithms, and their DER encodings (RFC 5208, 5915, 8017, 8410).

use flashdns_core::dnssec::{Key, algorithm, key_algorithm};
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReaderSeq, models::ObjectIdentifier};

const RSA: &[u64] = &[1, 2, 840, 113_549, 1, 1, 1];
const ELLIPTIC_CURVE: &[u64] = &[1, 2, 840, 10_045, 2, 1];
const P256: &[u64] = &[1, 2, 840, 10_045, 3, 1, 7];
const P384: &[u64] = &[1, 3, 132, 0, 34];
const ED25519: &[u64] = &[1, 3, 101, 112];

const P256_BYTES: usize = 32;
const P384_BYTES: usize = 48;

/// The number of integers in an RSA key: modulus, both exponents, two primes and three derived values.
pub(crate) const RSA_INTEGERS: usize = 8;

/// It has no `Debug`, so that it cannot be logged.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum PrivateKey {
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
    /// The integers in the order of RFC 8017 §A.1.2, big-endian without leading zeros.
    Rsa(Vec<Vec<u8>>),
}

/// The mnemonic of a supported algorithm.
pub(crate) fn algorithm_name(number: u8) -> Option<&'static str> {
    Some(match number {
        algorithm::RSASHA256 => "RSASHA256",
        algorithm::RSASHA512 => "RSASHA512",
        algorithm::ECDSAP256SHA256 => "ECDSAP256SHA256",
        algorithm::ECDSAP384SHA384 => "ECDSAP384SHA384",
        algorithm::ED25519 => "ED25519",
        _ => return None,
    })
}

pub(crate) fn is_rsa(dnskey: &[u8]) -> bool {
    matches!(key_algorithm(dnskey), algorithm::RSASHA256 | algorithm::RSASHA512)
}

/// Gives a big-endian integer at least `length` bytes, and no other leading zeros.
fn resized(integer: &[u8], length: usize) -> Vec<u8> {
    let digits: Vec<u8> = integer.iter().copied().skip_while(|byte| *byte == 0).collect();
    [vec![0; length.saturating_sub(digits.len())], digits].concat()
}

fn invalid() -> ASN1Error {
    ASN1Error::new(ASN1ErrorKind::Invalid)
}

fn skip_optional_fields(fields: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
    while fields.read_optional(|field| field.read_der())?.is_some() {}
    Ok(())
}

impl PrivateKey {
    /// A key of an elliptic curve algorithm. Other programs may drop or add leading zeros of a scalar.
    pub(crate) fn from_scalar(number: u8, bytes: &[u8]) -> Option<PrivateKey> {
        match number {
            algorithm::ECDSAP256SHA256 => Some(PrivateKey::P256(resized(bytes, P256_BYTES))),
            algorithm::ECDSAP384SHA384 => Some(PrivateKey::P384(resized(bytes, P384_BYTES))),
            algorithm::ED25519 => Some(PrivateKey::Ed25519(bytes.to_vec())),
            _ => None,
        }
    }

    pub(crate) fn from_rsa_integers(integers: &[Vec<u8>]) -> PrivateKey {
        PrivateKey::Rsa(integers.iter().map(|integer| resized(integer, 0)).collect())
    }

    /// A random key. For RSA and unknown algorithms it is an ECDSA P-256 key.
    pub(crate) fn random(number: u8) -> PrivateKey {
        match number {
            algorithm::ECDSAP384SHA384 => PrivateKey::P384(rand::random::<[u8; P384_BYTES]>().to_vec()),
            algorithm::ED25519 => PrivateKey::Ed25519(rand::random::<[u8; 32]>().to_vec()),
            _ => PrivateKey::P256(rand::random::<[u8; P256_BYTES]>().to_vec()),
        }
    }

    /// The key's algorithm. An RSA key can also be used with SHA-512.
    pub(crate) fn algorithm(&self) -> u8 {
        match self {
            PrivateKey::P256(_) => algorithm::ECDSAP256SHA256,
            PrivateKey::P384(_) => algorithm::ECDSAP384SHA384,
            PrivateKey::Ed25519(_) => algorithm::ED25519,
            PrivateKey::Rsa(_) => algorithm::RSASHA256,
        }
    }

    /// The size of an RSA key's modulus, rounded up to whole bytes.
    pub(crate) fn rsa_bits(&self) -> Option<usize> {
        let PrivateKey::Rsa(integers) = self else { return None };
        Some(integers.first()?.len() * 8)
    }

    /// The signing key with these DNSKEY flags, if the key is valid.
    pub(crate) fn to_key(&self, number: u8, flags: u16) -> Option<Key> {
        match self {
            PrivateKey::P256(secret) | PrivateKey::P384(secret) | PrivateKey::Ed25519(secret) => {
                Key::with_algorithm(self.algorithm(), flags, secret)
            }
            PrivateKey::Rsa(integers) => Key::with_algorithm(number, flags, &pkcs1(integers)),
        }
    }

    /// The signing key, if this is the private key of that DNSKEY record.
    pub(crate) fn key_for(&self, dnskey: &[u8]) -> Option<Key> {
        let flags = u16::from_be_bytes(*dnskey.first_chunk()?);
        self.to_key(key_algorithm(dnskey), flags).filter(|key| key.dnskey() == dnskey)
    }

    /// Reads a key from the store, where generated P-256 keys are bare scalars.
    pub(crate) fn from_stored(bytes: &[u8]) -> Option<PrivateKey> {
        match bytes.len() {
            P256_BYTES => Some(PrivateKey::P256(bytes.to_vec())),
            _ => PrivateKey::from_pkcs8(bytes),
        }
    }

    pub(crate) fn from_pkcs1(der: &[u8]) -> Option<PrivateKey> {
        let integer = |field: yasna::BERReader<'_, '_>| Ok(field.read_bigint_bytes()?.0);
        let fields = yasna::parse_der(der, |reader| reader.collect_sequence_of(integer)).ok()?;
        let (_version, integers) = fields.split_first()?;
        (integers.len() == RSA_INTEGERS).then(|| PrivateKey::from_rsa_integers(integers))
    }

    /// Without a `number`, the length of the scalar decides the curve.
    pub(crate) fn from_sec1(der: &[u8], number: Option<u8>) -> Option<PrivateKey> {
        let result = yasna::parse_der(der, |reader| {
            reader.read_sequence(|fields| {
                fields.next().read_u8()?;
                let scalar = fields.next().read_bytes()?;
                skip_optional_fields(fields).map(|()| scalar)
            })
        });
        let scalar = result.ok()?;
        let is_long = resized(&scalar, 0).len() > P256_BYTES;
        let by_length = if is_long { algorithm::ECDSAP384SHA384 } else { algorithm::ECDSAP256SHA256 };
        PrivateKey::from_scalar(number.unwrap_or(by_length), &scalar)
    }

    pub(crate) fn from_pkcs8(der: &[u8]) -> Option<PrivateKey> {
        let result = yasna::parse_der(der, |reader| {
            reader.read_sequence(|fields| {
                fields.next().read_u8()?;
                let (kind, parameters) = fields.next().read_sequence(|identifier| {
                    let kind = identifier.next().read_oid()?;
                    Ok((kind, identifier.read_optional(|field| field.read_der())?))
                })?;
                let key = fields.next().read_bytes()?;
                skip_optional_fields(fields)?;
                PrivateKey::from_pkcs8_fields(&kind, &parameters.unwrap_or_default(), &key)
                    .ok_or_else(invalid)
            })
        });
        result.ok()
    }

    fn from_pkcs8_fields(kind: &ObjectIdentifier, parameters: &[u8], key: &[u8]) -> Option<PrivateKey> {
        let curve = yasna::parse_der(parameters, |reader| reader.read_oid()).ok();
        match (kind.components().as_slice(), curve.as_ref().map(|curve| curve.components().as_slice())) {
            (RSA, _) => PrivateKey::from_pkcs1(key),
            (ED25519, _) => yasna::parse_der(key, |reader| reader.read_bytes()).ok().map(PrivateKey::Ed25519),
            (ELLIPTIC_CURVE, Some(P256)) => PrivateKey::from_sec1(key, Some(algorithm::ECDSAP256SHA256)),
            (ELLIPTIC_CURVE, Some(P384)) => PrivateKey::from_sec1(key, Some(algorithm::ECDSAP384SHA384)),
            _ => None,
        }
    }

    /// Also the stored form of imported keys. Earlier releases cannot mistake it for a P-256 scalar.
    pub(crate) fn to_pkcs8(&self) -> Vec<u8> {
        let (kind, curve, key) = match self {
            PrivateKey::P256(scalar) => (ELLIPTIC_CURVE, Some(P256), self.sec1(scalar)),
            PrivateKey::P384(scalar) => (ELLIPTIC_CURVE, Some(P384), self.sec1(scalar)),
            PrivateKey::Ed25519(seed) => {
                (ED25519, None, yasna::construct_der(|writer| writer.write_bytes(seed)))
            }
            PrivateKey::Rsa(integers) => (RSA, None, pkcs1(integers)),
        };
        yasna::construct_der(|writer| {
            writer.write_sequence(|fields| {
                fields.next().write_u8(0);
                fields.next().write_sequence(|identifier| {
                    identifier.next().write_oid(&ObjectIdentifier::from_slice(kind));
                    if let Some(curve) = curve {
                        identifier.next().write_oid(&ObjectIdentifier::from_slice(curve));
                    } else if kind == RSA {
                        identifier.next().write_null();
                    }
                });
                fields.next().write_bytes(&key);
            });
        })
    }

    /// Includes the public point, because GnuTLS, which Knot uses, does not derive it.
    fn sec1(&self, scalar: &[u8]) -> Vec<u8> {
        let key = self.to_key(self.algorithm(), 0);
        let coordinates = key.as_ref().and_then(|key| key.dnskey().get(4..)).unwrap_or_default();
        let point = [&[4], coordinates].concat();
        yasna::construct_der(|writer| {
            writer.write_sequence(|fields| {
                fields.next().write_u8(1);
                fields.next().write_bytes(scalar);
                let tag = yasna::Tag::context(1);
                fields.next().write_tagged(tag, |field| field.write_bitvec_bytes(&point, point.len() * 8));
            });
        })
    }
}

fn pkcs1(integers: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|fields| {
            fields.next().write_u8(0);
            for integer in integers {
                fields.next().write_bigint_bytes(integer, true);
            }
        });
    })
}
