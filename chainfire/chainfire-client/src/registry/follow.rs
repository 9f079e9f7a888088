//! Follows one range of the registry with a watch.
//!
//! The range is read again after every lost connection, so a rebuilt cluster with lower revisions is followed
//! too. If a watch cannot be opened, these reads amount to polling.

use std::{convert::Infallible, time::Duration};

use chainfire_proto::KeyRange;
use futures::StreamExt as _;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Catalog, Instance, Registry, keys};
use crate::{Error, WatchRequest, watch::Liveness};

/// The failed node may be the one that serves the watch, so its silence must be noticed quickly.
const VERDICTS: Timing = Timing {
    liveness: Liveness { interval: Duration::from_secs(2), timeout: Duration::from_millis(1_500) },
    read_interval_min: Duration::from_secs(2),
    read_interval_max: Duration::from_secs(30),
};
/// Only a backstop, because HTTP/2 pings detect a dead node sooner.
const INSTANCES_LIVENESS: Liveness =
    Liveness { interval: Duration::from_secs(30), timeout: Duration::from_secs(5) };
const INSTANCES_READ_INTERVAL_MAX: Duration = Duration::from_secs(300);

struct Timing {
    liveness: Liveness,
    read_interval_min: Duration,
    /// Bounds the delay if the watched node responds but no longer applies its log.
    read_interval_max: Duration,
}

impl Registry {
    /// Calls `report` with a catalog of the current verdicts at first and after each change, and with the
    /// error whenever the registry cannot be read.
    pub async fn follow_verdicts(&self, report: impl FnMut(Result<&Catalog, &Error>)) -> Infallible {
        self.follow(keys::verdicts(), VERDICTS, report).await
    }

    /// Calls `learn` with each instance of `service` that reports itself healthy, even if its node is marked
    /// down: at first, and after each change. Retries every `period` while the registry cannot be watched, and
    /// never returns.
    pub async fn poll_instances(&self, service: &str, period: Duration, learn: impl Fn(&Instance)) {
        let timing = Timing {
            liveness: INSTANCES_LIVENESS,
            read_interval_min: period,
            read_interval_max: INSTANCES_READ_INTERVAL_MAX,
        };
        let report = move |catalog: Result<&Catalog, &Error>| {
            catalog.into_iter().flat_map(Catalog::available).for_each(&learn);
        };
        match self.follow(keys::service_range(service), timing, report).await {}
    }

    async fn follow(
        &self,
        range: KeyRange,
        timing: Timing,
        mut report: impl FnMut(Result<&Catalog, &Error>),
    ) -> Infallible {
        loop {
            let started_at = Instant::now();
            let mut catalog = Catalog::default();
            match self.read(&mut catalog, range.clone(), 0).await {
                Ok(revision) => {
                    report(Ok(&catalog));
                    let request = WatchRequest { range: range.clone(), from: revision + 1, prev_kv: false };
                    let changes = self.apply_changes(catalog, request, timing.liveness, &mut report);
                    if let Ok(Err(error)) = timeout(timing.read_interval_max, changes).await {
                        tracing::debug!(%error, "a watch of the registry ended");
                    }
                }
                Err(error) => report(Err(&error)),
            }
            sleep_until(started_at + timing.read_interval_min).await;
        }
    }

    async fn apply_changes(
        &self,
        mut catalog: Catalog,
        request: WatchRequest,
        liveness: Liveness,
        report: &mut impl FnMut(Result<&Catalog, &Error>),
    ) -> Result<(), Error> {
        let mut revisions = self.client.open_watch(request, Some(liveness)).await?;
        while let Some(revision) = revisions.next().await.transpose()? {
            if !revision.events.is_empty() {
                revision.events.iter().try_for_each(|event| catalog.apply(event))?;
                report(Ok(&catalog));
            }
        }
        Ok(())
    }
}
