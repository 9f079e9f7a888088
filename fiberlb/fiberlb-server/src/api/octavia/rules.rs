//! `/lbaas/l7policies/{policy}/rules`. The gRPC API replaces the rules of a policy together, and Octavia has each by itself.

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
};
use fiberlb_proto::v1::{PolicyRule, PolicyRules, PolicySpec};
use metadata_store::Version;
use photon_records::CommitError;
use photon_runtime::Action;

use super::{
    Octavia,
    fault::Fault,
    fields::Fields,
    lists,
    lookup::created,
    policies::Found,
    request::{Answer, RequestContext},
    specs, views,
};
use crate::editor::{EditError, UpdatePolicy};

const KIND: &str = "rule";
/// Times that rules are changed anew because somebody was first.
const TRIES_MAX: u32 = 10;

fn find(rules: &[PolicyRule], id: &str) -> Result<usize, Fault> {
    rules.iter().position(|rule| rule.id == id).ok_or_else(|| Fault::missing("L7Rule", id))
}

fn one(found: &Found, index: usize, visit: &RequestContext) -> Result<Answer, Fault> {
    let Found { site, listener, policy } = found;
    let rule = policy.rules.get(index).ok_or_else(|| Fault::missing("L7Rule of policy", &policy.id))?;
    Ok(lists::one(KIND, views::rule(site.standing(), listener, policy, rule), &visit.query))
}

impl Octavia {
    /// Changes the rules of a policy; returns it with what `change` has returned.
    async fn change_rules<T>(
        &self,
        visit: &RequestContext,
        policy: &str,
        change: impl Fn(&mut Vec<PolicyRule>) -> Result<T, Fault>,
    ) -> Result<(Found, T), Fault> {
        let caller = visit.caller(Action::Write)?;
        let listener = self.redirecting(visit, policy).await?;
        for _ in 0..TRIES_MAX {
            let Found { policy: found, .. } = self.policy(&listener, policy).await?;
            let (mut rules, expected) = (found.rules, Version(found.version));
            let made = change(&mut rules)?;
            let spec = PolicySpec { rules: Some(PolicyRules { rules }), ..PolicySpec::default() };
            let change = UpdatePolicy { listener: listener.id, policy, spec: &spec, expected };
            match self.api.editor.edit(&listener.project, &caller.author(), &change).await {
                Err(EditError::Changed { .. }) => {}
                edited => {
                    edited?;
                    return Ok((self.policy(&listener, policy).await?, made));
                }
            }
        }
        Err(EditError::from(CommitError::Contended).into())
    }
}

pub(super) async fn list(
    State(octavia): State<Octavia>,
    Path(policy): Path<String>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let listener = octavia.redirecting(&visit, &policy).await?;
    let Found { site, listener, policy } = octavia.policy(&listener, &policy).await?;
    let shown = policy.rules.iter().map(|rule| views::rule(site.standing(), &listener, &policy, rule));
    lists::list("rules", shown.collect(), &visit.url, &visit.query)
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    Path(policy): Path<String>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let add = |rules: &mut Vec<PolicyRule>| {
        rules.push(specs::rule(Fields::read(KIND, &body)?, None)?);
        Ok::<_, Fault>(rules.len() - 1)
    };
    let (found, index) = octavia.change_rules(&visit, &policy, add).await?;
    one(&found, index, &visit).map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path((policy, id)): Path<(String, String)>,
    visit: RequestContext,
) -> Result<Answer, Fault> {
    let listener = octavia.redirecting(&visit, &policy).await?;
    let found = octavia.policy(&listener, &policy).await?;
    let index = find(&found.policy.rules, &id)?;
    one(&found, index, &visit)
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path((policy, id)): Path<(String, String)>,
    visit: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let replace = |rules: &mut Vec<PolicyRule>| {
        let index = find(rules, &id)?;
        rules[index] = specs::rule(Fields::read(KIND, &body)?, Some(rules[index].clone()))?;
        Ok::<_, Fault>(index)
    };
    let (found, index) = octavia.change_rules(&visit, &policy, replace).await?;
    one(&found, index, &visit)
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path((policy, id)): Path<(String, String)>,
    visit: RequestContext,
) -> Result<StatusCode, Fault> {
    let remove = |rules: &mut Vec<PolicyRule>| {
        let index = find(rules, &id)?;
        Ok::<_, Fault>(rules.remove(index))
    };
    octavia.change_rules(&visit, &policy, remove).await?;
    Ok(StatusCode::NO_CONTENT)
}
