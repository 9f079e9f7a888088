//! Routes requests by a listener's L7 policies. Does no I/O.
//!
//! Policies are compiled when the plan is built. A request's host and path are parsed once, and its headers
//! and cookies only if a rule refers to them.

use std::{cell::LazyCell, ptr, sync::Arc};

use uuid::Uuid;

use super::{
    identity::Identity,
    local_response::LocalResponse,
    normalize,
    rule::{ReferencedNames, Rule},
    view::{View, host_name},
};
use crate::metadata::handling::{
    ActionRecord, PartRecord, PolicyRecord, RewriteRecord, RuleRecord, WeightedPoolRecord,
};

/// The placeholder for the request's host in redirect URLs.
const HOST_PLACEHOLDER: &str = "{host}";

/// The policies of a listener that can match.
#[derive(Debug)]
pub(crate) struct Policies {
    /// The compiled policies, in evaluation order.
    all: Vec<Policy>,
    names: ReferencedNames,
    /// The records from which they were compiled.
    source: Vec<PolicyRecord>,
}

#[derive(Debug)]
struct Policy {
    rules: Vec<Rule>,
    reject_rules: Option<RejectRules>,
    rewrite: Option<Arc<RewriteRecord>>,
    action: ActionRecord,
}

/// The rules of a policy that rejects by path, compiled for the raw and decoded interpretations of a path.
#[derive(Debug)]
struct RejectRules {
    raw: Vec<Rule>,
    decoded: Vec<Rule>,
}

/// The action to take for a request that matches a policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PolicyDecision<'p> {
    /// Forward to this pool.
    Pool(Uuid),
    /// Forward to one of these weighted pools, with this rewrite instead of the listener's.
    Split(&'p [WeightedPoolRecord], Option<Arc<RewriteRecord>>),
    /// Respond without contacting a member.
    Respond(LocalResponse),
}

/// Compares by pointer identity.
impl PartialEq for Policies {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for Policies {}

impl Policies {
    /// Compiles the records that can match, or returns `None` if none can. Reuses `previous` if it is
    /// unchanged.
    pub(super) fn from_records(
        previous: Option<&Arc<Self>>,
        records: &[PolicyRecord],
        is_pool_enabled: impl Fn(Uuid) -> bool,
    ) -> Option<Arc<Self>> {
        let can_match =
            |record: &&PolicyRecord| record.is_enabled && record.rules.iter().any(|rule| rule.is_enabled);
        let mut source: Vec<PolicyRecord> = records.iter().filter(can_match).cloned().collect();
        source.retain_mut(|record| match &mut record.action {
            ActionRecord::RedirectToPool { pool } => is_pool_enabled(*pool),
            ActionRecord::Forward { pools, .. } => {
                pools.retain(|share| share.weight > 0 && is_pool_enabled(share.pool));
                !pools.is_empty()
            }
            _ => true,
        });
        source.sort_by_key(|record| rank(&record.action));
        if source.is_empty() {
            return None;
        }
        match previous.filter(|previous| previous.source == source) {
            Some(unchanged) => Some(Arc::clone(unchanged)),
            None => Some(Arc::new(Self::compile(source))),
        }
    }

    fn compile(source: Vec<PolicyRecord>) -> Self {
        let mut all = Vec::with_capacity(source.len());
        let mut names = ReferencedNames::default();
        for record in &source {
            match Policy::compile(record, &mut names) {
                Ok(policy) => all.push(policy),
                // The policy compiled before it was stored, but possibly in a newer release.
                Err(error) => tracing::error!(policy = %record.id, error, "skipping an invalid policy"),
            }
        }
        Self { all, names, source }
    }

