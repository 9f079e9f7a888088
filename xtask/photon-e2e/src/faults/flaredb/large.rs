//! A large database on three nodes with the default memory. Neither a cold cache on a slow disk nor the
//! replacement of a node may cause an election or fail a request.

mod load;
mod slow_reads;

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use flaredb_client::RdbClient;
use futures::TryStreamExt as _;
use tokio::time::sleep;

use self::{load::Load, slow_reads::SlowReads};
use super::{
    Flaredb, STRONG,
    replace::{check_peak_memory, replace},
};
use crate::{
    bulk_load::objects,
    faults::{
        cluster::{Cluster, DiskKind},
        subject::Subject as _,
    },
};

/// So many records exceed the default length of the log, so that a new node requires a snapshot.
const HUGE_RECORDS_MIN: u64 = 2_000_000;
const READ_DELAY: Duration = Duration::from_millis(10);
const SLOW_PERIOD: Duration = Duration::from_secs(30);
/// Fewer delayed reads mean that the fault had no effect.
const DELAYED_READS_MIN: u64 = 100;
const TIMEOUT: Duration = Duration::from_secs(20);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1_200);

pub(in crate::faults) async fn run(
    dir: &Path,
    records: u64,
    seed: u64,
    print: &mut dyn FnMut(&str),
) -> Result<()> {
    // The report is lost if a later step fails, so each line is also logged.
    let mut report = |line: String| {
        tracing::info!("{line}");
        print(&line);
    };
    let disks = if records < HUGE_RECORDS_MIN { DiskKind::Large } else { DiskKind::Huge };
    let mut cluster = Cluster::start(dir, disks).await?;
    Flaredb::initialize(&cluster).await?;
    let started = Instant::now();
    objects::write(&cluster.client(&cluster.members(), TIMEOUT)?, STRONG, 0..records).await?;
    let seconds = started.elapsed().as_secs();
    report(format!("{records} records were written in {seconds} s; {}", check_peak_memory(&cluster)?));

    // A restart empties the block cache.
    let slow_reads = SlowReads::create(&cluster.dirs().file("slow-reads"))?;
    for slot in cluster.members() {
        cluster.stop(slot)?;
        cluster.run(slot, &slow_reads.wrapper)?;
        cluster.ready().await?;
    }
    let (_, term) = cluster.leader().await?;
    slow_reads.set_delay(READ_DELAY)?;
    let load = Load::start(&connect(&cluster)?, records, seed);
    sleep(SLOW_PERIOD).await;
    let latencies = load.stop().await?;
    slow_reads.set_delay(Duration::ZERO)?;
    let delayed = slow_reads.count()?;
    report(format!(
        "{delayed} disk reads took {READ_DELAY:?} each: {latencies}; {}",
        check_peak_memory(&cluster)?
    ));
    ensure!(delayed >= DELAYED_READS_MIN, "only {delayed} reads were delayed");
    ensure_term(&cluster, term).await.context("slow reads caused an election")?;

    let new_slot = cluster.spare()?;
    let load = Load::start(&connect(&cluster)?, records, !seed);
    report(replace(&mut cluster, CATCH_UP_TIMEOUT).await?);
    report(format!("meanwhile: {}", load.stop().await?));
    ensure_term(&cluster, term).await.context("the replacement caused an election")?;
    verify_all(&cluster.client(&[new_slot], TIMEOUT)?, records).await?;
    report(format!("the new node has every record; {}", check_peak_memory(&cluster)?));
    Ok(())
}

fn connect(cluster: &Cluster<Flaredb>) -> Result<Vec<RdbClient>> {
    let members = cluster.members();
    members.iter().map(|_| cluster.client(&members, TIMEOUT)).collect()
}

async fn ensure_term(cluster: &Cluster<Flaredb>, expected: u64) -> Result<()> {
    for slot in cluster.members() {
        let term = cluster.replica_status(slot).await?.term;
        ensure!(term == expected, "node {} is in term {term}, not {expected}", cluster.id(slot)?);
    }
    Ok(())
}

async fn verify_all(client: &RdbClient, records: u64) -> Result<()> {
    for bucket in 0..objects::BUCKETS {
        let prefix = objects::bucket_prefix(bucket);
        let mut scan = client.scan_prefix(STRONG, prefix.as_bytes());
        for number in (bucket..records).step_by(usize::try_from(objects::BUCKETS)?) {
            let record = scan.try_next().await?.with_context(|| format!("record {number} is lost"))?;
            let is_intact = record.key == objects::key(number) && record.value == objects::value(number);
            ensure!(is_intact, "{record:?} was found instead of record {number}");
        }
        ensure!(scan.try_next().await?.is_none(), "bucket {bucket} has an extra record");
    }
    Ok(())
}
