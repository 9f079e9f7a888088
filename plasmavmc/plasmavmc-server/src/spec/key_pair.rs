//! Public keys of SSH, as people bring them.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use plasmavmc_proto::v1::ImportKeyPairRequest;

use super::{Invalid, needed_name, text_within};
use crate::metadata::records::{KeyPairRecord, Stamp};

/// An RSA key of 16,384 bits has less than half of it.
const KEY_BYTES_MAX: usize = 8_192;
/// Those that OpenSSH takes from users.
const ALGORITHMS: [&str; 7] = [
    "ssh-ed25519",
    "ssh-rsa",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "sk-ssh-ed25519@openssh.com",
    "sk-ecdsa-sha2-nistp256@openssh.com",
];

pub(crate) fn key_pair(request: &ImportKeyPairRequest) -> Result<KeyPairRecord, Invalid> {
    Ok(KeyPairRecord {
        public_key: public_key(&request.public_key)?,
        name: needed_name(&request.name)?,
        stamp: Stamp::default(),
    })
}

/// A public key as `authorized_keys` has it, without options.
pub(super) fn public_key(text: &str) -> Result<String, Invalid> {
    let key = text.trim();
    // Who takes the wrong file gives us the private key. It is not shown, wherever the error goes.
    let refused = || {
        let found = format!("a text of {} bytes", key.len());
        Invalid::new("public_key", found, "a public key of SSH, such as what is in ~/.ssh/id_ed25519.pub")
    };
    let mut parts = key.split(' ');
    let (algorithm, data) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let data = STANDARD.decode(data).map_err(|_no_base64| refused())?;
    if !ALGORITHMS.contains(&algorithm) || !names(&data, algorithm) {
        return Err(refused());
    }
    text_within("public_key", key, KEY_BYTES_MAX).map_err(|_too_much| refused())
}

/// A key begins with the name of its algorithm, behind the length of that (RFC 4253 §6.6).
fn names(data: &[u8], algorithm: &str) -> bool {
    let Some((length, rest)) = data.split_first_chunk::<4>() else { return false };
    usize::try_from(u32::from_be_bytes(*length)) == Ok(algorithm.len())
        && rest.starts_with(algorithm.as_bytes())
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
}
