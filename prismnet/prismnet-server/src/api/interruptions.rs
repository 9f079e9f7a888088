//! Answers the inquiries of a dry run by comparing the caller's view before and after a call.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use metadata_store::{MetadataStore, Record, Version};
use photon_records::declarations::{
    Assessor, RecordChange,
    interruptions::MOVED_PREFIX,
    v1::{Assessment, Dependency, Inquiry, Interruption, Outage},
};
use serde_json::Value;
use tokio::{task::block_in_place, time::Instant};
use tonic::Status;

use super::{Api, Caller};
use crate::{
    editor::EditError,
    metadata::{
        keys::{self, Kind, RecordKey},
        records::{PortRecord, RulesRecord},
    },
    why::{Comparison, TenantView},
};

/// Clients wait 5 s for an answer.
const TIME_MAX: Duration = Duration::from_secs(3);
const MOVES_MAX: usize = 100;
/// The fields of a record that no packet depends on.
const LABELS: [&str; 4] = ["name", "description", "stamp", "notes"];

pub(super) struct PortAssessor {
    pub(super) api: Arc<Api>,
    pub(super) caller: Caller,
}

/// Whether a change can take anything away. The others need no view, which costs a scan of all records.
fn may_interrupt(change: &RecordChange) -> bool {
    let Some(key) = keys::parse_record_key(&change.key) else { return false };
    // A new router or floating IP changes the address from which connections leave.
    let Some(before) = &change.before else {
        return matches!(key, RecordKey::Router(_) | RecordKey::FloatingIp(_));
    };
    let Some(after) = &change.after else { return true };
    match key {
        RecordKey::Rules(..) => {
            let rules = |record: &Record| record.decode::<RulesRecord>().unwrap_or_default().rules;
            let kept = rules(after);
            rules(before).iter().any(|(id, rule)| kept.get(id) != Some(rule))
        }
        RecordKey::Group(_) | RecordKey::Budgets(_) => false,
        _ => without_labels(before) != without_labels(after),
    }
}

fn without_labels(record: &Record) -> Option<Value> {
    let mut envelope: Value = serde_json::from_slice(&record.value).ok()?;
    let mut fields = envelope.get_mut("record")?.take();
    fields.as_object_mut()?.retain(|name, _| !LABELS.contains(&name.as_str()));
    Some(fields)
}

impl PortAssessor {
    async fn compare(
        &self,
        store: &dyn MetadataStore,
        changes: &[RecordChange],
        dependencies: &[Dependency],
    ) -> Result<Assessment, EditError> {
        let deadline = Instant::now() + TIME_MAX;
        let mut before = TenantView::new(self.caller.project().to_owned(), self.caller.sees_all());
        let mut after = before.clone();
        let add = |view: &mut TenantView, record: &Record| {
            view.add_record(record, self.caller.sees(keys::project_of(&record.key)));
        };
        let earlier: BTreeMap<_, _> =
            changes.iter().rev().map(|change| (&change.key, &change.before)).collect();
        let mut records = store.stream_under(keys::PREFIX);
        while let Some(record) = records.try_next().await? {
            add(&mut after, &record);
            if !earlier.contains_key(&record.key) {
                add(&mut before, &record);
            }
        }
        earlier.into_values().flatten().for_each(|record| add(&mut before, record));
        let nodes = self.api.nodes.living().await?;
        Ok(block_in_place(|| {
            let before = before.complete(nodes.clone());
            let after = after.complete(nodes);
            let has_time = || Instant::now() < deadline;
            let label = |project: &str, found| self.api.projects.label(&self.caller, project, found);
            Comparison { before: &before, after: &after, label: &label, has_time: &has_time }
                .assess(dependencies)
        }))
    }

    /// A port is forwarded from its own node's address, so its clients cannot follow it to another node.
    async fn after_move(
        &self,
        store: &dyn MetadataStore,
        outage: &Outage,
    ) -> Result<Vec<Interruption>, EditError> {
        let id = outage.reference.strip_prefix(MOVED_PREFIX).and_then(|id| id.parse().ok());
        let Some(id) = id else { return Ok(Vec::new()) };
        let project = self.api.editor.owning_project(id).await?;
        let Some(project) = project.filter(|project| self.caller.sees(project)) else {
            return Ok(Vec::new());
        };
        let Some(record) = store.get(&keys::object(Kind::Port, &project, id), Version::ABSENT).await? else {
            return Ok(Vec::new());
        };
        let forwards = record.decode::<PortRecord>()?.forwards.into_iter();
        let reasons = forwards
            .map(|forward| format!("forwarded port {} moves to another node's address", forward.first_port));
        let found = reasons.map(|reason| Interruption::new("instance", &outage.cause, reason));
        Ok(found.map(|found| self.api.projects.label(&self.caller, &project, found)).collect())
    }
}

#[tonic::async_trait]
impl Assessor for PortAssessor {
    async fn assess(
        &mut self,
        store: &dyn MetadataStore,
        changes: &[RecordChange],
        inquiry: Inquiry,
    ) -> Result<Assessment, Status> {
        let mut assessment = Assessment::default();
        if changes.iter().any(may_interrupt) {
            assessment = self.compare(store, changes, &inquiry.dependencies).await?;
        }
        for outage in inquiry.outages.iter().take(MOVES_MAX) {
            assessment.interruptions.extend(self.after_move(store, outage).await?);
        }
        Ok(assessment)
    }
}
