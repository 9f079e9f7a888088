//! Reads PKCS#12 files without a passphrase (RFC 7292), as Octavia clients upload them.
//!
//! Such files are still encrypted, with a key derived from the empty passphrase. OpenSSL 3 uses AES (PBES2,
//! RFC 8018), and older programs use Triple DES and RC2. The MAC is not verified, because a key that matches
//! its certificate is known to be correct.

mod legacy_kdf;

use std::num::NonZeroU32;

use aes::{Aes128, Aes192, Aes256};
use cbc::{
    Decryptor,
    cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _, block_padding::Pkcs7},
};
use des::TdesEde3;
use rc2::Rc2;
use ring::pbkdf2;
use zeroize::Zeroizing;

use self::legacy_kdf::Purpose;

pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
/// The context-specific tag `[0]`, in its explicit and implicit forms.
pub(super) const EXPLICIT_0: u8 = 0xa0;
const IMPLICIT_0: u8 = 0x80;

const DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const ENCRYPTED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x06";
const KEY: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x01";
const ENCRYPTED_KEY: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
const CERTIFICATE: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x03";
const X509: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x16\x01";
const PBES2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
const PBKDF2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c";
const HMAC_SHA256: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x02\x09";

/// A function that decrypts `data` with a key and an initialization vector.
type DecryptFn = fn(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Zeroizing<Vec<u8>>>;

/// The PBES2 ciphers, as (OID, key length, function): AES-128, AES-192 and AES-256.
const PBES2_CIPHERS: [(&[u8], usize, DecryptFn); 3] = [
    (b"\x60\x86\x48\x01\x65\x03\x04\x01\x02", 16, decrypt_cbc::<Aes128>),
    (b"\x60\x86\x48\x01\x65\x03\x04\x01\x16", 24, decrypt_cbc::<Aes192>),
    (b"\x60\x86\x48\x01\x65\x03\x04\x01\x2a", 32, decrypt_cbc::<Aes256>),
];
/// The legacy ciphers (RFC 7292, appendix C): Triple DES, and RC2 with a 128-bit or 40-bit key.
const LEGACY_CIPHERS: [(&[u8], usize, DecryptFn); 3] = [
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x03", 24, decrypt_cbc::<TdesEde3>),
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x05", 16, decrypt_cbc::<Rc2>),
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x06", 5, decrypt_cbc::<Rc2>),
];
const KEY_BYTES_MAX: usize = 32;
const LEGACY_BLOCK_BYTES: usize = 8;
/// Old programs encode a missing passphrase either as a NUL-terminated empty string or as zero bytes of
/// input.
const NO_PASSPHRASE: [&[u8]; 2] = [&[0, 0], &[]];

/// The limit on key derivation rounds for a whole file. OpenSSL uses 2,048 per key, and other programs up to
/// 20,000.
const ROUNDS_MAX: u32 = 200_000;

/// The certificates and keys of a file, in DER.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) certificates: Vec<Vec<u8>>,
    pub(super) keys: Vec<Zeroizing<Vec<u8>>>,
    rounds: u32,
}

/// Parses a file. Returns `None` if it is malformed, has a passphrase or uses an unsupported cipher.
pub(super) fn read(mut file: &[u8]) -> Option<Contents> {
    let mut contents = Contents::default();
    let mut file = take(&mut file, SEQUENCE)?;
    take(&mut file, INTEGER)?;
    let mut auth_safe = take(&mut file, SEQUENCE)?;
    let mut parts = take_typed(&mut auth_safe, DATA).and_then(|mut data| take(&mut data, OCTET_STRING))?;
    let mut parts = take(&mut parts, SEQUENCE)?;
    while !parts.is_empty() {
        let mut part = take(&mut parts, SEQUENCE)?;
        if let Some(mut data) = take_typed(&mut part, DATA) {
            contents.add(take(&mut data, OCTET_STRING)?)?;
        } else {
            let mut encrypted = take_typed(&mut part, ENCRYPTED_DATA)?;
            let mut encrypted = take(&mut encrypted, SEQUENCE)?;
            take(&mut encrypted, INTEGER)?;
            let mut encrypted = take(&mut encrypted, SEQUENCE)?;
            take(&mut encrypted, OID)?;
            let cipher = take(&mut encrypted, SEQUENCE)?;
            let data = contents.decrypt(cipher, take(&mut encrypted, IMPLICIT_0)?)?;
            contents.add(&data)?;
        }
    }
    Some(contents)
}

