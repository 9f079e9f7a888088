//! Checks an etcd-compatible store after all faults have healed.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result};
use chainfire_client::PageRequest;
use chainfire_proto::etcdserverpb::{HashKvRequest, maintenance_client::MaintenanceClient};

use super::{Program, V3, channel, cluster_client, load::Observations, watch_stream::to_u64};
use crate::faults::{
    check::{Revision, Violations, lease, mvcc, watch::WatchHistory},
    cluster::Cluster,
    history,
    nemesis::Nemesis,
    verdict::{Records, Verdict, wait_for_common_hash},
};

const READ_TIMEOUT: Duration = Duration::from_secs(10);
const PAGE: u32 = 1_000;

/// Stops the load and checks everything.
pub(super) async fn verify<P: Program>(nemesis: &mut Nemesis<V3<P>>) -> Result<Verdict> {
    let cluster = &nemesis.cluster;
    let path = |name: &str| cluster.dirs().file(name);
    let observations = nemesis.load.stop(cluster).await;
    let recorder = nemesis.recorder();
    let operations = recorder.operations();
    history::save(&path("operations.jsonl"), &operations)?;
    let observations = observations?;
    history::save(&path("revisions.jsonl"), &observations.log)?;
    history::save(&path("watches.jsonl"), &observations.watches)?;
    history::save(&path("leases.jsonl"), &observations.leases)?;
    let mut verdict = Verdict::with_totals(operations.len(), recorder);
    let client_log = without_service_events(&observations.log);
    verdict.check_operations(&operations, &client_log);
    let revisions = format!("{} revisions", observations.log.len());
    verdict.add("data model", &revisions, mvcc::check(&observations.log));
    verdict.check_watches(&observations.watches, &observations.log);
    check_leases(&mut verdict, &observations, recorder.fault_windows());
    let mut records = scan_all::<P>().await?;
    records.retain(|key, _| !is_service_key(key));
    verdict.check_durability(&records, &client_log);
    let last = observations.log.last().map_or(1, |entry| entry.revision);
    check_hashes(&mut verdict, cluster, last).await;
    Ok(verdict)
}

/// Service keys are absolute paths. They are checked against the services' own histories.
fn is_service_key(key: &str) -> bool {
    key.starts_with('/')
}

fn without_service_events(log: &[Revision]) -> Vec<Revision> {
    let mut client_log = log.to_vec();
    client_log.iter_mut().for_each(|entry| entry.events.retain(|event| !is_service_key(&event.key)));
    client_log
}

fn check_leases(verdict: &mut Verdict, observations: &Observations, fault_windows_ms: Vec<(u64, u64)>) {
    let leases = &observations.leases;
    let deleted_ms = deletions(&observations.watches);
    let lease_observations =
        lease::Observations { deleted_ms, fault_windows_ms, ended_ms: observations.ended_ms };
    let renewals: usize = leases.iter().map(|lease| lease.renewals.len()).sum();
    let summary = format!("{} leases, {renewals} grants and renewals", leases.len());
    let mut violations = lease::check(leases, &lease_observations);
    if leases.is_empty() {
        violations.push("no lease was ever granted".to_owned());
    }
    verdict.add("leases", &summary, violations);
}

/// Returns when each key's deletion was first reported by any watch.
fn deletions(watches: &[WatchHistory]) -> BTreeMap<String, u64> {
    let mut first = BTreeMap::new();
    for (at_ms, entry) in watches.iter().flat_map(|watch| watch.arrived_ms.iter().zip(&watch.delivered)) {
        for event in entry.events.iter().filter(|event| event.value.is_none()) {
            let earliest_ms = first.entry(event.key.clone()).or_insert(*at_ms);
            *earliest_ms = (*earliest_ms).min(*at_ms);
        }
    }
    first
}

/// Reads all records at one revision.
async fn scan_all<P: Program>() -> Result<Records> {
    let client = cluster_client::<P>(READ_TIMEOUT)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut records = Records::new();
    let mut revision = 0;
    let mut from = Some(bytes::Bytes::from_static(b"\0"));
    while let Some(first) = from {
        let range = chainfire_proto::KeyRange::From(first);
        let page = client.page(PageRequest { range, limit: PAGE, revision }).await;
        let page = page.context("the final scan failed")?;
        let entries =
            page.records.iter().map(|kv| (text(&kv.key), (to_u64(kv.mod_revision), text(&kv.value))));
        records.extend(entries);
        from = page.next;
        revision = page.revision;
    }
    Ok(records)
}

async fn check_hashes<P: Program>(verdict: &mut Verdict, cluster: &Cluster<V3<P>>, revision: u64) {
    let read_hash = async |slot: &usize| hash_of::<P>(*slot, revision).await.ok();
    let convergence = wait_for_common_hash(&cluster.members(), read_hash).await;
    let (summary, violations) = match convergence {
        Ok((hash, compacted)) => {
            (format!("all nodes at revision {revision}: {hash:08x} since {compacted}"), Violations::new())
        }
        Err(error) => ("nodes".to_owned(), vec![format!("{error:#}")]),
    };
    verdict.add("key hashes", &summary, violations);
}

/// Returns a node's key-value hash up to `revision`, and its compact revision.
async fn hash_of<P: Program>(slot: usize, revision: u64) -> Result<(u32, i64)> {
    let mut client = MaintenanceClient::new(channel::<P>(slot, READ_TIMEOUT)?);
    let request = HashKvRequest { revision: i64::try_from(revision)? };
    let response = client.hash_kv(request).await?.into_inner();
    Ok((response.hash, response.compact_revision))
}
