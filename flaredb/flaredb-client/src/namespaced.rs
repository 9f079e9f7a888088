//! A client that is bound to one namespace, with byte vectors for keys and values and gRPC statuses for
//! errors.
//!
//! Routing, deadlines and retries are those of [`crate::RdbClient`]. A status has the code of
//! [`Error::code`], and the [`Error`] as its source. `UNKNOWN` means that a write may have been committed.
//! The `cas_` methods need a Strong namespace and the `raw_` methods an Eventual one; in the other mode they
//! return `FAILED_PRECONDITION`.

use std::{error::Error as _, sync::Arc, time::Duration};

use flaredb_proto::{resolve_namespace, v1::ScanRequest};
use futures::TryStreamExt as _;
pub use tonic::{Code, Status};

use crate::{Error, Swap};

/// A client of one namespace, from [`crate::RdbClient::namespace`].
#[derive(Debug, Clone)]
pub struct RdbClient {
    client: crate::RdbClient,
    namespace: String,
}

/// The key, value and version of each record in a page, and the first key of the next page.
pub type CasPage = (Vec<(Vec<u8>, Vec<u8>, u64)>, Option<Vec<u8>>);

impl crate::RdbClient {
    /// Returns a client of one namespace, which shares this client's connections. An empty name means
    /// `default`.
    pub fn namespace(&self, name: impl AsRef<str>) -> RdbClient {
        let namespace = resolve_namespace(name.as_ref()).to_owned();
        RdbClient { client: self.clone(), namespace }
    }
}

impl RdbClient {
    /// Returns a record's version and value, or `None` if it is absent. The read is linearizable.
    pub async fn cas_get(&mut self, key: Vec<u8>) -> Result<Option<(u64, Vec<u8>)>, Status> {
        let read = self.client.get(&self.namespace, key).await.map_err(to_status)?;
        Ok(read.record.map(|record| (record.version, record.value.into())))
    }

    /// Writes a record if it has `expected_version`, where 0 means absent. Returns the new version, or `None`
    /// if the version did not match.
    pub async fn cas_put(
        &mut self,
        key: Vec<u8>,
        value: Vec<u8>,
        expected_version: u64,
    ) -> Result<Option<u64>, Status> {
        let swap = self.client.cas_put(&self.namespace, key, value, expected_version).await;
        Ok(new_version(&swap.map_err(to_status)?))
    }

    /// Like [`Self::cas_put`], and the record expires after `ttl`.
    pub async fn cas_put_with_ttl(
        &mut self,
        key: Vec<u8>,
        value: Vec<u8>,
        expected_version: u64,
        ttl: Duration,
    ) -> Result<Option<u64>, Status> {
        let swap = self.client.cas_put_with_ttl(&self.namespace, key, value, expected_version, ttl).await;
        Ok(new_version(&swap.map_err(to_status)?))
    }

    /// Like [`Self::cas_get`], with the time that the record has left unless it is permanent.
    pub async fn cas_get_with_ttl(
        &mut self,
        key: Vec<u8>,
    ) -> Result<Option<(u64, Vec<u8>, Option<Duration>)>, Status> {
        let record = self.client.get_with_ttl(&self.namespace, key).await.map_err(to_status)?;
        Ok(record.map(|record| (record.version, record.value.to_vec(), record.time_left())))
    }

    /// Deletes a record if it has `expected_version`. Returns false if it has another version or is absent.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if `expected_version` is 0.
    pub async fn cas_delete(&mut self, key: Vec<u8>, expected_version: u64) -> Result<bool, Status> {
        let swap = self.client.cas_delete(&self.namespace, key, expected_version).await.map_err(to_status)?;
        Ok(matches!(swap, Swap::Done(_)))
    }

    /// Returns up to `limit` records from `start` to just before `end`, in key order. An empty `end` is the end of
    /// the namespace, and a `limit` of 0 is the server's. A page of large records may be shorter.
    ///
    /// Each page is linearizable on its own. [`Self::scan_prefix`] reads all of its pages at one revision.
    pub async fn cas_scan(&mut self, start: Vec<u8>, end: Vec<u8>, limit: u32) -> Result<CasPage, Status> {
        let request = ScanRequest {
            namespace: self.namespace.clone(),
            start_key: start.into(),
            end_key: end.into(),
            limit,
            ..ScanRequest::default()
        };
        let page = self.client.scan_page(request).await.map_err(to_status)?;
        let records =
            page.records.into_iter().map(|record| (record.key.into(), record.value.into(), record.version));
        let next_key = Some(Vec::from(page.next_key)).filter(|key| !key.is_empty());
        Ok((records.collect(), next_key))
    }

    /// Returns a record's value from any replica, or `None` if it is absent. The read includes this client's
    /// writes.
    pub async fn raw_get(&mut self, key: Vec<u8>) -> Result<Option<Vec<u8>>, Status> {
        let read = self.client.raw_get(&self.namespace, key).await.map_err(to_status)?;
        Ok(read.record.map(|record| record.value.into()))
    }

    /// Writes a record. The last writer wins.
    pub async fn raw_put(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), Status> {
        self.client.raw_put(&self.namespace, key, value).await.map_err(to_status)?;
        Ok(())
    }

    /// Deletes a record. Deleting an absent record succeeds.
    pub async fn raw_delete(&mut self, key: Vec<u8>) -> Result<(), Status> {
        self.client.raw_delete(&self.namespace, key).await.map_err(to_status)?;
        Ok(())
    }

    /// Returns all keys under a prefix with their values, in key order, in either mode. In a Strong namespace
    /// they are read at a single revision. For more records than fit in memory, use
    /// [`crate::RdbClient::scan_prefix`].
    pub async fn scan_prefix(&mut self, prefix: Vec<u8>) -> Result<Vec<(Vec<u8>, Vec<u8>)>, Status> {
        // Try the Eventual scan first: it needs no quorum.
        let records = self.client.raw_scan_prefix(&self.namespace, &prefix);
        let pairs = records.map_ok(|record| (Vec::from(record.key), Vec::from(record.value)));
        match pairs.try_collect().await {
            Err(Error::WrongMode { .. }) => {}
            result => return result.map_err(to_status),
        }
        let records = self.client.scan_prefix(&self.namespace, prefix);
        let pairs = records.map_ok(|record| (Vec::from(record.key), Vec::from(record.value)));
        pairs.try_collect().await.map_err(to_status)
    }
}

fn new_version(swap: &Swap) -> Option<u64> {
    match swap {
        Swap::Done(version) => Some(*version),
        Swap::Conflict { .. } => None,
    }
}

fn to_status(error: Error) -> Status {
    let message = match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    };
    let mut status = Status::new(error.code(), message);
    status.set_source(Arc::new(error));
    status
}
