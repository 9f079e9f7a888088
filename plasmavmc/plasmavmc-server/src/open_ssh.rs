//! Encodes new Ed25519 keys in OpenSSH's format (`PROTOCOL.key`), without a passphrase. This module does no
//! I/O.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use sha2::{Digest as _, Sha256};

const ALGORITHM: &[u8] = b"ssh-ed25519";
const MAGIC: &[u8] = b"openssh-key-v1\0";
const LINE_CHARS: usize = 70;
/// The private section is padded to a multiple of this size.
const BLOCK_BYTES: usize = 8;

/// A newly generated SSH key pair.
pub(crate) struct KeyPair {
    /// In `authorized_keys` format.
    pub(crate) public: String,
    /// The content of an OpenSSH private key file.
    pub(crate) private: String,
}

impl KeyPair {
    /// Derives a key pair from a secret random `seed`. Returns `None` if the seed is rejected, which does not
    /// happen in practice.
    pub(crate) fn new(seed: &[u8; 32], comment: &str) -> Option<Self> {
        let key = Ed25519KeyPair::from_seed_unchecked(seed).ok()?;
        let public = key.public_key().as_ref();
        let public_blob = [ssh_string(ALGORITHM)?, ssh_string(public)?].concat();
        // The check value is stored twice, so that a reader can detect a wrong passphrase.
        let check = &Sha256::digest(public)[..4];
        let private_key = [&seed[..], public].concat();
        let private_fields = [ssh_string(&private_key)?, ssh_string(comment.as_bytes())?].concat();
        let mut private_section = [check, check, &public_blob, &private_fields].concat();
        let padding_len = private_section.len().next_multiple_of(BLOCK_BYTES) - private_section.len();
        private_section.extend((1..=u8::MAX).take(padding_len));
        let cipher_and_kdf = [ssh_string(b"none")?, ssh_string(b"none")?, ssh_string(b"")?].concat();
        let key_count = 1_u32.to_be_bytes();
        let encoded =
            [MAGIC, &cipher_and_kdf, &key_count, &ssh_string(&public_blob)?, &ssh_string(&private_section)?]
                .concat();
        Some(Self {
            public: format!("ssh-ed25519 {} {comment}", STANDARD.encode(public_blob)),
            private: pem(&encoded),
        })
    }
}

/// Encodes `bytes` as a length-prefixed SSH string (RFC 4251 §5).
fn ssh_string(bytes: &[u8]) -> Option<Vec<u8>> {
    let length = u32::try_from(bytes.len()).ok()?;
    Some([&length.to_be_bytes()[..], bytes].concat())
}

fn pem(encoded: &[u8]) -> String {
    let mut text = "-----BEGIN OPENSSH PRIVATE KEY-----\n".to_owned();
    for (index, char) in STANDARD.encode(encoded).chars().enumerate() {
        if index > 0 && index % LINE_CHARS == 0 {
            text.push('\n');
        }
        text.push(char);
    }
    text.push_str("\n-----END OPENSSH PRIVATE KEY-----\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `ssh-keygen -y` accepts this key and prints the public key that the test expects.
    const PRIVATE: &str = "-----BEGIN OPENSSH PRIVATE KEY-----
b3BlbnNzaC1rZXktdjEAAAAABG5vbmUAAAAEbm9uZQAAAAAAAAABAAAAMwAAAAtzc2gtZW
QyNTUxOQAAACDqSmxj4pxSCr71UHsTLsX5lUd2rr6+e5JCHuppFEbSLAAAAIj+gSwS/oEs
EgAAAAtzc2gtZWQyNTUxOQAAACDqSmxj4pxSCr71UHsTLsX5lUd2rr6+e5JCHuppFEbSLA
AAAEAHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHB+pKbGPinFIKvvVQexMuxfmV
R3auvr57kkIe6mkURtIsAAAAA2FkYQEC
-----END OPENSSH PRIVATE KEY-----
";

    #[test]
    fn key_pair_matches_openssh_format() {
        let key_pair = KeyPair::new(&[7; 32], "ada").unwrap();
        assert_eq!(key_pair.private, PRIVATE);
        let public = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOpKbGPinFIKvvVQexMuxfmVR3auvr57kkIe6mkURtIs ada";
        assert_eq!(key_pair.public, public);
    }
}