    /// Returns the action of the first matching policy, or `None` for the default pool. `target` is the path
    /// with its query, and `identity` describes the client's certificate.
    pub(crate) fn evaluate<'a>(
        &self,
        host: &str,
        target: &'a str,
        headers: impl Iterator<Item = (&'a str, &'a [u8])>,
        identity: &'a Identity,
    ) -> Option<PolicyDecision<'_>> {
        let normalized = normalize::normalized(target);
        let raw = View::new(host, target, headers, &self.names, identity);
        let raw_path = raw.path;
        let view = View { path: normalized.split('?').next().unwrap_or_default(), ..raw };
        let alternatives = LazyCell::new(|| {
            let mut alternatives = normalize::interpretations(raw_path);
            if view.path != raw_path {
                alternatives.extend(normalize::interpretations(view.path));
            }
            alternatives
        });
        let all_match = |rules: &[Rule], view: &View<'_>| rules.iter().all(|rule| rule.matches(view));
        let matches_path = |rules: &[Rule], path: &str| all_match(rules, &View { path, ..view.clone() });
        let rejects = |rules: &RejectRules| {
            !alternatives.is_empty()
                && (matches_path(&rules.raw, raw_path)
                    || alternatives.iter().any(|path| matches_path(&rules.decoded, path)))
        };
        let matches = |policy: &&Policy| {
            all_match(&policy.rules, &view) || policy.reject_rules.as_ref().is_some_and(rejects)
        };
        let policy = self.all.iter().find(matches)?;
        Some(match &policy.action {
            ActionRecord::RedirectToPool { pool } => PolicyDecision::Pool(*pool),
            ActionRecord::Forward { pools, .. } => PolicyDecision::Split(pools, policy.rewrite.clone()),
            ActionRecord::Reject => PolicyDecision::Respond(LocalResponse::forbidden()),
            ActionRecord::RedirectToUrl { url, status } => {
                PolicyDecision::Respond(redirect(*status, url, "", host))
            }
            ActionRecord::RedirectPrefix { prefix, status } => {
                // The target `*` is not a path.
                let path = if target.starts_with('/') { target } else { "" };
                let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
                PolicyDecision::Respond(redirect(*status, prefix, path, host))
            }
        })
    }
}

impl Policy {
    fn compile(record: &PolicyRecord, names: &mut ReferencedNames) -> Result<Self, String> {
        let enabled = || record.rules.iter().filter(|rule| rule.is_enabled);
        let is_path_rule = |rule: &RuleRecord| matches!(rule.part, PartRecord::Path | PartRecord::FileType);
        let mut compile = |transform: fn(&str) -> String| {
            enabled().map(|rule| Rule::new(rule, names, transform)).collect::<Result<Vec<_>, _>>()
        };
        let rejects_by_path = record.action == ActionRecord::Reject && enabled().any(is_path_rule);
        Ok(Self {
            reject_rules: match rejects_by_path {
                true => {
                    Some(RejectRules { raw: compile(str::to_owned)?, decoded: compile(normalize::decode)? })
                }
                false => None,
            },
            rules: compile(|value| normalize::canonical_escapes(value).into_owned())?,
            rewrite: if let ActionRecord::Forward { rewrite, .. } = &record.action {
                rewrite.shared()
            } else {
                None
            },
            action: record.action.clone(),
        })
    }
}

/// The evaluation order that Octavia inherits from HAProxy: rejections, redirects, then pools. Position
/// breaks ties.
fn rank(action: &ActionRecord) -> u8 {
    match action {
        ActionRecord::Reject => 0,
        ActionRecord::RedirectToUrl { .. } | ActionRecord::RedirectPrefix { .. } => 1,
        ActionRecord::RedirectToPool { .. } | ActionRecord::Forward { .. } => 2,
    }
}

/// Redirects to `url` with `path` appended, substituting the host placeholder.
fn redirect(status: u16, url: &str, path: &str, host: &str) -> LocalResponse {
    if host.is_empty() && url.contains(HOST_PLACEHOLDER) {
        return LocalResponse::without_host();
    }
    LocalResponse::redirect(status, &(url.replace(HOST_PLACEHOLDER, host_name(host)) + path))
}

#[cfg(test)]
mod tests;
