//! A raw watch of a Strong namespace at one node, without the client library.

use std::time::Duration;

use anyhow::Result;
use flaredb_proto::v1::{WatchRequest, WatchResponse, kv_cas_client::KvCasClient};
use photon_runtime::client::BearerToken;
use photon_runtime::client::Endpoint;
use tonic::{Streaming, service::interceptor::InterceptedService, transport::Channel};

use super::{Flaredb, STRONG, load::to_revision};
use crate::faults::{
    check::{Revision, watch::WatchHistory},
    cluster::{Cluster, SLOTS, url},
    load::watchers::Feed,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Opens raw watch streams on any slot's node.
#[derive(Debug)]
pub(super) struct RawWatchFeed {
    endpoints: Vec<Endpoint>,
    token: BearerToken,
}

impl RawWatchFeed {
    pub(super) fn new(cluster: &Cluster<Flaredb>) -> Result<Self> {
        let credentials = cluster.credentials();
        let endpoint = |slot| anyhow::Ok(credentials.endpoint(&url(slot))?.connect_timeout(CONNECT_TIMEOUT));
        let endpoints = (0..SLOTS).map(endpoint).collect::<Result<_>>()?;
        Ok(Self { endpoints, token: credentials.bearer() })
    }
}

impl Feed for RawWatchFeed {
    type Stream = Streaming<WatchResponse>;

    async fn open(&self, slot: usize, history: &WatchHistory) -> Option<Self::Stream> {
        let request = WatchRequest {
            namespace: STRONG.to_owned(),
            prefix: history.prefix.clone().into(),
            from_revision: history.next_revision(),
            ..WatchRequest::default()
        };
        let channel: Channel = self.endpoints.get(slot)?.connect().await.ok()?;
        let service = InterceptedService::new(channel, self.token.clone());
        let response = KvCasClient::new(service).watch(request).await;
        let response = response.inspect_err(|status| tracing::debug!(%status, "a watch was refused")).ok()?;
        Some(response.into_inner())
    }

    async fn next(stream: &mut Self::Stream) -> Option<Vec<Revision>> {
        Some(vec![to_revision(stream.message().await.ok()??)])
    }
}
