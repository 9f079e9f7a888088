//! The final checks of a FlareDB run: stops the clients, waits for the replicas to converge, and compares
//! their data with the recorded history.

use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use flaredb_client::RdbClient;
use futures::TryStreamExt as _;

use super::{EVENTUAL, Flaredb, STRONG};
use crate::faults::{
    check::{Revision, Violations, eventual},
    cluster::Cluster,
    history::{self, RawOperation, RawOutcome},
    nemesis::Nemesis,
    subject::Load as _,
    verdict::{Verdict, wait_for_common_hash},
};

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Stops the load and runs all checks. The histories are saved in the run's directory for debugging.
pub(super) async fn verify(nemesis: &mut Nemesis<Flaredb>) -> Result<Verdict> {
    let cluster = &nemesis.cluster;
    let path = |name: &str| cluster.dirs().file(name);
    let observations = nemesis.load.stop(cluster).await;
    let recorder = nemesis.load.recorder();
    let operations = recorder.operations();
    let raw = recorder.raw_operations();
    history::save(&path("strong.jsonl"), &operations)?;
    history::save(&path("eventual.jsonl"), &raw)?;
    let observations = observations?;
    history::save(&path("revisions.jsonl"), &observations.log)?;
    history::save(&path("watches.jsonl"), &observations.watches)?;
    let mut verdict = Verdict::with_totals(operations.len() + raw.len(), recorder);
    verdict.check_operations(&operations, &observations.log);
    verdict.check_watches(&observations.watches, &observations.log);
    check_eventual(&mut verdict, &raw, cluster).await?;
    check_durability(&mut verdict, &observations.log, cluster).await?;
    check_replica_state(&mut verdict, cluster).await?;
    Ok(verdict)
}

async fn check_eventual(
    verdict: &mut Verdict,
    operations: &[RawOperation],
    cluster: &Cluster<Flaredb>,
) -> Result<()> {
    let convergence = wait_for_equal_hashes(cluster).await;
    let mut replicas = Vec::new();
    for slot in cluster.members() {
        let client = cluster.client(&[slot], READ_TIMEOUT)?;
        replicas.push((format!("slot {slot}"), eventual_records(&client).await?));
    }
    if let Err(error) = convergence {
        verdict.violations.push(format!("state hashes: {error:#}"));
    }
    // These keys are written by the eventual-cut fault and are not in the recorded history.
    for (_, records) in &mut replicas {
        records.retain(|key, _| !key.starts_with("cut-"));
    }
    let mut violations = eventual::check(operations, &replicas);
    if !operations.iter().any(|operation| matches!(operation.outcome, RawOutcome::Done(_))) {
        violations.push("no write was acknowledged".to_owned());
    }
    verdict.add(
        "eventual",
        &format!("{} operations, {} replicas", operations.len(), replicas.len()),
        violations,
    );
    Ok(())
}

/// Reads every record back and compares it with the log.
async fn check_durability(verdict: &mut Verdict, log: &[Revision], cluster: &Cluster<Flaredb>) -> Result<()> {
    let client = cluster.admin()?;
    let records: Vec<_> =
        client.scan_prefix(STRONG, b"").try_collect().await.context("the final scan failed")?;
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let stored =
        records.iter().map(|record| (text(&record.key), (record.version, text(&record.value)))).collect();
    verdict.check_durability(&stored, log);
    Ok(())
}

async fn check_replica_state(verdict: &mut Verdict, cluster: &Cluster<Flaredb>) -> Result<()> {
    let mut violations = Violations::new();
    for slot in cluster.members() {
        let quarantined = cluster.subject().status(slot).await?.quarantined;
        if !quarantined.is_empty() {
            violations.push(format!("slot {slot} is quarantined: {quarantined}"));
        }
    }
    let summary = match wait_for_equal_hashes(cluster).await {
        Ok((index, hash)) => format!("all replicas at {index}: {hash}"),
        Err(error) => {
            violations.push(format!("{error:#}"));
            "replicas".to_owned()
        }
    };
    verdict.add("state hashes", &summary, violations);
    Ok(())
}

/// Waits until all replicas have the same index and state hash, and returns them.
async fn wait_for_equal_hashes(cluster: &Cluster<Flaredb>) -> Result<(u64, String)> {
    let clients: Vec<RdbClient> =
        cluster.members().iter().map(|&slot| cluster.client(&[slot], READ_TIMEOUT)).collect::<Result<_>>()?;
    let read_hash = async |client: &RdbClient| client.maintenance().state_hash().await.ok();
    let (index, hash) = wait_for_common_hash(&clients, read_hash).await?;
    Ok((index, hash.iter().take(8).map(|byte| format!("{byte:02x}")).collect()))
}

async fn eventual_records(client: &RdbClient) -> Result<eventual::Records> {
    let records: Vec<_> = client.raw_scan_prefix(EVENTUAL, b"").try_collect().await?;
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    Ok(records.iter().map(|record| (text(&record.key), (record.ts, text(&record.value)))).collect())
}
