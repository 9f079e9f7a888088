//! Keeps an instance registered by renewing its lease, and registers it again if the lease is lost.

use std::time::Duration;

use chainfire_proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op::Request as Op};
use photon_dial::pause;
use tokio::time::sleep;

use super::instance::Instance;
use crate::{Client, Error};

/// Accepted lease TTLs in seconds. With a shorter TTL one lost packet expires the lease; with a longer one a
/// dead node stays listed too long.
const TTL_S: std::ops::RangeInclusive<u64> = 2..=3_600;

/// A registered instance. Its record exists while [`Registration::keep`] is awaited, and for the TTL
/// afterwards.
#[derive(Debug)]
pub struct Registration {
    client: Client,
    instance: Instance,
    ttl_s: i64,
    lease: i64,
}

impl Registration {
    pub(super) async fn register(client: Client, instance: Instance, ttl: Duration) -> Result<Self, Error> {
        instance.check()?;
        let ttl_s = ttl_s(ttl)?;
        let mut registration = Self { client, instance, ttl_s, lease: 0 };
        registration.announce().await?;
        Ok(registration)
    }

    /// The registered instance.
    pub fn instance(&self) -> &Instance {
        &self.instance
    }

    /// Keeps the instance registered, retrying transient failures. Returns only on a permanent error. The
    /// future is cancel-safe.
    pub async fn keep(&mut self) -> Error {
        let mut failures = 0;
        loop {
            let lease_error = self.client.keep_alive(self.lease).until_lost().await;
            if is_permanent(&lease_error) {
                return lease_error;
            }
            tracing::warn!(error = %lease_error, instance = self.instance.key(), "a registration's lease was lost");
            while let Err(error) = self.announce().await {
                if is_permanent(&error) {
                    return error;
                }
                tracing::warn!(%error, instance = self.instance.key(), "failed to register the instance; retrying");
                sleep(pause(failures, rand::random())).await;
                failures = failures.saturating_add(1);
            }
            failures = 0;
        }
    }

    /// Updates the instance's record, for example to change its health.
    ///
    /// # Errors
    /// - [`Error::Invalid`] if the service name or instance ID differs.
    /// - [`Error::NotFound`] if the lease was lost. [`Registration::keep`] then registers the updated
    ///   instance.
    /// - Any other [`Error`] from the write.
    pub async fn update(&mut self, instance: Instance) -> Result<(), Error> {
        instance.check()?;
        if instance.key() != self.instance.key() {
            let found = instance.key();
            let accepted = self.instance.key();
            return Err(Error::Invalid { field: "instance", found, accepted });
        }
        self.instance = instance;
        self.put(self.lease).await
    }

    /// Removes the registration immediately. If this fails, the record expires with its lease.
    pub async fn deregister(self) -> Result<(), Error> {
        self.client.revoke(self.lease).await
    }

    /// Grants a new lease and writes the record under it.
    async fn announce(&mut self) -> Result<(), Error> {
        let (lease, _) = self.client.grant(self.ttl_s).await?;
        self.put(lease).await?;
        self.lease = lease;
        Ok(())
    }

    /// Writes the record. It has no other writer, so retrying is safe.
    async fn put(&self, lease: i64) -> Result<(), Error> {
        let key = self.instance.key().into();
        let value = self.instance.encode()?.into();
        let put = PutRequest { key, value, lease, ..PutRequest::default() };
        let success = vec![RequestOp { request: Some(Op::RequestPut(put)) }];
        self.client.txn_repeatable(TxnRequest { success, ..TxnRequest::default() }).await.map(drop)
    }
}

fn ttl_s(ttl: Duration) -> Result<i64, Error> {
    let accepted = || format!("{} to {} seconds", TTL_S.start(), TTL_S.end());
    let invalid = || Error::Invalid { field: "ttl", found: format!("{ttl:?}"), accepted: accepted() };
    match TTL_S.contains(&ttl.as_secs()) {
        true => i64::try_from(ttl.as_secs()).map_err(|_too_long| invalid()),
        false => Err(invalid()),
    }
}

/// Whether retrying is pointless.
pub(super) fn is_permanent(error: &Error) -> bool {
    matches!(
        error,
        Error::Invalid { .. } | Error::TooLarge { .. } | Error::Denied { .. } | Error::Protocol { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_range_ttl_is_rejected() {
        assert_eq!(ttl_s(Duration::from_secs(10)).unwrap(), 10);
        assert!(ttl_s(Duration::from_millis(900)).is_err() && ttl_s(Duration::MAX).is_err());
    }
}
