//! Passphrase encryption in the age v1 format (c2sp.org/age), compatible with `age --decrypt`.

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
/// The scrypt cost (log2 N) for encryption, which needs 128 MiB. Decryption accepts up to `COST_MAX` (1 GiB).
pub(super) const COST: u8 = 17;
const COST_MAX: u8 = 20;
const HEADER_BYTES_MAX: u64 = 256;
const CHUNK_BYTES: usize = 64 << 10;
const TAG_BYTES: usize = 16;
const PASSPHRASE_CHARS: std::ops::RangeInclusive<usize> = 8..=1_024;
const INVALID_HEADER: &str = "the file is not a backup, or its header is damaged";
const ENCRYPTION_FAILED: &str = "encryption failed";

/// Reads a single-line passphrase file, stripping the byte order mark and line ending.
pub(super) fn read_passphrase(file: &Path) -> Result<String> {
    // The error omits the path, in case the user passed the passphrase itself by mistake.
    let contents = fs::File::open(file).and_then(|file| std::io::read_to_string(file.take(1 << 16)));
    let text = contents.context("the file of --passphrase-file cannot be read as UTF-8 text")?;
    let passphrase = text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']);
    let is_valid =
        PASSPHRASE_CHARS.contains(&passphrase.chars().count()) && !passphrase.contains(['\n', '\0']);
    ensure!(is_valid, "the passphrase must be one line of 8 to 1024 characters");
    Ok(passphrase.to_owned())
}

pub(super) fn encrypt(
    plaintext: impl BufRead,
    mut out: impl Write,
    passphrase: &str,
    cost: u8,
) -> Result<()> {
    let random =
        || anyhow::Ok(generate::<[u8; 16]>(&SystemRandom::new()).ok().context(ENCRYPTION_FAILED)?.expose());
    let file_key = random()?;
    let salt = random()?;
    let payload_salt = random()?;
    let mut wrapped_key = file_key.to_vec();
    wrapping_key(passphrase, &salt, cost)?
        .seal_in_place_append_tag(nonce(0, false), Aad::empty(), &mut wrapped_key)
        .ok()
        .context(ENCRYPTION_FAILED)?;
    let header =
        format!("{VERSION}\n-> scrypt {} {cost}\n{}\n---", BASE64.encode(salt), BASE64.encode(wrapped_key));
    let mac = hmac::sign(&header_key(&file_key), header.as_bytes());
    writeln!(out, "{header} {}", BASE64.encode(mac))?;
    out.write_all(&payload_salt)?;
    let key = aead_key(hkdf(&file_key, &payload_salt, "payload").as_ref())?;
    for_each_chunk(plaintext, CHUNK_BYTES, |nonce, chunk| {
        key.seal_in_place_append_tag(nonce, Aad::empty(), chunk).ok().context(ENCRYPTION_FAILED)?;
        Ok(out.write_all(chunk)?)
    })
}

/// Decrypts into `out`. On error, `out` may have received partial output.
pub(super) fn decrypt(mut ciphertext: impl BufRead, mut out: impl Write, passphrase: &str) -> Result<()> {
    let mut header = Vec::new();
    for _line in 0..4 {
        ciphertext.by_ref().take(HEADER_BYTES_MAX).read_until(b'\n', &mut header)?;
    }
    let header = String::from_utf8_lossy(&header);
    let (signed_header, mac) =
        header.strip_suffix('\n').and_then(|header| header.rsplit_once(' ')).context(INVALID_HEADER)?;
    let (salt, cost, mut wrapped_key) = parse_header(signed_header).context(INVALID_HEADER)?;
    let file_key =
        wrapping_key(passphrase, &salt, cost)?.open_in_place(nonce(0, false), Aad::empty(), &mut wrapped_key);
    let file_key = file_key.ok().context("the passphrase is wrong, or the file's header is damaged")?;
    let mac = BASE64.decode(mac).context(INVALID_HEADER)?;
    hmac::verify(&header_key(file_key), signed_header.as_bytes(), &mac).ok().context(INVALID_HEADER)?;
    let mut payload_salt = [0; 16];
    ciphertext.read_exact(&mut payload_salt).context("the file is truncated")?;
    let key = aead_key(hkdf(file_key, &payload_salt, "payload").as_ref())?;
    for_each_chunk(ciphertext, CHUNK_BYTES + TAG_BYTES, |nonce, chunk| {
        let plaintext =
            key.open_in_place(nonce, Aad::empty(), chunk).ok().context("the file is damaged or truncated")?;
        Ok(out.write_all(plaintext)?)
    })
}

