//! Certificates and private keys in files as people have them: PEM with anything around it, or DER.
//!
//! Files come from web forms, mail and other systems. So the encoding of the text, its line ends and its indentation do not matter, and
//! what is not asked for is passed over. It is only told about if nothing else is there.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::parse_x509_certificate;
use zeroize::Zeroizing;

use super::{
    Key,
    pkcs12::{self, Contents},
};
use crate::spec::Invalid;

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";
/// With it begin texts of UTF-16, which some editors write.
const UTF_16: [&[u8]; 2] = [&[0xff, 0xfe], &[0xfe, 0xff]];
const FILE_BYTES_MAX: usize = 256 << 10;

/// What is in one or more files.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) keys: Vec<Key>,
    pub(super) strange: Option<Strange>,
}

/// What some take for a certificate or a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Strange {
    Encrypted,
    Pkcs12,
    Pkcs7,
    Request,
    OpenSsh,
    PublicKey,
}

impl Strange {
    /// Says what it is, and what to do with it.
    pub(super) fn refuse(self, field: &str) -> Invalid {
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
            Self::Request => ("a certificate signing request", "the certificate issued by the CA"),
            Self::OpenSsh => ("an OpenSSH key", "the private key of the certificate, in PEM"),
            Self::PublicKey => ("a public key", "the private key of the certificate, in PEM"),
        };
        Invalid::new(field, found, accepted)
    }
}

impl Found {
    /// Adds what is in a file that was given for `field`.
    pub(super) fn add(&mut self, field: &str, file: &[u8]) -> Result<(), Invalid> {
        if file.len() > FILE_BYTES_MAX {
            let found = format!("a file of {} bytes", file.len());
            return Err(Invalid::new(field, found, format!("at most {FILE_BYTES_MAX} bytes")));
        }
        let mut narrow = Zeroizing::new(Vec::<u8>::new());
        let mut text = file;
        if UTF_16.iter().any(|mark| file.starts_with(mark)) {
            // PEM is ASCII, of which UTF-16 has every other byte empty.
            narrow.reserve_exact(file.len());
            narrow.extend(file.iter().filter(|byte| **byte != 0));
            text = &narrow;
        }
        if split(text, BEGIN).is_none() {
            self.add_der(text);
        }
        while let Some((_, begun)) = split(text, BEGIN) {
            let block = split(begun, DASHES)
                .and_then(|(label, behind)| split(behind, END).map(|(data, rest)| (label, data, rest)));
            let Some((label, data, rest)) = block else {
                return Err(Invalid::new(field, "a truncated file", "the whole file"));
            };
            self.add_block(field, label, data)?;
            text = rest;
        }
        Ok(())
    }

    fn add_block(&mut self, field: &str, label: &[u8], data: &[u8]) -> Result<(), Invalid> {
        match label {
            b"CERTIFICATE" | b"X509 CERTIFICATE" | b"TRUSTED CERTIFICATE" => {
                let certificate = decode(data).and_then(|der| {
                    // OpenSSL appends its trust settings under the last label.
                    let (rest, _) = parse_x509_certificate(&der).ok()?;
                    (rest.is_empty() || label.starts_with(b"TRUSTED"))
                        .then(|| der[..der.len() - rest.len()].to_vec())
                });
                let certificate = certificate
                    .ok_or_else(|| Invalid::new(field, "a damaged certificate", "a valid PEM certificate"))?;
                self.certificates.push(CertificateDer::from(certificate));
            }
            // Keys in OpenSSL's old form say so in a line of their own.
            b"PRIVATE KEY" | b"RSA PRIVATE KEY" | b"EC PRIVATE KEY"
                if split(data, b"Proc-Type:").is_none() =>
            {
                let key = decode(data).filter(|der| PrivateKeyDer::try_from(&der[..]).is_ok());
                let key = key
                    .ok_or_else(|| Invalid::new(field, "a damaged private key", "a valid PEM private key"))?;
                self.keys.push(Key(key));
            }
            b"RSA PRIVATE KEY" | b"EC PRIVATE KEY" | b"ENCRYPTED PRIVATE KEY" => {
                self.strange = Some(Strange::Encrypted);
            }
            b"PKCS7" => self.strange = Some(Strange::Pkcs7),
            b"CERTIFICATE REQUEST" | b"NEW CERTIFICATE REQUEST" => self.strange = Some(Strange::Request),
            b"OPENSSH PRIVATE KEY" => self.strange = Some(Strange::OpenSsh),
            b"PUBLIC KEY" => self.strange = Some(Strange::PublicKey),
            // Such as the curve of a key, which is in the key as well.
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
            self.strange = Some(Strange::Pkcs12);
            return;
        };
        let certificates = certificates.into_iter().filter(|der| is_certificate(der));
        self.certificates.extend(certificates.map(CertificateDer::from));
        self.keys.extend(keys.into_iter().map(Key));
    }
}

