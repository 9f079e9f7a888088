//! Reports this node's instances that could not fail over, or whose scheduled backup has failed,
//! as metrics and as warnings for `photon doctor`.

use std::time::Duration;

use photon_runtime::{Condition, Context, next_tick};
use prometheus_client::metrics::gauge::Gauge;

use super::Reconciler;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of instances that a warning names.
const NAMES_MAX: usize = 3;

/// The checks of this node's instances.
#[derive(Debug)]
pub(super) struct ProtectionChecks {
    failover: Condition,
    snapshots: Condition,
    backups: Condition,
    fencing: Condition,
}

impl ProtectionChecks {
    pub(super) fn register(context: &Context) -> Self {
        let condition = |name| {
            let condition = context.health.condition(name);
            condition.ok();
            condition
        };
        Self {
            failover: condition("failover"),
            snapshots: condition("snapshots"),
            backups: condition("instance backups"),
            fencing: condition("fencing"),
        }
    }
}

fn report(condition: &Condition, count: &Gauge, instances: &[String], problem: &str, fix: &str) {
    count.set(i64::try_from(instances.len()).unwrap_or(i64::MAX));
    warn(condition, instances, problem, fix);
}

fn warn(condition: &Condition, instances: &[String], problem: &str, fix: &str) {
    if instances.is_empty() {
        condition.ok();
        return;
    }
    let (named, others) = instances.split_at(instances.len().min(NAMES_MAX));
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    condition.warn(format!("{problem}: {}{more}", named.join(", ")), fix);
}

impl Reconciler {
    /// Runs until cancelled.
    pub(super) async fn run_protection_checks(&self) {
        loop {
            self.check_backups();
            self.check_fencing_time();
            next_tick(CHECK_INTERVAL).await;
        }
    }

    fn check_backups(&self) {
        let mut failed_backups = Vec::new();
        for instance in self.plan().instances.values() {
            let record = instance.record();
            let name = if record.name.is_empty() { instance.id.to_string() } else { record.name.clone() };
            if record.backup_schedule.as_ref().is_some_and(|schedule| !schedule.error.is_empty()) {
                failed_backups.push(format!("{name} ({})", instance.id));
            }
        }
        let checks = &self.services.protection;
        let metrics = &self.services.metrics;
        let fix = "read the error in: photon vm show ID --all-projects";
        report(
            &checks.backups,
            &metrics.failed_backups,
            &failed_backups,
            "the last scheduled backup has failed",
            fix,
        );
    }

    /// Reports the running instances that could not fail over, each with its reason.
    pub(super) fn report_unprotected(&self, instances: &[String]) {
        report(
            &self.services.protection.failover,
            &self.services.metrics.unprotected_instances,
            instances,
            "unprotected instances cannot fail over",
            "photon vm show ID --all-projects; wait for its replica, start, uncordon or add a node, or restart the instance",
        );
    }

    /// Reports the instances that could fail over, but would lose snapshots.
    pub(super) fn report_unprotected_snapshots(&self, instances: &[String]) {
        warn(
            &self.services.protection.snapshots,
            instances,
            "instances have snapshots without a replica",
            "photon vm snapshot list --all-projects; they are copied while the instance runs and all nodes are upgraded",
        );
    }

    fn check_fencing_time(&self) {
        let condition = &self.services.protection.fencing;
        match self.services.editor.features().blocker().filter(|_| self.services.lease.is_limited()) {
            Some(blocker) => condition.warn(
                format!("the fencing time is 8 s until all nodes have feature level 3: {blocker}"),
                "photon node list, then start and upgrade every node",
            ),
            None => condition.ok(),
        }
    }
}
