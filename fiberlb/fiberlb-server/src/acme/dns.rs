//! DNS-01 challenges (RFC 8555 §8.4), published in FlashDNS. They are stored in the order first, so that the
//! next attempt removes what a crash leaves behind.

use std::{collections::BTreeSet, time::Duration};

use tokio::{sync::Mutex, time::sleep};

use crate::{cloud::Cloud, editor::EditError, metadata::acme::AcmeRecord};

/// Time for the other FlashDNS nodes to serve a record, and for secondaries to transfer it.
const PROPAGATION: Duration = Duration::from_secs(2);
const PROPAGATION_TO_SECONDARIES: Duration = Duration::from_secs(30);

/// The TXT records of one order, as domains and values.
pub(super) struct DnsChallenges<'a> {
    cloud: &'a Cloud,
    records: Mutex<BTreeSet<(String, String)>>,
}

impl<'a> DnsChallenges<'a> {
    pub(super) fn new(cloud: &'a Cloud, acme: &AcmeRecord) -> Self {
        Self {
            cloud,
            records: Mutex::new(acme.order.iter().flat_map(|order| order.dns_challenges.clone()).collect()),
        }
    }

    /// Adds records without publishing them. Returns the full set.
    pub(super) async fn add(&self, new: Vec<(String, String)>) -> BTreeSet<(String, String)> {
        let mut records = self.records.lock().await;
        records.extend(new);
        records.clone()
    }

    pub(super) async fn publish(&self) -> Result<(), EditError> {
        let mut has_secondaries = false;
        for (domain, value) in self.records.lock().await.iter() {
            has_secondaries |= self.cloud.set_acme_challenge(domain, value, false).await?;
        }
        sleep(if has_secondaries { PROPAGATION_TO_SECONDARIES } else { PROPAGATION }).await;
        Ok(())
    }

    pub(super) async fn remove(&self) {
        for (domain, value) in self.records.lock().await.iter() {
            if let Err(status) = self.cloud.set_acme_challenge(domain, value, true).await {
                tracing::warn!(domain, error = status.message(), "could not remove an ACME challenge record");
                if status.code() != tonic::Code::NotFound {
                    return;
                }
            }
        }
    }
}
