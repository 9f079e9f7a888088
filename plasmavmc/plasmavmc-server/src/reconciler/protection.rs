//! Reports this node's instances that have failed, could not fail over, or whose scheduled backup has failed,
//! as metrics and as warnings for `photon doctor`.

use std::time::Duration;

use photon_runtime::{Condition, Context, next_tick};
use prometheus_client::metrics::gauge::Gauge;

use super::Reconciler;
use crate::plan::Instance;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The number of instances that a warning names.
const NAMES_MAX: usize = 3;

/// The checks of this node's instances.
#[derive(Debug)]
pub(super) struct ProtectionChecks {
    failover: Condition,
    backups: Condition,
    fencing: Condition,
    failed: Condition,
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
            backups: condition("instance backups"),
            fencing: condition("fencing"),
            failed: condition("instance-failed"),
        }
    }
}

fn report(condition: &Condition, count: &Gauge, instances: &[String], problem: &str, fix: &str) {
    count.set(i64::try_from(instances.len()).unwrap_or(i64::MAX));
    warn_of(condition, instances, problem, fix);
}

fn warn_of(condition: &Condition, instances: &[String], problem: &str, fix: &str) {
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
            self.check_instances();
            self.check_fencing_time();
            next_tick(CHECK_INTERVAL).await;
        }
    }

    fn check_instances(&self) {
        let hosts = self.services.editor.hosts();
        let is_alive = |node: &str| hosts.get(node).is_some_and(|host| !host.is_dead);
        let mut unprotected = Vec::new();
        let mut failed = Vec::new();
        let mut failed_backups = Vec::new();
        for instance in self.plan().instances.values() {
            let record = instance.record();
            let name = if record.name.is_empty() { instance.id.to_string() } else { record.name.clone() };
            let is_running = self.guest(instance.id).is_some_and(|guest| !guest.has_exited());
            if is_running && let Some(obstacle) = failover_obstacle(instance, &is_alive) {
                unprotected.push(format!("{name} ({obstacle})"));
            }
            if self.services.reports.is_unresponsive(instance.id) {
                failed.push(format!("{name} ({}, whose QEMU does not answer)", instance.id));
            } else if !record.is_going && self.services.reports.failure(instance.id).is_some() {
                failed.push(format!("{name} ({})", instance.id));
            }
            if record.backup_schedule.as_ref().is_some_and(|schedule| !schedule.error.is_empty()) {
                failed_backups.push(name);
            }
        }
        let checks = &self.services.protection;
        let fix = "read the reason in: photon vm show ID; then restart, restore or delete the instance";
        warn_of(&checks.failed, &failed, "instances have failed", fix);
        let metrics = &self.services.metrics;
        let fix = "photon vm show NAME; wait for its replica, start or add a node, or restart the instance";
        report(
            &checks.failover,
            &metrics.unprotected_instances,
            &unprotected,
            "unprotected instances cannot fail over",
            fix,
        );
        let fix = "read the error in: photon vm show NAME";
        report(
            &checks.backups,
            &metrics.failed_backups,
            &failed_backups,
            "the last scheduled backup has failed",
            fix,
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

/// Returns why an instance that should fail over could not.
fn failover_obstacle(instance: &Instance, is_alive: &dyn Fn(&str) -> bool) -> Option<&'static str> {
    let record = instance.record();
    if !record.recovers || record.is_going {
        return None;
    }
    if !record.is_leased {
        return Some("not restarted since --recovers was set");
    }
    let volumes = || record.disks.iter().filter_map(|disk| instance.volumes.get(&disk.volume));
    if volumes().any(|volume| volume.copies.is_empty()) {
        return Some("a disk has no replica in sync");
    }
    let has_all_disks = |node: &&String| volumes().all(|volume| volume.copies.contains(*node));
    match volumes().next()?.copies.iter().find(has_all_disks) {
        None => Some("its replicas are on different nodes"),
        Some(node) if !is_alive(node) => Some("its replicas' node is down"),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{
        metadata::keys::Kind,
        plan::examples::{self, PlanFixture},
    };

    #[test]
    fn failover_needs_a_lease_and_all_replicas_on_one_live_node() {
        for (recovers, is_leased, replicas, expected) in [
            (false, false, [None, None], None),
            (true, true, [Some("a"), Some("a")], None),
            (true, false, [Some("a"), Some("a")], Some("not restarted since --recovers was set")),
            (true, true, [Some("a"), None], Some("a disk has no replica in sync")),
            (true, true, [Some("a"), Some("b")], Some("its replicas are on different nodes")),
            (true, true, [Some("dead"), Some("dead")], Some("its replicas' node is down")),
        ] {
            let mut fixture = PlanFixture::new();
            let disks = replicas.map(|node| {
                let id = Uuid::now_v7();
                let mut volume = examples::volume();
                volume.copies.extend(node.map(str::to_owned));
                fixture.put(Kind::Volume, id, &volume);
                id
            });
            let id = Uuid::now_v7();
            let mut record = examples::instance(&disks, &[]);
            record.recovers = recovers;
            record.is_leased = is_leased;
            fixture.put(Kind::Instance, id, &record);

            assert_eq!(failover_obstacle(&fixture.instance(id), &|node| node != "dead"), expected);
        }
    }
}
