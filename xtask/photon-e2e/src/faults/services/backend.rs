//! The services' metadata backend and their identities in it.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use metadata_store::{Backend, Credentials, MetadataConfig, Namespace, OpenError};
use photon_runtime::client::{ClientTls, CredentialFiles};

use super::{forms::Form, records::Records};
use crate::{
    faults::{cluster::Plan, load::TIMEOUT},
    wait::Timeout,
};

/// The certificate of a service is for the machine that the clients are on.
const HOST: &str = "127.0.0.1";

/// A place for the records of all services.
#[derive(Clone, Debug)]
pub(in crate::faults) struct Home {
    /// Makes their certificates.
    pub(in crate::faults) plan: Plan,
    /// What keeps the records.
    pub(in crate::faults) backend: Backend,
    /// Its nodes.
    pub(in crate::faults) endpoints: Vec<String>,
    /// Of the embedded backend: the folder of all services' folders.
    pub(in crate::faults) folder: Option<PathBuf>,
}

impl Home {
    /// What a service's configuration says of its metadata.
    pub(super) fn config(&self, namespace: Namespace) -> MetadataConfig {
        MetadataConfig {
            backend: self.backend,
            endpoints: self.endpoints.clone(),
            data_dir: self.folder.as_ref().map(|folder| folder.join(namespace.name)),
            timeout_ms: u64::try_from(TIMEOUT.as_millis()).unwrap_or(u64::MAX),
            ..MetadataConfig::default()
        }
    }

    /// Issues a service's certificate.
    ///
    /// # Errors
    /// When `photon` refuses.
    pub(super) fn identity(&self, service: &str) -> Result<CredentialFiles> {
        let files = self.plan.identity(service, 1);
        if files.identity.as_ref().is_some_and(|(certificate, _)| !certificate.exists()) {
            self.plan.issue_for(service, 1, HOST)?;
        }
        Ok(files)
    }

    /// A service's records.
    ///
    /// # Errors
    /// When the cluster does not let the service have them, or another process has the folder.
    pub(super) async fn records(&self, form: Form) -> Result<Records> {
        let ClientTls { ca_pem, identity_pem, .. } = ClientTls::read(&self.identity(form.namespace.name)?)?;
        let credentials = Credentials { ca_pem, identity_pem, ..Credentials::default() };
        let (config, patience) = (self.config(form.namespace), Timeout::new("the store", STARTED_AT_MOST));
        loop {
            match metadata_store::open(&config, form.namespace, credentials.clone()).await {
                Ok(store) => return Ok(Records { store, form }),
                // It passes by itself.
                Err(OpenError::Store(error)) => {
                    patience.look_again().await.with_context(|| format!("it says: {error}"))?;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// How long a service may take to be there.
pub(super) const STARTED_AT_MOST: Duration = Duration::from_secs(30);
