//! Logs and metrics of ACME orders.
//!
//! Every process looks, also one whose configuration names no CA. If none does any more, nobody else would say so before the certificates end.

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
    Ordered,
    schedule::{NOBODY_ORDERS, OrderStatus},
};
use crate::{
    editor::Stored,
    metadata::keys::{self, Kind},
};

const LOOK_EVERY: Duration = Duration::from_secs(60);

/// How many certificates there are of each standing.
#[derive(Debug, Default)]
pub(super) struct OrderMetrics {
    counts: Family<[(&'static str, &'static str); 1], Gauge>,
    /// Those of which it was said that nobody orders them.
    neglected: BTreeSet<Uuid>,
}

impl OrderMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "ACME certificates by renewal state";
        registry.register("acme_certificates", help, self.counts.clone());
    }

    /// Looks for as long as somebody waits for it.
    pub(super) async fn watch(mut self, certificates: Arc<Cache>) {
        let (mut ticks, all) = (interval(LOOK_EVERY), keys::all(Kind::Certificate, None));
        loop {
            ticks.tick().await;
            self.look(certificates.snapshot().under(&all), unix_ms());
        }
    }

    fn look<'a>(&mut self, certificates: impl Iterator<Item = &'a Record>, now_unix_ms: u64) {
        let (mut well, mut failing, mut neglected) = (0, 0, BTreeSet::new());
        for found in certificates {
            let Ok(Stored { id, record, .. }) = Stored::<Ordered>::read(found) else { continue };
            let Some(acme) = record.acme else { continue };
            match acme.standing(now_unix_ms) {
                OrderStatus::Well => well += 1,
                OrderStatus::Failing => failing += 1,
                OrderStatus::Neglected => {
                    if !self.neglected.contains(&id) {
                        let hosts = acme.hosts.join(", ");
                        tracing::warn!(certificate = %id, hosts, "a certificate will expire: {NOBODY_ORDERS}");
                    }
                    neglected.insert(id);
                }
            }
        }
        let count = i64::try_from(neglected.len()).unwrap_or(i64::MAX);
        for (state, count) in [("ok", well), ("failing", failing), ("neglected", count)] {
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
    fn certificates_that_nobody_orders_are_counted() {
        let now_unix_ms = 1_800_000_000_000;
        let mut standings = OrderMetrics::default();
        let mut look = |due_unix_ms: &[u64], failure: &str| {
            let record = |due_unix_ms: &u64| {
                let acme = AcmeRecord {
                    due_unix_ms: *due_unix_ms,
                    failure: failure.to_owned(),
                    ..AcmeRecord::default()
                };
                let value = encode(&Ordered { chain: String::new(), acme: Some(acme) }).unwrap();
                let key = keys::object(Kind::Certificate, "shop", Uuid::now_v7());
                Record { key, value, version: Version(1) }
            };
            let records: Vec<Record> = due_unix_ms.iter().map(record).collect();
            standings.look(records.iter(), now_unix_ms);
            ["ok", "failing", "neglected"]
                .map(|state| standings.counts.get_or_create(&[("state", state)]).get())
        };
        let (now, before, later) = (now_unix_ms, now_unix_ms - 7_200_000, now_unix_ms + 7_200_000);
        assert_eq!(look(&[now, before, later], ""), [2, 0, 1]);
        assert_eq!(look(&[before, later], "the CA rejected a.example: no"), [0, 1, 1]);
        assert_eq!(look(&[], ""), [0, 0, 0]);
    }
}
