//! The conformance harness for a FlareDB cluster.
//!
//! The nodes retain little history, so the suite can trigger compaction by writing more revisions.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use async_trait::async_trait;
use metadata_store::{
    Cause, Commit, MetadataStore, Namespace, StoreError, Version, Write, conformance::Harness,
};
use tokio::{sync::Mutex, task::JoinSet};

use super::NAMESPACE;
use crate::{
    cloud::{Cloud, Layout},
    wait::Timeout,
};

/// The minimum number of revisions that the history retains.
const RETAINED_REVISIONS: u64 = 1_000;
const STORAGE_CONFIG: &str =
    "\n[storage]\nhistory_revisions_max = 1000\nhistory_age_min_ms = 1000\nhistory_check_ms = 200\n";
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(60);
const WRITERS: usize = 32;

/// A cloud without FlashDNS.
#[derive(Debug)]
pub(super) struct Cluster {
    cloud: Mutex<Cloud>,
    nodes: usize,
}

impl Cluster {
    /// Starts the cluster and waits until its nodes are ready.
    pub(super) async fn start(dir: &Path, nodes: usize) -> Result<Self> {
        let layout = Layout {
            nodes,
            dns: false,
            services: &[NAMESPACE.name],
            flaredb_config: STORAGE_CONFIG,
            ..Layout::default()
        };
        Ok(Self { cloud: Mutex::new(Cloud::start(dir, layout).await?), nodes })
    }

    async fn oldest_revision(&self) -> Result<u64> {
        let client = self.cloud.lock().await.rdb().await?;
        Ok(client.namespaces().describe(NAMESPACE.name).await?.oldest_revision)
    }

    /// Writes enough revisions to push all existing ones out of the history.
    async fn write_filler(&self) -> Result<()> {
        let store = self.cloud.lock().await.store(NAMESPACE).await?;
        let mut writes = JoinSet::new();
        for number in 0..=RETAINED_REVISIONS {
            if writes.len() == WRITERS {
                writes.join_next().await.context("no write was in flight")???;
            }
            let store = Arc::clone(&store);
            let key = format!("{}filler/{number}", NAMESPACE.prefix);
            writes.spawn(async move { anyhow::Ok(touch(store.as_ref(), &key).await?) });
        }
        writes.join_all().await.into_iter().collect()
    }

    async fn crash(&self) -> Result<()> {
        let mut cloud = self.cloud.lock().await;
        for node in 0..self.nodes {
            cloud.kill_9(node)?;
        }
        for node in 0..self.nodes {
            cloud.start_node(node)?;
        }
        cloud.ready().await
    }
}

/// Creates one revision by writing `key`.
async fn touch(store: &dyn MetadataStore, key: &str) -> Result<(), StoreError> {
    let write = Write::Put { key: key.to_owned(), value: "{}".into() };
    store.commit(Commit { writes: vec![write], ..Commit::default() }).await.map(drop)
}

#[async_trait]
impl Harness for Cluster {
    fn namespace(&self) -> Namespace {
        NAMESPACE
    }

    async fn connect(&self) -> Result<Arc<dyn MetadataStore>, Cause> {
        Ok(self.cloud.lock().await.store(NAMESPACE).await?)
    }

    async fn crash(&self) -> Result<(), Cause> {
        Ok(Self::crash(self).await?)
    }

    async fn compact(&self, up_to: Version) -> Result<(), Cause> {
        self.write_filler().await.context("cannot write filler revisions")?;
        let timeout = Timeout::new("history to be compacted", COMPACTION_TIMEOUT);
        while self.oldest_revision().await? <= up_to.0 {
            timeout.tick().await?;
        }
        Ok(())
    }
}
