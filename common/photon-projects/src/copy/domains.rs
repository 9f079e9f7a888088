//! A service's view of the domain grants.

use std::sync::PoisonError;

use metadata_store::{Record, StoreError, Version};
use photon_runtime::TokensUnread;

use super::{Known, Projects, Records};
use crate::{DomainGrants, domains::GrantsRecord, records};

impl Projects {
    /// The grants in the local copy. `None` until they are loaded, or if their record is unreadable.
    pub fn domains(&self) -> Option<DomainGrants> {
        match &*self.0.known.borrow() {
            Known::Alone | Known::Nothing => Some(DomainGrants::default()),
            Known::Unread => None,
            Known::Records(records) => records.domains(),
        }
    }

    /// The grants in the database, including one that was made a moment ago.
    pub async fn current_domains(&self) -> Result<DomainGrants, StoreError> {
        match self.found().await {
            Known::Alone | Known::Nothing => Ok(DomainGrants::default()),
            Known::Unread => Err(StoreError::unavailable(TokensUnread)),
            Known::Records(source) => {
                let record = source.store.get(records::DOMAINS, Version::ABSENT).await?;
                source.decode_domains(record.as_ref())
            }
        }
    }

    /// Waits until the local copy of the grants is loaded and differs from `seen`. Cancel-safe.
    pub async fn domains_changed(&self, seen: Option<&DomainGrants>) -> DomainGrants {
        let mut known = self.0.known.subscribe();
        loop {
            let versions = match &*known.borrow_and_update() {
                Known::Records(records) => Some(records.copy.versions()),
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
                None => known.changed().await,
            };
            if changed.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

impl Records {
    fn domains(&self) -> Option<DomainGrants> {
        let snapshot = self.copy.snapshot();
        if snapshot.version() == Version::ABSENT {
            self.copy.staleness().fresh_at?;
        }
        // The first list may have arrived since the snapshot above.
        self.decode_domains(self.copy.snapshot().get(records::DOMAINS)).ok()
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
