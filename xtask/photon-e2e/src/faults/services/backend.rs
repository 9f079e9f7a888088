//! The services' metadata backend and their identities in it.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use metadata_store::{Backend, Credentials, MetadataConfig, Namespace, OpenError};
use photon_runtime::client::{ClientTls, CredentialFiles};

use super::{records::ServiceStore, schemas::ServiceSchema};
use crate::{
    faults::{cluster::Plan, load::TIMEOUT},
    wait::Timeout,
};

/// The address in the services' certificates. Services run on the same host as the clients.
const HOST: &str = "127.0.0.1";

/// The metadata store that all services use.
#[derive(Clone, Debug)]
pub(in crate::faults) struct MetadataBackend {
    /// Issues the services' certificates.
    pub(in crate::faults) plan: Plan,
    pub(in crate::faults) backend: Backend,
    pub(in crate::faults) endpoints: Vec<String>,
    /// For the embedded backend, the parent of the services' data directories.
    pub(in crate::faults) data_dir: Option<PathBuf>,
}

impl MetadataBackend {
    /// A service's `metadata` configuration section.
    pub(super) fn config(&self, namespace: Namespace) -> MetadataConfig {
        MetadataConfig {
            backend: self.backend,
            endpoints: self.endpoints.clone(),
            data_dir: self.data_dir.as_ref().map(|dir| dir.join(namespace.name)),
            timeout_ms: u64::try_from(TIMEOUT.as_millis()).unwrap_or(u64::MAX),
            ..MetadataConfig::default()
        }
    }

    /// Returns a service's credential files, issuing its certificate on first use.
    pub(super) fn identity(&self, service: &str) -> Result<CredentialFiles> {
        let files = self.plan.identity(service, 1);
        if files.identity.as_ref().is_some_and(|(certificate, _)| !certificate.exists()) {
            self.plan.issue_for(service, 1, HOST)?;
        }
        Ok(files)
    }

    /// Opens a service's metadata store. An embedded store can be opened only after the service has stopped.
    pub(super) async fn records(&self, schema: ServiceSchema) -> Result<ServiceStore> {
        let ClientTls { ca_pem, identity_pem, .. } = ClientTls::read(&self.identity(schema.namespace.name)?)?;
        let credentials = Credentials { ca_pem, identity_pem, ..Credentials::default() };
        let config = self.config(schema.namespace);
        let timeout = Timeout::new("the store", START_TIMEOUT);
        loop {
            match metadata_store::open(&config, schema.namespace, credentials.clone()).await {
                Ok(store) => return Ok(ServiceStore { store, schema }),
                // Store errors are transient.
                Err(OpenError::Store(error)) => {
                    timeout.tick().await.with_context(|| format!("last error: {error}"))?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// The time allowed for a service to start.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(30);
