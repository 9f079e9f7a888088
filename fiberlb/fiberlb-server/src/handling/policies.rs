//! Which way each request of a listener goes. Pure.
//!
//! The policies are compiled when the plan is made. For a request, its host and path are looked at once, and its headers and cookies only if
//! some rule is about them.

use std::{ptr, sync::Arc};

use uuid::Uuid;

use super::{
    identity::Identity,
    local_response::LocalResponse,
    rule::{Names, Rule},
    view::{View, host_name},
};
use crate::metadata::handling::{ActionRecord, PolicyRecord};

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
    action: ActionRecord,
}

/// Where a request goes that a policy matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Way {
    /// To another pool.
    Pool(Uuid),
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
        let can_match = |record: &&PolicyRecord| {
            record.is_enabled
                && record.rules.iter().any(|rule| rule.is_enabled)
                && record.pool().is_none_or(&answers)
        };
        let mut source: Vec<PolicyRecord> = records.iter().filter(can_match).cloned().collect();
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
            let rules = record.rules.iter().filter(|rule| rule.is_enabled);
            let rules: Result<Vec<Rule>, String> = rules.map(|rule| Rule::new(rule, &mut names)).collect();
            match rules {
                Ok(rules) => all.push(Policy { rules, action: record.action.clone() }),
                // They were compiled before they were written, but maybe by a process that knows more.
                Err(error) => tracing::error!(policy = %record.id, error, "a policy is passed over"),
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
    ) -> Option<Way> {
        let view = View::new(host, target, headers, &self.names, identity);
        let matches = |policy: &&Policy| policy.rules.iter().all(|rule| rule.matches(&view));
        let policy = self.all.iter().find(matches)?;
        Some(match &policy.action {
            ActionRecord::RedirectToPool { pool } => Way::Pool(*pool),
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

/// Octavia's order, which it has from HAProxy: rejections, redirects, pools. Among equals, it is that of their positions.
fn rank(action: &ActionRecord) -> u8 {
    match action {
        ActionRecord::Reject => 0,
        ActionRecord::RedirectToUrl { .. } | ActionRecord::RedirectPrefix { .. } => 1,
        ActionRecord::RedirectToPool { .. } => 2,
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
