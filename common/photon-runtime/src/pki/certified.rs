//! Parses a certificate far enough to identify its key and reissue it. The signature is not verified here.

use std::net::IpAddr;

use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use sha2::{Digest as _, Sha256};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use super::{Leaf, PkiError, Validity};
use crate::identity::Identity;

/// What a certificate says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certified {
    /// Which process it names; a person's names none.
    pub identity: Option<Identity>,
    /// Its key (SubjectPublicKeyInfo, DER).
    pub public_key: Vec<u8>,
    /// [`sha256_hex`] of that.
    pub key_sha256: String,
    /// When it expires, in seconds since 1970.
    pub expires_unix_s: u64,
    dns_names: Vec<String>,
    addresses: Vec<IpAddr>,
}

impl Certified {
    /// Reads the first certificate of a text.
    ///
    /// # Errors
    /// [`PkiError::Unreadable`]
    pub fn of_pem(text: &str) -> Result<Self, PkiError> {
        Self::of_der(
            &CertificateDer::from_pem_slice(text.as_bytes()).map_err(|_detail| PkiError::Unreadable)?,
        )
    }

    pub(crate) fn of_der(der: &[u8]) -> Result<Self, PkiError> {
        let (_, certificate) = parse_x509_certificate(der).map_err(|_detail| PkiError::Unreadable)?;
        let (mut dns_names, mut addresses) = (Vec::new(), Vec::new());
        let names = certificate.subject_alternative_name().ok().flatten();
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => dns_names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => addresses.extend(address(bytes)),
                _ => {}
            }
        }
        let public_key = certificate.public_key().raw.to_vec();
        Ok(Self {
            identity: Identity::of_certificate(der).ok(),
            key_sha256: sha256_hex(&public_key),
            public_key,
            expires_unix_s: u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or_default(),
            dns_names,
            addresses,
        })
    }

    /// The same names for another time; nothing for a person's certificate.
    pub fn again(&self, validity: Validity) -> Option<Leaf> {
        let (dns_names, addresses) = (self.dns_names.clone(), self.addresses.clone());
        Some(Leaf { identity: self.identity.clone()?, dns_names, addresses, validity })
    }
}

/// By what records and rosters name a public key or a secret: its SHA-256, in hexadecimal digits.
pub fn sha256_hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    four.or_else(|_other| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::pki::{certify, create_ca, issue, issue_to_person};

    #[test]
    fn certificate_that_is_issued_again_differs_in_its_time_alone() {
        let ca = create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let leaf = Leaf {
            identity: Identity::new("photon", "flaredb", "2").unwrap(),
            dns_names: vec!["db2".to_owned()],
            addresses: vec!["10.0.0.2".parse().unwrap(), "fd00::2".parse().unwrap()],
            validity: Validity::days(1).unwrap(),
        };
        let old = Certified::of_pem(&issue(&ca, &leaf).unwrap().cert_pem).unwrap();
        assert_eq!((&old.dns_names, &old.addresses), (&leaf.dns_names, &leaf.addresses));
        let again = old.again(Validity::lasting(Duration::from_secs(60))).unwrap();
        let new = Certified::of_pem(&certify(&ca, &again, &old.public_key).unwrap()).unwrap();
        assert!(new.expires_unix_s < old.expires_unix_s);
        assert_eq!(Certified { expires_unix_s: old.expires_unix_s, ..new }, old);
        let person = issue_to_person(&ca, "ada", leaf.validity).unwrap();
        assert!(Certified::of_pem(&person.cert_pem).unwrap().again(leaf.validity).is_none());
        assert!(Certified::of_pem(&ca.key_pem).is_err());
    }
}
