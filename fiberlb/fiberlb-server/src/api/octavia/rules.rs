//! `/lbaas/l7policies/{policy}/rules`. The gRPC API replaces all rules of a policy at once, while Octavia
//! exposes each as a separate resource.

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
    policies::PolicyLookup,
    request::{Answer, RequestContext},
    specs, views,
};
use crate::editor::{EditError, UpdatePolicy};

const KIND: &str = "rule";
/// The limit on attempts to change the rules when concurrent updates conflict.
const ATTEMPTS_MAX: u32 = 10;

fn find(rules: &[PolicyRule], id: &str) -> Result<usize, Fault> {
    rules.iter().position(|rule| rule.id == id).ok_or_else(|| Fault::not_found("L7Rule", id))
}

fn rule_response(parent: &PolicyLookup, index: usize, context: &RequestContext) -> Result<Answer, Fault> {
    let PolicyLookup { lookup, listener, policy } = parent;
    let rule = policy.rules.get(index).ok_or_else(|| Fault::not_found("L7Rule of policy", &policy.id))?;
    Ok(lists::one(KIND, views::rule(lookup.status(), listener, policy, rule), &context.query))
}

impl Octavia {
    /// Applies `change` to a policy's rules. Returns the updated policy and the result of `change`.
    async fn change_rules<T>(
        &self,
        context: &RequestContext,
        policy: &str,
        change: impl Fn(&mut Vec<PolicyRule>) -> Result<T, Fault>,
    ) -> Result<(PolicyLookup, T), Fault> {
        let caller = context.caller(Action::Write)?;
        let listener = self.find_policy_listener(context, policy).await?;
        for _ in 0..ATTEMPTS_MAX {
            let PolicyLookup { policy: current, .. } = self.policy(&listener, policy).await?;
            let mut rules = current.rules;
            let expected = Version(current.version);
            let output = change(&mut rules)?;
            let spec = PolicySpec { rules: Some(PolicyRules { rules }), ..PolicySpec::default() };
            let change = UpdatePolicy { listener: listener.id, policy, spec: &spec, expected };
            match self.api.editor.edit(&listener.project, &caller.author(), &change).await {
                Err(EditError::VersionMismatch { .. }) => {}
                result => {
                    result?;
                    return Ok((self.policy(&listener, policy).await?, output));
                }
            }
        }
        Err(EditError::from(CommitError::Contended).into())
    }
}

pub(super) async fn list(
    State(octavia): State<Octavia>,
    Path(policy): Path<String>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let listener = octavia.find_policy_listener(&context, &policy).await?;
    let PolicyLookup { lookup, listener, policy } = octavia.policy(&listener, &policy).await?;
    let items = policy.rules.iter().map(|rule| views::rule(lookup.status(), &listener, &policy, rule));
    lists::list("rules", items.collect(), &context.url, &context.query)
}

pub(super) async fn create(
    State(octavia): State<Octavia>,
    Path(policy): Path<String>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let add = |rules: &mut Vec<PolicyRule>| {
        rules.push(specs::rule(Fields::read(KIND, &body)?, None)?);
        Ok::<_, Fault>(rules.len() - 1)
    };
    let (parent, index) = octavia.change_rules(&context, &policy, add).await?;
    rule_response(&parent, index, &context).map(created)
}

pub(super) async fn show(
    State(octavia): State<Octavia>,
    Path((policy, id)): Path<(String, String)>,
    context: RequestContext,
) -> Result<Answer, Fault> {
    let listener = octavia.find_policy_listener(&context, &policy).await?;
    let parent = octavia.policy(&listener, &policy).await?;
    let index = find(&parent.policy.rules, &id)?;
    rule_response(&parent, index, &context)
}

pub(super) async fn update(
    State(octavia): State<Octavia>,
    Path((policy, id)): Path<(String, String)>,
    context: RequestContext,
    body: Bytes,
) -> Result<Answer, Fault> {
    let replace = |rules: &mut Vec<PolicyRule>| {
        let index = find(rules, &id)?;
        let fields = Fields::read(KIND, &body)?;
        rules[index] = specs::rule(fields, Some(rules[index].clone()))?;
        Ok::<_, Fault>(index)
    };
    let (parent, index) = octavia.change_rules(&context, &policy, replace).await?;
    rule_response(&parent, index, &context)
}

pub(super) async fn delete(
    State(octavia): State<Octavia>,
    Path((policy, id)): Path<(String, String)>,
    context: RequestContext,
) -> Result<StatusCode, Fault> {
    let remove = |rules: &mut Vec<PolicyRule>| {
        let index = find(rules, &id)?;
        Ok::<_, Fault>(rules.remove(index))
    };
    octavia.change_rules(&context, &policy, remove).await?;
    Ok(StatusCode::NO_CONTENT)
}
