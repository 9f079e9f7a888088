//! The DNS name that a service's certificates share, so that a client can verify any of its processes.
//!
//! **Invariant**: a certificate's identity alone decides whether it has a name in the reserved domain.

use crate::identity::Identity;

/// The DNS name that every FlareDB certificate has, and no other.
pub const FLAREDB_NAME: &str = "flaredb.photon.invalid";
/// No host has a name under `invalid` (RFC 6761 §6.4).
const RESERVED_SUFFIX: &str = ".photon.invalid";

/// Whether a name is in the domain of [`FLAREDB_NAME`], as is every wildcard that matches it.
pub fn is_reserved_name(name: &str) -> bool {
    name.trim_end_matches('.').to_ascii_lowercase().ends_with(RESERVED_SUFFIX)
}

/// Returns the DNS names of a certificate: the requested ones that are not reserved, and its service's.
pub(super) fn dns_names<'a>(identity: &Identity, requested: &'a [String]) -> Vec<&'a str> {
    let shared = (identity.service == "flaredb").then_some(FLAREDB_NAME);
    let allowed = requested.iter().map(String::as_str).filter(|name| !is_reserved_name(name));
    allowed.chain(shared).collect()
}

#[cfg(test)]
mod tests {
    use rustls::{client::verify_server_name, server::ParsedCertificate};
    use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject as _};

    use super::*;
    use crate::pki::{self, Certified, Leaf, Validity};

    #[test]
    fn only_flaredb_certificates_have_its_name() {
        let validity = Validity::days(1).unwrap();
        let ca = pki::create_ca("photon", validity).unwrap();
        let flaredb = ServerName::try_from(FLAREDB_NAME).unwrap();
        let requests = [
            "db1.example.org",
            FLAREDB_NAME,
            "FlareDB.Photon.Invalid",
            "flaredb.photon.invalid.",
            "*.photon.invalid",
            "f*.photon.invalid",
        ];
        for service in ["flaredb", "chainfire", "flaredb-1", "FlareDB"] {
            for name in requests {
                let identity = Identity::new("photon", service, FLAREDB_NAME).unwrap();
                let dns_names = vec![name.to_owned()];
                let leaf = Leaf { identity, dns_names, addresses: Vec::new(), validity };

                let pem = pki::issue(&ca, &leaf).unwrap().cert_pem;

                let der = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
                let verified = verify_server_name(&ParsedCertificate::try_from(&der).unwrap(), &flaredb);
                assert_eq!(verified.is_ok(), service == "flaredb", "{service} asked for {name}");
                let certified = Certified::of_pem(&pem).unwrap();
                assert!(!certified.has_outdated_names());
                let names = certified.renewal_leaf(validity).unwrap().dns_names;
                let has_request = names.iter().any(|other| other == name && other != FLAREDB_NAME);
                assert_eq!(has_request, name == "db1.example.org", "{service} asked for {name}");
            }
        }
    }
}
