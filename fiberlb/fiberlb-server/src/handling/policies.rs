//! Routes requests by a listener's L7 policies. Pure.
//!
//! The policies are compiled when the plan is made. For a request, its host and path are looked at once, and its headers and cookies only if
//! some rule is about them.

use std::{cell::LazyCell, ptr, sync::Arc};

use uuid::Uuid;

use super::{
    identity::Identity,
    local_response::LocalResponse,
    normalize,
    rule::{Names, Rule},
    view::{View, host_name},
};
use crate::metadata::handling::{
    ActionRecord, PartRecord, PolicyRecord, RewriteRecord, RuleRecord, WeightedPoolRecord,
};

/// What stands in URLs for the host that a client has asked for.
const HOST: &str = "{host}";

/// The policies of a listener that can match.
#[derive(Debug)]
pub(crate) struct Policies {
    /// In the order in which they decide.
    all: Vec<Policy>,
    names: Names,
    /// What they were made of.
    source: Vec<PolicyRecord>,
}

#[derive(Debug)]
struct Policy {
    rules: Vec<Rule>,
    reject_rules: Option<RejectRules>,
    rewrite: Option<Arc<RewriteRecord>>,
    action: ActionRecord,
}

/// The rules of a policy that rejects by path, for the other readings of a path.
#[derive(Debug)]
struct RejectRules {
    raw: Vec<Rule>,
    decoded: Vec<Rule>,
}

/// Where a request goes that a policy matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Way<'p> {
    /// To another pool.
    Pool(Uuid),
    /// To one of these pools, with this rewrite instead of the listener's.
    Split(&'p [WeightedPoolRecord], Option<Arc<RewriteRecord>>),
    /// Nowhere.
    Notice(LocalResponse),
}

/// Two are equal if they are one.
impl PartialEq for Policies {
    fn eq(&self, other: &Self) -> bool {
        ptr::eq(self, other)
    }
}

impl Eq for Policies {}

impl Policies {
    /// Those of these records that can match; `None`: none can. `before` is what the same listener had until now.
    pub(super) fn next(
        before: Option<&Arc<Self>>,
        records: &[PolicyRecord],
        answers: impl Fn(Uuid) -> bool,
    ) -> Option<Arc<Self>> {
        let can_match =
            |record: &&PolicyRecord| record.is_enabled && record.rules.iter().any(|rule| rule.is_enabled);
        let mut source: Vec<PolicyRecord> = records.iter().filter(can_match).cloned().collect();
        source.retain_mut(|record| match &mut record.action {
            ActionRecord::RedirectToPool { pool } => answers(*pool),
            ActionRecord::Forward { pools, .. } => {
                pools.retain(|share| share.weight > 0 && answers(share.pool));
                !pools.is_empty()
            }
            _ => true,
        });
        source.sort_by_key(|record| rank(&record.action));
        if source.is_empty() {
            return None;
        }
        match before.filter(|before| before.source == source) {
            Some(same) => Some(Arc::clone(same)),
            None => Some(Arc::new(Self::compile(source))),
        }
    }

    fn compile(source: Vec<PolicyRecord>) -> Self {
        let (mut all, mut names) = (Vec::with_capacity(source.len()), Names::default());
        for record in &source {
            match Policy::compile(record, &mut names) {
                Ok(policy) => all.push(policy),
                // They were compiled before they were written, but maybe by a process that knows more.
                Err(error) => tracing::error!(policy = %record.id, error, "skipping an invalid policy"),
            }
        }
        Self { all, names, source }
    }

    /// Where a request goes; `None`: to the default pool. `target` is its path with the query, and `identity` that of its client.
    pub(crate) fn way<'a>(
        &self,
        host: &str,
        target: &'a str,
        headers: impl Iterator<Item = (&'a str, &'a [u8])>,
        identity: &'a Identity,
    ) -> Option<Way<'_>> {
        let normalized = normalize::normalized(target);
        let raw = View::new(host, target, headers, &self.names, identity);
        let raw_path = raw.path;
        let view = View { path: normalized.split('?').next().unwrap_or_default(), ..raw };
        let readings = LazyCell::new(|| {
            let mut readings = normalize::readings(raw_path);
            if view.path != raw_path {
                readings.extend(normalize::readings(view.path));
            }
            readings
        });
        let all_match = |rules: &[Rule], view: &View<'_>| rules.iter().all(|rule| rule.matches(view));
        let matches_path = |rules: &[Rule], path: &str| all_match(rules, &View { path, ..view.clone() });
        let rejects = |rules: &RejectRules| {
            !readings.is_empty()
                && (matches_path(&rules.raw, raw_path)
                    || readings.iter().any(|path| matches_path(&rules.decoded, path)))
        };
        let matches = |policy: &&Policy| {
            all_match(&policy.rules, &view) || policy.reject_rules.as_ref().is_some_and(rejects)
        };
        let policy = self.all.iter().find(matches)?;
        Some(match &policy.action {
            ActionRecord::RedirectToPool { pool } => Way::Pool(*pool),
            ActionRecord::Forward { pools, .. } => Way::Split(pools, policy.rewrite.clone()),
            ActionRecord::Reject => Way::Notice(LocalResponse::forbidden()),
            ActionRecord::RedirectToUrl { url, status } => Way::Notice(redirect(*status, url, "", host)),
            ActionRecord::RedirectPrefix { prefix, status } => {
                // `*` is no path.
                let path = if target.starts_with('/') { target } else { "" };
                let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
                Way::Notice(redirect(*status, prefix, path, host))
            }
        })
    }
}

impl Policy {
    fn compile(record: &PolicyRecord, names: &mut Names) -> Result<Self, String> {
        let enabled = || record.rules.iter().filter(|rule| rule.is_enabled);
        let is_of_path = |rule: &RuleRecord| matches!(rule.part, PartRecord::Path | PartRecord::FileType);
        let mut compile = |spelling: fn(&str) -> String| {
            enabled().map(|rule| Rule::new(rule, names, spelling)).collect::<Result<Vec<_>, _>>()
        };
        let rejects_by_path = record.action == ActionRecord::Reject && enabled().any(is_of_path);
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

/// Octavia's order, which it has from HAProxy: rejections, redirects, pools. Among equals, it is that of their positions.
fn rank(action: &ActionRecord) -> u8 {
    match action {
        ActionRecord::Reject => 0,
        ActionRecord::RedirectToUrl { .. } | ActionRecord::RedirectPrefix { .. } => 1,
        ActionRecord::RedirectToPool { .. } | ActionRecord::Forward { .. } => 2,
    }
}

/// Sends a client to a URL with a path behind it.
fn redirect(status: u16, url: &str, path: &str, host: &str) -> LocalResponse {
    match url.split_once(HOST) {
        Some(_) if host.is_empty() => LocalResponse::without_host(),
        Some((before, behind)) => {
            LocalResponse::redirect(status, &format!("{before}{}{behind}{path}", host_name(host)))
        }
        None => LocalResponse::redirect(status, &format!("{url}{path}")),
    }
}

#[cfg(test)]
mod tests;
