//! A client of LightningSTOR's `Recovery` service that outlasts a restart of the server.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use futures::{StreamExt as _, stream};
use lightningstor_proto::v1::{DataBlock, FindLostDataRequest, recovery_client::RecoveryClient};
use tokio::time::{sleep, timeout};
use tonic::{Code, Response, Status};

use super::records::{self, Head};
use crate::{
    backup::repository::Content,
    connect::{AuthChannel, LightningStor},
    context::Context,
};

/// The limit for one attempt, and the time after which no further attempt starts.
const TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(250);
const PROBED_BLOCKS_MAX: usize = 4_000;
const VERIFIED_BLOCKS_MAX: usize = 4;

#[derive(Debug, Clone)]
pub(crate) struct Client {
    service: RecoveryClient<AuthChannel>,
    /// Set once the service is unusable, so that the remaining objects do not each wait for it.
    outage: Arc<OnceLock<String>>,
}

impl Client {
    pub(crate) fn new(context: &Context) -> Result<Self> {
        let service = LightningStor::from_context(context, TIMEOUT.as_secs())?.recovery();
        Ok(Self { service, outage: Arc::default() })
    }

    pub(crate) fn has_outage(&self) -> bool {
        self.outage.get().is_some()
    }

    /// Calls an RPC, and repeats it after transient errors.
    pub(crate) async fn call<M: Clone, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        message: M,
        rpc: impl Fn(RecoveryClient<AuthChannel>, M) -> F,
    ) -> Result<T> {
        let _wait = crate::backup::pace::BoundedWait::begin();
        let started = Instant::now();
        loop {
            if let Some(outage) = self.outage.get() {
                return Err(anyhow!("LightningSTOR {outage}"));
            }
            let status = match timeout(TIMEOUT, Box::pin(rpc(self.service.clone(), message.clone()))).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status,
                Err(_elapsed) => Status::deadline_exceeded("the request timed out"),
            };
            let is_transient = matches!(
                status.code(),
                Code::Unavailable | Code::Unknown | Code::Cancelled | Code::DeadlineExceeded | Code::Aborted
            );
            if status.code() == Code::Unimplemented {
                self.outage.get_or_init(|| "runs an earlier release; upgrade this node".to_owned());
            } else if !is_transient {
                return Err(anyhow!("{}", status.message()));
            } else if started.elapsed() > TIMEOUT {
                self.outage.get_or_init(|| format!("is unavailable: {}", status.message()));
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Streams a version's data as it is stored. Nothing is read until the stream is polled.
    pub(crate) fn read(&self, head: &Head) -> Content {
        let client = self.clone();
        let blocks = stream::iter(records::blocks(head)).then(move |block| {
            let client = client.clone();
            async move {
                let response =
                    client.call(block, |mut service, block| async move { service.read_data(block).await });
                Ok(response.await?.data)
            }
        });
        let inline = Some(head.inline.clone()).filter(|inline| !inline.is_empty());
        blocks.chain(stream::iter(inline.map(Ok))).boxed()
    }

    /// Returns, for each block, whether it is absent or, with `verifies`, damaged.
    pub(crate) async fn find_lost(
        &self,
        mut blocks: impl Iterator<Item = DataBlock>,
        verifies: bool,
    ) -> Result<Vec<bool>> {
        let limit = if verifies { VERIFIED_BLOCKS_MAX } else { PROBED_BLOCKS_MAX };
        let mut is_lost = Vec::new();
        loop {
            let request = FindLostDataRequest { blocks: blocks.by_ref().take(limit).collect(), verifies };
            if request.blocks.is_empty() {
                return Ok(is_lost);
            }
            let response = self
                .call(request, |mut service, request| async move { service.find_lost_data(request).await });
            is_lost.extend(response.await?.is_lost);
        }
    }
}
