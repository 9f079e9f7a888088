//! Service discovery: instances register under leases, and callers resolve them.
//!
//! Each [`Instance`] is stored as JSON at `/registry/<service>/<id>` under a lease, so the record expires
//! when its process stops. When ChainFire's leader detects a dead node, it writes a *verdict* to
//! `/registry/.verdicts/<node>`, long before the instances' leases expire, and deletes it when the node
//! recovers. Readers exclude the instances on such nodes. The leader alone guards against wrong verdicts: it
//! uses several probes, never removes half of a service, and handles flapping nodes.
//!
//! The registry has no background tasks. A registration stays alive while [`Registration::keep`] is awaited,
//! and a [`Resolver`] stays current while [`Resolver::keep`] is awaited.

mod catalog;
mod follow;
mod instance;
mod keys;
mod registration;
mod resolver;
mod verdict;

use std::time::Duration;

use chainfire_proto::KeyRange;

pub use self::{
    catalog::Catalog,
    instance::{Health, Instance},
    keys::everything,
    registration::Registration,
    resolver::{Resolved, Resolver},
    verdict::Verdict,
};
use crate::{Client, Error, PageRequest};

/// Number of records per page.
const PAGE_RECORDS: u32 = 1_000;

/// The registry of a cluster.
#[derive(Debug, Clone)]
pub struct Registry {
    client: Client,
}

impl Registry {
    /// Creates a handle to the registry in the client's cluster.
    pub fn new(client: Client) -> Self {
        Self { client }
    }

    /// Registers an instance. It stays registered while [`Registration::keep`] is awaited, and for `ttl`
    /// afterwards.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the instance or `ttl` is invalid, or any other [`Error`].
    pub async fn register(&self, instance: Instance, ttl: Duration) -> Result<Registration, Error> {
        Registration::register(self.client.clone(), instance, ttl).await
    }

    /// Reads all instances and verdicts at a single revision.
    pub async fn everything(&self) -> Result<Catalog, Error> {
        let mut catalog = Catalog::default();
        self.read(&mut catalog, everything(), 0).await?;
        Ok(catalog)
    }

    /// Reads one service's instances and all verdicts at a single revision. Also returns that revision.
    pub async fn of_service(&self, service: &str) -> Result<(Catalog, i64), Error> {
        keys::check_name("service", service)?;
        let mut catalog = Catalog::default();
        let revision = self.read(&mut catalog, keys::service_range(service), 0).await?;
        self.read(&mut catalog, keys::verdicts(), revision).await?;
        Ok((catalog, revision))
    }

    /// Creates a resolver that tracks the service's instances while [`Resolver::keep`] is awaited.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the service name is invalid.
    pub fn resolver(&self, service: impl Into<String>) -> Result<Resolver, Error> {
        Resolver::new(self.clone(), service.into())
    }

    /// Reads all pages of a range into `catalog`. Returns the revision they were read at.
    async fn read(&self, catalog: &mut Catalog, range: KeyRange, revision: i64) -> Result<i64, Error> {
        let mut request = PageRequest { range, limit: PAGE_RECORDS, revision };
        loop {
            let page = self.client.page(request.clone()).await?;
            page.records.iter().try_for_each(|record| catalog.put(record))?;
            let Some(next) = page.next else { return Ok(page.revision) };
            let (_, end) = request.range.into_request();
            request = PageRequest { range: KeyRange::new(next, end), revision: page.revision, ..request };
        }
    }
}
