//! Reads the metadata backends of a node's services from their configuration files.
//!
//! Each node polls ChainFire for completed migrations, so a node that was down catches up by itself. This
//! service may not write configuration files, so it leaves a request for the node's supervisor.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use metadata_store::{
    Backend, Cause, Credentials, MetadataConfig, Namespace, SERVICES,
    maintenance::{ChainFireAdmin, GateState},
};
use photon_runtime::{errors::chain, next_tick};
use serde::Deserialize;

use crate::{CredentialError, CredentialStore, JoinConfig};

/// File in the credential directory that lists the services `photon up` configures for ChainFire, one per
/// line.
pub const CHAINFIRE_SERVICES_FILE: &str = "chainfire-services";
/// File in the credential directory that lists migrated services still configured for ChainFire, one per
/// line.
pub const MIGRATED_SERVICES_FILE: &str = "migrated-services";
/// Sent by joining nodes that understand [`CHAINFIRE_SERVICES_FILE`].
pub(crate) const SUPPORT_HEADER: &str = "photon-metadata-backends";

const POLL_INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(10);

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
pub(crate) fn services_on_chainfire(config_dir: &Path) -> Result<Vec<Namespace>, CredentialError> {
    let mut services = Vec::new();
    for service in SERVICES {
        let settings = StoreSettings::read(config_dir, service.name)?;
        if settings.is_some_and(|settings| settings.uses_own_chainfire()) {
            services.push(service);
        }
    }
    Ok(services)
}

pub(crate) fn format_service_list(services: &[Namespace]) -> String {
    services.iter().flat_map(|service| [service.name, "\n"]).collect()
}

/// Requests a new configuration for each service whose migration is complete.
pub(crate) struct MigrationWatcher {
    join: JoinConfig,
    endpoints: Vec<String>,
    credentials: Credentials,
    clients: BTreeMap<&'static str, ChainFireAdmin>,
    /// The texts of the configuration files when they were last found to use no ChainFire.
    unaffected_configs: Option<Vec<Option<Vec<u8>>>>,
}

impl MigrationWatcher {
    pub(crate) fn new(join: JoinConfig, endpoints: Vec<String>, credentials: Credentials) -> Self {
        Self { join, endpoints, credentials, clients: BTreeMap::new(), unaffected_configs: None }
    }

    pub(crate) async fn run(mut self) {
        let mut last_error = None;
        loop {
            next_tick(POLL_INTERVAL).await;
            let error = self.poll().await.err().map(|error| chain(&*error).to_string());
            if error.is_some() && error != last_error {
                tracing::warn!(error, "could not check for completed migrations");
            }
            last_error = error;
        }
    }

    async fn poll(&mut self) -> Result<(), Cause> {
        let read_config =
            |service: &Namespace| fs::read(config_file(&self.join.config_dir, service.name)).ok();
        let configs = Some(SERVICES.iter().map(read_config).collect());
        if configs == self.unaffected_configs {
            return Ok(());
        }
        let services = services_on_chainfire(&self.join.config_dir)?;
        self.unaffected_configs = configs.filter(|_| services.is_empty());
        let mut migrated = Vec::new();
        for service in services {
            let client = match self.clients.entry(service.name) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let endpoints = self.endpoints.clone();
                    let credentials = self.credentials.clone();
                    entry.insert(ChainFireAdmin::connect(endpoints, TIMEOUT, credentials, service).await?)
                }
            };
            if client.gate_state().await? == GateState::Migrated {
                migrated.push(service);
            }
        }
        if !migrated.is_empty() {
            let dir = CredentialStore::new(&self.join.credentials);
            dir.write(MIGRATED_SERVICES_FILE, format_service_list(&migrated).as_bytes())?;
        }
        Ok(())
    }
}
