//! Files of PKCS#12 without a passphrase (RFC 7292), as Octavia's clients store them.
//!
//! Such files are encrypted all the same, under a key that follows from nothing: by AES (PBES2, RFC 8018) as OpenSSL 3 does it, or by
//! Triple DES and RC2 as older programs do. Whether something was changed on its way is not looked at: a key that fits its certificate
//! is the right one.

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
pub(super) const BYTES: u8 = 0x04;
const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
/// `[0]`, around a value and in place of its tag.
pub(super) const AROUND: u8 = 0xa0;
const INSTEAD: u8 = 0x80;

const DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const ENCRYPTED_DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x06";
const KEY: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x01";
const ENCRYPTED_KEY: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";
const CERTIFICATE: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x03";
const X509: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x16\x01";
const PBES2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0d";
const PBKDF2: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c";
const HMAC_SHA256: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x02\x09";

/// Decrypts data under a key, from a first block on.
type Open = fn(key: &[u8], start: &[u8], data: &[u8]) -> Option<Zeroizing<Vec<u8>>>;

/// What PBES2 encrypts by, with how many bytes its key has: AES of three sizes.
const CIPHERS: [(&[u8], usize, Open); 3] = [
    (b"\x60\x86\x48\x01\x65\x03\x04\x01\x02", 16, open::<Aes128>),
    (b"\x60\x86\x48\x01\x65\x03\x04\x01\x16", 24, open::<Aes192>),
    (b"\x60\x86\x48\x01\x65\x03\x04\x01\x2a", 32, open::<Aes256>),
];
/// What was there before (RFC 7292, appendix C): Triple DES, and RC2 with a key of 128 or 40 bits.
const OLD_CIPHERS: [(&[u8], usize, Open); 3] = [
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x03", 24, open::<TdesEde3>),
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x05", 16, open::<Rc2>),
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01\x06", 5, open::<Rc2>),
];
const KEY_BYTES_MAX: usize = 32;
const OLD_BLOCK_BYTES: usize = 8;
/// Old programs do not agree on what no passphrase is: an empty one with the zero behind it, or nothing.
const NO_PASSPHRASE: [&[u8]; 2] = [&[0, 0], &[]];

/// Rounds by which all keys of a file are made. OpenSSL does 2,048 for each, and others up to 20,000.
const ROUNDS_MAX: u32 = 200_000;

/// What is in a file, in DER.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) certificates: Vec<Vec<u8>>,
    pub(super) keys: Vec<Zeroizing<Vec<u8>>>,
    rounds: u32,
}

/// Reads a file; `None` if it has a passphrase, or was encrypted in another way.
pub(super) fn read(mut file: &[u8]) -> Option<Contents> {
    let mut contents = Contents::default();
    let mut file = take(&mut file, SEQUENCE)?;
    take(&mut file, INTEGER)?;
    let mut whole = take(&mut file, SEQUENCE)?;
    let mut parts = of_kind(&mut whole, DATA).and_then(|mut data| take(&mut data, BYTES))?;
    let mut parts = take(&mut parts, SEQUENCE)?;
    while !parts.is_empty() {
        let mut part = take(&mut parts, SEQUENCE)?;
        if let Some(mut data) = of_kind(&mut part, DATA) {
            contents.add(take(&mut data, BYTES)?)?;
        } else {
            let mut encrypted = of_kind(&mut part, ENCRYPTED_DATA)?;
            let mut encrypted = take(&mut encrypted, SEQUENCE)?;
            take(&mut encrypted, INTEGER)?;
            let mut encrypted = take(&mut encrypted, SEQUENCE)?;
            take(&mut encrypted, OID)?;
            let cipher = take(&mut encrypted, SEQUENCE)?;
            let data = contents.decrypt(cipher, take(&mut encrypted, INSTEAD)?)?;
            contents.add(&data)?;
        }
    }
    Some(contents)
}

