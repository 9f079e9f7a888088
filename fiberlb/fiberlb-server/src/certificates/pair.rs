//! A certificate, those that lead to its root, and its private key, out of whatever somebody has given.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::pki_types::CertificateDer;
use sha2::{Digest as _, Sha256};
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
    parse_x509_certificate,
};

use super::{Key, file::Found};
use crate::spec::Invalid;

const CERTIFICATE: &str = "certificate";
const PRIVATE_KEY: &str = "private_key";
/// In a line of PEM.
const DIGITS_MAX: usize = 64;
/// How far clocks may be apart.
const SKEW_S: i64 = 3_600;

/// The files of a request. Each may have in it what the other one should.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Files<'a> {
    pub(crate) certificate: Option<&'a [u8]>,
    pub(crate) private_key: Option<&'a [u8]>,
}

/// What a listener needs to prove who it is.
#[derive(Debug, Clone)]
pub(crate) struct Pair {
    /// The certificate itself comes first, and behind it those that clients may not have.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: Key,
}

/// What a certificate says of itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// In lower case.
    pub(crate) dns_names: Vec<String>,
    pub(crate) not_before_unix_s: i64,
    pub(crate) not_after_unix_s: i64,
    /// SHA-256, in hexadecimal digits.
    pub(crate) fingerprint: String,
}

impl Pair {
    /// Puts together what the files have. What they do not have is taken from the pair that there was before.
    ///
    /// # Errors
    /// Nothing fits together, or clients would refuse it at this time.
    pub(crate) fn new(files: Files<'_>, before: Option<Self>, now_unix_s: i64) -> Result<Self, Invalid> {
        let mut found = Found::default();
        for (field, file) in [(PRIVATE_KEY, files.private_key), (CERTIFICATE, files.certificate)] {
            if let Some(file) = file {
                found.add(field, file)?;
            }
        }
        if let Some(before) = before {
            if files.certificate.is_none() {
                found.certificates.extend(before.chain);
            }
            if files.private_key.is_none() && found.keys.is_empty() && found.strange.is_none() {
                found.keys.push(before.key);
            }
        }
        let Found { certificates, keys, strange } = found;
        if certificates.is_empty() {
            let nothing =
                || Invalid::new(CERTIFICATE, "a file without a certificate", "a certificate in PEM");
            return Err(strange.map_or_else(nothing, |strange| strange.refuse(CERTIFICATE)));
        }
        if keys.is_empty() {
            let accepted = "the private key of the certificate, in PEM; it may be in the same file";
            let nothing = || Invalid::new(PRIVATE_KEY, "nothing", accepted);
            return Err(strange.map_or_else(nothing, |strange| strange.refuse(PRIVATE_KEY)));
        }
        let (own, key) = fitting(&certificates, keys)?;
        in_force(&certificates[own], now_unix_s)?;
        Ok(Self { chain: chain(certificates, own, now_unix_s), key })
    }

    /// The chain as text.
    pub(crate) fn pem(&self) -> String {
        pem("CERTIFICATE", &self.chain)
    }
}

/// Certificates as text, or something else that is called by this label.
pub(super) fn pem(label: &str, items: &[impl AsRef<[u8]>]) -> String {
    let mut text = String::new();
    for item in items {
        text += &format!("-----BEGIN {label}-----\n");
        let encoded = STANDARD.encode(item);
        let mut digits = encoded.as_str();
        while !digits.is_empty() {
            let (line, rest) = digits.split_at(digits.len().min(DIGITS_MAX));
            text.push_str(line);
            text.push('\n');
            digits = rest;
        }
        text += &format!("-----END {label}-----\n");
    }
    text
}

/// Reads the text that [`Pair::pem`] has written.
pub(crate) fn read_chain(pem: &str) -> Vec<CertificateDer<'static>> {
    let mut found = Found::default();
    // What was stored was read before; without any certificate, nothing fits.
    found.add(CERTIFICATE, pem.as_bytes()).map_or_else(|_damaged| Vec::new(), |()| found.certificates)
}

impl Facts {
    /// Those of the first certificate of a text.
    pub(crate) fn read(pem: &str) -> Self {
        let chain = read_chain(pem);
        let Some(own) = chain.first() else { return Self::default() };
        let Ok((_, certificate)) = parse_x509_certificate(own) else { return Self::default() };
        let fingerprint = Sha256::digest(own).iter().map(|byte| format!("{byte:02x}")).collect();
        Self {
            dns_names: dns_names(&certificate),
            not_before_unix_s: certificate.validity().not_before.timestamp(),
            not_after_unix_s: certificate.validity().not_after.timestamp(),
            fingerprint,
        }
    }
}