impl Contents {
    /// Adds the certificates and keys of a `SafeContents` sequence. Other bag types are skipped.
    fn add(&mut self, mut bags: &[u8]) -> Option<()> {
        let mut bags = take(&mut bags, SEQUENCE)?;
        while !bags.is_empty() {
            let mut bag = take(&mut bags, SEQUENCE)?;
            if let Some(key) = take_typed(&mut bag, KEY) {
                self.keys.push(Zeroizing::new(key.to_vec()));
            } else if let Some(mut key) = take_typed(&mut bag, ENCRYPTED_KEY) {
                let mut key = take(&mut key, SEQUENCE)?;
                let cipher = take(&mut key, SEQUENCE)?;
                let key = self.decrypt(cipher, take(&mut key, OCTET_STRING)?)?;
                self.keys.push(key);
            } else if let Some(mut certificate) = take_typed(&mut bag, CERTIFICATE) {
                let mut certificate = take(&mut certificate, SEQUENCE)?;
                let mut certificate = take_typed(&mut certificate, X509)?;
                self.certificates.push(take(&mut certificate, OCTET_STRING)?.to_vec());
            }
        }
        Some(())
    }

    /// Decrypts `data` with the empty passphrase. `cipher` is the content of its `AlgorithmIdentifier`.
    fn decrypt(&mut self, mut cipher: &[u8], data: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let oid = take(&mut cipher, OID)?;
        let parameters = take(&mut cipher, SEQUENCE)?;
        if oid == PBES2 {
            return self.decrypt_pbes2(parameters, data);
        }
        let (_, key_bytes, decrypt) = LEGACY_CIPHERS.into_iter().find(|(candidate, ..)| *candidate == oid)?;
        self.decrypt_legacy(parameters, key_bytes, decrypt, data)
    }

    fn decrypt_legacy(
        &mut self,
        mut parameters: &[u8],
        key_bytes: usize,
        decrypt: DecryptFn,
        data: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        let salt = take(&mut parameters, OCTET_STRING)?;
        let rounds = parse_u32(take(&mut parameters, INTEGER)?)?;
        self.charge_rounds(rounds)?;
        NO_PASSPHRASE.into_iter().find_map(|passphrase| {
            let mut key = [0; KEY_BYTES_MAX];
            let mut iv = [0; LEGACY_BLOCK_BYTES];
            let key = &mut key[..key_bytes];
            legacy_kdf::derive(Purpose::Key, passphrase, salt, rounds, key);
            legacy_kdf::derive(Purpose::Iv, passphrase, salt, rounds, &mut iv);
            decrypt(key, &iv, data)
        })
    }

    fn decrypt_pbes2(&mut self, mut parameters: &[u8], data: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let mut derivation = take(&mut parameters, SEQUENCE)?;
        take(&mut derivation, OID).filter(|oid| *oid == PBKDF2)?;
        let mut derivation = take(&mut derivation, SEQUENCE)?;
        let salt = take(&mut derivation, OCTET_STRING)?;
        let rounds = parse_u32(take(&mut derivation, INTEGER)?)?;
        // Skip the optional key length, which the cipher implies.
        take(&mut derivation, INTEGER);
        let algorithm = match take(&mut derivation, SEQUENCE) {
            None => pbkdf2::PBKDF2_HMAC_SHA1,
            Some(mut hash) => {
                take(&mut hash, OID).filter(|oid| *oid == HMAC_SHA256)?;
                pbkdf2::PBKDF2_HMAC_SHA256
            }
        };
        self.charge_rounds(rounds)?;
        let mut cipher = take(&mut parameters, SEQUENCE)?;
        let oid = take(&mut cipher, OID)?;
        let (_, key_bytes, decrypt) = PBES2_CIPHERS.into_iter().find(|(candidate, ..)| *candidate == oid)?;
        let mut key = [0; KEY_BYTES_MAX];
        let key = &mut key[..key_bytes];
        pbkdf2::derive(algorithm, NonZeroU32::new(rounds)?, salt, b"", key);
        decrypt(key, take(&mut cipher, OCTET_STRING)?, data)
    }

    /// Adds `rounds` to the file's total before they are run. Returns `None` if that exceeds the limit.
    fn charge_rounds(&mut self, rounds: u32) -> Option<()> {
        self.rounds = self.rounds.checked_add(rounds).filter(|rounds| *rounds <= ROUNDS_MAX)?;
        Some(())
    }
}

