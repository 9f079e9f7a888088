//! The node's status report: applied revision, failed ports with reasons, and drop counts.

use std::collections::{BTreeMap, BTreeSet};

use metadata_store::Version;
use photon_records::Machine;
use prismnet_fabric::REASONS;
use tokio::sync::watch;
use uuid::Uuid;

use crate::metadata::records::{FailureRecord, NodeStatusRecord, RefusalRecord};

/// Longer failure messages are truncated.
const MESSAGE_CHARS_MAX: usize = 300;
/// The maximum number of distinct failure messages, chosen so that they fit in one record together with the
/// IDs of all of a node's ports.
const MESSAGES_MAX: usize = 200;
/// The maximum number of ports whose refused addresses are reported.
const REFUSALS_MAX: usize = 1_000;
const OVERFLOW_MESSAGE: &str = "the port failed, like many others on its node; see the node's log";

/// Publishes the node's status.
#[derive(Debug, Clone)]
pub(crate) struct StatusReporter(watch::Sender<NodeStatusRecord>);

impl Machine for NodeStatusRecord {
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

impl StatusReporter {
    /// `node` is the node's identity in ChainFire, and `api` is the URL of its API.
    pub(crate) fn new(node: String, api: String) -> Self {
        Self(watch::Sender::new(NodeStatusRecord { node, api, ..NodeStatusRecord::default() }))
    }

    /// Publishes the applied version, the port count and the failed ports. Subscribers are notified only of
    /// changes.
    pub(crate) fn set_applied(&self, version: Version, ports: usize, failures: &BTreeMap<Uuid, String>) {
        let ports = u32::try_from(ports).unwrap_or(u32::MAX);
        let failures = group_by_message(failures);
        self.0.send_if_modified(|record| {
            let next = NodeStatusRecord { version, ports, failures, ..record.clone() };
            let has_changed = *record != next;
            *record = next;
            has_changed
        });
    }

    /// Publishes the dropped packet counts by reason. Every change causes a store write, which all watchers
    /// of node status receive.
    pub(crate) fn set_dropped(&self, dropped: [u64; REASONS.len()]) {
        let counts = REASONS.iter().zip(dropped).filter(|(_, count)| *count > 0);
        let dropped: BTreeMap<String, u64> =
            counts.map(|((_, reason), count)| ((*reason).to_owned(), count)).collect();
        self.0.send_if_modified(|record| {
            let has_changed = record.dropped != dropped;
            record.dropped = dropped;
            has_changed
        });
    }

    /// Publishes the usage by project and budget.
    pub(crate) fn set_usage(&self, usage: BTreeMap<String, BTreeMap<String, u64>>) {
        self.0.send_if_modified(|record| std::mem::replace(&mut record.usage, usage) != record.usage);
    }

    /// Publishes the addresses that LAN guests are refused, by port.
    pub(crate) fn set_refusals(&self, refusals: BTreeMap<Uuid, RefusalRecord>) {
        let refusals = refusals.into_iter().take(REFUSALS_MAX).collect();
        self.0
            .send_if_modified(|record| std::mem::replace(&mut record.refusals, refusals) != record.refusals);
    }

    pub(crate) fn set_probe_port(&self, port: Option<u16>) {
        self.0.send_if_modified(|record| std::mem::replace(&mut record.probe_port, port) != port);
    }

    pub(crate) fn set_uplink_macs(&self, macs: BTreeSet<[u8; 6]>) {
        self.0.send_if_modified(|record| {
            std::mem::replace(&mut record.uplink_macs, macs) != record.uplink_macs
        });
    }

    /// Subscribes to the current status and its changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<NodeStatusRecord> {
        self.0.subscribe()
    }
}

/// Groups failed ports by message.
fn group_by_message(failures: &BTreeMap<Uuid, String>) -> Vec<FailureRecord> {
    let mut ports_by_message: BTreeMap<String, BTreeSet<Uuid>> = BTreeMap::new();
    for (id, message) in failures {
        let message: String = message.chars().take(MESSAGE_CHARS_MAX).collect();
        let is_within_limit =
            ports_by_message.len() < MESSAGES_MAX || ports_by_message.contains_key(&message);
        let group_message = if is_within_limit { message } else { OVERFLOW_MESSAGE.to_owned() };
        ports_by_message.entry(group_message).or_default().insert(*id);
    }
    ports_by_message.into_iter().map(|(message, ports)| FailureRecord { message, ports }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_grouped_and_published_only_on_change() {
        let reports = StatusReporter::new("node-1".to_owned(), String::new());
        let mut updates = reports.subscribe();
        let ids = [1, 2, 3].map(Uuid::from_u128);
        let messages = ["no namespace", "no namespace", "no address"].map(str::to_owned);
        let failures = ids.into_iter().zip(messages).collect();
        reports.set_applied(Version(7), 5, &failures);
        let record = updates.borrow_and_update().clone();
        assert_eq!((record.node.as_str(), record.version, record.ports), ("node-1", Version(7), 5));
        let reported: Vec<_> =
            record.failures.iter().map(|failure| (failure.message.as_str(), failure.ports.len())).collect();
        assert_eq!(reported, [("no address", 1), ("no namespace", 2)]);
        reports.set_applied(Version(7), 5, &failures);
        assert!(!updates.has_changed().unwrap());
        reports.set_applied(Version(8), 5, &BTreeMap::new());
        assert!(updates.has_changed().unwrap());
    }

    #[test]
    fn drops_are_reported_by_reason() {
        let reports = StatusReporter::new("node-1".to_owned(), String::new());
        let mut updates = reports.subscribe();
        let mut counts = [0; REASONS.len()];
        counts[REASONS.iter().position(|(_, name)| *name == "refused_in").unwrap()] = 7;
        reports.set_dropped(counts);
        reports.set_applied(Version(1), 0, &BTreeMap::new());
        let reported = updates.borrow_and_update().dropped.clone();
        assert_eq!(reported, BTreeMap::from([("refused_in".to_owned(), 7)]));
        reports.set_dropped(counts);
        assert!(!updates.has_changed().unwrap());
    }

    #[test]
    fn thousands_of_failures_fit_in_one_record() {
        let failures: BTreeMap<Uuid, String> =
            (0..16_384).map(|id| (Uuid::from_u128(id), format!("{id} {}", "é".repeat(400)))).collect();
        let failures = group_by_message(&failures);
        assert_eq!(failures.iter().map(|failure| failure.ports.len()).sum::<usize>(), 16_384);
        let record = NodeStatusRecord { failures, ..NodeStatusRecord::default() };
        assert!(metadata_store::encode(&record).unwrap().len() < 1 << 20);
    }
}
