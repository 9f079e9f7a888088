//! Measures the time from starting a single node on an empty disk to its first committed write.
//!
//! FlareDB's time includes creating the namespace. Clients of both products retry without backoff.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use flaredb_proto::v1::{CommitRequest, kv_cas_client::KvCasClient};

use super::{
    Measurement, Row,
    etcd::{EtcdLoadClient, peer_name},
    flaredb::{NAMESPACE, put},
    workload::VALUE_BYTES,
};
use crate::{
    cloud::{Cloud, Layout},
    etcd::{Etcd, free_ports},
    process::{self, Process},
};

/// The operation's name in the results.
pub(super) const NAME: &str = "start to first write";

const START_TIMEOUT: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// Starts etcd and FlareDB alternately, `rounds` times each, with a fresh data directory.
pub(super) async fn measure(dir: &Path, rounds: u32) -> Result<Row> {
    let mut our_samples = Vec::new();
    let mut peer_samples = Vec::new();
    for round in 0..rounds {
        tracing::info!(op = NAME, round, "measuring");
        let dir = dir.join(format!("start-{round}"));
        let layout = Layout { dns: false, ..Layout::default() };
        let mut cloud = Cloud::prepare(&dir, layout)?;
        peer_samples.push(measure_etcd(&cloud, &dir).await?);
        our_samples.push(measure_flaredb(&mut cloud).await?);
    }
    Ok(Row::from_rounds(NAME, &peer_name()?, 1, &our_samples, &peer_samples))
}

async fn measure_etcd(cloud: &Cloud, dir: &Path) -> Result<Measurement> {
    let started = Instant::now();
    let etcd = Etcd::launch(dir, &free_ports(1)?, Some(&cloud.certificates(1)))?;
    let url = etcd.urls().pop().context("etcd has no node")?;
    retry_until_ok(started, async || first_put(cloud, &url).await).await?;
    measurement_since(started, etcd.processes())
}

async fn first_put(cloud: &Cloud, url: &str) -> Result<()> {
    let channel = cloud.endpoint(url, CALL_TIMEOUT)?.connect().await?;
    EtcdLoadClient::writer(channel).put(0).await
}

async fn measure_flaredb(cloud: &mut Cloud) -> Result<Measurement> {
    let started = Instant::now();
    cloud.start_node(0)?;
    let cloud = &*cloud;
    retry_until_ok(started, async || cloud.create_namespace(NAMESPACE).await).await?;
    retry_until_ok(started, async || first_commit(cloud).await).await?;
    measurement_since(started, cloud.processes())
}

async fn first_commit(cloud: &Cloud) -> Result<()> {
    let channel = cloud.endpoint(&cloud.database_url(0), CALL_TIMEOUT)?.connect().await?;
    let mut client = KvCasClient::with_interceptor(channel, cloud.operator()?.bearer());
    let writes = vec![put(0, Bytes::from(vec![b'v'; VALUE_BYTES]))];
    client.commit(CommitRequest { namespace: NAMESPACE.to_owned(), writes, ..Default::default() }).await?;
    Ok(())
}

async fn retry_until_ok(started: Instant, mut attempt: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    while let Err(error) = attempt().await {
        if started.elapsed() > START_TIMEOUT {
            return Err(error);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

fn measurement_since<'a>(
    started: Instant,
    processes: impl IntoIterator<Item = &'a Process>,
) -> Result<Measurement> {
    let elapsed_s = started.elapsed().as_secs_f64();
    let elapsed_us = elapsed_s * 1e6;
    let cpu_us = process::cpu_s(processes.into_iter().map(Process::pid))? * 1e6;
    Ok(Measurement {
        rate: 1.0 / elapsed_s,
        p50_us: elapsed_us,
        p99_us: elapsed_us,
        cpu_us,
        ..Measurement::default()
    })
}
