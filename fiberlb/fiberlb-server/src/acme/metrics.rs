//! Logs and metrics of ACME orders.
//!
//! Every process runs this, even without a configured CA. If no process has one any more, this is the only
//! warning before the certificates expire.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use metadata_store::{Cache, Record};
use photon_records::unix_ms;
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};
use tokio::time::interval;
use uuid::Uuid;

use super::{
    AcmeCertificate,
    schedule::{OVERDUE_MESSAGE, OrderStatus},
};
use crate::{
    editor::Stored,
    metadata::keys::{self, Kind},
};

const SCAN_INTERVAL: Duration = Duration::from_secs(60);

/// The number of ACME certificates in each renewal state.
#[derive(Debug, Default)]
pub(super) struct OrderMetrics {
    counts: Family<[(&'static str, &'static str); 1], Gauge>,
    /// The neglected certificates that have already been logged.
    neglected: BTreeSet<Uuid>,
}

impl OrderMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "ACME certificates by renewal state";
        registry.register("acme_certificates", help, self.counts.clone());
    }

    /// Scans the certificates periodically until the future is dropped.
    pub(super) async fn watch(mut self, certificates: Arc<Cache>) {
        let mut ticks = interval(SCAN_INTERVAL);
        let all = keys::all(Kind::Certificate, None);
        loop {
            ticks.tick().await;
            self.scan(certificates.snapshot().under(&all), unix_ms());
        }
    }

    fn scan<'a>(&mut self, certificates: impl Iterator<Item = &'a Record>, now_unix_ms: u64) {
        let mut healthy = 0;
        let mut failing = 0;
        let mut neglected = BTreeSet::new();
        for stored in certificates {
            let Ok(Stored { id, record, .. }) = Stored::<AcmeCertificate>::read(stored) else { continue };
            let Some(acme) = record.acme else { continue };
            match acme.order_status(now_unix_ms) {
                OrderStatus::Healthy => healthy += 1,
                OrderStatus::Failing => failing += 1,
                OrderStatus::Neglected => {
                    if !self.neglected.contains(&id) {
                        let hosts = acme.hosts.join(", ");
                        tracing::warn!(certificate = %id, hosts, "a certificate will expire: {OVERDUE_MESSAGE}");
                    }
                    neglected.insert(id);
                }
            }
        }
        let count = i64::try_from(neglected.len()).unwrap_or(i64::MAX);
        for (state, count) in [("ok", healthy), ("failing", failing), ("neglected", count)] {
            self.counts.get_or_create(&[("state", state)]).set(count);
        }
        self.neglected = neglected;
    }
}

#[cfg(test)]
mod tests {
    use metadata_store::{Version, encode};

    use super::*;
    use crate::metadata::acme::AcmeRecord;

    #[test]
    fn neglected_certificates_are_counted() {
        let now_unix_ms = 1_800_000_000_000;
        let mut metrics = OrderMetrics::default();
        let mut scan = |due_unix_ms: &[u64], failure: &str| {
            let record = |due_unix_ms: &u64| {
                let acme = AcmeRecord {
                    due_unix_ms: *due_unix_ms,
                    failure: failure.to_owned(),
                    ..AcmeRecord::default()
                };
                let value = encode(&AcmeCertificate { chain: String::new(), acme: Some(acme) }).unwrap();
                let key = keys::object(Kind::Certificate, "shop", Uuid::now_v7());
                Record { key, value, version: Version(1) }
            };
            let records: Vec<Record> = due_unix_ms.iter().map(record).collect();
            metrics.scan(records.iter(), now_unix_ms);
            ["ok", "failing", "neglected"]
                .map(|state| metrics.counts.get_or_create(&[("state", state)]).get())
        };
        let now = now_unix_ms;
        let before = now_unix_ms - 7_200_000;
        let later = now_unix_ms + 7_200_000;
        assert_eq!(scan(&[now, before, later], ""), [2, 0, 1]);
        assert_eq!(scan(&[before, later], "the CA rejected a.example: no"), [0, 1, 1]);
        assert_eq!(scan(&[], ""), [0, 0, 0]);
    }
}