impl Contents {
    /// Adds what is in a list of certificates, keys and others.
    fn add(&mut self, mut list: &[u8]) -> Option<()> {
        let mut list = take(&mut list, SEQUENCE)?;
        while !list.is_empty() {
            let mut item = take(&mut list, SEQUENCE)?;
            if let Some(key) = of_kind(&mut item, KEY) {
                self.keys.push(Zeroizing::new(key.to_vec()));
            } else if let Some(mut key) = of_kind(&mut item, ENCRYPTED_KEY) {
                let mut key = take(&mut key, SEQUENCE)?;
                let cipher = take(&mut key, SEQUENCE)?;
                let key = self.decrypt(cipher, take(&mut key, BYTES)?)?;
                self.keys.push(key);
            } else if let Some(mut certificate) = of_kind(&mut item, CERTIFICATE) {
                let mut certificate = take(&mut certificate, SEQUENCE)?;
                let mut certificate = of_kind(&mut certificate, X509)?;
                self.certificates.push(take(&mut certificate, BYTES)?.to_vec());
            }
        }
        Some(())
    }

    /// Decrypts what was encrypted without a passphrase.
    fn decrypt(&mut self, mut cipher: &[u8], data: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let oid = take(&mut cipher, OID)?;
        let settings = take(&mut cipher, SEQUENCE)?;
        if oid == PBES2 {
            return self.decrypt_pbes2(settings, data);
        }
        let (_, key_bytes, open) = OLD_CIPHERS.into_iter().find(|(known, ..)| *known == oid)?;
        self.decrypt_old(settings, key_bytes, open, data)
    }

    fn decrypt_old(
        &mut self,
        mut settings: &[u8],
        key_bytes: usize,
        open: Open,
        data: &[u8],
    ) -> Option<Zeroizing<Vec<u8>>> {
        let (salt, rounds) = (take(&mut settings, BYTES)?, number(take(&mut settings, INTEGER)?)?);
        self.count(rounds)?;
        NO_PASSPHRASE.into_iter().find_map(|passphrase| {
            let (mut key, mut start) = ([0; KEY_BYTES_MAX], [0; OLD_BLOCK_BYTES]);
            let key = &mut key[..key_bytes];
            legacy_kdf::derive(Purpose::Key, passphrase, salt, rounds, key);
            legacy_kdf::derive(Purpose::Start, passphrase, salt, rounds, &mut start);
            open(key, &start, data)
        })
    }

    fn decrypt_pbes2(&mut self, mut settings: &[u8], data: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let mut derivation = take(&mut settings, SEQUENCE)?;
        take(&mut derivation, OID).filter(|oid| *oid == PBKDF2)?;
        let mut derivation = take(&mut derivation, SEQUENCE)?;
        let (salt, rounds) = (take(&mut derivation, BYTES)?, number(take(&mut derivation, INTEGER)?)?);
        // The length of the key may be there, and follows from the cipher.
        take(&mut derivation, INTEGER);
        let algorithm = match take(&mut derivation, SEQUENCE) {
            None => pbkdf2::PBKDF2_HMAC_SHA1,
            Some(mut hash) => {
                take(&mut hash, OID).filter(|oid| *oid == HMAC_SHA256)?;
                pbkdf2::PBKDF2_HMAC_SHA256
            }
        };
        self.count(rounds)?;
        let mut cipher = take(&mut settings, SEQUENCE)?;
        let oid = take(&mut cipher, OID)?;
        let (_, key_bytes, open) = CIPHERS.into_iter().find(|(known, ..)| *known == oid)?;
        let mut key = [0; KEY_BYTES_MAX];
        let key = &mut key[..key_bytes];
        pbkdf2::derive(algorithm, NonZeroU32::new(rounds)?, salt, b"", key);
        open(key, take(&mut cipher, BYTES)?, data)
    }

    /// Counts rounds before they are done; `None` if they are too many.
    fn count(&mut self, rounds: u32) -> Option<()> {
        self.rounds = self.rounds.checked_add(rounds).filter(|rounds| *rounds <= ROUNDS_MAX)?;
        Some(())
    }
}

