//! Proof of possession of a private key, for a client that cannot authenticate by TLS because its certificate
//! has expired.

use rcgen::{KeyPair, SigningKey as _};
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use x509_parser::{prelude::FromDer as _, x509::SubjectPublicKeyInfo};

use super::PkiError;

/// Signs a message with a key from [`create_key`](super::create_key).
///
/// # Errors
/// If `key_pem` is not a valid private key.
pub fn prove(key_pem: &str, message: &[u8]) -> Result<Vec<u8>, PkiError> {
    Ok(KeyPair::from_pem(key_pem)?.sign(message)?)
}

/// Verifies a signature from [`prove`] against a key in the format of [`public_key`](super::public_key).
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
    fn signature_is_bound_to_key_and_message() {
        let key = create_key().unwrap();
        let other = create_key().unwrap();
        let public = public_key(&key).unwrap();
        let signature = prove(&key, b"now").unwrap();
        assert!(is_proof(&public, b"now", &signature));
        assert!(!is_proof(&public, b"then", &signature));
        assert!(!is_proof(&public_key(&other).unwrap(), b"now", &signature));
        assert!(!is_proof(b"no key", b"now", &signature));
    }
}
