//! Assembles a leaf certificate, its intermediates and its private key from uploaded files.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use photon_runtime::pki::sha256_hex;
use rustls::pki_types::CertificateDer;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    parse_x509_certificate,
};

use super::{Key, file::FileContents};
use crate::spec::InvalidField;

const CERTIFICATE: &str = "certificate";
const PRIVATE_KEY: &str = "private_key";
const PEM_LINE_BYTES: usize = 64;
/// The tolerated clock skew.
const SKEW_S: i64 = 3_600;

/// The files of a request. Either may contain certificates, keys or both.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Files<'a> {
    pub(crate) certificate: Option<&'a [u8]>,
    pub(crate) private_key: Option<&'a [u8]>,
}

/// A certificate chain with its private key, as a TLS listener serves it.
#[derive(Debug, Clone)]
pub(crate) struct Pair {
    /// The leaf certificate, followed by its intermediates.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: Key,
}

/// The names, validity period and fingerprint of a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct CertificateInfo {
    /// In lower case.
    pub(crate) dns_names: Vec<String>,
    pub(crate) not_before_unix_s: i64,
    pub(crate) not_after_unix_s: i64,
    /// SHA-256, in hexadecimal digits.
    pub(crate) fingerprint: String,
}

impl Pair {
    /// Builds a pair from `files`, taking any missing part from `previous`. Fails if no key matches a
    /// certificate, or if the certificate is not valid at `now_unix_s`.
    pub(crate) fn new(
        files: Files<'_>,
        previous: Option<Self>,
        now_unix_s: i64,
    ) -> Result<Self, InvalidField> {
        let mut contents = FileContents::default();
        for (field, file) in [(PRIVATE_KEY, files.private_key), (CERTIFICATE, files.certificate)] {
            if let Some(file) = file {
                contents.add(field, file)?;
            }
        }
        if let Some(previous) = previous {
            if files.certificate.is_none() {
                contents.certificates.extend(previous.chain);
            }
            if files.private_key.is_none() && contents.keys.is_empty() && contents.unsupported.is_none() {
                contents.keys.push(previous.key);
            }
        }
        let FileContents { certificates, keys, unsupported } = contents;
        if certificates.is_empty() {
            let missing =
                || InvalidField::new(CERTIFICATE, "a file without a certificate", "a certificate in PEM");
            return Err(unsupported.map_or_else(missing, |unsupported| unsupported.to_error(CERTIFICATE)));
        }
        if keys.is_empty() {
            let accepted = "the private key of the certificate, in PEM; it may be in the same file";
            let missing = || InvalidField::new(PRIVATE_KEY, "nothing", accepted);
            return Err(unsupported.map_or_else(missing, |unsupported| unsupported.to_error(PRIVATE_KEY)));
        }
        let (leaf, key) = find_leaf_and_key(&certificates, keys)?;
        check_validity(&certificates[leaf], now_unix_s)?;
        Ok(Self { chain: build_chain(certificates, leaf, now_unix_s), key })
    }

    /// Encodes the chain as PEM.
    pub(crate) fn pem(&self) -> String {
        pem("CERTIFICATE", &self.chain)
    }
}

/// Encodes DER items as PEM blocks with the given label.
pub(super) fn pem(label: &str, items: &[impl AsRef<[u8]>]) -> String {
    let mut text = String::new();
    for item in items {
        text += &format!("-----BEGIN {label}-----\n");
        let encoded = STANDARD.encode(item);
        let mut digits = encoded.as_str();
        while !digits.is_empty() {
            let (line, rest) = digits.split_at(digits.len().min(PEM_LINE_BYTES));
            text.push_str(line);
            text.push('\n');
            digits = rest;
        }
        text += &format!("-----END {label}-----\n");
    }
    text
}

/// Parses a chain that [`Pair::pem`] encoded.
pub(crate) fn read_chain(pem: &str) -> Vec<CertificateDer<'static>> {
    let mut contents = FileContents::default();
    // Stored chains were validated on upload. A damaged one yields an empty chain, which no key matches.
    contents.add(CERTIFICATE, pem.as_bytes()).map_or_else(|_damaged| Vec::new(), |()| contents.certificates)
}

impl CertificateInfo {
    /// Describes the first certificate in `pem`. Returns the default value if it cannot be parsed.
    pub(crate) fn from_pem(pem: &str) -> Self {
        let chain = read_chain(pem);
        let Some(leaf) = chain.first() else { return Self::default() };
        let Ok((_, certificate)) = parse_x509_certificate(leaf) else { return Self::default() };
        let fingerprint = sha256_hex(leaf);
        Self {
            dns_names: dns_names(&certificate),
            not_before_unix_s: certificate.validity().not_before.timestamp(),
            not_after_unix_s: certificate.validity().not_after.timestamp(),
            fingerprint,
        }
    }
}