/// Decrypts in CBC mode. Returns `None` if the plaintext is not a DER SEQUENCE, which indicates a wrong key.
fn decrypt_cbc<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    iv: &[u8],
    data: &[u8],
) -> Option<Zeroizing<Vec<u8>>> {
    let mut plaintext = Zeroizing::new(data.to_vec());
    let decryptor = Decryptor::<C>::new_from_slices(key, iv).ok()?;
    let length = decryptor.decrypt_padded::<Pkcs7>(&mut plaintext).ok()?.len();
    plaintext.truncate(length);
    let mut rest = &plaintext[..];
    take(&mut rest, SEQUENCE)?;
    rest.is_empty().then_some(plaintext)
}

/// Consumes the next DER value and returns its content, if it has the given tag.
pub(super) fn take<'a>(der: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let input: &'a [u8] = der;
    let (actual_tag, rest) = input.split_first()?;
    let (length_byte, rest) = rest.split_first()?;
    if *actual_tag != tag {
        return None;
    }
    let (length, rest) = match length_byte.checked_sub(0x80) {
        None => (usize::from(*length_byte), rest),
        Some(digits) => {
            let (digits, rest) = rest.split_at_checked(usize::from(digits))?;
            (usize::try_from(parse_u32(digits)?).ok()?, rest)
        }
    };
    let (value, rest) = rest.split_at_checked(length)?;
    *der = rest;
    Some(value)
}

/// Consumes an OID and the `[0]` value after it, and returns that value's content, if the OID equals `kind`.
fn take_typed<'a>(der: &mut &'a [u8], kind: &[u8]) -> Option<&'a [u8]> {
    let mut rest = *der;
    take(&mut rest, OID).filter(|oid| *oid == kind)?;
    let value = take(&mut rest, EXPLICIT_0)?;
    *der = rest;
    Some(value)
}

/// Parses a big-endian integer of 1 to 4 bytes.
fn parse_u32(bytes: &[u8]) -> Option<u32> {
    let is_short = (1..=4).contains(&bytes.len());
    is_short.then(|| bytes.iter().fold(0, |number, byte| (number << 8) | u32::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::decode_base64;

    /// Generated with OpenSSL 3.0: `openssl pkcs12 -export -passout pass:`, then `openssl base64`. The
    /// certificate is for `a.example`, valid from 2020 to 2120.
    const OPENSSL: &str = include_str!("pkcs12/openssl.b64");
    /// Like `OPENSSL`, with `-legacy` for the defaults of OpenSSL 1.1: RC2 for the certificate and Triple DES
    /// for the key.
    const LEGACY: &str = include_str!("pkcs12/legacy.b64");
    /// Like `OPENSSL`, from the library's `PKCS12_create` with a `NULL` passphrase: Triple DES for both
    /// certificate and key.
    const NULL: &str = include_str!("pkcs12/null.b64");

    #[test]
    fn openssl_files_yield_certificate_and_key() {
        let contents =
            [OPENSSL, LEGACY, NULL].map(|file| read(&decode_base64(file.as_bytes()).unwrap()).unwrap());
        for Contents { certificates, keys, .. } in &contents {
            assert_eq!(certificates.len(), 1);
            assert_eq!(keys.len(), 1);
            assert!(certificates[0].windows(9).any(|part| part == b"a.example"));
            assert_eq!(certificates, &contents[0].certificates);
            assert_eq!(keys, &contents[0].keys);
        }
    }

    #[test]
    fn corrupted_files_do_not_panic() {
        for (file, step) in [(OPENSSL, 11), (LEGACY, 101)] {
            let file = decode_base64(file.as_bytes()).unwrap();
            for offset in 0..file.len() {
                assert!(read(&file[..offset]).is_none(), "{offset}");
            }
            for offset in (0..file.len()).step_by(step) {
                let mut corrupted = file.to_vec();
                corrupted[offset] ^= 0x41;
                // The parser ignores some bytes, so either result is valid.
                drop(read(&corrupted));
            }
        }
    }

    #[test]
    fn invalid_ciphertext_is_rejected() {
        for data in [&[][..], &[0; 15], &[0; 16], &[0; 17]] {
            assert!(decrypt_cbc::<Aes128>(&[0; 16], &[0; 16], data).is_none());
        }
    }
}
