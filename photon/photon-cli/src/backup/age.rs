//! Files that are encrypted under a passphrase, in version 1 of age's format (c2sp.org/age). `age --decrypt` opens them too.

use std::{
    fs,
    io::{BufRead, Read, Write},
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD as BASE64};
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey},
    hmac::{self, HMAC_SHA256},
    rand::{SystemRandom, generate},
};

const VERSION: &str = "age-encryption.org/v1";
/// scrypt's cost as a power of two: 128 MiB for what is written, and up to 1 GiB for what is read.
pub(super) const COST: u8 = 17;
const COST_MAX: u8 = 20;
const HEADER_BYTES_MAX: u64 = 256;
const CHUNK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;
const PASSPHRASE_CHARS: std::ops::RangeInclusive<usize> = 8..=1_024;
const FOREIGN: &str = "it is not a backup, or its beginning is damaged";
const FAILED: &str = "encryption has failed";

/// The one line of a file, without a byte order mark or line end.
pub(super) fn read_passphrase(file: &Path) -> Result<String> {
    // The name is not repeated: somebody may have given the passphrase itself.
    let read = fs::File::open(file).and_then(|file| std::io::read_to_string(file.take(1 << 16)));
    let text = read.context("the file of --passphrase-file cannot be read as UTF-8 text")?;
    let passphrase = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    let is_fit = PASSPHRASE_CHARS.contains(&passphrase.chars().count()) && !passphrase.contains(['\n', '\0']);
    ensure!(is_fit, "the passphrase must be one line of 8 to 1024 characters");
    Ok(passphrase.to_owned())
}

pub(super) fn encrypt(plain: impl BufRead, mut out: impl Write, passphrase: &str, cost: u8) -> Result<()> {
    let random = || anyhow::Ok(generate::<[u8; 16]>(&SystemRandom::new()).ok().context(FAILED)?.expose());
    let (file_key, salt, payload_salt) = (random()?, random()?, random()?);
    let mut wrapped = file_key.to_vec();
    wrapping_key(passphrase, &salt, cost)?
        .seal_in_place_append_tag(nonce(0, false), Aad::empty(), &mut wrapped)
        .ok()
        .context(FAILED)?;
    let header =
        format!("{VERSION}\n-> scrypt {} {cost}\n{}\n---", BASE64.encode(salt), BASE64.encode(wrapped));
    writeln!(out, "{header} {}", BASE64.encode(hmac::sign(&header_key(&file_key), header.as_bytes())))?;
    out.write_all(&payload_salt)?;
    let key = aead_key(hkdf(&file_key, &payload_salt, "payload").as_ref())?;
    for_each_chunk(plain, CHUNK_BYTES, |nonce, chunk| {
        key.seal_in_place_append_tag(nonce, Aad::empty(), chunk).ok().context(FAILED)?;
        Ok(out.write_all(chunk)?)
    })
}

/// Only success says that what was written is complete.
pub(super) fn decrypt(mut sealed: impl BufRead, mut out: impl Write, passphrase: &str) -> Result<()> {
    let mut header = Vec::new();
    for _line in 0..4 {
        sealed.by_ref().take(HEADER_BYTES_MAX).read_until(b'\n', &mut header)?;
    }
    let header = String::from_utf8_lossy(&header);
    let (signed, mac) =
        header.strip_suffix('\n').and_then(|header| header.rsplit_once(' ')).context(FOREIGN)?;
    let (salt, cost, mut wrapped) = parse(signed).context(FOREIGN)?;
    let file_key =
        wrapping_key(passphrase, &salt, cost)?.open_in_place(nonce(0, false), Aad::empty(), &mut wrapped);
    let file_key =
        file_key.ok().context("the passphrase is wrong, or the beginning of the file is damaged")?;
    hmac::verify(&header_key(file_key), signed.as_bytes(), &BASE64.decode(mac).context(FOREIGN)?)
        .ok()
        .context(FOREIGN)?;
    let mut payload_salt = [0; 16];
    sealed.read_exact(&mut payload_salt).context("the file is cut short")?;
    let key = aead_key(hkdf(file_key, &payload_salt, "payload").as_ref())?;
    for_each_chunk(sealed, CHUNK_BYTES + TAG_BYTES, |nonce, chunk| {
        Ok(out.write_all(
            key.open_in_place(nonce, Aad::empty(), chunk).ok().context("the file is damaged or cut short")?,
        )?)
    })
}

/// scrypt's salt and cost, and the wrapped key of the file.
fn parse(header: &str) -> Option<(Vec<u8>, u8, Vec<u8>)> {
    let [VERSION, "->", "scrypt", salt, cost, wrapped, "---"] =
        header.split([' ', '\n']).collect::<Vec<_>>()[..]
    else {
        return None;
    };
    Some((
        BASE64.decode(salt).ok()?,
        cost.parse().ok().filter(|cost| (1..=COST_MAX).contains(cost))?,
        BASE64.decode(wrapped).ok()?,
    ))
}

