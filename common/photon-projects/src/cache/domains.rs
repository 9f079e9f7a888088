//! A service's view of the domain grants.

use std::sync::PoisonError;

use metadata_store::{Record, StoreError, Version};
use photon_runtime::TokensUnread;

use super::{CacheState, Projects, Records};
use crate::{DomainGrants, domains::GrantsRecord, records};

impl Projects {
    /// Returns the cached grants, or `None` if they are not loaded yet or their record is unreadable.
    pub fn domains(&self) -> Option<DomainGrants> {
        match &*self.0.state.borrow() {
            CacheState::Embedded | CacheState::Empty => Some(DomainGrants::default()),
            CacheState::Loading => None,
            CacheState::Records(records) => records.domains(),
        }
    }

    /// Reads the grants from the database, so a newly created grant is included.
    pub async fn current_domains(&self) -> Result<DomainGrants, StoreError> {
        match self.refreshed_state().await {
            CacheState::Embedded | CacheState::Empty => Ok(DomainGrants::default()),
            CacheState::Loading => Err(StoreError::unavailable(TokensUnread)),
            CacheState::Records(source) => {
                let record = source.store.get(records::DOMAINS, Version::ABSENT).await?;
                source.decode_domains(record.as_ref())
            }
        }
    }

    /// Waits until the cached grants are loaded and differ from `seen`. Cancel-safe.
    pub async fn domains_changed(&self, seen: Option<&DomainGrants>) -> DomainGrants {
        let mut state = self.0.state.subscribe();
        loop {
            let versions = match &*state.borrow_and_update() {
                CacheState::Records(records) => Some(records.cache.versions()),
                _ => None,
            };
            let versions = versions.map(|mut versions| {
                versions.mark_unchanged();
                versions
            });
            if let Some(grants) = self.domains().filter(|grants| Some(grants) != seen) {
                return grants;
            }
            let changed = match versions {
                Some(mut versions) => versions.changed().await,
                None => state.changed().await,
            };
            if changed.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

impl Records {
    fn domains(&self) -> Option<DomainGrants> {
        let snapshot = self.cache.snapshot();
        if snapshot.version() == Version::ABSENT {
            self.cache.staleness().fresh_at?;
        }
        // The first list may have arrived since the snapshot above.
        self.decode_domains(self.cache.snapshot().get(records::DOMAINS)).ok()
    }

    /// Decodes the record, unless this version was the last one decoded.
    fn decode_domains(&self, record: Option<&Record>) -> Result<DomainGrants, StoreError> {
        let Some(record) = record else { return Ok(DomainGrants::default()) };
        let mut cached = self.domains.lock().unwrap_or_else(PoisonError::into_inner);
        let (version, grants) = &mut *cached;
        if *version != record.version {
            *grants = record.decode::<GrantsRecord>()?.into();
            *version = record.version;
        }
        Ok(grants.clone())
    }
}
