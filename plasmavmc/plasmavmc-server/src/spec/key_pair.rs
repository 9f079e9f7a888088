//! Public keys of SSH, as people bring them.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use plasmavmc_proto::v1::ImportKeyPairRequest;

use super::{Invalid, needed_name, tags, text_within};
use crate::metadata::records::{KeyPairRecord, Stamp};

/// An RSA key of 16,384 bits has less than half of it.
const KEY_BYTES_MAX: usize = 8_192;
/// Those that OpenSSH takes from users, with the number of fields in their keys.
const ALGORITHMS: [(&str, usize); 7] = [
    ("ssh-ed25519", 2),
    ("ssh-rsa", 3),
    ("ecdsa-sha2-nistp256", 3),
    ("ecdsa-sha2-nistp384", 3),
    ("ecdsa-sha2-nistp521", 3),
    ("sk-ssh-ed25519@openssh.com", 3),
    ("sk-ecdsa-sha2-nistp256@openssh.com", 4),
];

pub(crate) fn key_pair(request: &ImportKeyPairRequest) -> Result<KeyPairRecord, Invalid> {
    Ok(KeyPairRecord {
        public_key: public_key(&request.public_key)?,
        name: needed_name(&request.name)?,
        tags: tags(&request.tags)?,
        stamp: Stamp::default(),
    })
}

/// A public key as `authorized_keys` has it, without options.
pub(super) fn public_key(text: &str) -> Result<String, Invalid> {
    let text = text.trim_start_matches('\u{feff}').trim();
    let key = &from_rfc_4716(text).unwrap_or_else(|| text.replace('\t', " "));
    // Who takes the wrong file gives us the private key. It is not shown, wherever the error goes.
    let refused = || {
        let found = format!("a text of {} bytes", key.len());
        Invalid::new("public_key", found, "a public key of SSH, such as what is in ~/.ssh/id_ed25519.pub")
    };
    let mut parts = key.split_whitespace();
    let (algorithm, data) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let data = STANDARD.decode(data).map_err(|_no_base64| refused())?;
    let fields = fields(&data).unwrap_or_default();
    if !ALGORITHMS.contains(&(algorithm, fields.len())) || fields.first() != Some(&algorithm.as_bytes()) {
        return Err(refused());
    }
    text_within("public_key", key, KEY_BYTES_MAX).map_err(|_too_much| refused())
}

/// The fields of a whole key, each behind its length. The first is the name of its algorithm (RFC 4253 §6.6).
fn fields(mut data: &[u8]) -> Option<Vec<&[u8]>> {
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
    Some(format!("{} {encoded}", str::from_utf8(fields(&STANDARD.decode(&encoded).ok()?)?.first()?).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::examples::refusal;

    const KEY: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOn/ACFTNs4yUz5fju00shcGYc5Du7fwDEdojMhbA6H9 ada@example";

    fn of(public_key: &str) -> Result<KeyPairRecord, Invalid> {
        let (name, public_key) = ("ada".to_owned(), public_key.to_owned());
        key_pair(&ImportKeyPairRequest { name, public_key, ..ImportKeyPairRequest::default() })
    }

    #[test]
    fn key_is_kept_as_its_owner_has_it() {
        assert_eq!(of(&format!("{KEY}\n")).unwrap().public_key, KEY);
        let bare = KEY.strip_suffix(" ada@example").unwrap();
        assert_eq!(of(bare).unwrap().public_key, bare);
    }

    #[test]
    fn private_key_is_refused_without_showing_it() {
        let other = KEY.replacen("ssh-ed25519", "ssh-rsa", 1);
        let several = format!("{KEY}\n{KEY}");
        for wrong in [
            "",
            "-----BEGIN OPENSSH PRIVATE KEY-----\nb3BlbnNzaC1rZXktdjEAAAAA\n",
            &other,
            &several,
            "ssh-ed25519 AAAA",
            "ssh-dss AAAAB3NzaC1kc3M=",
        ] {
            let refused = refusal(of(wrong));
            let expected = format!("public_key: a text of {} bytes is not accepted", wrong.trim().len());
            assert!(refused.starts_with(&expected) && !refused.contains("b3Blb"), "{refused}");
        }
    }

    #[test]
    fn key_is_read_as_people_save_it_but_never_in_part() {
        let encoded = STANDARD.encode([b"\0\0\0\x0bssh-ed25519\0\0\0\x20".as_slice(), &[7; 32]].concat());
        let (line, (first, second)) = (format!("ssh-ed25519 {encoded}"), encoded.split_at(40));
        let putty = format!(
            "---- BEGIN SSH2 PUBLIC KEY ----\r\nComment: one \\\r\ntwo\r\n{first}\r\n{second}\r\n---- END SSH2 PUBLIC KEY ----\r\n"
        );
        for saved in [format!("\u{feff}{line}\r\n"), line.replace(' ', "\t"), putty] {
            assert_eq!(public_key(&saved).unwrap(), line);
        }
        assert!((0..line.len()).all(|length| public_key(&line[..length]).is_err()));
    }
}
