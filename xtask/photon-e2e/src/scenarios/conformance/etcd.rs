//! The conformance harness for clusters that serve the etcd API.

use std::{path::Path, sync::Arc};

use anyhow::Result;
use async_trait::async_trait;
use metadata_store::{Cause, MetadataStore, Namespace, Version, conformance::Harness};
use tokio::sync::Mutex;

use super::NAMESPACE;
use crate::etcd::{Etcd, free_ports};

/// An etcd or ChainFire cluster without TLS.
#[derive(Debug)]
pub(super) struct EtcdHarness(Mutex<Etcd>);

impl EtcdHarness {
    /// Starts an etcd cluster and waits for a leader.
    pub(super) async fn etcd(dir: &Path, nodes: usize) -> Result<Self> {
        Ok(Self(Mutex::new(Etcd::start(dir, nodes, None).await?)))
    }

    /// Starts a ChainFire cluster and waits for a leader.
    pub(super) async fn chainfire(dir: &Path, nodes: usize) -> Result<Self> {
        Ok(Self(Mutex::new(Etcd::start_chainfire(dir, &free_ports(nodes)?).await?)))
    }
}

#[async_trait]
impl Harness for EtcdHarness {
    fn namespace(&self) -> Namespace {
        NAMESPACE
    }

    async fn connect(&self) -> Result<Arc<dyn MetadataStore>, Cause> {
        Ok(self.0.lock().await.store(NAMESPACE).await?)
    }

    async fn crash(&self) -> Result<(), Cause> {
        Ok(self.0.lock().await.crash().await?)
    }

    async fn compact(&self, up_to: Version) -> Result<(), Cause> {
        let client = self.0.lock().await.client().await?;
        Ok(client.compact(i64::try_from(up_to.0)?).await?)
    }
}