fn for_each_chunk(
    mut input: impl BufRead,
    bytes: usize,
    mut each: impl FnMut(Nonce, &mut Vec<u8>) -> Result<()>,
) -> Result<()> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES + TAG_BYTES);
    for number in 0.. {
        chunk.clear();
        input.by_ref().take(bytes as u64).read_to_end(&mut chunk)?;
        let is_last = input.fill_buf()?.is_empty();
        each(nonce(number, is_last), &mut chunk)?;
        if is_last {
            break;
        }
    }
    Ok(())
}

fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[3..11].copy_from_slice(&number.to_be_bytes());
    nonce[11] = is_last.into();
    Nonce::assume_unique_for_key(nonce)
}

fn wrapping_key(passphrase: &str, salt: &[u8], cost: u8) -> Result<LessSafeKey> {
    let (salt, mut key) = ([VERSION.as_bytes(), b"/scrypt", salt].concat(), [0; 32]);
    let parameters = scrypt::Params::new(cost, 8, 1).ok().context(FOREIGN)?;
    scrypt::scrypt(passphrase.as_bytes(), &salt, &parameters, &mut key).ok().context(FAILED)?;
    aead_key(&key)
}

fn aead_key(key: &[u8]) -> Result<LessSafeKey> {
    Ok(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).ok().context(FAILED)?))
}

fn header_key(file_key: &[u8]) -> hmac::Key {
    hmac::Key::new(HMAC_SHA256, hkdf(file_key, &[], "header").as_ref())
}

/// The first block of HKDF-SHA-256 (RFC 5869).
fn hkdf(secret: &[u8], salt: &[u8], purpose: &str) -> hmac::Tag {
    let extracted = hmac::sign(&hmac::Key::new(HMAC_SHA256, salt), secret);
    hmac::sign(&hmac::Key::new(HMAC_SHA256, extracted.as_ref()), &[purpose.as_bytes(), &[1]].concat())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    const PASSPHRASE: &str = "grüne Äpfel";

    fn sealed(bytes: usize) -> Vec<u8> {
        let mut sealed = Vec::new();
        encrypt(&vec![7; bytes][..], &mut sealed, PASSPHRASE, 2).unwrap();
        sealed
    }

    fn opened(sealed: &[u8], passphrase: &str) -> Result<Vec<u8>> {
        let mut plain = Vec::new();
        decrypt(sealed, &mut plain, passphrase).map(|()| plain)
    }

    #[test]
    fn any_change_or_cut_and_a_wrong_passphrase_are_refused() {
        let whole = sealed(2 * CHUNK_BYTES);
        assert_eq!(opened(&whole, PASSPHRASE).unwrap(), vec![7; 2 * CHUNK_BYTES]);
        assert!(opened(&whole, "another").unwrap_err().to_string().contains("passphrase is wrong"));
        for at in (0..200).chain([whole.len() - CHUNK_BYTES - TAG_BYTES, whole.len() - 1]) {
            let mut changed = whole.clone();
            changed[at] ^= 1;
            assert!(
                opened(&changed, PASSPHRASE).is_err() && opened(&whole[..at], PASSPHRASE).is_err(),
                "at {at}"
            );
        }
        opened(&[&whole[..], &[0]].concat(), PASSPHRASE).unwrap_err();
    }

    #[test]
    #[ignore = "needs age, script"]
    fn age_itself_opens_the_files() {
        let folder = tempfile::tempdir().unwrap();
        for bytes in [1, CHUNK_BYTES, CHUNK_BYTES + 1] {
            fs::write(folder.path().join("sealed"), sealed(bytes)).unwrap();
            // It reads passphrases only from a terminal.
            let line =
                format!("echo {PASSPHRASE} | script -qec 'age --decrypt --output {bytes} sealed' /dev/null");
            let ran = Command::new("sh").args(["-c", &line]).current_dir(&folder).output().unwrap();
            assert!(ran.status.success(), "{ran:?}");
            assert_eq!(fs::read(folder.path().join(bytes.to_string())).unwrap(), vec![7; bytes]);
        }
    }

    #[test]
    fn passphrase_is_the_same_from_any_editor() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| fs::write(&file, text).map(|()| read_passphrase(file.path()).ok()).unwrap();
        for text in ["grüne Äpfel", "grüne Äpfel\n", "\u{feff}grüne Äpfel\r\n"] {
            assert_eq!(read(text).as_deref(), Some(PASSPHRASE));
        }
        assert_eq!([read(""), read("short\n"), read("first line\nsecond")], [None, None, None]);
    }
}
