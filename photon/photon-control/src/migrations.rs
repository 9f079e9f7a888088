//! Polls ChainFire for completed migrations, so that a node that was down catches up by itself.
//!
//! This service may not write configuration files, so it leaves a request for the node's supervisor.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs,
    time::Duration,
};

use metadata_store::{
    Cause, Credentials, Namespace, SERVICES,
    maintenance::{ChainFireAdmin, GateState},
};
use photon_cluster::backends::{
    MIGRATED_SERVICES_FILE, config_file, format_service_list, services_on_chainfire,
};
use photon_runtime::{errors::chain, next_tick};

use crate::{CredentialStore, JoinConfig};

const POLL_INTERVAL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(10);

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
