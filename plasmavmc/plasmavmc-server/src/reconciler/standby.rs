//! Keeps a standby node assigned to each of this node's instances that fail over, and reports those that could
//! not. The answers come from cached records, so a pass without changes reads only placement groups.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use metadata_store::Version;
use photon_runtime::{errors::chain, next_tick};
use uuid::Uuid;

use super::Reconciler;
use crate::{
    editor::{AssignStandby, EditError},
    hosts::Host,
    metadata::{
        keys::Kind,
        records::{GroupRecord, Power, ReservedRecord},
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
}

impl Inputs {
    fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.plan, &other.plan)
            && Arc::ptr_eq(&self.hosts, &other.hosts)
            && self.running == other.running
    }
}

impl Reconciler {
    /// Runs until cancelled.
    pub(super) async fn run_standby_checks(&self) {
        let mut checked: Option<Inputs> = None;
        loop {
            let plan = self.plan();
            if let Ok(hosts) = self.services.editor.hosts().all().await
                && plan.version > Version::ABSENT
            {
                let is_running = |id: &Uuid| self.guest(*id).is_some_and(|guest| !guest.has_exited());
                let running = plan.instances.keys().copied().filter(is_running).collect();
                let inputs = Inputs { plan, hosts, running };
                if !checked.as_ref().is_some_and(|checked| checked.is_same(&inputs)) {
                    checked = Box::pin(self.check_standby(&inputs)).await.then_some(inputs);
                }
            }
            next_tick(CHECK_INTERVAL).await;
        }
    }

    /// Returns whether every check succeeded.
    async fn check_standby(&self, inputs: &Inputs) -> bool {
        let Some(own) = inputs.hosts.get(&self.services.node) else { return false };
        let mut warnings = Vec::new();
        let mut reasons = BTreeMap::new();
        let mut is_complete = true;
        for (id, instance) in &inputs.plan.instances {
            let record = instance.record();
            if !record.recovers && !own.reservations.standby.contains_key(id) {
                continue;
            }
            let result = self.check_instance_standby(instance, &own.reservations, inputs).await;
            is_complete &= result.is_ok();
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
            let name = if record.name.is_empty() { id.to_string() } else { record.name.clone() };
            warnings.push(format!("{name} ({obstacle}; ID {id})"));
        }
        self.services.reports.set_failover_warnings(reasons);
        self.report_unprotected(&warnings);
        is_complete
    }

    /// Returns an instance's protection, and corrects its standby node for the next pass.
    async fn check_instance_standby(
        &self,
        instance: &Instance,
        source: &ReservedRecord,
        inputs: &Inputs,
    ) -> Result<Protection, EditError> {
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
        let relocation =
            Relocation::for_guest(record.power == Power::Running && inputs.running.contains(&id));
        let needs_standby = record.recovers && !record.is_going && record.destination.is_none();
        let is_current = match failover.standby_node(relocation) {
            Ok(node) if needs_standby => failover.is_assigned_to(&node),
            _ => !source.standby.contains_key(&id),
        };
        if !is_current {
            let change = AssignStandby { id, node: &self.services.node, relocation };
            let (node, _) = editor.edit(instance.project(), &self.services.author, &change).await?;
            tracing::info!(instance = %id, node, "changed the node that an instance would fail over to");
        }
        Ok(failover.protection(relocation))
    }
}
