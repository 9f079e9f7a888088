//! Answers the inquiries of a dry run from this node's plan, to which it applies the run's changes.

use std::sync::Arc;

use metadata_store::{MetadataStore, Record, StoreError, Version};
use photon_records::{
    DesiredState as _,
    declarations::{
        Assessor, RecordChange,
        v1::{Assessment, Inquiry},
    },
};
use tonic::Status;

use super::{Api, Caller};
use crate::{
    assessment::{Comparison, dependencies},
    desired_state::DesiredState,
    editor::EditError,
    metadata::keys,
};

const DEPENDENCIES_MAX: usize = 10_000;

pub(super) struct SiteAssessor {
    api: Arc<Api>,
    caller: Caller,
    /// The records after the run's latest change.
    state: Option<DesiredState>,
}

impl SiteAssessor {
    pub(super) fn new(api: Arc<Api>, caller: Caller) -> Self {
        Self { api, caller, state: None }
    }

    async fn load(&self, store: &dyn MetadataStore) -> Result<DesiredState, StoreError> {
        if let Some(plan) = self.api.editor.local_plan().filter(|plan| plan.version > Version::ABSENT) {
            return Ok(plan.source.clone());
        }
        let mut state = DesiredState::default();
        let mut records = store.stream_under(keys::PREFIX);
        while let Some(record) = records.try_next().await? {
            state.put(&record.key, &record.value);
        }
        Ok(state)
    }
}

fn set(state: &mut DesiredState, key: &str, record: Option<&Record>) {
    match record {
        Some(record) => state.put(key, &record.value),
        None => state.remove(key),
    };
}

#[tonic::async_trait]
impl Assessor for SiteAssessor {
    async fn assess(
        &mut self,
        store: &dyn MetadataStore,
        changes: &[RecordChange],
        inquiry: Inquiry,
    ) -> Result<Assessment, Status> {
        let nodes = self.api.nodes.living().await.map_err(EditError::from)?;
        let mut before = match self.state.take() {
            Some(state) => state,
            None => self.load(store).await.map_err(EditError::from)?,
        };
        for change in changes.iter().rev() {
            set(&mut before, &change.key, change.before.as_ref());
        }
        let mut after = before.clone();
        for change in changes {
            set(&mut after, &change.key, change.after.as_ref());
        }
        let is_visible = |project: &str| self.caller.sees(project);
        let comparison = Comparison::new(&before, &after, &nodes, &inquiry);
        let mut assessment = Assessment::default();
        for (project, interruption) in comparison.interruptions(&is_visible) {
            assessment.interruptions.push(self.api.projects.label(&self.caller, project, interruption));
        }
        if inquiry.lists_dependencies {
            assessment.dependencies = dependencies(&after, &is_visible);
            if assessment.dependencies.len() > DEPENDENCIES_MAX {
                assessment.dependencies.truncate(DEPENDENCIES_MAX);
                assessment.limitation = format!("only {DEPENDENCIES_MAX} members are checked");
            }
        }
        self.state = Some(after);
        Ok(assessment)
    }
}