/// Returns the scrypt salt, the scrypt cost and the wrapped file key.
fn parse_header(header: &str) -> Option<(Vec<u8>, u8, Vec<u8>)> {
    let [VERSION, "->", "scrypt", salt, cost, wrapped_key, "---"] =
        header.split([' ', '\n']).collect::<Vec<_>>()[..]
    else {
        return None;
    };
    Some((
        BASE64.decode(salt).ok()?,
        cost.parse().ok().filter(|cost| (1..=COST_MAX).contains(cost))?,
        BASE64.decode(wrapped_key).ok()?,
    ))
}

fn for_each_chunk(
    mut input: impl BufRead,
    bytes: usize,
    mut process: impl FnMut(Nonce, &mut Vec<u8>) -> Result<()>,
) -> Result<()> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES + TAG_BYTES);
    for number in 0.. {
        chunk.clear();
        input.by_ref().take(bytes as u64).read_to_end(&mut chunk)?;
        let is_last = input.fill_buf()?.is_empty();
        process(nonce(number, is_last), &mut chunk)?;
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
    let salt = [VERSION.as_bytes(), b"/scrypt", salt].concat();
    let mut key = [0; 32];
    let parameters = scrypt::Params::new(cost, 8, 1).ok().context(INVALID_HEADER)?;
    scrypt::scrypt(passphrase.as_bytes(), &salt, &parameters, &mut key).ok().context(ENCRYPTION_FAILED)?;
    aead_key(&key)
}

fn aead_key(key: &[u8]) -> Result<LessSafeKey> {
    Ok(LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).ok().context(ENCRYPTION_FAILED)?))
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

    fn encrypt_sample(bytes: usize) -> Vec<u8> {
        let mut ciphertext = Vec::new();
        encrypt(&vec![7; bytes][..], &mut ciphertext, PASSPHRASE, 2).unwrap();
        ciphertext
    }

    fn decrypt_to_vec(ciphertext: &[u8], passphrase: &str) -> Result<Vec<u8>> {
        let mut plaintext = Vec::new();
        decrypt(ciphertext, &mut plaintext, passphrase).map(|()| plaintext)
    }

    #[test]
    fn rejects_corruption_truncation_and_wrong_passphrase() {
        let ciphertext = encrypt_sample(2 * CHUNK_BYTES);
        assert_eq!(decrypt_to_vec(&ciphertext, PASSPHRASE).unwrap(), vec![7; 2 * CHUNK_BYTES]);
        assert!(
            decrypt_to_vec(&ciphertext, "another").unwrap_err().to_string().contains("passphrase is wrong")
        );
        for offset in (0..200).chain([ciphertext.len() - CHUNK_BYTES - TAG_BYTES, ciphertext.len() - 1]) {
            let mut corrupted = ciphertext.clone();
            corrupted[offset] ^= 1;
            assert!(
                decrypt_to_vec(&corrupted, PASSPHRASE).is_err()
                    && decrypt_to_vec(&ciphertext[..offset], PASSPHRASE).is_err(),
                "at {offset}"
            );
        }
        decrypt_to_vec(&[&ciphertext[..], &[0]].concat(), PASSPHRASE).unwrap_err();
    }

    #[test]
    #[ignore = "needs age, script"]
    fn age_itself_decrypts_output() {
        let dir = tempfile::tempdir().unwrap();
        for bytes in [1, CHUNK_BYTES, CHUNK_BYTES + 1] {
            fs::write(dir.path().join("sealed"), encrypt_sample(bytes)).unwrap();
            // `age` reads passphrases only from a terminal.
            let line =
                format!("echo {PASSPHRASE} | script -qec 'age --decrypt --output {bytes} sealed' /dev/null");
            let output = Command::new("sh").args(["-c", &line]).current_dir(&dir).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            assert_eq!(fs::read(dir.path().join(bytes.to_string())).unwrap(), vec![7; bytes]);
        }
    }

    #[test]
    fn passphrase_ignores_bom_and_line_ending() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| fs::write(&file, text).map(|()| read_passphrase(file.path()).ok()).unwrap();
        for text in ["grüne Äpfel", "grüne Äpfel\n", "\u{feff}grüne Äpfel\r\n"] {
            assert_eq!(read(text).as_deref(), Some(PASSPHRASE));
        }
        assert_eq!([read(""), read("short\n"), read("first line\nsecond")], [None, None, None]);
    }
}
