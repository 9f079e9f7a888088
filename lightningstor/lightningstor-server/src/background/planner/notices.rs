//! Turns the leader's findings into health notices on every process, because `photon doctor` does not query a
//! process that was started by hand, and such a process may lead.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use lightningstor_proto::v1::PlacementFinding;
use photon_runtime::Health;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use super::findings::{KINDS, fix_of};
use crate::storage::{disks::Disks, survey::COPIES_FINDING};

/// A finding is reported once it has lasted this long, because a write in flight looks degraded too.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(2);
/// How often the leader repeats its findings, for processes that have restarted.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);
/// A follower drops findings that are not repeated, because it may have missed their end.
const EXPIRY: Duration = Duration::from_secs(60);

/// When each kind of finding was first seen.
#[derive(Debug, Default)]
pub(super) struct Confirmation(BTreeMap<String, Instant>);

impl Confirmation {
    /// Publishes the findings that are confirmed or already reported. Returns whether all are.
    pub(super) fn publish(&mut self, disks: &Disks, mut findings: Vec<PlacementFinding>) -> bool {
        let count = findings.len();
        self.0.retain(|kind, _| findings.iter().any(|finding| finding.kind == *kind));
        disks.peers().findings().send_if_modified(|reported| {
            findings.retain(|finding| {
                let found_at = self.0.entry(finding.kind.clone()).or_insert_with(Instant::now);
                found_at.elapsed() >= CONFIRMATION_DELAY
                    // A joining process reports this one at once.
                    || finding.kind == COPIES_FINDING
                    || reported.iter().any(|other| other.kind == finding.kind)
            });
            std::mem::replace(reported, findings.clone()) != findings
        });
        findings.len() == count
    }
}

/// Keeps this process's notices up to date, and the leader's peers informed. Never returns.
pub(super) async fn report(disks: Disks, health: Health, leadership: watch::Receiver<bool>) {
    let conditions = KINDS.map(|kind| (kind, health.notice(kind)));
    let peers = disks.peers();
    let mut updates = peers.findings().subscribe();
    let mut findings = Vec::new();
    let mut updated_at = Instant::now();
    loop {
        let interval = if findings.is_empty() { Duration::MAX } else { REPEAT_INTERVAL };
        let is_update = timeout(interval, updates.changed()).await.is_ok();
        let is_leader = *leadership.borrow();
        if is_update || is_leader {
            updated_at = Instant::now();
        } else if updated_at.elapsed() >= EXPIRY {
            peers.findings().send_replace(Vec::new());
        }
        let previous = std::mem::replace(&mut findings, updates.borrow_and_update().clone());
        if is_update && findings == previous {
            continue;
        }
        for (kind, condition) in &conditions {
            match findings.iter().find(|finding| finding.kind == *kind) {
                Some(finding) => match fix_of(finding) {
                    Some(fix) => condition.warn_with_fix(&finding.problem, &finding.fix, fix),
                    None => condition.warn(&finding.problem, &finding.fix),
                },
                None => condition.ok(),
            }
        }
        if is_leader {
            let view = disks.cluster().view();
            let remote = view.readable_disks().filter(|disk| !disks.is_local(*disk));
            let addresses: BTreeSet<_> = remote.map(|disk| &view.disks[&disk].address).collect();
            join_all(addresses.into_iter().map(|address| peers.share_findings(address, findings.clone())))
                .await;
        }
    }
}
