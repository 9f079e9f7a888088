//! `/lbaas/l7policies`. FiberLB stores a policy inside its listener, while Octavia exposes it as a separate
//! resource.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use fiberlb_proto::v1::Policy;
use metadata_store::Version;
use photon_runtime::Action;
use serde_json::Value;
use uuid::Uuid;

use super::{
    Octavia,
    fault::Fault,
    fields::Fields,
    lists,
    lookup::{Lookup, created},
    request::{Answer, RequestContext},
    specs,
    status::ResourceStatus,
    views,
};
use crate::{
    api::{ResourceRef, policies::policy_to_proto},
    editor::{CreatePolicy, DeletePolicy, Stored, UpdatePolicy},
    metadata::{keys::Kind, records::ListenerRecord},
};

const KIND: &str = "l7policy";

/// A policy with its listener and load balancer.
#[derive(Debug)]
pub(super) struct PolicyLookup {
    pub(super) lookup: Lookup,
    pub(super) listener: Stored<ListenerRecord>,
    pub(super) policy: Policy,
}

/// The policies of a listener.
fn policies(listener: &Stored<ListenerRecord>) -> impl Iterator<Item = Policy> {
    let policies = listener.record.handling.policies.iter().enumerate();
    policies.map(move |(index, record)| {
        let resource = ResourceRef { project: listener.project.clone(), id: listener.id };
        policy_to_proto(&resource, listener.version, index, record.clone())
    })
}

impl Octavia {
    /// Finds the listener that owns a policy.
    pub(super) async fn find_policy_listener(
        &self,
        context: &RequestContext,
        id: &str,
    ) -> Result<ResourceRef, Fault> {
        let (trees, _) = self.visible_trees(context).await?;
        let id = id.parse::<Uuid>().map_err(|_malformed| Fault::not_found("L7Policy", id))?;
        let has_policy = |listener: &Stored<ListenerRecord>| {
            listener.record.handling.policies.iter().any(|policy| policy.id == id)
        };
        let owner = trees.into_iter().flat_map(|tree| tree.listeners).find(has_policy);
        let listener = owner.ok_or_else(|| Fault::not_found("L7Policy", &id.to_string()))?;
        Ok(ResourceRef { project: listener.project, id: listener.id })
    }

    /// Reads the current state of one of a listener's policies.
    pub(super) async fn policy(&self, listener: &ResourceRef, id: &str) -> Result<PolicyLookup, Fault> {
        let listener: Stored<ListenerRecord> =
            self.api.editor.object(Kind::Listener, &listener.project, listener.id).await?;
        let lookup = self.look_up_balancer(&listener.project, listener.record.balancer).await?;
        let policy = policies(&listener).find(|policy| policy.id == id);
        let policy = policy.ok_or_else(|| Fault::not_found("L7Policy", id))?;
        Ok(PolicyLookup { lookup, listener, policy })
    }

    async fn policy_response(
        &self,
        context: &RequestContext,
        listener: &ResourceRef,
        id: &str,
    ) -> Result<Answer, Fault> {
        let PolicyLookup { lookup, listener, policy } = self.policy(listener, id).await?;
        Ok(lists::one(KIND, views::policy(lookup.status(), &listener, &policy), &context.query))
    }
}

pub(super) async fn list(State(octavia): State<Octavia>, context: RequestContext) -> Result<Answer, Fault> {
    let render = |status: ResourceStatus<'_>| -> Vec<Value> {
        let listeners = status.tree.listeners.iter();
        let policies =
            listeners.flat_map(|listener| policies(listener).map(move |policy| (listener, policy)));
        policies.map(|(listener, policy)| views::policy(status, listener, &policy)).collect()
    };
    octavia.list_response(&context, "l7policies", render).await
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let listener =
        octavia.find(&context, &caller, Kind::Listener, &fields.required_text("listener_id")?).await?;
    let spec = specs::policy(fields, true)?;
    let change = CreatePolicy { listener: listener.id, spec: &spec };
    let ((_, record), _) = octavia.api.editor.edit(&listener.project, &caller.author(), &change).await?;
    octavia.policy_response(&context, &listener, &record.id.to_string()).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let listener = octavia.find_policy_listener(&context, &id).await?;
    octavia.policy_response(&context, &listener, &id).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = context.caller(Action::Write)?;
    let listener = octavia.find_policy_listener(&context, &id).await?;
    let spec = specs::policy(Fields::read(KIND, &body)?, false)?;
    let change = UpdatePolicy { listener: listener.id, policy: &id, spec: &spec, expected: Version::ABSENT };
    octavia.api.editor.edit(&listener.project, &caller.author(), &change).await?;
    octavia.policy_response(&context, &listener, &id).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = context.caller(Action::Write)?;
    let listener = octavia.find_policy_listener(&context, &id).await?;
    let change = DeletePolicy { listener: listener.id, policy: &id, expected: Version::ABSENT };
    octavia.api.editor.edit(&listener.project, &caller.author(), &change).await?;
    Ok(StatusCode::NO_CONTENT)
}
