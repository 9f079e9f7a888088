//! Works out which instances a checked call interrupts, and which of their ports stop answering.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use metadata_store::{MetadataStore, StoreError};
use photon_records::declarations::{
    Assessor, RecordChange,
    interruptions::MOVED_PREFIX,
    v1::{Assessment, Inquiry, Interruption, Outage},
};
use tonic::Status;
use uuid::Uuid;

use super::{Api, Caller};
use crate::{
    editor::{EditError, Stored},
    metadata::{
        keys::{self, Kind},
        records::{InstanceRecord, LiveMove, NicRecord, Power},
    },
};

pub(super) struct InstanceAssessor {
    pub(super) api: Arc<Api>,
    pub(super) caller: Caller,
}

/// What a change does to a running guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// The call's purpose, which is not listed.
    Intended(&'static str),
    Incidental(&'static str),
    /// The guest keeps running, on another node.
    Migration,
}

fn runs(record: &InstanceRecord) -> bool {
    record.power == Power::Running && !record.is_going
}

fn effect(before: &InstanceRecord, after: &InstanceRecord) -> Option<Effect> {
    if !runs(before) || after.generation == before.generation {
        return None;
    }
    Some(match (after.change.as_str(), after.power) {
        _ if after.is_going => Effect::Intended("is deleted"),
        (_, Power::Off) => Effect::Intended("stops"),
        (_, Power::Paused) => Effect::Intended("is paused"),
        ("restart", _) => Effect::Intended("restarts"),
        ("rebuild", _) => Effect::Incidental("restarts with a new boot disk"),
        ("restore", _) => Effect::Incidental("restarts from the snapshot"),
        ("move", _) if after.destination.is_some() => match after.live_move {
            None => Effect::Incidental("restarts on another node"),
            Some(LiveMove::Paused) => Effect::Incidental("is paused while it moves"),
            Some(LiveMove::Running) => Effect::Migration,
        },
        _ => return None,
    })
}

/// A member that does not follow a port is known by its address.
fn references(project: &str, nic: &NicRecord) -> impl Iterator<Item = String> {
    let addresses = nic.addresses.iter().map(move |address| format!("{project}/{address}"));
    [nic.port.to_string()].into_iter().chain(addresses)
}

impl InstanceAssessor {
    fn add_change(
        &self,
        before: &Stored<InstanceRecord>,
        after: &InstanceRecord,
        assessment: &mut Assessment,
    ) {
        let record = &before.record;
        let name = if record.name.is_empty() { before.id.to_string() } else { record.name.clone() };
        let effect = effect(record, after);
        for nic in record.nics.iter().filter(|_| runs(record)) {
            let event = match effect {
                Some(Effect::Intended(event) | Effect::Incidental(event)) => event,
                Some(Effect::Migration) => {
                    assessment.outages.push(Outage::new(format!("{MOVED_PREFIX}{}", nic.port), &name));
                    continue;
                }
                None if after.nics.iter().all(|kept| kept.port != nic.port) => "loses its interface",
                None => continue,
            };
            let cause = format!("instance {name} {event}");
            assessment
                .outages
                .extend(references(&before.project, nic).map(|reference| Outage::new(reference, &cause)));
        }
        if let Some(Effect::Incidental(event)) = effect {
            let interruption = Interruption::new("instance", name, event);
            assessment.interruptions.push(self.api.projects.label(
                &self.caller,
                &before.project,
                interruption,
            ));
        }
    }

    /// The health checks of a pool may not have noticed yet that a member is off.
    async fn add_stopped_instances(
        &self,
        store: &dyn MetadataStore,
        changed: &BTreeMap<Uuid, String>,
        assessment: &mut Assessment,
    ) -> Result<(), StoreError> {
        for project in changed.values().collect::<BTreeSet<_>>() {
            let mut records = store.stream_under(&keys::collection_prefix(Kind::Instance, Some(project)));
            while let Some(record) = records.try_next().await? {
                let Stored { id, record, .. } = Stored::<InstanceRecord>::read(&record)?;
                if !runs(&record) && !changed.contains_key(&id) {
                    let stopped = record.nics.iter().flat_map(|nic| references(project, nic));
                    assessment.outages.extend(stopped.map(Outage::existing));
                }
            }
        }
        Ok(())
    }

    async fn find(
        &self,
        store: &dyn MetadataStore,
        changes: &[RecordChange],
    ) -> Result<Assessment, StoreError> {
        let mut assessment = Assessment::default();
        let mut changed = BTreeMap::new();
        for change in changes.iter().filter(|change| change.key.starts_with(keys::INSTANCES)) {
            let Some((before, after)) = change.before.as_ref().zip(change.after.as_ref()) else { continue };
            let before = Stored::<InstanceRecord>::read(before)?;
            self.add_change(&before, &after.decode()?, &mut assessment);
            changed.insert(before.id, before.project);
        }
        if assessment.outages.iter().any(|outage| !outage.reference.starts_with(MOVED_PREFIX)) {
            self.add_stopped_instances(store, &changed, &mut assessment).await?;
        }
        Ok(assessment)
    }
}

#[tonic::async_trait]
impl Assessor for InstanceAssessor {
    async fn assess(
        &mut self,
        store: &dyn MetadataStore,
        changes: &[RecordChange],
        _inquiry: Inquiry,
    ) -> Result<Assessment, Status> {
        Ok(self.find(store, changes).await.map_err(EditError::from)?)
    }
}
