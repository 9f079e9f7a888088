//! The operator's choice of a CA: a record that the API sets, or else the `[acme]` section. Projects cannot
//! choose it, or they could make this process connect to any host.

use std::{fs, path::PathBuf};

use fiberlb_proto::v1::EnableAcmeRequest;
use http::{Uri, uri::Scheme};
use photon_runtime::{
    ConfigError, StartError,
    https::{self, client_config, system_roots},
};
use rustls::{ClientConfig, RootCertStore};
use serde::{Deserialize, Serialize};

use crate::{
    metadata::acme::AcmeCaRecord,
    spec::{InvalidField, quoted},
};

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const ROOTS_BYTES_MAX: usize = 256 << 10;
const TEXT_BYTES_MAX: usize = 1_024;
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
        if !is_https_url(&self.directory) {
            let accepted = format!("the URL of a CA's directory, such as {LETS_ENCRYPT}");
            return Err(ConfigError::invalid("acme.directory", format!("{:?}", self.directory), accepted));
        }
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
        Ok(client_config(self.roots()?.into())?)
    }

    fn roots(&self) -> Result<RootCertStore, ConfigError> {
        let Some(file) = &self.ca else { return Ok(system_roots()) };
        let pem = fs::read(file).map_err(|source| ConfigError::unreadable(CA_CONFIG_KEY, file, source))?;
        parse_roots(&pem).map_err(|reason| ConfigError::file(CA_CONFIG_KEY, file, reason, None))
    }
}

impl AcmeCaRecord {
    /// Validates a request and merges it into this record.
    pub(crate) fn updated(mut self, request: &EnableAcmeRequest) -> Result<Self, InvalidField> {
        self.directory = request.directory.clone().unwrap_or(self.directory);
        if self.directory.is_empty() {
            self.directory = LETS_ENCRYPT.to_owned();
        }
        if self.directory.len() > TEXT_BYTES_MAX || !is_https_url(&self.directory) {
            let accepted = format!("the URL of a CA's directory, such as {LETS_ENCRYPT}");
            return Err(InvalidField::new("directory", quoted(&self.directory), accepted));
        }
        self.contact = request.contact.clone().or(self.contact).filter(|contact| !contact.is_empty());
        if let Some(contact) = &self.contact
            && (contact.len() > TEXT_BYTES_MAX || !is_address(contact))
        {
            return Err(InvalidField::new("contact", quoted(contact), "an address such as ops@example.org"));
        }
        if let Some(pem) = &request.roots {
            self.roots = canonical_roots(pem)?;
        }
        Ok(self)
    }

    pub(super) fn config(&self) -> AcmeConfig {
        AcmeConfig { directory: self.directory.clone(), contact: self.contact.clone(), ca: None }
    }

    /// The TLS configuration for connections to the CA.
    pub(super) fn tls(&self) -> Result<ClientConfig, String> {
        let roots = if self.roots.is_empty() { system_roots() } else { parse_roots(self.roots.as_bytes())? };
        client_config(roots.into()).map_err(|error| error.to_string())
    }
}

/// Keeps only the certificates, because the file may also hold a key and the roots are public.
fn canonical_roots(pem: &str) -> Result<String, InvalidField> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    if pem.is_empty() {
        return Ok(String::new());
    }
    let reject = |reason: &str| {
        InvalidField::new("roots", "this file", format!("at most 256 KiB of PEM certificates ({reason})"))
    };
    if pem.len() > ROOTS_BYTES_MAX {
        return Err(reject("it is too large"));
    }
    let bodies = pem.split(BEGIN).skip(1).filter_map(|block| block.split_once(END));
    let roots: String = bodies.flat_map(|(body, _)| [BEGIN, body, END, "\n"]).collect();
    parse_roots(roots.as_bytes()).map_err(|reason| reject(&reason))?;
    Ok(roots)
}

fn is_https_url(text: &str) -> bool {
    text.parse::<Uri>().is_ok_and(|url| url.scheme() == Some(&Scheme::HTTPS))
}

fn is_address(contact: &str) -> bool {
    contact.contains('@') && !contact.contains(char::is_whitespace)
}

fn parse_roots(pem: &[u8]) -> Result<RootCertStore, String> {
    let roots = https::parse_roots(pem).map_err(|error| error.to_string())?;
    if roots.is_empty() { Err("no PEM certificate found".to_owned()) } else { Ok(roots) }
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