/// Decrypts in CBC mode. `None` if no sequence comes out, as with a wrong key.
fn open<C: BlockCipherDecrypt + KeyInit>(
    key: &[u8],
    start: &[u8],
    data: &[u8],
) -> Option<Zeroizing<Vec<u8>>> {
    let mut text = Zeroizing::new(data.to_vec());
    let decryptor = Decryptor::<C>::new_from_slices(key, start).ok()?;
    let length = decryptor.decrypt_padded::<Pkcs7>(&mut text).ok()?.len();
    text.truncate(length);
    let mut rest = &text[..];
    take(&mut rest, SEQUENCE)?;
    rest.is_empty().then_some(text)
}

/// Takes the value at the beginning and returns what is in it, if it has this tag.
pub(super) fn take<'a>(der: &mut &'a [u8], tag: u8) -> Option<&'a [u8]> {
    let whole: &'a [u8] = der;
    let (found, rest) = whole.split_first()?;
    let (first, rest) = rest.split_first()?;
    if *found != tag {
        return None;
    }
    let (length, rest) = match first.checked_sub(0x80) {
        None => (usize::from(*first), rest),
        Some(digits) => {
            let (digits, rest) = rest.split_at_checked(usize::from(digits))?;
            (usize::try_from(number(digits)?).ok()?, rest)
        }
    };
    let (value, rest) = rest.split_at_checked(length)?;
    *der = rest;
    Some(value)
}

/// Takes what is in a value that says by an OID of what kind it is, if it is of this one.
fn of_kind<'a>(der: &mut &'a [u8], kind: &[u8]) -> Option<&'a [u8]> {
    let mut rest = *der;
    take(&mut rest, OID).filter(|oid| *oid == kind)?;
    let value = take(&mut rest, AROUND)?;
    *der = rest;
    Some(value)
}

/// A number of at most 4 bytes.
fn number(bytes: &[u8]) -> Option<u32> {
    let is_short = (1..=4).contains(&bytes.len());
    is_short.then(|| bytes.iter().fold(0, |number, byte| (number << 8) | u32::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificates::decode;

    /// Made by `openssl pkcs12 -export -passout pass:` of OpenSSL 3.0, and `openssl base64`; for `a.example`, from 2020 to 2120.
    const OPENSSL: &str = include_str!("pkcs12/openssl.b64");
    /// The same with `-legacy`, which is how OpenSSL 1.1 does it: the certificate by RC2, its key by Triple DES.
    const LEGACY: &str = include_str!("pkcs12/legacy.b64");
    /// The same by `PKCS12_create` of OpenSSL's library, with `NULL` for a passphrase: both by Triple DES.
    const NULL: &str = include_str!("pkcs12/null.b64");

    #[test]
    fn files_of_openssl_have_a_certificate_and_its_key() {
        let contents = [OPENSSL, LEGACY, NULL].map(|file| read(&decode(file.as_bytes()).unwrap()).unwrap());
        for Contents { certificates, keys, .. } in &contents {
            assert_eq!((certificates.len(), keys.len()), (1, 1));
            assert!(certificates[0].windows(9).any(|part| part == b"a.example"));
            assert_eq!((certificates, keys), (&contents[0].certificates, &contents[0].keys));
        }
    }

    /// Nothing that is wrong with a file brings the process down.
    #[test]
    fn any_file_is_read_to_its_end() {
        for (file, step) in [(OPENSSL, 11), (LEGACY, 101)] {
            let file = decode(file.as_bytes()).unwrap();
            for at in 0..file.len() {
                assert!(read(&file[..at]).is_none(), "{at}");
            }
            for at in (0..file.len()).step_by(step) {
                let mut changed = file.to_vec();
                changed[at] ^= 0x41;
                // Some of it is looked at by nobody.
                drop(read(&changed));
            }
        }
    }

    #[test]
    fn what_is_no_whole_text_is_nothing() {
        for data in [&[][..], &[0; 15], &[0; 16], &[0; 17]] {
            assert!(open::<Aes128>(&[0; 16], &[0; 16], data).is_none());
        }
    }
}
