//! EC private keys without their public key, which RFC 5915 §3 makes optional and ring requires.

use rustls::pki_types::CertificateDer;
use x509_parser::parse_x509_certificate;
use zeroize::Zeroizing;

use super::{
    Key,
    pkcs12::{EXPLICIT_0, INTEGER, OCTET_STRING, SEQUENCE, take},
};

const BIT_STRING: u8 = 0x03;
const PUBLIC_KEY: u8 = 0xa1;

pub(super) fn lacks_public_key(key: &Key) -> bool {
    bare_scalar(key.der()).is_some()
}

/// Adds the missing public key to `key`, from the matching certificate. ring verifies that both halves match.
pub(super) fn with_public_key(key: &Key, certificates: &[CertificateDer<'_>]) -> Option<Key> {
    let scalar = bare_scalar(key.der())?;
    certificates.iter().find_map(|certificate| {
        let (_, certificate) = parse_x509_certificate(certificate).ok()?;
        let point = encode(BIT_STRING, &[&[0], &certificate.public_key().subject_public_key.data])?;
        let private_key = encode(OCTET_STRING, &[scalar])?;
        let public_key = encode(PUBLIC_KEY, &[&point])?;
        let key = Key(encode(SEQUENCE, &[&[INTEGER, 1, 1], &private_key, &public_key])?);
        key.signing_key().is_ok().then_some(key)
    })
}

/// The scalar of a 256-bit or 384-bit key in SEC1 or PKCS#8, if no public key follows it.
fn bare_scalar(mut der: &[u8]) -> Option<&[u8]> {
    let mut fields = take(&mut der, SEQUENCE)?;
    take(&mut fields, INTEGER)?;
    // PKCS#8 names an algorithm and wraps SEC1.
    if take(&mut fields, SEQUENCE).is_some() {
        fields = take(&mut take(&mut fields, OCTET_STRING)?, SEQUENCE)?;
        take(&mut fields, INTEGER)?;
    }
    let scalar = take(&mut fields, OCTET_STRING)?;
    take(&mut fields, EXPLICIT_0);
    (fields.is_empty() && matches!(scalar.len(), 32 | 48)).then_some(scalar)
}

/// Encodes a DER value of up to 255 bytes.
fn encode(tag: u8, parts: &[&[u8]]) -> Option<Zeroizing<Vec<u8>>> {
    let content = Zeroizing::new(parts.concat());
    let length = u8::try_from(content.len()).ok()?;
    let header: &[u8] = if length < 0x80 { &[tag, length] } else { &[tag, 0x81, length] };
    Some(Zeroizing::new([header, &content].concat()))
}
