//! Parses a certificate far enough to identify its key and reissue it. The signature is not verified here.

use std::net::IpAddr;

use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use sha2::{Digest as _, Sha256};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use super::{Leaf, PkiError, Validity, names};
use crate::identity::Identity;

/// The identity, key, names and expiry of a parsed certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certified {
    /// The process's identity, or `None` for a user certificate.
    pub identity: Option<Identity>,
    /// The public key (SubjectPublicKeyInfo, DER).
    pub public_key: Vec<u8>,
    /// The [`sha256_hex`] of the public key.
    pub key_sha256: String,
    /// The expiry time, in seconds since the Unix epoch.
    pub expires_unix_s: u64,
    starts_unix_s: u64,
    subject: Vec<u8>,
    dns_names: Vec<String>,
    addresses: Vec<IpAddr>,
}

impl Certified {
    /// Parses the first certificate in a PEM text.
    ///
    /// # Errors
    /// [`PkiError::Unreadable`]
    pub fn of_pem(text: &str) -> Result<Self, PkiError> {
        let der = CertificateDer::from_pem_slice(text.as_bytes()).map_err(|_detail| PkiError::Unreadable)?;
        Self::from_der(&der)
    }

    /// Whether the certificate is valid for this address.
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.contains(&address)
    }

    pub(crate) fn from_der(der: &[u8]) -> Result<Self, PkiError> {
        let (_, certificate) = parse_x509_certificate(der).map_err(|_detail| PkiError::Unreadable)?;
        let mut dns_names = Vec::new();
        let mut addresses = Vec::new();
        let names = certificate.subject_alternative_name().ok().flatten();
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => dns_names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => addresses.extend(parse_address(bytes)),
                _ => {}
            }
        }
        let public_key = certificate.public_key().raw.to_vec();
        Ok(Self {
            identity: Identity::of_certificate(der).ok(),
            key_sha256: sha256_hex(&public_key),
            public_key,
            expires_unix_s: u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or_default(),
            starts_unix_s: u64::try_from(certificate.validity().not_before.timestamp()).unwrap_or_default(),
            subject: certificate.subject().as_raw().to_vec(),
            dns_names,
            addresses,
        })
    }

    /// Whether the validity period includes this time, in seconds since the Unix epoch.
    pub fn is_valid_at(&self, unix_s: u64) -> bool {
        (self.starts_unix_s..=self.expires_unix_s).contains(&unix_s)
    }

    /// Whether a renewal would change the DNS names, as for a FlareDB certificate without its shared name.
    pub fn has_outdated_names(&self) -> bool {
        let Some(identity) = &self.identity else { return false };
        names::dns_names(identity, &self.dns_names) != self.dns_names
    }

    pub(super) fn has_subject_and_key_of(&self, other: &Self) -> bool {
        self.subject == other.subject && self.public_key == other.public_key
    }

    /// Returns a [`Leaf`] with the same names and a new validity period, or `None` for a user certificate.
    pub fn renewal_leaf(&self, validity: Validity) -> Option<Leaf> {
        let dns_names = self.dns_names.clone();
        let addresses = self.addresses.clone();
        Some(Leaf { identity: self.identity.clone()?, dns_names, addresses, validity })
    }
}

/// Returns the SHA-256 hash in hexadecimal. Records and rosters identify public keys and secrets by it.
pub fn sha256_hex(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn parse_address(bytes: &[u8]) -> Option<IpAddr> {
    let ipv4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    ipv4.or_else(|_other| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::pki::{certify, create_ca, issue, issue_to_person};

    #[test]
    fn renewed_certificate_differs_only_in_validity() {
        let ca = create_ca("photon", Validity::days(1).unwrap()).unwrap();
        let leaf = Leaf {
            identity: Identity::new("photon", "flaredb", "2").unwrap(),
            dns_names: vec!["db2".to_owned(), names::FLAREDB_NAME.to_owned()],
            addresses: vec!["10.0.0.2".parse().unwrap(), "fd00::2".parse().unwrap()],
            validity: Validity::days(1).unwrap(),
        };
        let old = Certified::of_pem(&issue(&ca, &leaf).unwrap().cert_pem).unwrap();
        assert_eq!((&old.dns_names, &old.addresses), (&leaf.dns_names, &leaf.addresses));
        let renewal = old.renewal_leaf(Validity::lasting(Duration::from_secs(60))).unwrap();
        let new = Certified::of_pem(&certify(&ca, &renewal, &old.public_key).unwrap()).unwrap();
        assert!(new.expires_unix_s < old.expires_unix_s);
        assert_eq!(
            Certified { expires_unix_s: old.expires_unix_s, starts_unix_s: old.starts_unix_s, ..new },
            old
        );
        let user = issue_to_person(&ca, "ada", leaf.validity).unwrap();
        assert!(Certified::of_pem(&user.cert_pem).unwrap().renewal_leaf(leaf.validity).is_none());
        assert!(Certified::of_pem(&ca.key_pem).is_err());
    }
}
