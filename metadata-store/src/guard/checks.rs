//! Decides whether a process may start on a store that its identity does not vouch for, by looking for the
//! records elsewhere.

use std::{sync::Arc, time::Duration};

use flaredb_proto::limits::REVISION_GAP;
use tokio::{task::spawn_blocking, time::timeout};

use super::{
    ACCEPT_EMPTY_FILE, Contents, Identity, LastStore, StoreGuard, WrongDatabase, classify, describe,
    if_exists,
};
use crate::{
    Backend, Credentials, MetadataConfig, OpenError, Version, error::error_chain, open::require_store,
};

/// The longest wait for a cluster that the process is not known to have used.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl StoreGuard {
    /// Accepts a store that is not the remembered database, if that database is elsewhere and has no resources.
    pub(super) async fn check_replacement(
        &self,
        last: &LastStore,
        contents: Contents,
        refusal: WrongDatabase,
        credentials: &Credentials,
    ) -> Result<(), OpenError> {
        if last.metadata.location().is_same_store(&self.config.location()) {
            return Err(refusal.into());
        }
        let is_empty = !contents.has_resources;
        if is_empty {
            self.check_clusters(credentials).await?;
        }
        match self.probe(&last.metadata, credentials).await {
            Ok((previous, _)) if previous.has_resources && is_empty => {
                Err(self.empty_store_error(&last.metadata))
            }
            Ok((previous, Some(actual)))
                if !previous.has_resources
                    && last.identity.as_ref().is_some_and(|known| known.id == actual.id) =>
            {
                Ok(())
            }
            Err(error @ OpenError::Moved { .. }) if is_empty => Err(error),
            Err(error) if is_empty => Err(self.unverified_error(last, &error)),
            _ => Err(refusal.into()),
        }
    }

    /// Checks a store for a process that remembers no identity.
    pub(super) async fn check(
        &self,
        last: Option<&LastStore>,
        contents: Contents,
        credentials: &Credentials,
    ) -> Result<(), OpenError> {
        if contents.has_resources {
            return Ok(());
        }
        let Some(last) = last else {
            self.check_clusters(credentials).await?;
            return self.check_local_data(contents).await;
        };
        if !last.metadata.location().is_same_store(&self.config.location()) {
            self.check_clusters(credentials).await?;
            return self.check_previous(last, contents, credentials).await;
        }
        // The database may have been lost at the upgrade. ChainFire's revision does not show that.
        let is_unused = self.config.backend != Backend::Chainfire && contents.revision == Version::ABSENT;
        if is_unused && (last.had_resources || self.local_data_exists().await) {
            return Err(self.subject().empty_database().into());
        }
        Ok(())
    }

    /// Searches the cloud's other backends for the records. Unreachable clusters are ignored.
    async fn check_clusters(&self, credentials: &Credentials) -> Result<(), OpenError> {
        let registry = if self.registry.is_empty() { &self.config.registry } else { &self.registry };
        if registry.is_empty() {
            return Ok(());
        }
        let default = MetadataConfig::default;
        let clusters = [
            MetadataConfig { backend: Backend::Chainfire, endpoints: registry.clone(), ..default() },
            MetadataConfig { backend: Backend::Flaredb, registry: registry.clone(), ..default() },
        ];
        for cluster in clusters {
            if cluster.backend != self.config.backend
                && let Ok(Ok(true)) = timeout(PROBE_TIMEOUT, self.has_resources(&cluster, credentials)).await
            {
                return Err(self.empty_store_error(&cluster));
            }
        }
        Ok(())
    }

    async fn check_previous(
        &self,
        last: &LastStore,
        contents: Contents,
        credentials: &Credentials,
    ) -> Result<(), OpenError> {
        let error = match self.has_resources(&last.metadata, credentials).await {
            Ok(true) => return Err(self.empty_store_error(&last.metadata)),
            Ok(false) => return Ok(()),
            Err(OpenError::Moved { to, .. }) if to.is_same_store(&self.config.location()) => return Ok(()),
            Err(error) => error,
        };
        // Migrations and restores raise the revision this far. Their source may be decommissioned.
        if contents.revision.0 >= REVISION_GAP {
            return Ok(());
        }
        if matches!(error, OpenError::Moved { .. }) {
            return Err(error);
        }
        // A service without resources whose store has a new address.
        if last.metadata.backend == self.config.backend
            && !last.had_resources
            && !self.local_data_exists().await
        {
            return Ok(());
        }
        Err(self.unverified_error(last, &error))
    }

    fn unverified_error(&self, last: &LastStore, error: &OpenError) -> OpenError {
        let previous = describe(&last.metadata);
        let reason = format!(
            "it last used {previous}, which cannot be checked ({}). Make that store available, or correct \
             [metadata]",
            error_chain(error)
        );
        OpenError::Unverified { message: self.message(&reason) }
    }

    async fn check_local_data(&self, contents: Contents) -> Result<(), OpenError> {
        // Local data can outlive its records. ChainFire's revision also counts other services' writes.
        let has_history = self.config.backend != Backend::Chainfire && contents.revision > Version::ABSENT;
        if contents.has_records || has_history || !self.local_data_exists().await {
            return Ok(());
        }
        let reason = format!(
            "the data in {} shows that it had records. Restore the previous [metadata] section, or move the \
             records first with `photon migrate run` or `photon migrate copy`",
            self.data_dir.display()
        );
        Err(OpenError::EmptyStore { message: self.message(&reason) })
    }

    async fn local_data_exists(&self) -> bool {
        let exists = Arc::clone(&self.has_local_data);
        spawn_blocking(move || exists()).await.unwrap_or(true)
    }

    async fn has_resources(
        &self,
        config: &MetadataConfig,
        credentials: &Credentials,
    ) -> Result<bool, OpenError> {
        Ok(self.probe(config, credentials).await?.0.has_resources)
    }

    /// Reads another store without creating it.
    async fn probe(
        &self,
        config: &MetadataConfig,
        credentials: &Credentials,
    ) -> Result<(Contents, Option<Identity>), OpenError> {
        if let Some(dir) = &config.data_dir {
            require_store(dir)?;
        }
        let config = MetadataConfig { create_namespace: false, ..config.clone() };
        let result = Box::pin(crate::open(&config, self.namespace, credentials.clone())).await;
        let Some(store) = if_exists(result)? else { return Ok((Contents::default(), None)) };
        let contents = Contents::read(store.as_ref(), self.namespace).await.map_err(classify)?;
        let identity = Identity::read(store.as_ref(), self.namespace).await?;
        Ok((contents, identity))
    }

    fn empty_store_error(&self, other: &MetadataConfig) -> OpenError {
        let service = self.namespace.name;
        let command = match (other.backend, self.config.backend) {
            (Backend::Chainfire, Backend::Flaredb) => format!("run {service}"),
            _ => format!("copy {service} --from {} --to {}", argument(other), argument(&self.config)),
        };
        let reason = format!(
            "its records are in {}. Set [metadata] to that store, or move them first with \
             `photon migrate {command}`",
            describe(other)
        );
        OpenError::EmptyStore { message: self.message(&reason) }
    }

    fn message(&self, reason: &str) -> String {
        format!(
            "{} is configured for {}, which is empty, but {reason}. To start without the records, create the \
             file {}",
            self.namespace.name,
            describe(&self.config),
            self.data_dir.join(ACCEPT_EMPTY_FILE).display()
        )
    }
}

/// The store as an argument of `photon migrate copy`.
fn argument(config: &MetadataConfig) -> String {
    let backend = config.backend.name();
    if config.registry.is_empty() {
        return format!("{backend}:{}", config.location().endpoints.join(","));
    }
    backend.to_owned()
}
