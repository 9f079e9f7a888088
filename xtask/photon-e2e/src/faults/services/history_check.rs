//! Checks what clients observed against the full history of the records.

use std::{collections::BTreeSet, path::Path, time::Duration};

use anyhow::{Context as _, Result};
use futures::StreamExt as _;
use tokio::time::timeout;

use super::{
    Service, client::ServiceClient, dns, invariants, objects, program::Program, records::ServiceStore,
    resources::WorkloadEnd, schemas::ServiceKind,
};
use crate::faults::{
    check::{Revision, watch::WatchHistory},
    history::{self, Operation},
    load::strong,
    verdict::{self, Verdict},
};

const HISTORY_IDLE_TIMEOUT: Duration = Duration::from_secs(20);

impl Service {
    /// Stops the service, saves its history in `dir` and runs all checks.
    pub(super) async fn verify(&mut self, dir: &Path) -> Result<Verdict> {
        let name = self.name();
        let path = |label: &str| dir.join(format!("{name}-{label}.jsonl"));
        self.shared.stop(&mut self.clients).await?;
        let last = strong::last_write(&self.shared, &mut self.access).await;
        let operations = self.shared.recorder.operations();
        history::save(&path("operations"), &operations)?;
        let last = last?;
        let stop = WorkloadEnd::new(last, &operations);
        let watches = self.finish_watches(last).await?;
        history::save(&path("watches"), &watches)?;
        let mut verdict = Verdict::default();
        let final_reads = self.read_final_state(&operations, &mut verdict).await?;
        self.programs.iter_mut().try_for_each(Program::stop)?;
        let records = self.metadata.records(self.schema).await?;
        if !self.access.tenant_kinds().is_empty() {
            records.write_end_marker().await?;
        }
        let stored = records.scan_all().await?;
        let log = read_history(&records, last_revision(&stored)?).await?;
        history::save(&path("revisions"), &log)?;
        let (operations, client_log) = self.access.normalize_history(operations, &log);
        verdict.check_operations(&operations, &client_log);
        if !watches.is_empty() {
            verdict.check_watches(&watches, &log);
        }
        verdict.check_durability(&stored, &log);
        match &self.access {
            ServiceClient::Balancers(workload) => workload.verify(&log, &stop, &mut verdict),
            ServiceClient::Nets(workload) => workload.verify(&log, &stop, &mut verdict),
            ServiceClient::Hosts(workload) => workload.verify(&log, &stop, &mut verdict),
            ServiceClient::Objects(_) => {
                let label = format!("{} read", final_reads.len());
                verdict.add("objects", &label, objects::check(&final_reads, &stored));
            }
            ServiceClient::Dns(_) => check_dns(&final_reads, &stored, &log, &mut verdict),
        }
        Ok(verdict)
    }

    /// Waits until the watchers have received the final write, and returns their histories.
    async fn finish_watches(&mut self, reported_revision: u64) -> Result<Vec<WatchHistory>> {
        let mut last = reported_revision;
        // S3 does not report revisions.
        if self.schema.kind == ServiceKind::LightningStor && !self.watchers.is_empty() {
            let stored = self.metadata.records(self.schema).await?.scan_all().await?;
            last = last_revision(&stored)?;
        }
        self.shared.finish_watches(last, &mut self.watchers).await
    }

    /// Reads every key of the workload through the service. Also checks that FlashDNS answered throughout the
    /// run.
    async fn read_final_state(
        &mut self,
        operations: &[Operation],
        verdict: &mut Verdict,
    ) -> Result<Vec<(String, Vec<u8>)>> {
        if let Some(queries) = self.dns_queries.take() {
            match queries.stop().await {
                Ok(count) => verdict.add("DNS", &format!("{count} queries, all answered"), Vec::new()),
                Err(error) => verdict.add("DNS", "continuous queries", vec![format!("{error:#}")]),
            }
        }
        let keys: BTreeSet<_> = operations.iter().map(|operation| operation.key.as_str()).collect();
        match &mut self.access {
            ServiceClient::Dns(_) => dns::query_all(keys),
            ServiceClient::Objects(bucket) => bucket.read_all(keys).await,
            ServiceClient::Balancers(workload) => {
                workload.collect_listings(verdict).await.map(|()| Vec::new())
            }
            ServiceClient::Nets(workload) => workload.collect_listings(verdict).await.map(|()| Vec::new()),
            ServiceClient::Hosts(workload) => workload.collect_listings(verdict).await.map(|()| Vec::new()),
        }
    }
}

/// Checks FlashDNS's cross-record invariants and its final responses.
fn check_dns(
    final_reads: &[(String, Vec<u8>)],
    stored: &verdict::Records,
    log: &[Revision],
    verdict: &mut Verdict,
) {
    let (links, mut violations) = invariants::check(log);
    if links == 0 {
        violations.push("no link was created".to_owned());
    }
    verdict.add("links", &format!("{links} created"), violations);
    verdict.add("names", &format!("{} queried", final_reads.len()), dns::check(final_reads, stored));
}

/// The newest stored version. An unacknowledged write may be newer than the last acknowledged one.
fn last_revision(stored: &verdict::Records) -> Result<u64> {
    let versions = stored.values().map(|(version, _)| *version);
    versions.max().context("the final write is missing")
}

/// Reads the complete history up to revision `last`.
async fn read_history(records: &ServiceStore, last: u64) -> Result<Vec<Revision>> {
    let mut changes = records.changes(1).await.context("the history cannot be read back")?;
    let mut log: Vec<Revision> = Vec::new();
    while log.last().is_none_or(|entry| entry.revision < last) {
        let next =
            timeout(HISTORY_IDLE_TIMEOUT, changes.next()).await.context("timed out reading the history")?;
        let next = next.context("the history ended")?;
        // Keep the last revision even if it has no events, because reads may refer to it.
        log.extend((!next.events.is_empty() || next.revision >= last).then_some(next));
    }
    Ok(log)
}