/// The hosts that a certificate is for. Old ones have just a common name.
fn dns_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let names =
        names.filter_map(|name| if let GeneralName::DNSName(name) = name { Some(*name) } else { None });
    let mut names: Vec<String> = names.map(str::to_ascii_lowercase).collect();
    if names.is_empty() {
        let common = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
        names.extend(common.map(str::to_ascii_lowercase));
    }
    names
}

/// The certificate that a key is of: of several, the one that lasts longest.
fn fitting(certificates: &[CertificateDer<'static>], keys: Vec<Key>) -> Result<(usize, Key), Invalid> {
    let mut is_any_usable = keys.iter().any(super::ec::lacks_public_key);
    for key in keys {
        let key = super::ec::with_public_key(&key, certificates).unwrap_or(key);
        let Ok(signing) = key.signing() else { continue };
        is_any_usable = true;
        // rustls's own comparison fails for X.509 version 1, which it can nevertheless serve.
        let fits = |certificate: &CertificateDer<'static>| {
            let pair = parse_x509_certificate(certificate).ok().zip(signing.public_key());
            pair.is_some_and(|((_, parsed), public)| parsed.public_key().raw == public.as_ref())
        };
        let own = (0..certificates.len()).filter(|index| fits(&certificates[*index]));
        if let Some(own) = own.max_by_key(|index| not_after_unix_s(&certificates[*index])) {
            return Ok((own, key));
        }
    }
    Err(if is_any_usable {
        Invalid::new(
            PRIVATE_KEY,
            "a key that does not match the certificate",
            "the certificate's own private key",
        )
    } else {
        let accepted = "RSA of 2,048 to 4,096 bits, ECDSA on P-256 or P-384, or Ed25519";
        Invalid::new(PRIVATE_KEY, "an unsupported key type", accepted)
    })
}

fn not_after_unix_s(certificate: &[u8]) -> i64 {
    let parsed = parse_x509_certificate(certificate);
    parsed.map_or(i64::MIN, |(_, certificate)| certificate.validity().not_after.timestamp())
}

fn in_force(certificate: &[u8], now_unix_s: i64) -> Result<(), Invalid> {
    let accepted = "a currently valid certificate";
    let Ok((_, certificate)) = parse_x509_certificate(certificate) else {
        return Err(Invalid::new(CERTIFICATE, "a damaged certificate", accepted));
    };
    let (from, to) = (certificate.validity().not_before, certificate.validity().not_after);
    if to.timestamp() < now_unix_s {
        let found = format!("a certificate that expired on {}", to.to_datetime().date());
        return Err(Invalid::new(CERTIFICATE, found, accepted));
    }
    if from.timestamp() > now_unix_s + SKEW_S {
        let found = format!("a certificate that is not valid before {}", from.to_datetime().date());
        return Err(Invalid::new(CERTIFICATE, found, accepted));
    }
    Ok(())
}

/// A certificate and those behind it, each of which has signed the one before. Clients have the root themselves, and what has expired
/// does not help them.
fn chain(
    mut others: Vec<CertificateDer<'static>>,
    own: usize,
    now_unix_s: i64,
) -> Vec<CertificateDer<'static>> {
    let mut chain = vec![others.swap_remove(own)];
    others.retain(|certificate| {
        not_after_unix_s(certificate) >= now_unix_s && !has_signed(certificate, certificate)
    });
    while let Some(last) = chain.last()
        && let Some(next) = others.iter().position(|other| has_signed(other, last))
    {
        let next = others.swap_remove(next);
        others.retain(|other| *other != next);
        chain.push(next);
    }
    chain
}

/// Whether one certificate names the other as its issuer.
fn has_signed(issuer: &[u8], certificate: &[u8]) -> bool {
    let (Ok((_, issuer)), Ok((_, certificate))) =
        (parse_x509_certificate(issuer), parse_x509_certificate(certificate))
    else {
        return false;
    };
    let own_key = issuer.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(key) => Some(key.0),
        _ => None,
    });
    let wanted_key =
        certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(wanted) => {
                wanted.key_identifier.as_ref().map(|key| key.0)
            }
            _ => None,
        });
    // A CA may have several keys under one name.
    let is_other_key = own_key.zip(wanted_key).is_some_and(|(own, wanted)| own != wanted);
    issuer.subject().as_raw() == certificate.issuer().as_raw() && !is_other_key
}

#[cfg(test)]
mod tests;
