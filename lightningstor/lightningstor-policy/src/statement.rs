//! A policy statement: an effect and the requests that it applies to.

use crate::{
    action::Actions,
    condition::Condition,
    error::{PolicyError, PolicyErrorKind, WithPath as _},
    evaluation::Evaluation,
    json::Json,
    policy::Version,
    principal::Principals,
    resource::Resources,
};

const ELEMENTS: [&str; 9] = [
    "Sid",
    "Effect",
    "Principal",
    "NotPrincipal",
    "Action",
    "NotAction",
    "Resource",
    "NotResource",
    "Condition",
];

#[derive(Debug, Clone)]
pub(crate) struct Statement {
    pub(crate) effect: Effect,
    principals: Principals,
    actions: Actions,
    resources: Resources,
    conditions: Vec<Condition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Allow,
    Deny,
}

impl Statement {
    pub(crate) fn parse(json: &Json, bucket: &str, version: Version) -> Result<Self, PolicyError> {
        let statement = json.object()?.deny_unknown_keys(&ELEMENTS)?;
        statement.optional("Sid", Json::text)?;
        let effect = statement.required("Effect", Effect::parse)?;
        let principals = statement.required_negatable("Principal", "NotPrincipal", |json, is_negated| {
            if is_negated && effect == Effect::Allow {
                Err(PolicyErrorKind::AllowWithNotPrincipal.into())
            } else {
                Principals::parse(json, is_negated)
            }
        })?;
        let actions = statement.required_negatable("Action", "NotAction", Actions::parse)?;
        let resources = statement.required_negatable("Resource", "NotResource", |json, is_negated| {
            Resources::parse(json, is_negated, bucket, version)
        })?;
        if let Some(action) = actions.find_inapplicable(&resources) {
            return Err(PolicyErrorKind::InapplicableAction { action: action.to_owned() }).at("Action");
        }
        let conditions = statement.optional("Condition", |json| Condition::parse_all(json, version))?;
        Ok(Self { effect, principals, actions, resources, conditions: conditions.unwrap_or_default() })
    }

    pub(crate) fn matches(&self, evaluation: &Evaluation<'_>) -> bool {
        self.actions.matches(evaluation)
            && self.principals.matches(&evaluation.request.principal)
            && self.resources.matches(evaluation)
            && self.conditions.iter().all(|condition| condition.holds(evaluation))
    }

    pub(crate) fn is_public(&self) -> bool {
        self.effect == Effect::Allow
            && self.principals.matches_everyone()
            && !self.conditions.iter().any(Condition::restricts_caller)
    }
}

impl Effect {
    fn parse(json: &Json) -> Result<Self, PolicyError> {
        match json.text()? {
            "Allow" => Ok(Self::Allow),
            "Deny" => Ok(Self::Deny),
            other => Err(PolicyErrorKind::Effect { found: other.to_owned() }.into()),
        }
    }
}
