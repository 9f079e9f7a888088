//! Generates self-signed certificates and signing requests.

use rcgen::{CertificateParams, CustomExtension, DistinguishedName, DnType, Error, KeyPair};
use zeroize::Zeroizing;

use super::{Key, Pair};

/// Whom our own certificates name, as nobody is to take them for a CA's.
const SIGNER: &str = "FiberLB, in place of a CA";

/// The length of a SHA-256.
pub(crate) const DIGEST_BYTES: usize = 32;

impl Key {
    /// A new one: ECDSA on P-256, which all clients and CAs know.
    pub(crate) fn generate() -> Result<Self, Error> {
        KeyPair::generate().map(|key| Self::of(&key))
    }

    fn of(key: &KeyPair) -> Self {
        Self(Zeroizing::new(key.serialized_der().to_vec()))
    }

    /// What a CA is sent that is to sign a certificate for these hosts: PKCS#10, in DER.
    pub(crate) fn request(&self, hosts: &[String]) -> Result<Vec<u8>, Error> {
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name = DistinguishedName::new();
        let request = params.serialize_request(&KeyPair::try_from(&self.0[..])?)?;
        Ok(request.der().to_vec())
    }
}

impl Pair {
    /// Stands in for the certificate of these hosts until a CA has signed one.
    pub(crate) fn placeholder(hosts: &[String]) -> Result<Self, Error> {
        Self::signed_by_us(hosts, Vec::new())
    }

    /// Tells a CA that a host is ours (RFC 8737 §3).
    pub(crate) fn answer(host: &str, digest: &[u8; DIGEST_BYTES]) -> Result<Self, Error> {
        Self::signed_by_us(&[host.to_owned()], vec![CustomExtension::new_acme_identifier(digest)])
    }

    fn signed_by_us(hosts: &[String], extensions: Vec<CustomExtension>) -> Result<Self, Error> {
        let (key, mut params) = (KeyPair::generate()?, CertificateParams::new(hosts)?);
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, SIGNER);
        params.custom_extensions = extensions;
        let certificate = params.self_signed(&key)?;
        Ok(Self { chain: vec![certificate.der().clone()], key: Key::of(&key) })
    }
}

#[cfg(test)]
mod tests {
    use x509_parser::{certification_request::X509CertificationRequest, prelude::FromDer as _};

    use super::*;
    use crate::certificates::{Facts, Files};

    #[test]
    fn placeholder_is_for_its_hosts_and_can_be_shown() {
        let hosts = ["a.example", "www.a.example"].map(str::to_owned);
        let made = Pair::placeholder(&hosts).unwrap();
        let text = made.pem();
        assert_eq!(Facts::read(&text).dns_names, hosts);
        let files = Files { certificate: Some(text.as_bytes()), private_key: None };
        assert_eq!(Pair::new(files, Some(made), 1_800_000_000).unwrap().chain.len(), 1);
    }

    #[test]
    fn request_names_the_hosts_and_nobody_else() {
        let hosts = ["a.example".to_owned()];
        let der = Key::generate().unwrap().request(&hosts).unwrap();
        let (_, request) = X509CertificationRequest::from_der(&der).unwrap();
        assert_eq!(request.certification_request_info.subject.iter().count(), 0);
        let text = String::from_utf8_lossy(&der).into_owned();
        assert!(text.contains("a.example"));
    }
}
