//! Idempotency markers: keys outside every service's prefix that record which commits were applied.
//!
//! A marker is written in its commit's transaction, so both have the same revision. It expires with a lease,
//! long after the commit could still be retried, and needs no cleanup. Each lease is used briefly and for a
//! bounded number of markers, so that its expiry deletes few keys. Leases are never renewed.

use std::time::Duration;

use bytes::Bytes;
use chainfire_client::{Client, Error, NodeError};
use tokio::{sync::Mutex, time::Instant};

use crate::{IdempotencyId, Namespace};

/// The lease TTL. A marker lives at least this long minus [`LEASE_REUSE_PERIOD`].
const TTL_S: i64 = 600;
/// How long a lease is reused for new markers.
const LEASE_REUSE_PERIOD: Duration = Duration::from_secs(60);
/// Maximum number of markers per lease.
const MARKERS_MAX: u32 = 1_000;
/// The service's name follows this prefix, so that a role can be limited to one service's markers.
const MARKER_PREFIX: &str = crate::layout::COMMIT_MARKERS.path;

/// A key that records that a commit was applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) key: Bytes,
    pub(super) lease: i64,
}

/// The lease to which new markers are attached.
#[derive(Debug)]
struct Lease {
    id: i64,
    granted_at: Instant,
    markers: u32,
}

/// One service's markers.
#[derive(Debug)]
pub(super) struct Markers {
    client: Client,
    service: &'static str,
    grants: Mutex<Grants>,
}

#[derive(Debug, Default)]
struct Grants {
    lease: Option<Lease>,
    /// The time and cause of the last failed grant.
    last_failure: Option<(Instant, NodeError)>,
}

impl Markers {
    pub(super) fn new(client: Client, namespace: Namespace) -> Markers {
        Markers { client, service: namespace.name, grants: Mutex::default() }
    }

    /// Returns the marker for a commit, granting a new lease if needed. On error, nothing was committed.
    pub(super) async fn marker(&self, id: &IdempotencyId) -> Result<Marker, Error> {
        let key = Bytes::from(format!("{MARKER_PREFIX}{}/{id}", self.service));
        let requested_at = Instant::now();
        let mut grants = self.grants.lock().await;
        let reusable = grants.lease.as_mut().filter(|lease| lease.is_reusable());
        if let Some(lease) = reusable {
            lease.markers += 1;
            return Ok(Marker { key, lease: lease.id });
        }
        // A caller that queued behind a failed grant shares its error instead of waiting for another timeout.
        if let Some((failed_at, source)) = &grants.last_failure
            && *failed_at >= requested_at
        {
            return Err(Error::Unavailable { source: source.clone() });
        }
        // Measure the lease's age from before the request, so that it is never underestimated.
        let granted_at = Instant::now();
        match self.client.grant(TTL_S).await.map_err(grant_error) {
            Ok((id, _ttl_s)) => {
                grants.lease = Some(Lease { id, granted_at, markers: 1 });
                Ok(Marker { key, lease: id })
            }
            Err(error) => {
                if let Error::Unavailable { source } = &error {
                    grants.last_failure = Some((Instant::now(), source.clone()));
                }
                Err(error)
            }
        }
    }

    /// Stops reusing a lease that expired early.
    pub(super) async fn discard_lease(&self, id: i64) {
        let mut grants = self.grants.lock().await;
        grants.lease.take_if(|lease| lease.id == id);
    }
}

impl Lease {
    fn is_reusable(&self) -> bool {
        self.granted_at.elapsed() < LEASE_REUSE_PERIOD && self.markers < MARKERS_MAX
    }
}

/// Reports a grant with an unknown outcome as unavailable: a leaked lease is harmless, and the commit was not
/// sent.
fn grant_error(error: Error) -> Error {
    match error {
        Error::Indeterminate { source } => Error::Unavailable { source },
        other => other,
    }
}
