//! Keeps a standby node assigned to each of this node's instances that fail over, and reports those that could
//! not. The answers come from cached records, so a pass without changes reads only placement groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use metadata_store::Version;
use photon_runtime::{errors::chain, next_tick};
use uuid::Uuid;

use super::{Reconciler, replication::lacks_snapshots};
use crate::{
    editor::{AssignStandby, EditError},
    hosts::Host,
    metadata::{
        keys::Kind,
        records::{GroupRecord, Power, ReservedRecord, VolumeRecord},
    },
    plan::{Instance, Plan},
    standby::{Failover, Protection, Relocation},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Everything that the answers depend on. A group's members change only together with reservations.
struct Inputs {
    plan: Arc<Plan>,
    hosts: Arc<BTreeMap<String, Host>>,
    running: BTreeSet<Uuid>,
    /// The nodes that have been cordoned for so long that replicas no longer wait for them.
    overdue: BTreeSet<String>,
}

impl Inputs {
    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.plan, &other.plan)
            && Arc::ptr_eq(&self.hosts, &other.hosts)
            && self.running == other.running
            && self.overdue == other.overdue
    }
}

/// The result of checking one instance.
struct Finding {
    protection: Protection,
    /// Whether a change of the standby node waits for the disks to be read.
    is_waiting: bool,
}

impl Reconciler {
    /// Runs until cancelled.
    pub(super) async fn run_standby_checks(&self) {
        let mut checked: Option<Inputs> = None;
        // Measured by this process, so that no clocks are compared.
        let mut cordoned_since = BTreeMap::<String, Instant>::new();
        loop {
            let plan = self.plan();
            if let Ok(hosts) = self.services.editor.hosts().all().await
                && plan.version > Version::ABSENT
            {
                let is_running = |id: &Uuid| self.guest(*id).is_some_and(|guest| !guest.has_exited());
                let running = plan.instances.keys().copied().filter(is_running).collect();
                let cordoned = hosts.iter().filter(|(_, host)| host.is_cordoned).map(|(node, _)| node);
                let since = |node: &String| {
                    (node.clone(), cordoned_since.get(node).copied().unwrap_or_else(Instant::now))
                };
                cordoned_since = cordoned.map(since).collect();
                let overdue =
                    cordoned_since.iter().filter(|(_, since)| since.elapsed() >= self.services.replica_wait);
                let overdue = overdue.map(|(node, _)| node.clone()).collect();
                let inputs = Inputs { plan, hosts, running, overdue };
                if !checked.as_ref().is_some_and(|checked| checked.is_same(&inputs)) {
                    checked = Box::pin(self.check_standby(&inputs)).await.then_some(inputs);
                }
            }
            next_tick(CHECK_INTERVAL).await;
        }
    }

    /// Returns whether every check is complete.
    async fn check_standby(&self, inputs: &Inputs) -> bool {
        let Some(own) = inputs.hosts.get(&self.services.node) else { return false };
        let mut warnings = Vec::new();
        let mut with_unprotected_snapshots = Vec::new();
        let mut reasons = BTreeMap::new();
        let mut is_complete = true;
        for (id, instance) in &inputs.plan.instances {
            let record = instance.record();
            if !record.recovers && !own.reservations.standby.contains_key(id) {
                continue;
            }
            let result = self.check_instance_standby(instance, &own.reservations, inputs).await;
            is_complete &= result.as_ref().is_ok_and(|finding| !finding.is_waiting);
            let name = if record.name.is_empty() { id.to_string() } else { record.name.clone() };
            let result = result.map(|finding| finding.protection);
            if record.recovers
                && matches!(result, Ok(Protection::Protected(_)))
                && record.disks.iter().any(|disk| lacks_snapshots(instance, disk.volume))
            {
                with_unprotected_snapshots.push(format!("{name} (ID {id})"));
            }
            let obstacle = match result {
                _ if !record.recovers || record.is_going || !inputs.running.contains(id) => continue,
                Ok(Protection::Protected(_)) => continue,
                Ok(Protection::Pending(node)) => format!("a disk has no replica in sync on {node}"),
                Ok(Protection::Unprotected(reason)) => {
                    reasons.insert(*id, format!("cannot fail over: {reason}"));
                    reason
                }
                Err(error) => format!("its failover cannot be checked: {}", chain(&error)),
            };
            warnings.push(format!("{name} ({obstacle}; ID {id})"));
        }
        self.services.reports.set_failover_warnings(reasons);
        self.report_unprotected(&warnings);
        self.report_unprotected_snapshots(&with_unprotected_snapshots);
        is_complete
    }

    /// Returns an instance's protection, and corrects its standby node for the next pass.
    async fn check_instance_standby(
        &self,
        instance: &Instance,
        source: &ReservedRecord,
        inputs: &Inputs,
    ) -> Result<Finding, EditError> {
        let editor = &self.services.editor;
        let id = instance.id;
        let record = instance.record();
        let group = match record.group {
            Some(group) => {
                Some(editor.get::<GroupRecord>(Kind::Group, instance.project(), group).await?.record)
            }
            None => None,
        };
        let volume = |id: Uuid| Some((id, &**instance.volumes.get(&id)?));
        let failover = Failover {
            id,
            record,
            volumes: record.disks.iter().filter_map(|disk| volume(disk.volume)).collect(),
            group: group.as_ref(),
            source,
            hosts: &inputs.hosts,
        };
        let is_overdue =
            |volume: &VolumeRecord| volume.twin.as_ref().is_some_and(|node| inputs.overdue.contains(node));
        let relocation =
            match Relocation::for_guest(record.power == Power::Running && inputs.running.contains(&id)) {
                Relocation::FromLiveNodes
                    if failover.volumes.iter().any(|(_, volume)| is_overdue(volume)) =>
                {
                    Relocation::Always
                }
                relocation => relocation,
            };
        let protection = failover.protection(relocation);
        let needs_standby = record.recovers && !record.is_going && record.destination.is_none();
        let (is_current, given_up) = match failover.standby_node(relocation) {
            Ok(node) if needs_standby => {
                (failover.is_assigned_to(&node), failover.replicas_given_up_for(&node))
            }
            _ => (!source.standby.contains_key(&id), Vec::new()),
        };
        if is_current {
            return Ok(Finding { protection, is_waiting: false });
        }
        match self.services.source_checks.poll(&self.services.volumes, &given_up) {
            None => return Ok(Finding { protection, is_waiting: true }),
            Some(Err(reason)) => {
                let protection =
                    Protection::Unprotected(format!("its replicas stay where they are, because {reason}"));
                return Ok(Finding { protection, is_waiting: true });
            }
            Some(Ok(())) => {}
        }
        let is_source_verified = !given_up.is_empty();
        let change = AssignStandby { id, node: &self.services.node, relocation, is_source_verified };
        let (node, _) = editor.edit(instance.project(), &self.services.author, &change).await?;
        tracing::info!(instance = %id, node, "changed the node that an instance would fail over to");
        Ok(Finding { protection, is_waiting: false })
    }
}
