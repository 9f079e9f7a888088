//! Generates self-signed certificates and signing requests.

use rcgen::{CertificateParams, CustomExtension, DistinguishedName, DnType, Error, KeyPair};
use zeroize::Zeroizing;

use super::{Key, Pair};

/// The common name of self-signed certificates. It makes clear that no CA issued them.
const SELF_SIGNED_NAME: &str = "FiberLB, in place of a CA";

/// The length of a SHA-256 digest.
pub(crate) const DIGEST_BYTES: usize = 32;

impl Key {
    /// Generates an ECDSA P-256 key, which all clients and CAs support.
    pub(crate) fn generate() -> Result<Self, Error> {
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map(|key| Self::from_key_pair(&key))
    }

    fn from_key_pair(key: &KeyPair) -> Self {
        Self(Zeroizing::new(key.serialized_der().to_vec()))
    }

    /// Returns a certificate signing request for `hosts`: PKCS#10, in DER.
    pub(crate) fn signing_request(&self, hosts: &[String]) -> Result<Vec<u8>, Error> {
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&KeyPair::try_from(&self.0[..])?)?;
        Ok(request.der().to_vec())
    }
}

impl Pair {
    /// Creates a self-signed certificate to serve for `hosts` until a CA issues one.
    pub(crate) fn placeholder(hosts: &[String]) -> Result<Self, Error> {
        Self::self_signed(hosts, Vec::new())
    }

    /// Creates the TLS-ALPN-01 challenge certificate that proves control of `host` (RFC 8737 §3).
    pub(crate) fn acme_challenge(host: &str, digest: &[u8; DIGEST_BYTES]) -> Result<Self, Error> {
        Self::self_signed(&[host.to_owned()], vec![CustomExtension::new_acme_identifier(digest)])
    }

    fn self_signed(hosts: &[String], extensions: Vec<CustomExtension>) -> Result<Self, Error> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, SELF_SIGNED_NAME);
        params.custom_extensions = extensions;
        let certificate = params.self_signed(&key)?;
        Ok(Self { chain: vec![certificate.der().clone()], key: Key::from_key_pair(&key) })
    }
}

#[cfg(test)]
mod tests {
    use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer as _};

    use super::*;
    use crate::certificates::{CertificateInfo, Files};

    #[test]
    fn placeholder_covers_its_hosts_and_is_valid() {
        let hosts = ["a.example", "www.a.example"].map(str::to_owned);
        let placeholder = Pair::placeholder(&hosts).unwrap();
        let text = placeholder.pem();
        assert_eq!(CertificateInfo::from_pem(&text).dns_names, hosts);
        let files = Files { certificate: Some(text.as_bytes()), private_key: None };
        assert_eq!(Pair::new(files, Some(placeholder), 1_800_000_000).unwrap().chain.len(), 1);
    }

    #[test]
    fn signing_request_has_hosts_and_empty_subject() {
        let hosts = ["a.example".to_owned()];
        let der = Key::generate().unwrap().signing_request(&hosts).unwrap();
        let (_, request) = X509CertificationRequest::from_der(&der).unwrap();
        assert_eq!(request.certification_request_info.subject.iter().count(), 0);
        let text = String::from_utf8_lossy(&der).into_owned();
        assert!(text.contains("a.example"));
    }
}
