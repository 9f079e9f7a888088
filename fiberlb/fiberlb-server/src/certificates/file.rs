//! Extracts certificates and private keys from uploaded files: PEM with any surrounding text, or DER.
//!
//! Files come from web forms, mail and other systems, so the parser tolerates different text encodings, line
//! endings and indentation. Unrelated content is skipped, and reported only if no certificate or key is
//! found.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::parse_x509_certificate;
use zeroize::Zeroizing;

use super::{
    Key,
    pkcs12::{self, Contents},
};
use crate::spec::InvalidField;

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";
/// The byte order marks of UTF-16, which some editors write.
const UTF_16_BOMS: [&[u8]; 2] = [&[0xff, 0xfe], &[0xfe, 0xff]];
const FILE_BYTES_MAX: usize = 256 << 10;

/// The certificates and keys found in one or more files.
#[derive(Debug, Default)]
pub(super) struct FileContents {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) keys: Vec<Key>,
    pub(super) unsupported: Option<UnsupportedContent>,
}

/// Content that users commonly mistake for a usable certificate or key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnsupportedContent {
    Encrypted,
    Pkcs12,
    Pkcs7,
    SigningRequest,
    OpenSsh,
    PublicKey,
}

impl UnsupportedContent {
    /// Returns an error that names the content and explains what to upload instead.
    pub(super) fn to_error(self, field: &str) -> InvalidField {
        let (found, accepted) = match self {
            Self::Encrypted => (
                "a key with a passphrase",
                "an unencrypted key; convert it with: openssl pkey -in FILE -out plain.pem",
            ),
            Self::Pkcs12 => (
                "a PKCS#12 file with a passphrase or an unsupported cipher",
                "PEM; convert it with: openssl pkcs12 -in FILE -out plain.pem -nodes (add -legacy for old ciphers)",
            ),
            Self::Pkcs7 => {
                ("a PKCS#7 file", "PEM; convert it with: openssl pkcs7 -print_certs -in FILE -out cert.pem")
            }
            Self::SigningRequest => ("a certificate signing request", "the certificate issued by the CA"),
            Self::OpenSsh => ("an OpenSSH key", "the private key of the certificate, in PEM"),
            Self::PublicKey => ("a public key", "the private key of the certificate, in PEM"),
        };
        InvalidField::new(field, found, accepted)
    }
}

impl FileContents {
    /// Parses `file` and adds its contents. `field` names the request field in errors.
    pub(super) fn add(&mut self, field: &str, file: &[u8]) -> Result<(), InvalidField> {
        if file.len() > FILE_BYTES_MAX {
            let found = format!("a file of {} bytes", file.len());
            return Err(InvalidField::new(field, found, format!("at most {FILE_BYTES_MAX} bytes")));
        }
        let mut ascii = Zeroizing::new(Vec::<u8>::new());
        let mut text = file;
        if UTF_16_BOMS.iter().any(|marker| file.starts_with(marker)) {
            // PEM is ASCII, so every other byte of its UTF-16 form is zero.
            ascii.reserve_exact(file.len());
            ascii.extend(file.iter().filter(|byte| **byte != 0));
            text = &ascii;
        }
        if split_once(text, BEGIN).is_none() {
            self.add_der(text);
        }
        while let Some((_, block_start)) = split_once(text, BEGIN) {
            let block = split_once(block_start, DASHES).and_then(|(label, after_label)| {
                split_once(after_label, END).map(|(data, rest)| (label, data, rest))
            });
            let Some((label, data, rest)) = block else {
                return Err(InvalidField::new(field, "a truncated file", "the whole file"));
            };
            self.add_block(field, label, data)?;
            text = rest;
        }
        Ok(())
    }

    fn add_block(&mut self, field: &str, label: &[u8], data: &[u8]) -> Result<(), InvalidField> {
        match label {
            b"CERTIFICATE" | b"X509 CERTIFICATE" | b"TRUSTED CERTIFICATE" => {
                let certificate = decode_base64(data).and_then(|der| {
                    // In a TRUSTED CERTIFICATE block, OpenSSL appends its trust settings.
                    let (rest, _) = parse_x509_certificate(&der).ok()?;
                    (rest.is_empty() || label.starts_with(b"TRUSTED"))
                        .then(|| der[..der.len() - rest.len()].to_vec())
                });
                let certificate = certificate.ok_or_else(|| {
                    InvalidField::new(field, "a damaged certificate", "a valid PEM certificate")
                })?;
                self.certificates.push(CertificateDer::from(certificate));
            }
            // In OpenSSL's traditional format, a `Proc-Type` header marks an encrypted key.
            b"PRIVATE KEY" | b"RSA PRIVATE KEY" | b"EC PRIVATE KEY"
                if split_once(data, b"Proc-Type:").is_none() =>
            {
                let key = decode_base64(data).filter(|der| PrivateKeyDer::try_from(&der[..]).is_ok());
                let key = key.ok_or_else(|| {
                    InvalidField::new(field, "a damaged private key", "a valid PEM private key")
                })?;
                self.keys.push(Key(key));
            }
            b"RSA PRIVATE KEY" | b"EC PRIVATE KEY" | b"ENCRYPTED PRIVATE KEY" => {
                self.unsupported = Some(UnsupportedContent::Encrypted);
            }
            b"PKCS7" => self.unsupported = Some(UnsupportedContent::Pkcs7),
            b"CERTIFICATE REQUEST" | b"NEW CERTIFICATE REQUEST" => {
                self.unsupported = Some(UnsupportedContent::SigningRequest)
            }
            b"OPENSSH PRIVATE KEY" => self.unsupported = Some(UnsupportedContent::OpenSsh),
            b"PUBLIC KEY" => self.unsupported = Some(UnsupportedContent::PublicKey),
            // For example EC PARAMETERS, which repeats the curve that the key already names.
            _ => {}
        }
        Ok(())
    }

