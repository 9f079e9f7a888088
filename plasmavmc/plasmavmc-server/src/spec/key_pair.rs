//! Validates imported SSH public keys.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use plasmavmc_proto::v1::ImportKeyPairRequest;

use super::{InvalidField, validate_required_name, validate_tags, validate_text_with_limit};
use crate::metadata::records::{KeyPairRecord, Stamp};

/// More than twice the size of a 16,384-bit RSA key.
const KEY_BYTES_MAX: usize = 8_192;
/// The user key algorithms that OpenSSH accepts, with the number of fields in each key blob.
const ALGORITHMS: [(&str, usize); 7] = [
    ("ssh-ed25519", 2),
    ("ssh-rsa", 3),
    ("ecdsa-sha2-nistp256", 3),
    ("ecdsa-sha2-nistp384", 3),
    ("ecdsa-sha2-nistp521", 3),
    ("sk-ssh-ed25519@openssh.com", 3),
    ("sk-ecdsa-sha2-nistp256@openssh.com", 4),
];

pub(crate) fn new_key_pair(request: &ImportKeyPairRequest) -> Result<KeyPairRecord, InvalidField> {
    Ok(KeyPairRecord {
        public_key: normalize_public_key(&request.public_key)?,
        name: validate_required_name(&request.name)?,
        tags: validate_tags(&request.tags)?,
        stamp: Stamp::default(),
    })
}

/// Validates a public key and normalizes it to an `authorized_keys` line without options.
pub(crate) fn normalize_public_key(text: &str) -> Result<String, InvalidField> {
    let text = text.trim_start_matches('\u{feff}').trim();
    let key = &from_rfc_4716(text).unwrap_or_else(|| text.replace('\t', " "));
    // Never echo the input: a user who picks the wrong file sends the private key.
    let invalid_key = || {
        let found = format!("a string of {} bytes", key.len());
        InvalidField::new(
            "public_key",
            found,
            "an SSH public key, such as the content of ~/.ssh/id_ed25519.pub",
        )
    };
    let mut parts = key.split_whitespace();
    let algorithm = parts.next().unwrap_or_default();
    let data = parts.next().unwrap_or_default();
    let data = STANDARD.decode(data).map_err(|_no_base64| invalid_key())?;
    let fields = split_fields(&data).unwrap_or_default();
    if !ALGORITHMS.contains(&(algorithm, fields.len())) || fields.first() != Some(&algorithm.as_bytes()) {
        return Err(invalid_key());
    }
    validate_text_with_limit("public_key", key, KEY_BYTES_MAX).map_err(|_invalid| invalid_key())
}

/// Splits a key blob into its length-prefixed fields, or returns `None` if it is truncated. The first field
/// is the algorithm's name (RFC 4253 §6.6).
fn split_fields(mut data: &[u8]) -> Option<Vec<&[u8]>> {
    let mut fields = Vec::new();
    while !data.is_empty() {
        let (length, rest) = data.split_first_chunk::<4>()?;
        let (field, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        fields.push(field);
        data = rest;
    }
    Some(fields)
}

/// Converts the format that PuTTY saves.
fn from_rfc_4716(text: &str) -> Option<String> {
    let body = text
        .strip_prefix("---- BEGIN SSH2 PUBLIC KEY ----")?
        .strip_suffix("---- END SSH2 PUBLIC KEY ----")?;
    let unfolded = body.replace("\r\n", "\n").replace('\r', "\n").replace("\\\n", "");
    let encoded: String = unfolded.lines().filter(|line| !line.contains(':')).map(str::trim).collect();
    let blob = STANDARD.decode(&encoded).ok()?;
    let blob_fields = split_fields(&blob)?;
    let algorithm = str::from_utf8(blob_fields.first()?).ok()?;
    Some(format!("{algorithm} {encoded}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::error_message;

    const KEY: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOn/ACFTNs4yUz5fju00shcGYc5Du7fwDEdojMhbA6H9 ada@example";

    fn import(public_key: &str) -> Result<KeyPairRecord, InvalidField> {
        let name = "ada".to_owned();
        let public_key = public_key.to_owned();
        new_key_pair(&ImportKeyPairRequest { name, public_key, ..ImportKeyPairRequest::default() })
    }

    #[test]
    fn key_is_stored_with_its_optional_comment() {
        assert_eq!(import(&format!("{KEY}\n")).unwrap().public_key, KEY);
        let bare = KEY.strip_suffix(" ada@example").unwrap();
        assert_eq!(import(bare).unwrap().public_key, bare);
    }

    #[test]
    fn invalid_key_is_rejected_without_echoing_it() {
        let wrong_algorithm = KEY.replacen("ssh-ed25519", "ssh-rsa", 1);
        let two_keys = format!("{KEY}\n{KEY}");
        for input in [
            "",
            "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAA\n",
            &wrong_algorithm,
            &two_keys,
            "ssh-ed25519 AAAA",
            "ssh-dss AAAAB3NzaC1kc3M=",
        ] {
            let message = error_message(import(input));
            let expected = format!("public_key: a string of {} bytes is not accepted", input.trim().len());
            assert!(message.starts_with(&expected) && !message.contains("b3Blb"), "{message}");
        }
    }

    #[test]
    fn accepts_common_file_formats_but_not_truncated_keys() {
        let encoded = STANDARD.encode([b"\0\0\0\x0bssh-ed25519\0\0\0\x20".as_slice(), &[7; 32]].concat());
        let line = format!("ssh-ed25519 {encoded}");
        let (first, second) = encoded.split_at(40);
        let putty = format!(
            "---- BEGIN SSH2 PUBLIC KEY ----\r\nComment: one \\\r\ntwo\r\n{first}\r\n{second}\r\n---- END SSH2 PUBLIC KEY ----\r\n"
        );
        for file_content in [format!("\u{feff}{line}\r\n"), line.replace(' ', "\t"), putty] {
            assert_eq!(normalize_public_key(&file_content).unwrap(), line);
        }
        assert!((0..line.len()).all(|length| normalize_public_key(&line[..length]).is_err()));
    }
}
