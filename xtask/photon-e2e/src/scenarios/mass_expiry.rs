//! A million records that expire in the same second.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use flaredb_client::{CommitWithTtlRequest, RdbClient, WriteWithTtl, idempotency_id};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{sleep, sleep_until};

use super::{Run, print_note};
use crate::{
    budget,
    cloud::{Cloud, Layout},
    wait::wait_for,
};

const NAMESPACE: &str = "sessions";
const RECORDS: u64 = if cfg!(debug_assertions) { 50_000 } else { 1_000_000 };
const BATCH_RECORDS: u64 = 500;
const WRITERS: usize = 4;
/// The time for writing the records. Each gets the rest of it as its time to live.
const LOAD_TIME: Duration = Duration::from_secs(if cfg!(debug_assertions) { 40 } else { 120 });
/// An audit is a write of the idle database.
const CONFIG: &str = "\n[storage]\naudit_interval_ms = 3600000\n";
const IDLE_TIME: Duration = Duration::from_secs(2);
const GONE_WITHIN: Duration = Duration::from_secs(60);

pub(super) async fn million_records_expire_at_once_without_an_election(run: Run) -> Result<()> {
    let cloud =
        Cloud::start(&run.dir, Layout { nodes: 3, dns: false, flaredb_config: CONFIG, ..Layout::default() })
            .await?;
    cloud.create_namespace(NAMESPACE).await?;
    let client = cloud.rdb().await?;
    let deadline = Instant::now() + LOAD_TIME;
    let writes = stream::iter(0..RECORDS / BATCH_RECORDS).map(|batch| write_batch(&client, batch, deadline));
    writes.buffer_unordered(WRITERS).try_collect::<()>().await?;
    let count = async || anyhow::Ok(client.namespaces().describe(NAMESPACE).await?.keys);
    let term = leader_term(&client).await?;

    sleep_until((deadline - Duration::from_secs(1)).into()).await;
    let early_count = count().await?;
    ensure!(early_count == RECORDS || Instant::now() >= deadline, "only {early_count} records are left");
    wait_for("the expiry of all records", 5 * GONE_WITHIN, async || (count().await.ok()? == 0).then_some(()))
        .await?;

    let elapsed = deadline.elapsed();
    print_note(&format!("{RECORDS} records were gone {elapsed:.1?} after their deadline"));
    budget::time("the expiry", elapsed, GONE_WITHIN)?;
    ensure!(leader_term(&client).await? == term, "there was an election");

    // The history of the deletions is too young to be compacted.
    let index = last_log_index(&client).await?;
    sleep(IDLE_TIME).await;
    ensure!(last_log_index(&client).await? == index, "the idle database writes");
    Ok(())
}

async fn write_batch(client: &RdbClient, batch: u64, deadline: Instant) -> Result<()> {
    let ttl =
        deadline.checked_duration_since(Instant::now()).context("the records were written too slowly")?;
    let write = |number: u64| {
        // Scattered, as the keys of sessions are.
        let key = format!("session/{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        WriteWithTtl::expiring(key.into(), vec![b'v'; 100].into(), ttl)
    };
    let request = CommitWithTtlRequest {
        namespace: NAMESPACE.to_owned(),
        compares: Vec::new(),
        writes: (batch * BATCH_RECORDS..(batch + 1) * BATCH_RECORDS).map(write).collect(),
        idempotency_id: idempotency_id(),
    };
    client.commit_with_ttl(request).await?;
    Ok(())
}

async fn last_log_index(client: &RdbClient) -> Result<u64> {
    Ok(client.cluster().status().await?.regions.first().context("the node has no region")?.last_log_index)
}

async fn leader_term(client: &RdbClient) -> Result<u64> {
    Ok(client.cluster().status().await?.regions.first().context("the node has no region")?.term)
}
