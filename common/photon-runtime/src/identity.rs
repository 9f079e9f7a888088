//! The SPIFFE identity of a certificate: `spiffe://<cluster>/<service>/<node>`, its only URI name.
//!
//! A certificate with no URI name, or with several, is an error. There is no default identity.

use std::{fmt, str::FromStr};

use x509_parser::{extensions::GeneralName, parse_x509_certificate};

const SCHEME: &str = "spiffe://";
const SEGMENT_BYTES_MAX: usize = 63;

/// The identity of one process of a service. Displayed as its SPIFFE URI.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Identity {
    /// Name of the cloud.
    pub cluster: String,
    /// Name of the service, such as `flaredb`.
    pub service: String,
    /// Name of the node inside the service, such as `1`.
    pub node: String,
}

/// An error from reading or validating an identity.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The input is not a valid X.509 certificate.
    #[error("it is not an X.509 certificate")]
    NotACertificate,
    /// The certificate does not have exactly one URI name.
    #[error("it has {0} URI names; exactly one is needed, spiffe://<cluster>/<service>/<node>")]
    UriNames(usize),
    /// The URI is not an identity.
    #[error("its name {0:?} is not spiffe://<cluster>/<service>/<node>")]
    NotAnIdentity(String),
    /// The identity belongs to a different cluster.
    #[error("its identity {found} does not belong to cluster {cluster}")]
    OtherCluster {
        /// The certificate's identity.
        found: String,
        /// The expected cluster.
        cluster: String,
    },
}

impl Identity {
    /// Builds an identity from its segments.
    ///
    /// # Errors
    /// If a segment is empty, exceeds 63 bytes, or has characters other than letters, digits, `.`, `_` and
    /// `-`.
    pub fn new(cluster: &str, service: &str, node: &str) -> Result<Self, IdentityError> {
        format!("{SCHEME}{cluster}/{service}/{node}").parse()
    }

    /// Reads the identity from a DER-encoded certificate.
    ///
    /// # Errors
    /// If the certificate is malformed or does not have exactly one URI name that is a valid identity.
    pub fn of_certificate(der: &[u8]) -> Result<Self, IdentityError> {
        let (_, certificate) =
            parse_x509_certificate(der).map_err(|_detail| IdentityError::NotACertificate)?;
        let names =
            certificate.subject_alternative_name().map_err(|_detail| IdentityError::NotACertificate)?;
        let names = names.map(|extension| extension.value.general_names.as_slice()).unwrap_or_default();
        let uris = names.iter().filter_map(uri).collect::<Vec<_>>();
        match uris.as_slice() {
            [uri] => uri.parse(),
            _ => Err(IdentityError::UriNames(uris.len())),
        }
    }

    /// Returns the identity if it belongs to `cluster`.
    ///
    /// # Errors
    /// [`IdentityError::OtherCluster`]
    pub fn in_cluster(self, cluster: &str) -> Result<Self, IdentityError> {
        match self.cluster == cluster {
            true => Ok(self),
            false => {
                Err(IdentityError::OtherCluster { found: self.to_string(), cluster: cluster.to_owned() })
            }
        }
    }
}

fn uri<'a>(name: &GeneralName<'a>) -> Option<&'a str> {
    match name {
        GeneralName::URI(uri) => Some(uri),
        _ => None,
    }
}

/// Whether `text` is a valid segment of an identity.
pub(crate) fn is_segment(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=SEGMENT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
}

impl FromStr for Identity {
    type Err = IdentityError;

    fn from_str(text: &str) -> Result<Self, IdentityError> {
        let invalid = || IdentityError::NotAnIdentity(text.to_owned());
        let path = text.strip_prefix(SCHEME).ok_or_else(invalid)?;
        let parts = path.split('/').collect::<Vec<_>>();
        match parts.as_slice() {
            [cluster, service, node] if parts.iter().all(|part| is_segment(part)) => Ok(Self {
                cluster: (*cluster).to_owned(),
                service: (*service).to_owned(),
                node: (*node).to_owned(),
            }),
            _ => Err(invalid()),
        }
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}/{}", self.cluster, self.service, self.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_round_trips() {
        let identity = Identity::new("photon", "flaredb", "1").unwrap();
        assert_eq!(identity.to_string(), "spiffe://photon/flaredb/1");
        assert_eq!(identity.to_string().parse(), Ok(identity));
    }

    #[test]
    fn rejects_malformed_uris() {
        for text in [
            "",
            "https://photon/flaredb/1",
            "spiffe://photon/flaredb",
            "spiffe://photon/flaredb/1/2",
            "spiffe://photon//1",
            "spiffe://photon/flare db/1",
            "spiffe://photon/flaredb/%31",
        ] {
            assert_eq!(text.parse::<Identity>(), Err(IdentityError::NotAnIdentity(text.to_owned())));
        }
    }

    #[test]
    fn rejects_identity_from_other_cluster() {
        let identity = Identity::new("proton", "flaredb", "1").unwrap();
        assert!(matches!(identity.in_cluster("photon"), Err(IdentityError::OtherCluster { .. })));
    }
}
