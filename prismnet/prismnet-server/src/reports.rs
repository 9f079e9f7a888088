//! The node's status report: applied revision, failed ports with reasons, and drop counts.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use photon_records::Machine;
use prismnet_fabric::REASONS;
use tokio::sync::watch;
use uuid::Uuid;

use crate::metadata::records::{FailureRecord, MachineRecord};

/// Longest reason that is kept.
const MESSAGE_CHARS_MAX: usize = 300;
/// Most reasons that are told. With the ids of all ports that a machine may have, they fit into a record.
const MESSAGES_MAX: usize = 200;
const OTHERS: &str = "it has failed, like many other ports there; the node's log says why";

/// Where the machine tells how it is.
#[derive(Debug)]
pub(crate) struct Reports(watch::Sender<MachineRecord>);

impl Machine for MachineRecord {
    fn node(&self) -> &str {
        &self.node
    }

    fn version(&self) -> Version {
        self.version
    }

    fn newer(node: String, version: Version) -> Self {
        Self { node, version, ..Self::default() }
    }

    fn stamped(self, unix_ms: u64) -> Self {
        Self { reported_unix_ms: unix_ms, ..self }
    }
}

impl Reports {
    /// Of a machine that ChainFire calls `node`, whose process is asked at the URL `api`.
    pub(crate) fn new(node: String, api: String) -> Self {
        Self(watch::Sender::new(MachineRecord { node, api, ..MachineRecord::default() }))
    }

    /// The machine works by this version, and has so many ports, some of which do not work. Only what is new wakes anybody.
    pub(crate) fn tell(&self, version: Version, ports: usize, failures: &BTreeMap<Uuid, String>) {
        let (ports, failures) = (u32::try_from(ports).unwrap_or(u32::MAX), gathered(failures));
        self.0.send_if_modified(|record| {
            let (node, api, dropped) = (record.node.clone(), record.api.clone(), record.dropped.clone());
            let usage = record.usage.clone();
            let next =
                MachineRecord { node, api, version, reported_unix_ms: 0, ports, failures, dropped, usage };
            let is_new = *record != next;
            *record = next;
            is_new
        });
    }

    /// So many packets were dropped here, by why. Each new number is written down, and read by all who follow the machines.
    pub(crate) fn count(&self, dropped: [u64; REASONS.len()]) {
        let counts = REASONS.iter().zip(dropped).filter(|(_, count)| *count > 0);
        let dropped: BTreeMap<String, u64> =
            counts.map(|((_, reason), count)| ((*reason).to_owned(), count)).collect();
        self.0.send_if_modified(|record| {
            let is_new = record.dropped != dropped;
            record.dropped = dropped;
            is_new
        });
    }

    /// Publishes the usage by project and budget.
    pub(crate) fn set_usage(&self, usage: BTreeMap<String, BTreeMap<String, u64>>) {
        self.0.send_if_modified(|record| std::mem::replace(&mut record.usage, usage) != record.usage);
    }

    /// What is known now, and whenever it changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<MachineRecord> {
        self.0.subscribe()
    }
}

/// Puts together what is said of several.
fn gathered(failures: &BTreeMap<Uuid, String>) -> Vec<FailureRecord> {
    let mut found: BTreeMap<String, BTreeSet<Uuid>> = BTreeMap::new();
    for (id, why) in failures {
        let why: String = why.chars().take(MESSAGE_CHARS_MAX).collect();
        let is_told = found.len() < MESSAGES_MAX || found.contains_key(&why);
        found.entry(if is_told { why } else { OTHERS.to_owned() }).or_default().insert(*id);
    }
    found.into_iter().map(|(message, ports)| FailureRecord { message, ports }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_tells_of_ports_that_fail_and_only_when_that_changes() {
        let reports = Reports::new("node-1".to_owned(), String::new());
        let mut news = reports.subscribe();
        let ids = [1, 2, 3].map(Uuid::from_u128);
        let why = ["no namespace", "no namespace", "no address"].map(str::to_owned);
        let failures = ids.into_iter().zip(why).collect();
        reports.tell(Version(7), 5, &failures);
        let record = news.borrow_and_update().clone();
        assert_eq!((record.node.as_str(), record.version, record.ports), ("node-1", Version(7), 5));
        let told: Vec<_> =
            record.failures.iter().map(|failure| (failure.message.as_str(), failure.ports.len())).collect();
        assert_eq!(told, [("no address", 1), ("no namespace", 2)]);
        reports.tell(Version(7), 5, &failures);
        assert!(!news.has_changed().unwrap());
        reports.tell(Version(8), 5, &BTreeMap::new());
        assert!(news.has_changed().unwrap());
    }

    #[test]
    fn packets_that_were_dropped_are_told_by_why() {
        let reports = Reports::new("node-1".to_owned(), String::new());
        let mut news = reports.subscribe();
        let mut counts = [0; REASONS.len()];
        counts[REASONS.iter().position(|(_, name)| *name == "refused_in").unwrap()] = 7;
        reports.count(counts);
        reports.tell(Version(1), 0, &BTreeMap::new());
        let told = news.borrow_and_update().dropped.clone();
        assert_eq!(told, BTreeMap::from([("refused_in".to_owned(), 7)]));
        reports.count(counts);
        assert!(!news.has_changed().unwrap());
    }

    #[test]
    fn what_is_said_of_thousands_fits_into_a_record() {
        let failures: BTreeMap<Uuid, String> =
            (0..16_384).map(|id| (Uuid::from_u128(id), format!("{id} {}", "é".repeat(400)))).collect();
        let failures = gathered(&failures);
        assert_eq!(failures.iter().map(|failure| failure.ports.len()).sum::<usize>(), 16_384);
        let record = MachineRecord { failures, ..MachineRecord::default() };
        assert!(metadata_store::encode(&record).unwrap().len() < 1 << 20);
    }
}