/// What is before the first `mark`, and what is behind it.
fn split<'a>(text: &'a [u8], mark: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = text.windows(mark.len()).position(|part| part == mark)?;
    Some((&text[..at], &text[at + mark.len()..]))
}

/// What a text of base64 stands for; `None` if it is none. White space does not matter.
pub(crate) fn decode(data: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    // Each has its room from the beginning: memory that was outgrown would not be wiped.
    let mut digits = Zeroizing::new(Vec::<u8>::with_capacity(data.len()));
    digits.extend(data.iter().filter(|byte| !byte.is_ascii_whitespace()));
    let mut der = Zeroizing::new(Vec::<u8>::with_capacity(data.len() + 3));
    STANDARD.decode_vec(&digits[..], &mut der).ok()?;
    Some(der)
}

fn is_certificate(der: &[u8]) -> bool {
    parse_x509_certificate(der).is_ok_and(|(rest, _)| rest.is_empty())
}

/// Whether it is a sequence that begins with the number 3 (RFC 7292 §4).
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
    use crate::certificates::examples::web;

    fn found(file: &[u8]) -> Found {
        let mut found = Found::default();
        found.add("certificate", file).unwrap();
        found
    }

    #[test]
    fn encoding_line_ends_and_text_around_do_not_matter() {
        let (certificate, key) = web(&["a.example"]);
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
            let found = found(&file);
            assert_eq!(
                (found.certificates.len(), found.keys.len()),
                (1, 1),
                "{}",
                String::from_utf8_lossy(&file)
            );
        }
    }

    #[test]
    fn der_is_known_by_what_it_is() {
        let (certificate, key) = web(&["a.example"]);
        let both = found(format!("{certificate}{key}").as_bytes());
        assert_eq!(found(&both.certificates[0]).certificates, both.certificates);
        assert_eq!(found(&both.keys[0].0).keys.len(), 1);
        assert_eq!(found(&[0x30, 0x82, 9, 9, 2, 1, 3, 0x30, 0x82]).strange, Some(Strange::Pkcs12));
        assert!(found(b"\x30").certificates.is_empty());
    }

    #[test]
    fn what_is_neither_is_named() {
        let old =
            "-----BEGIN RSA PRIVATE KEY-----\nProc-Type: 4,ENCRYPTED\n\nAAAA\n-----END RSA PRIVATE KEY-----";
        assert_eq!(found(old.as_bytes()).strange, Some(Strange::Encrypted));
        let request = "-----BEGIN CERTIFICATE REQUEST-----\nAAAA\n-----END CERTIFICATE REQUEST-----";
        assert_eq!(found(request.as_bytes()).strange, Some(Strange::Request));
        let (certificate, _) = web(&["a.example"]);
        let refused =
            |file: &str| Found::default().add("certificate", file.as_bytes()).unwrap_err().to_string();
        assert!(refused(&certificate[..200]).contains("a truncated file"));
        assert!(refused(&certificate.replacen("MII", "AII", 1)).contains("a damaged certificate"));
    }

    /// Nothing that a file may have in it brings the process down.
    #[test]
    fn any_file_is_read_to_its_end() {
        use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

        let (certificate, key) = web(&["a.example"]);
        let whole = format!("{certificate}{key}").into_bytes();
        for seed in 0..2_000 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut file = whole.clone();
            for _ in 0..random.random_range(1..4) {
                let at = random.random_range(0..file.len());
                match random.random_range(0..3) {
                    0 => file[at] = random.random(),
                    1 => file.truncate(at + 1),
                    _ => drop(file.remove(at)),
                }
                if file.is_empty() {
                    break;
                }
            }
            // Whether it is refused depends on what was changed.
            drop(Found::default().add("certificate", &file));
        }
    }
}
