//! Shows that somebody has a private key, where TLS cannot: its certificate has expired.

use rcgen::{KeyPair, SigningKey as _};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use x509_parser::{prelude::FromDer as _, x509::SubjectPublicKeyInfo};

use super::PkiError;

/// Signs a message with a key that [`create_key`](super::create_key) has made.
///
/// # Errors
/// When it is no key.
pub fn prove(key_pem: &str, message: &[u8]) -> Result<Vec<u8>, PkiError> {
    Ok(KeyPair::from_pem(key_pem)?.sign(message)?)
}

/// Whether the holder of a public key, as [`public_key`](super::public_key) has it, has signed this message.
pub fn is_proof(public_key: &[u8], message: &[u8], signature: &[u8]) -> bool {
    SubjectPublicKeyInfo::from_der(public_key).is_ok_and(|(_, key)| {
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, key.subject_public_key.data);
        key.verify(message, signature).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::{create_key, public_key};

    #[test]
    fn signature_proves_one_key_and_one_message() {
        let (key, other) = (create_key().unwrap(), create_key().unwrap());
        let (public, signature) = (public_key(&key).unwrap(), prove(&key, b"now").unwrap());
        assert!(is_proof(&public, b"now", &signature));
        assert!(!is_proof(&public, b"then", &signature));
        assert!(!is_proof(&public_key(&other).unwrap(), b"now", &signature));
        assert!(!is_proof(b"no key", b"now", &signature));
    }
}
