//! Granting, revoking, querying and renewing leases.

use std::time::Duration;

use chainfire_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, lease_client::LeaseClient,
};
use futures::stream;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Request, Response, Status, transport::Channel};

use crate::{Client, Error, client::CallOptions};

const RENEWALS_PER_TTL: u32 = 3;
const RENEW_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Keeps one lease alive while it is awaited.
#[derive(Debug)]
pub struct KeepAlive {
    client: Client,
    id: i64,
}

impl Client {
    /// Grants a lease of `ttl_s` seconds. Returns its ID and the TTL that the server chose. An indeterminate
    /// attempt is retried, which at worst leaves an unused lease to expire.
    pub async fn grant(&self, ttl_s: i64) -> Result<(i64, i64), Error> {
        let send = |channel, request| async move { LeaseClient::new(channel).lease_grant(request).await };
        let response =
            self.call(CallOptions::REPEATABLE, LeaseGrantRequest { ttl: ttl_s, id: 0 }, send).await?;
        Ok((response.id, response.ttl))
    }

    /// Revokes a lease and deletes its keys. Succeeds if the lease does not exist.
    pub async fn revoke(&self, id: i64) -> Result<(), Error> {
        let send = |channel, request| async move { LeaseClient::new(channel).lease_revoke(request).await };
        match self.call(CallOptions::REPEATABLE, LeaseRevokeRequest { id }, send).await {
            Ok(_) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns the lease's remaining TTL in seconds, or `None` if it does not exist.
    pub async fn time_to_live(&self, id: i64) -> Result<Option<i64>, Error> {
        let send =
            |channel, request| async move { LeaseClient::new(channel).lease_time_to_live(request).await };
        let response = self.call(CallOptions::READ, LeaseTimeToLiveRequest { id, keys: false }, send).await?;
        Ok((response.ttl >= 0).then_some(response.ttl))
    }

    /// Returns a handle for renewing the lease.
    pub fn keep_alive(&self, id: i64) -> KeepAlive {
        KeepAlive { client: self.clone(), id }
    }
}

impl KeepAlive {
    /// Renews the lease once and returns its new TTL.
    ///
    /// # Errors
    /// [`Error::NotFound`] if the lease has expired or was revoked, or any other [`Error`] except
    /// [`Error::Indeterminate`].
    pub async fn renew(&self) -> Result<Duration, Error> {
        self.renew_with_timeout(self.client.request_timeout()).await
    }

    async fn renew_with_timeout(&self, timeout: Duration) -> Result<Duration, Error> {
        let options = CallOptions::READ.streaming().with_timeout(timeout);
        let send = |channel, request| send_keep_alive(&self.client, channel, request);
        let response = self.client.call(options, LeaseKeepAliveRequest { id: self.id }, send).await?;
        let ttl_s = u64::try_from(response.ttl).unwrap_or(0);
        if ttl_s == 0 {
            return Err(Error::NotFound {
                message: format!("lease {:x} has expired or was revoked", self.id),
            });
        }
        Ok(Duration::from_secs(ttl_s))
    }

    /// Renews the lease until it may have been lost. Returns [`Error::NotFound`] if it expired or was
    /// revoked, and otherwise the error that prevented a renewal within the TTL.
    pub async fn until_lost(&self) -> Error {
        // The remaining TTL is unknown, so the first renewal uses the request timeout.
        let mut expires_at = Instant::now() + self.client.request_timeout();
        loop {
            let sent_at = Instant::now();
            match self.renew_with_timeout(expires_at.saturating_duration_since(sent_at)).await {
                Ok(ttl) => {
                    // The server restarted the TTL after the request was sent, so this estimate is safe.
                    expires_at = sent_at + ttl;
                    sleep_until(sent_at + ttl / RENEWALS_PER_TTL).await;
                }
                Err(error) if error.is_definite() || Instant::now() + RENEW_RETRY_DELAY >= expires_at => {
                    return error;
                }
                Err(error) => {
                    tracing::warn!(%error, lease = self.id, "failed to renew the lease; retrying");
                    sleep(RENEW_RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Opens a keep-alive stream for a single renewal and reads the response.
async fn send_keep_alive(
    client: &Client,
    channel: Channel,
    request: Request<LeaseKeepAliveRequest>,
) -> Result<Response<LeaseKeepAliveResponse>, Status> {
    let mut stream_request = request.map(|request| stream::iter([request]));
    client.request_voters(stream_request.metadata_mut());
    let responses = LeaseClient::new(channel).lease_keep_alive(stream_request).await?;
    client.learn_voters(responses.metadata());
    let response = responses.into_inner().message().await?;
    response.map(Response::new).ok_or_else(|| Status::unavailable("the stream ended without a response"))
}
