//! The `[acme]` section, in which the operator chooses the CA. Projects cannot choose it, or they could make
//! this process connect to any host.

use std::{fs, path::PathBuf};

use http::{Uri, uri::Scheme};
use photon_runtime::{ConfigError, StartError};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring::default_provider,
    pki_types::{CertificateDer, pem::PemObject as _},
};
use serde::{Deserialize, Serialize};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const CA_CONFIG_KEY: &str = "acme.ca";
/// ACME contacts are URLs.
const MAILTO: &str = "mailto:";

/// The `[acme]` configuration section.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AcmeConfig {
    /// The URL of the CA's directory. Defaults to Let's Encrypt.
    pub directory: String,
    /// The operator's email address, for notices from the CA.
    pub contact: Option<String>,
    /// A PEM file with the root certificates for verifying the CA's server. Defaults to the system's trust
    /// store.
    pub ca: Option<PathBuf>,
}

impl Default for AcmeConfig {
    fn default() -> Self {
        Self { directory: LETS_ENCRYPT.to_owned(), contact: None, ca: None }
    }
}

impl AcmeConfig {
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        let is_https = self.directory.parse::<Uri>().is_ok_and(|url| url.scheme() == Some(&Scheme::HTTPS));
        if !is_https {
            let accepted = format!("the URL of a CA's directory, such as {LETS_ENCRYPT}");
            return Err(ConfigError::invalid("acme.directory", format!("{:?}", self.directory), accepted));
        }
        let is_address = |contact: &String| contact.contains('@') && !contact.contains(char::is_whitespace);
        match self.contact.as_ref().filter(|contact| !is_address(contact)) {
            Some(contact) => {
                let accepted = "a mail address, such as \"ops@example.org\"";
                Err(ConfigError::invalid("acme.contact", format!("{contact:?}"), accepted))
            }
            None => Ok(()),
        }
    }

    /// Checks that the root certificate file can be loaded.
    pub(crate) fn check_files(&self) -> Result<(), ConfigError> {
        self.roots().map(drop)
    }

    /// The contact as a URL.
    pub(super) fn contact(&self) -> Option<String> {
        let contact = self.contact.as_ref()?;
        Some(format!("{MAILTO}{}", contact.strip_prefix(MAILTO).unwrap_or(contact)))
    }

    /// The TLS configuration for connections to the CA.
    pub(super) fn tls(&self) -> Result<ClientConfig, StartError> {
        let config = ClientConfig::builder_with_provider(default_provider().into());
        let config = config.with_safe_default_protocol_versions()?;
        Ok(config.with_root_certificates(self.roots()?).with_no_client_auth())
    }

    fn roots(&self) -> Result<RootCertStore, ConfigError> {
        let mut roots = RootCertStore::empty();
        let Some(file) = &self.ca else {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            return Ok(roots);
        };
        let invalid = |reason: String| ConfigError::file(CA_CONFIG_KEY, file, reason, None);
        let pem = fs::read(file).map_err(|source| ConfigError::unreadable(CA_CONFIG_KEY, file, source))?;
        for certificate in CertificateDer::pem_slice_iter(&pem) {
            let certificate = certificate.map_err(|error| invalid(error.to_string()))?;
            roots.add(certificate).map_err(|error| invalid(error.to_string()))?;
        }
        if roots.is_empty() { Err(invalid("no PEM certificate found".to_owned())) } else { Ok(roots) }
    }
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;

    use super::*;
    use crate::certificates::examples::{ca, self_signed};

    #[test]
    fn directory_must_be_https_and_ca_file_must_hold_roots() {
        AcmeConfig::default().check().unwrap();
        for invalid in ["", "ca.example", "http://ca.example/directory", "https://"] {
            let config = AcmeConfig { directory: invalid.to_owned(), ..AcmeConfig::default() };
            assert!(config.check().unwrap_err().to_string().contains("acme.directory"), "{invalid}");
        }
        let file = NamedTempFile::new().unwrap();
        let config = AcmeConfig { ca: Some(file.path().to_owned()), ..AcmeConfig::default() };
        assert!(config.check_files().unwrap_err().to_string().contains("no PEM certificate"));
        fs::write(file.path(), ca("Root", None).pem()).unwrap();
        assert_eq!(config.roots().unwrap().len(), 1);
        fs::write(file.path(), self_signed(&["a.example"]).1).unwrap();
        assert!(config.check_files().is_err());
    }

    #[test]
    fn contact_is_a_mail_address() {
        for contact in ["ops@example.org", "mailto:ops@example.org"] {
            let config = AcmeConfig { contact: Some(contact.to_owned()), ..AcmeConfig::default() };
            config.check().unwrap();
            assert_eq!(config.contact().unwrap(), "mailto:ops@example.org");
        }
        let config = AcmeConfig { contact: Some("ops".to_owned()), ..AcmeConfig::default() };
        assert!(config.check().unwrap_err().to_string().contains("acme.contact"));
    }
}
