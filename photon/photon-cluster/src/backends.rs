//! Reads the metadata backends of a node's services from their configuration files.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use metadata_store::{Backend, MetadataConfig, Namespace, SERVICES};
use serde::Deserialize;

use crate::CredentialError;

/// File in the credential directory that lists the services `photon up` configures for ChainFire, one per
/// line.
pub const CHAINFIRE_SERVICES_FILE: &str = "chainfire-services";
/// File in the credential directory that lists migrated services still configured for ChainFire, one per
/// line.
pub const MIGRATED_SERVICES_FILE: &str = "migrated-services";
/// Sent by joining nodes that understand [`CHAINFIRE_SERVICES_FILE`].
pub const SUPPORT_HEADER: &str = "photon-metadata-backends";

/// The settings of a service that locate its records.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct StoreSettings {
    /// The `[metadata]` section.
    pub metadata: MetadataConfig,
    registry: Registry,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct Registry {
    endpoints: Vec<String>,
}

impl StoreSettings {
    /// Reads a service's file in a configuration directory, if it exists.
    pub fn read(config_dir: &Path, service: &str) -> Result<Option<Self>, CredentialError> {
        let file = config_file(config_dir, service);
        match fs::read_to_string(&file).and_then(|text| Self::parse(&text)) {
            Ok(settings) => Ok(Some(settings)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(CredentialError::Unreadable { file, source }),
        }
    }

    /// Parses a configuration file. An error does not quote the file, which may hold secrets.
    pub fn parse(text: &str) -> io::Result<Self> {
        toml::from_str(text).map_err(|error| io::Error::other(error.message().to_owned()))
    }

    /// The client URLs of the cloud's own ChainFire.
    pub fn chainfire_urls(&self) -> &[String] {
        &self.registry.endpoints
    }

    /// Whether these endpoints belong to the cloud's own ChainFire, as opposed to an external cluster.
    pub fn is_own_chainfire(&self, endpoints: &[String]) -> bool {
        endpoints.iter().any(|endpoint| self.chainfire_urls().contains(endpoint))
    }

    /// Whether the backend is the cloud's own ChainFire.
    pub fn uses_own_chainfire(&self) -> bool {
        self.metadata.backend == Backend::Chainfire && self.is_own_chainfire(&self.metadata.endpoints)
    }
}

/// The path of a service's configuration file.
pub fn config_file(config_dir: &Path, service: &str) -> PathBuf {
    config_dir.join(format!("{service}.toml"))
}

/// The services that are configured for the cloud's own ChainFire.
pub fn services_on_chainfire(config_dir: &Path) -> Result<Vec<Namespace>, CredentialError> {
    let mut services = Vec::new();
    for service in SERVICES {
        let settings = StoreSettings::read(config_dir, service.name)?;
        if settings.is_some_and(|settings| settings.uses_own_chainfire()) {
            services.push(service);
        }
    }
    Ok(services)
}

/// Formats the contents of [`CHAINFIRE_SERVICES_FILE`] or [`MIGRATED_SERVICES_FILE`].
pub fn format_service_list(services: &[Namespace]) -> String {
    services.iter().flat_map(|service| [service.name, "\n"]).collect()
}
