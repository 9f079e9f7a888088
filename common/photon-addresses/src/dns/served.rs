//! Asks FlashDNS whether it serves a service's names.

use std::time::Duration;

use flashdns_proto::v1::{CheckServedNamesRequest, CheckServedNamesResponse};
use tokio::time::{sleep, timeout};

use super::{Publisher, ResourceNames};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(20);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

impl Publisher {
    /// `None` if FlashDNS is not configured, is unavailable, or is too old to answer.
    async fn check_served(
        &self,
        names: &ResourceNames,
        with_notes: bool,
    ) -> Option<CheckServedNamesResponse> {
        let mut client = self.client.clone().filter(|_| !names.0.is_empty())?;
        let all = names.to_request(self.owner);
        let request = CheckServedNamesRequest { owner: all.owner, names: all.names, with_notes };
        Some(client.check_served_names(request).await.ok()?.into_inner())
    }

    /// Describes the other names that would lose their addresses if `names` were published.
    pub async fn side_effects(&self, names: &ResourceNames) -> Vec<String> {
        self.check_served(names, true).await.map(|response| response.notes).unwrap_or_default()
    }

    /// Whether FlashDNS and its secondaries are known to serve `names`. A name without addresses may have any.
    pub async fn is_served(&self, names: &ResourceNames) -> bool {
        let is_current = |response: CheckServedNamesResponse| {
            response.unserved_names.is_empty() && !response.has_lagging_secondary
        };
        names.0.is_empty() || self.check_served(names, false).await.is_some_and(is_current)
    }

    /// Waits until FlashDNS serves `names`, and with `includes_secondaries` its secondaries too. Returns the names
    /// that it still lacks after `time_limit`. Does not wait for a FlashDNS that gives no answer.
    pub async fn wait_until_served(
        &self,
        names: &ResourceNames,
        includes_secondaries: bool,
        time_limit: Duration,
    ) -> Vec<String> {
        let mut unserved = Vec::new();
        let poll = async {
            let mut interval = POLL_INTERVAL_MIN;
            while let Some(response) = self.check_served(names, false).await {
                unserved = response.unserved_names;
                if unserved.is_empty() && !(includes_secondaries && response.has_lagging_secondary) {
                    return;
                }
                sleep(interval).await;
                interval = (interval * 2).min(POLL_INTERVAL_MAX);
            }
        };
        // `unserved` has the outcome in either case.
        _ = timeout(time_limit, poll).await;
        unserved
    }
}