/// Returns a certificate's DNS names, falling back to the common name for old certificates.
fn dns_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let names =
        names.filter_map(|name| if let GeneralName::DNSName(name) = name { Some(*name) } else { None });
    let mut names: Vec<String> = names.map(str::to_ascii_lowercase).collect();
    if names.is_empty() {
        let common_names = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
        names.extend(common_names.map(str::to_ascii_lowercase));
    }
    names
}

/// Finds a key that matches a certificate, and returns the certificate's index with the key. If several
/// certificates match, the one that expires last wins.
fn find_leaf_and_key(
    certificates: &[CertificateDer<'static>],
    keys: Vec<Key>,
) -> Result<(usize, Key), InvalidField> {
    let mut is_any_usable = keys.iter().any(super::ec::lacks_public_key);
    for key in keys {
        let key = super::ec::with_public_key(&key, certificates).unwrap_or(key);
        let Ok(signing_key) = key.signing_key() else { continue };
        is_any_usable = true;
        // rustls's own comparison fails for X.509 version 1, which it can nevertheless serve.
        let matches_key = |certificate: &CertificateDer<'static>| {
            let pair = parse_x509_certificate(certificate).ok().zip(signing_key.public_key());
            pair.is_some_and(|((_, parsed), public)| parsed.public_key().raw == public.as_ref())
        };
        let candidates = (0..certificates.len()).filter(|index| matches_key(&certificates[*index]));
        if let Some(leaf) = candidates.max_by_key(|index| not_after_unix_s(&certificates[*index])) {
            return Ok((leaf, key));
        }
    }
    Err(if is_any_usable {
        InvalidField::new(
            PRIVATE_KEY,
            "a key that does not match the certificate",
            "the certificate's own private key",
        )
    } else {
        let accepted = "RSA of 2,048 to 4,096 bits, ECDSA on P-256 or P-384, or Ed25519";
        InvalidField::new(PRIVATE_KEY, "an unsupported key type", accepted)
    })
}

fn not_after_unix_s(certificate: &[u8]) -> i64 {
    let parsed = parse_x509_certificate(certificate);
    parsed.map_or(i64::MIN, |(_, certificate)| certificate.validity().not_after.timestamp())
}

fn check_validity(certificate: &[u8], now_unix_s: i64) -> Result<(), InvalidField> {
    let accepted = "a currently valid certificate";
    let Ok((_, certificate)) = parse_x509_certificate(certificate) else {
        return Err(InvalidField::new(CERTIFICATE, "a damaged certificate", accepted));
    };
    let not_before = certificate.validity().not_before;
    let not_after = certificate.validity().not_after;
    if not_after.timestamp() < now_unix_s {
        let found = format!("a certificate that expired on {}", not_after.to_datetime().date());
        return Err(InvalidField::new(CERTIFICATE, found, accepted));
    }
    if not_before.timestamp() > now_unix_s + SKEW_S {
        let found = format!("a certificate that is not valid before {}", not_before.to_datetime().date());
        return Err(InvalidField::new(CERTIFICATE, found, accepted));
    }
    Ok(())
}

/// Orders the chain from the leaf, so that each certificate is followed by its issuer. Omits roots, which
/// clients already have, and expired certificates.
fn build_chain(
    mut others: Vec<CertificateDer<'static>>,
    leaf: usize,
    now_unix_s: i64,
) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![others.swap_remove(leaf)];
    others.retain(|certificate| {
        not_after_unix_s(certificate) >= now_unix_s && !is_issuer_of(certificate, certificate)
    });
    while let Some(last) = chain.last()
        && let Some(next) = others.iter().position(|other| is_issuer_of(other, last))
    {
        let next = others.swap_remove(next);
        others.retain(|other| *other != next);
        chain.push(next);
    }
    chain
}

/// True if `certificate` names `issuer` as its issuer. The signature is not verified.
fn is_issuer_of(issuer: &[u8], certificate: &[u8]) -> bool {
    let Ok((_, issuer)) = parse_x509_certificate(issuer) else { return false };
    let Ok((_, certificate)) = parse_x509_certificate(certificate) else { return false };
    let subject_key_id =
        issuer.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(key) => Some(key.0),
            _ => None,
        });
    let authority_key_id =
        certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => {
                authority.key_identifier.as_ref().map(|key| key.0)
            }
            _ => None,
        });
    // A CA may have several keys under one name.
    let is_other_key =
        subject_key_id.zip(authority_key_id).is_some_and(|(subject, authority)| subject != authority);
    issuer.subject().as_raw() == certificate.issuer().as_raw() && !is_other_key
}

#[cfg(test)]
mod tests;
