//! `/lbaas/l7policies`. A policy is a part of its listener, and Octavia has it by itself.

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
    api::{Place, policies::shown as policy_of},
    editor::{CreatePolicy, DeletePolicy, Stored, UpdatePolicy},
    metadata::{keys::Kind, records::ListenerRecord},
};

const KIND: &str = "l7policy";

/// A policy, and where it is.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) site: Lookup,
    pub(super) listener: Stored<ListenerRecord>,
    pub(super) policy: Policy,
}

/// The policies of a listener.
fn policies(listener: &Stored<ListenerRecord>) -> impl Iterator<Item = Policy> {
    let policies = listener.record.handling.policies.iter().enumerate();
    policies.map(move |(index, record)| {
        let place = Place { project: listener.project.clone(), id: listener.id };
        policy_of(&place, listener.version, index, record.clone())
    })
}

impl Octavia {
    /// Where the listener of a policy is.
    pub(super) async fn redirecting(&self, visit: &RequestContext, id: &str) -> Result<Place, Fault> {
        let (trees, _) = self.sites(visit).await?;
        let id = id.parse::<Uuid>().map_err(|_malformed| Fault::missing("L7Policy", id))?;
        let has_it = |listener: &Stored<ListenerRecord>| {
            listener.record.handling.policies.iter().any(|policy| policy.id == id)
        };
        let found = trees.into_iter().flat_map(|tree| tree.listeners).find(has_it);
        let listener = found.ok_or_else(|| Fault::missing("L7Policy", &id.to_string()))?;
        Ok(Place { project: listener.project, id: listener.id })
    }

    /// A policy of this listener, as it is now.
    pub(super) async fn policy(&self, listener: &Place, id: &str) -> Result<Found, Fault> {
        let listener: Stored<ListenerRecord> =
            self.api.editor.object(Kind::Listener, &listener.project, listener.id).await?;
        let site = self.site(&listener.project, listener.record.balancer).await?;
        let policy = policies(&listener).find(|policy| policy.id == id);
        let policy = policy.ok_or_else(|| Fault::missing("L7Policy", id))?;
        Ok(Found { site, listener, policy })
    }

    async fn shown_policy(
        &self,
        visit: &RequestContext,
        listener: &Place,
        id: &str,
    ) -> Result<Answer, Fault> {
        let Found { site, listener, policy } = self.policy(listener, id).await?;
        Ok(lists::one(KIND, views::policy(site.standing(), &listener, &policy), &visit.query))
    }
}

pub(super) async fn list(State(octavia): State<Octavia>, visit: RequestContext) -> Result<Answer, Fault> {
    let shown = |standing: ResourceStatus<'_>| -> Vec<Value> {
        let listeners = standing.tree.listeners.iter();
        let policies =
            listeners.flat_map(|listener| policies(listener).map(move |policy| (listener, policy)));
        policies.map(|(listener, policy)| views::policy(standing, listener, &policy)).collect()
    };
    octavia.listed(&visit, "l7policies", shown).await
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let mut fields = Fields::read(KIND, &body)?;
    let listener = octavia.find(&visit, &caller, Kind::Listener, &fields.needed("listener_id")?).await?;
    let spec = specs::policy(fields, true)?;
    let change = CreatePolicy { listener: listener.id, spec: &spec };
    let ((_, made), _) = octavia.api.editor.edit(&listener.project, &caller.author(), &change).await?;
    octavia.shown_policy(&visit, &listener, &made.id.to_string()).await.map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let listener = octavia.redirecting(&visit, &id).await?;
    octavia.shown_policy(&visit, &listener, &id).await
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let caller = visit.caller(Action::Write)?;
    let listener = octavia.redirecting(&visit, &id).await?;
    let spec = specs::policy(Fields::read(KIND, &body)?, false)?;
    let change = UpdatePolicy { listener: listener.id, policy: &id, spec: &spec, expected: Version::ABSENT };
    octavia.api.editor.edit(&listener.project, &caller.author(), &change).await?;
    octavia.shown_policy(&visit, &listener, &id).await
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path(id): Path<String>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let caller = visit.caller(Action::Write)?;
    let listener = octavia.redirecting(&visit, &id).await?;
    let change = DeletePolicy { listener: listener.id, policy: &id, expected: Version::ABSENT };
    octavia.api.editor.edit(&listener.project, &caller.author(), &change).await?;
    Ok(StatusCode::NO_CONTENT)
}