    fn add_der(&mut self, der: &[u8]) {
        if is_certificate(der) {
            self.certificates.push(CertificateDer::from(der.to_vec()));
        } else if is_pkcs12(der) {
            self.add_pkcs12(der);
        } else if PrivateKeyDer::try_from(der).is_ok() {
            self.keys.push(Key(Zeroizing::new(der.to_vec())));
        }
    }

    fn add_pkcs12(&mut self, der: &[u8]) {
        let Some(Contents { certificates, keys, .. }) = pkcs12::read(der) else {
            self.unsupported = Some(UnsupportedContent::Pkcs12);
            return;
        };
        let certificates = certificates.into_iter().filter(|der| is_certificate(der));
        self.certificates.extend(certificates.map(CertificateDer::from));
        self.keys.extend(keys.into_iter().map(Key));
    }
}

/// Splits `text` around the first occurrence of `marker`.
fn split_once<'a>(text: &'a [u8], marker: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let offset = text.windows(marker.len()).position(|part| part == marker)?;
    Some((&text[..offset], &text[offset + marker.len()..]))
}

/// Decodes base64, ignoring white space. Returns `None` if it is invalid.
pub(crate) fn decode_base64(data: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    // Allocate both buffers in full now: memory freed by a reallocation would not be zeroized.
    let mut digits = Zeroizing::new(Vec::<u8>::with_capacity(data.len()));
    digits.extend(data.iter().filter(|byte| !byte.is_ascii_whitespace()));
    let mut der = Zeroizing::new(Vec::<u8>::with_capacity(data.len() + 3));
    STANDARD.decode_vec(&digits[..], &mut der).ok()?;
    Some(der)
}

fn is_certificate(der: &[u8]) -> bool {
    parse_x509_certificate(der).is_ok_and(|(rest, _)| rest.is_empty())
}

/// True if `der` is a SEQUENCE that starts with version 3 (RFC 7292 §4).
fn is_pkcs12(der: &[u8]) -> bool {
    let content = match der {
        [0x30, length, rest @ ..] if *length < 0x80 => Some(rest),
        [0x30, length, rest @ ..] => rest.get(usize::from(length - 0x80)..),
        _ => None,
    };
    content.is_some_and(|content| content.starts_with(&[0x02, 0x01, 0x03, 0x30]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::examples::self_signed;

    fn parse(file: &[u8]) -> FileContents {
        let mut contents = FileContents::default();
        contents.add("certificate", file).unwrap();
        contents
    }

    #[test]
    fn pem_tolerates_encoding_line_endings_and_surrounding_text() {
        let (certificate, key) = self_signed(&["a.example"]);
        let plain = format!("{certificate}{key}");
        let utf_16 = |text: &str| {
            [vec![0xff, 0xfe], text.encode_utf16().flat_map(u16::to_le_bytes).collect()].concat()
        };
        for file in [
            plain.clone().into_bytes(),
            format!("\u{feff}{}", plain.replace('\n', "\r\n")).into_bytes(),
            format!("Bag Attributes\n  name: web\n{}\nthe end", plain.replace('\n', "\n   ")).into_bytes(),
            plain.replace('\n', "").into_bytes(),
            utf_16(&plain),
        ] {
            let contents = parse(&file);
            assert_eq!(
                (contents.certificates.len(), contents.keys.len()),
                (1, 1),
                "{}",
                String::from_utf8_lossy(&file)
            );
        }
    }

    #[test]
    fn der_content_type_is_detected() {
        let (certificate, key) = self_signed(&["a.example"]);
        let both = parse(format!("{certificate}{key}").as_bytes());
        assert_eq!(parse(&both.certificates[0]).certificates, both.certificates);
        assert_eq!(parse(&both.keys[0].0).keys.len(), 1);
        assert_eq!(
            parse(&[0x30, 0x82, 9, 9, 2, 1, 3, 0x30, 0x82]).unsupported,
            Some(UnsupportedContent::Pkcs12)
        );
        assert!(parse(b"\x30").certificates.is_empty());
    }

    #[test]
    fn unsupported_and_damaged_content_is_reported() {
        let traditional =
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END RSA PRIVATE KEY-----";
        assert_eq!(parse(traditional.as_bytes()).unsupported, Some(UnsupportedContent::Encrypted));
        let request = "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----";
        assert_eq!(parse(request.as_bytes()).unsupported, Some(UnsupportedContent::SigningRequest));
        let (certificate, _) = self_signed(&["a.example"]);
        let error_message =
            |file: &str| FileContents::default().add("certificate", file.as_bytes()).unwrap_err().to_string();
        assert!(error_message(&certificate[..200]).contains("a truncated file"));
        assert!(error_message(&certificate.replacen("MII", "AII", 1)).contains("a damaged certificate"));
    }

    #[test]
    fn corrupted_files_do_not_panic() {
        use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

        let (certificate, key) = self_signed(&["a.example"]);
        let original = format!("{certificate}{key}").into_bytes();
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut file = original.clone();
            for _ in 0..random.random_range(1..4) {
                let offset = random.random_range(0..file.len());
                match random.random_range(0..3) {
                    0 => file[offset] = random.random(),
                    1 => file.truncate(offset + 1),
                    _ => drop(file.remove(offset)),
                }
                if file.is_empty() {
                    break;
                }
            }
            // Either result is valid, depending on the mutation.
            drop(FileContents::default().add("certificate", &file));
        }
    }
}
