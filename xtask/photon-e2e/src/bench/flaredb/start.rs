//! Measures the time from starting a single node on an empty disk to its first committed write.
//!
//! FlareDB's time includes creating the namespace. Clients of both products retry without backoff.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use flaredb_proto::v1::{
    CommitRequest, CreateNamespaceRequest, NamespaceMode, kv_cas_client::KvCasClient,
    namespaces_client::NamespacesClient,
};

use super::{
    NAMESPACE,
    builds::{Build, Builds},
    native::put,
    rows,
};
use crate::{
    bench::{
        Measurement, Row,
        etcd::{EtcdLoadClient, peer_name},
    },
    cloud::{Cloud, Layout},
    etcd::{Etcd, free_ports},
    process::{self, Process},
};

/// The operation's name in the results.
pub(super) const NAME: &str = "start to first write";

const START_TIMEOUT: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(1);

/// Starts the products alternately, `rounds` times each, with a fresh data directory.
pub(super) async fn measure(builds: &Builds, measures_etcd: bool, rounds: u32) -> Result<Vec<Row>> {
    let mut ours = Vec::new();
    let mut etcd_samples = Vec::new();
    let mut previous_samples = Vec::new();
    for round in 0..rounds {
        tracing::info!(op = NAME, round, "measuring");
        if measures_etcd {
            etcd_samples.push(measure_etcd(tempfile::tempdir()?.path()).await?);
        }
        ours.push(measure_flaredb(&builds.current, tempfile::tempdir()?.path()).await?);
        if let Some(previous) = &builds.previous {
            previous_samples.push(measure_flaredb(previous, tempfile::tempdir()?.path()).await?);
        }
    }
    let mut peers = Vec::new();
    if measures_etcd {
        peers.push((peer_name()?, etcd_samples));
    }
    if let Some(previous) = &builds.previous {
        peers.push((previous.name.to_owned(), previous_samples));
    }
    Ok(rows(NAME, 1, &ours, &peers).into_iter().map(Row::into_duration).collect())
}

fn prepare(dir: &Path) -> Result<Cloud> {
    Cloud::prepare(dir, Layout { dns: false, ..Layout::default() })
}

async fn measure_etcd(dir: &Path) -> Result<Measurement> {
    let cloud = &prepare(dir)?;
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

async fn measure_flaredb(build: &Build, dir: &Path) -> Result<Measurement> {
    let mut cloud = prepare(dir)?;
    let started = Instant::now();
    cloud.start_node_from(0, &build.binary)?;
    retry_until_ok(started, async || create_namespace(&cloud).await).await?;
    retry_until_ok(started, async || first_commit(&cloud).await).await?;
    measurement_since(started, cloud.processes())
}

async fn create_namespace(cloud: &Cloud) -> Result<()> {
    let channel = cloud.endpoint(&cloud.database_url(0), CALL_TIMEOUT)?.connect().await?;
    let mut client = NamespacesClient::with_interceptor(channel, cloud.operator()?.bearer());
    let mode = NamespaceMode::Strong.into();
    let request = CreateNamespaceRequest { name: NAMESPACE.to_owned(), mode, ..Default::default() };
    client.create_namespace(request).await?;
    Ok(())
}

async fn first_commit(cloud: &Cloud) -> Result<()> {
    let channel = cloud.endpoint(&cloud.database_url(0), CALL_TIMEOUT)?.connect().await?;
    let mut client = KvCasClient::with_interceptor(channel, cloud.operator()?.bearer());
    let writes = vec![put(0)];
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
