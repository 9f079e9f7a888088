//! Decides when the default budgets apply in an upgraded cloud.
//!
//! They wait for the feature gate. Its opening is stored, because the gate of a restarted process stays
//! closed while any node is down. Past concurrency is unknown, so a project with a bucket from version 0.2
//! has no request limit until the operator sets one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use metadata_store::{Entity, MetadataStore as _, Scan, StoreError, Version, encode};
use photon_dial::next_tick;
use photon_projects::SYSTEM_PROJECT;
use photon_records::scan_all;
use photon_runtime::{
    Condition, Context,
    advice::{Fix, FixKind},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Budgets, Limits};
use crate::{
    accounting::quotas::Quota,
    clock,
    metadata::{keys, records::BucketRecord},
};

const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Activation {
    is_stored: bool,
    legacy_projects: BTreeSet<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct ActivationRecord {
    since_unix_ms: u64,
}

impl Entity for ActivationRecord {
    const KIND: &'static str = "BudgetActivation";
    const SCHEMA: u32 = 1;
}

impl Budgets {
    pub(super) fn effective_limits(&self, id: &str, mut limits: Limits, quota: Quota) -> Limits {
        let activation = self.activation.lock();
        let is_active = activation.is_stored || self.gate.is_open();
        if !is_active || activation.legacy_projects.contains(id) {
            limits.requests.get_or_insert(u64::MAX);
        }
        if is_active {
            return limits.with_defaults(self.defaults, quota);
        }
        limits.retention_days.get_or_insert(u64::MAX);
        limits
    }

    /// Starts a task that periodically reloads the activation state, since a restore can bring back older
    /// records.
    pub(crate) fn start_activation(self: Arc<Self>, context: &Context) {
        let notice = context.health.notice("budgets");
        let shutdown = context.tasks.shutdown();
        context.tasks.spawn("budget activation", async move {
            shutdown.run_until_cancelled(Box::pin(self.follow_activation(&notice))).await;
        });
    }

    async fn follow_activation(&self, notice: &Condition) {
        loop {
            let was_open = self.gate.is_open();
            match self.refresh_activation().await {
                Ok(Some(fix)) => {
                    let problem = "a project from before the upgrade can use all S3 connections";
                    notice.warn_with_fix(problem, fix.to_string(), fix);
                }
                Ok(None) => notice.ok(),
                Err(error) => {
                    tracing::debug!(%error, "could not refresh the default budgets");
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
            }
            tokio::select! {
                () = next_tick(REFRESH_INTERVAL) => {}
                () = self.gate.opened(), if !was_open => {}
            }
        }
    }

    /// Reloads the activation state, and stores it once the gate is open. If a project has unlimited
    /// requests, returns the fix that sets its limit.
    pub(crate) async fn refresh_activation(&self) -> Result<Option<Fix>, StoreError> {
        let is_stored = self.store.get(keys::BUDGETS_ACTIVE, Version::ABSENT).await?.is_some();
        self.activation.lock().is_stored = is_stored;
        let buckets = scan_all(&self.store, &Scan::under(keys::BUCKETS), |record| {
            let bucket: BucketRecord = record.decode()?;
            let is_legacy = !bucket.has_request_limit && bucket.project != SYSTEM_PROJECT;
            Ok(is_legacy.then_some(bucket.project))
        })
        .await?;
        let projects: BTreeSet<String> = buckets.iter().flatten().cloned().collect();
        self.activation.lock().legacy_projects.clone_from(&projects);
        // A store without buckets may be the target of a restore or migration.
        if !self.gate.is_open() || buckets.is_empty() {
            return Ok(None);
        }
        if !is_stored {
            let value = encode(&ActivationRecord { since_unix_ms: clock::unix_ms() })?;
            self.store.compare_and_set(keys::BUDGETS_ACTIVE, Version::ABSENT, value).await?;
        }
        for project in projects {
            let (_, limits) = self.stored_limits(&project).await?;
            if limits.requests.is_none() {
                let default = self.defaults.request_capacity.div_ceil(2);
                return Ok(Some(
                    FixKind::LimitS3Requests.fix().with("project", project).with("limit", default),
                ));
            }
        }
        Ok(None)
    }
}
